//! Rotation of the root certificate while tasks run, and of the managers' own keys.

use std::path::Path;
use std::process::Command;

use netns_test::Cluster;
use node_test::until;

use crate::roles::are;

const NODES: [&str; 4] = ["m1", "m2", "m3", "w1"];
const READY: [&str; 4] =
    ["m1 Ready Reachable", "m2 Ready Reachable", "m3 Ready Reachable", "w1 Ready"];

fn root(cluster: &Cluster) -> String {
    cluster.swarm("m2", &["ca"]).ok().to_owned()
}

fn token(cluster: &Cluster) -> String {
    cluster.swarm("m2", &["join-token", "-q", "worker"]).ok().to_owned()
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-aT").args([from, to]).status().unwrap();
    assert!(copied.success());
}

/// Waits until another root has replaced that one, and every node has a certificate of it.
fn is_replaced(cluster: &Cluster, former: &str) {
    until("all nodes have certificates of the next root", || {
        let listed = cluster.swarm("m2", &["node", "ls", "--format", "{{.TLSStatus}}"]);
        let present = cluster.swarm("m2", &["ca"]);
        let all = listed.stdout.lines().filter(|line| *line == "Ready").count();
        let is_other = present.code == Some(0) && present.stdout.trim() != former;
        if all == 4 && is_other { Ok(()) } else { Err(format!("{listed}{present}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn a_new_root_reaches_all_nodes_touches_no_task_and_voids_older_certificates() {
    let cluster = Cluster::of(3, 1);
    cluster.load_image();
    let line = ["service", "create", "--name", "all", "--mode", "global", "busybox:test"];
    let _ = cluster.swarm("m1", &[&line[..], &["sleep", "1000000"]].concat()).ok();
    let tasks = || NODES.map(|node| cluster.tasks(node));
    let before = tasks();
    let first = root(&cluster);
    let former = token(&cluster);
    let saved = cluster.dir().join("w1/state/certificates");
    let stolen = cluster.dir().join("stolen");
    copy(&saved, &stolen);

    let rotated = cluster.swarm("m1", &["ca", "--rotate"]);

    assert!(rotated.stderr.contains("rotated TLS certificates:  4/4 nodes"), "{rotated}");
    assert!(rotated.stderr.contains("rotated CA certificates:   4/4 nodes"), "{rotated}");
    let second = root(&cluster);
    assert_eq!(rotated.ok(), second);
    assert_ne!(second, first);
    assert_ne!(token(&cluster), former);

    // A further rotation goes on without the leader that began it.
    let _ = cluster.swarm("m2", &["ca", "--rotate", "--detach"]).ok();
    let leader = until("a manager leads", || cluster.leader("m2").ok_or_else(String::new));
    let _ = cluster.dev(&["kill", &leader]).ok();
    let _ = cluster.dev(&["start", &leader]).ok();
    is_replaced(&cluster, &second);
    are(&cluster, "m1", &READY);
    assert_eq!(tasks(), before, "the same processes");

    let _ = cluster.dev(&["kill", "w1"]).ok();
    copy(&stolen, &saved);
    let _ = cluster.dev(&["start", "w1"]).ok();
    are(&cluster, "m1", &[&READY[..3], &["w1 Down"]].concat());
}

/// Keys of managers change with the unlock key. m3 does not know the new key of m2, and only m2 has the
/// newest log.
#[test]
#[ignore = "needs root"]
fn a_manager_that_missed_new_keys_elects_their_holder() {
    let cluster = Cluster::of(3, 0);
    let _ = cluster.dev(&["kill", "m3"]).ok();
    let _ = cluster.swarm("m1", &["update", "--autolock"]).ok();
    for manager in ["m1", "m2"] {
        until("it has another key", || {
            let log = cluster.dev(&["logs", manager]);
            let has = log.stdout.contains("this manager has another key");
            if has { Ok(()) } else { Err(log.to_string()) }
        });
    }

    let _ = cluster.dev(&["kill", "m1"]).ok();
    let _ = cluster.dev(&["start", "m3"]).ok();

    are(&cluster, "m2", &["m1 Down Unreachable", "m2 Ready Reachable", "m3 Ready Reachable"]);
}
