//! A host whose memory runs out. A cgroup of 512 MiB above all containers stands for the host.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use node_test::{Node, until};

const LEAK: [&str; 4] = ["dd", "if=/dev/zero", "of=/dev/null", "bs=400M"];

struct SmallHost {
    name: String,
    dir: PathBuf,
    limit_file: &'static str,
}

impl SmallHost {
    fn new(test: &str) -> Self {
        let name = format!("swarm-{test}-{}", std::process::id());
        let (root, limit_file) = match Path::new("/sys/fs/cgroup/memory") {
            legacy if legacy.exists() => (legacy, "memory.limit_in_bytes"),
            _ => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let dir = root.join(&name);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join(limit_file), "512M").unwrap();
        // Each version of cgroups has only some of these files.
        for (file, value) in [
            ("memory.swappiness", "0"),
            ("memory.swap.max", "0"),
            ("cgroup.subtree_control", "+memory"),
        ] {
            let _ = fs::write(dir.join(file), value);
        }
        Self { name, dir, limit_file }
    }

    fn node(&self, flags: &[&str]) -> Node {
        Node::ready_with(&[&["--cgroup-parent", &format!("/{}/all", self.name)], flags].concat())
    }

    fn limit(&self) -> PathBuf {
        self.dir.join("all").join(self.limit_file)
    }

    fn limit_mib(&self) -> u64 {
        fs::read_to_string(self.limit()).unwrap().trim().parse::<u64>().unwrap() >> 20
    }
}

impl Drop for SmallHost {
    fn drop(&mut self) {
        let script =
            format!("find /sys/fs/cgroup/{0} /sys/fs/cgroup/*/{0} -type d -delete", self.name);
        let _ = Command::new("sh").args(["-c", &script]).output();
    }
}

fn await_output(node: &Node, command: &[&str], text: &str) {
    until(text, || {
        let ran = node.swarm(command);
        if ran.stdout.contains(text) { Ok(()) } else { Err(ran.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn leak_dies_before_a_larger_database_and_errors_name_the_cause() {
    let host = SmallHost::new("leak");
    let node = host.node(&["--memory-reserve", "256M"]);
    assert_eq!(host.limit_mib(), 256);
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
    let host = SmallHost::new("scores");
    fs::create_dir(host.dir.join("all")).unwrap();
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
    assert_eq!(host.limit_mib(), 200);
}
