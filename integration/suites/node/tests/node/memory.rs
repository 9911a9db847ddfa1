//! A host whose memory runs out. A cgroup of 512 MiB above all containers stands for the host.

use std::fs;

use node_test::{Node, SmallHost, until};

const LEAK: [&str; 4] = ["dd", "if=/dev/zero", "of=/dev/null", "bs=400M"];

fn await_output(node: &Node, command: &[&str], text: &str) {
    until(text, || {
        let ran = node.swarm(command);
        if ran.stdout.contains(text) { Ok(()) } else { Err(ran.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn leak_dies_before_a_larger_database_and_errors_name_the_cause() {
    let host = SmallHost::new("leak", 512);
    let node = host.node(&["--memory-reserve", "256M"]);
    assert_eq!(host.limit_mib(), Some(256));
    let hold = "dd if=/dev/zero bs=170M | { head -c1 >/dev/null; echo ready; sleep 1000; }";
    node.serve("db", &["--mount", "source=data,target=/data"], &["sh", "-c", hold]);
    await_output(&node, &["service", "logs", "db"], "ready");

    for (name, limit, error) in
        [("leak", "450M", "the host had none left"), ("small", "32M", "limit 32MiB")]
    {
        node.serve(name, &["--limit-memory", limit, "--restart-condition", "none"], &LEAK);
        await_output(&node, &["service", "ps", "--no-trunc", name], error);
    }
    node.serve("parent", &[], &["sh", "-c", &format!("{}; sleep 1000", LEAK.join(" "))]);

    await_output(&node, &["doctor"], "service parent: the kernel killed a process");
    let _ = node.inside("db", "pidof dd").ok();
}

#[test]
#[ignore = "needs root"]
fn scores_follow_the_spec_and_an_operators_limit_stays() {
    let host = SmallHost::new("scores", 512);
    fs::create_dir(host.limit().parent().unwrap()).unwrap();
    fs::write(host.limit(), "200M").unwrap();
    let node = host.node(&[]);

    for (name, flags, scores) in [
        ("plain", "--limit-memory 64M", 900..=900),
        ("reserved", "--reserve-memory 64M", 700..=800),
        ("data", "--mount source=one,target=/a", 0..=0),
        ("cache", "--label swarm.volumes=compose --mount target=/a", 400..=400),
        ("explicit", "--mount source=two,target=/b --oom-score-adj 950", 950..=950),
    ] {
        node.serve(name, &Vec::from_iter(flags.split(' ')), &["sleep", "1000"]);
        let _ = node.running(name, 1);
        let score: i32 = node.inside(name, "cat /proc/self/oom_score_adj").ok().parse().unwrap();
        assert!(scores.contains(&score), "{name}: {score}");
    }
    for (flags, score) in [("--rm", "900"), ("--rm -v /c", "400"), ("--rm -v three:/c", "0")] {
        let line = format!("run {flags} busybox:test cat /proc/1/oom_score_adj");
        assert_eq!(node.docker(&line, &[]).ok(), score);
    }
    assert_eq!(host.limit_mib(), Some(200));
}
