//! Nodes that end, stop and come back.

use std::os::unix::net::UnixStream;
use std::path::Path;

use netns_test::Cluster;
use node_test::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The state of a process, a letter.
fn state(pid: u32) -> String {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let rest = stat.rsplit_once(") ").map(|(_, rest)| rest).unwrap_or_default();
    rest.chars().take(1).collect()
}

#[test]
#[ignore = "needs root"]
fn tasks_outlive_their_daemon_and_their_containerd() {
    let cluster = Cluster::up(0);
    let pids = cluster.sleeper();
    let before = cluster.status("m1");

    for (victim, pid) in [(vec![], "Pid"), (vec!["--containerd"], "ContainerdPid")] {
        let _ = cluster.dev(&[&["kill", "m1"], &victim[..]].concat()).ok();
        assert_eq!(cluster.status("m1")[pid], Value::Null);
        assert_eq!(cluster.tasks("m1"), pids);

        // As a crash of the machine leaves a file: what the node keeps is found without it.
        std::fs::write(cluster.dir().join("m1/daemon.toml"), "").unwrap();
        let _ = cluster.dev(&["start", "m1"]).ok();
        let after = cluster.status("m1");
        assert_eq!(after["State"], "running");
        assert!(after[pid].is_u64() && after[pid] != before[pid], "{after}");
        assert_eq!(cluster.running_task("m1"), pids);
    }
    started_while_it_ends(&cluster);
    assert_eq!(cluster.running_task("m1"), pids);
}

/// A daemon that is told to end answers no more before it has.
fn started_while_it_ends(cluster: &Cluster) {
    let before = cluster.status("m1");
    let pid = before["Pid"].as_i64().unwrap().try_into().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    let socket = before["Socket"].as_str().unwrap();
    until("it answers no more", || match UnixStream::connect(socket) {
        Ok(_) => Err("it does".to_owned()),
        Err(_) => Ok(()),
    });

    let _ = cluster.dev(&["start", "m1"]).ok();

    let after = cluster.status("m1");
    assert!(after["Pid"].is_u64() && after["Pid"] != before["Pid"], "{after}");
}

#[test]
#[ignore = "needs root"]
fn node_after_power_cut_loses_tasks_and_rejoins() {
    let cluster = Cluster::up(0);
    let pids = cluster.sleeper();

    let _ = cluster.dev(&["kill", "--all", "m1"]).ok();

    let off = cluster.status("m1");
    assert_eq!((&off["State"], &off["Pid"]), (&Value::from("down"), &Value::Null));
    assert_eq!(cluster.tasks("m1").len(), 0);
    let refusal = cluster.dev(&["exec", "m1", "true"]);
    let start = format!("swarm dev start --name {} m1", cluster.name());
    assert!(refusal.refusal().contains(&start), "{refusal}");

    let _ = cluster.dev(&["start", "m1"]).ok();
    assert!(cluster.running_task("m1").is_disjoint(&pids));
}

#[test]
#[ignore = "needs root"]
fn pause_freezes_node_and_its_tasks() {
    let cluster = Cluster::up(0);
    let pids = cluster.sleeper();

    let _ = cluster.dev(&["kill", "--pause", "m1"]).ok();

    assert_eq!(cluster.status("m1")["State"], "paused");
    assert!(pids.iter().all(|pid| state(*pid) == "T"), "{pids:?}");
    let _ = cluster.dev(&["start", "m1"]).ok();
    assert_eq!(cluster.status("m1")["State"], "running");
    assert_eq!(cluster.running_task("m1"), pids);
}

/// A backup freezes containers, and a frozen process takes no signal.
#[test]
#[ignore = "needs root"]
fn pause_leaves_a_frozen_container_frozen_and_able_to_thaw() {
    let cluster = Cluster::up(0);
    let pids = cluster.sleeper();
    let group = format!("swarm-dev-{}/m1/containers", cluster.name());
    let freezers = [
        (format!("/sys/fs/cgroup/freezer/{group}/freezer.state"), "FROZEN", "THAWED"),
        (format!("/sys/fs/cgroup/unified/{group}/cgroup.freeze"), "1", "0"),
        (format!("/sys/fs/cgroup/{group}/cgroup.freeze"), "1", "0"),
    ];
    let freezers = Vec::from_iter(freezers.iter().filter(|it| Path::new(&it.0).exists()));
    assert!(!freezers.is_empty());

    for (file, freeze, thaw) in freezers {
        std::fs::write(file, freeze).unwrap();
        let _ = cluster.dev(&["kill", "--pause", "m1"]).ok();
        let _ = cluster.dev(&["start", "m1"]).ok();

        assert_eq!(std::fs::read_to_string(file).unwrap().trim(), *freeze);
        std::fs::write(file, thaw).unwrap();
        // A process takes a waiting SIGSTOP before it sleeps again.
        until("the task sleeps", || {
            let states = Vec::from_iter(pids.iter().map(|pid| state(*pid)));
            if states.iter().all(|it| it == "S") { Ok(()) } else { Err(format!("{states:?}")) }
        });
    }
}
