//! A worker that leaves and joins anew, and settings and keys of the cluster: every command as a
//! user types it.

use std::io::Write;
use std::process::Stdio;

use netns_test::Cluster;
use node_test::until;

use crate::roles::are;

/// Waits until the nodes are three managers and that one.
fn beside_managers(cluster: &Cluster, other: &str) {
    let managers = ["m1 Ready Reachable", "m2 Ready Reachable", "m3 Ready Reachable"];
    are(cluster, "m1", &[&managers[..], &[other]].concat());
}

#[test]
#[ignore = "needs root"]
fn a_worker_joins_anew_and_managers_are_locked() {
    let cluster = Cluster::of(3, 1);
    cluster.load_image();

    assert_eq!(cluster.swarm("w1", &["leave"]).ok(), "Node left the cluster.");
    let key = settings(&cluster);
    beside_managers(&cluster, "w1 Down");
    assert_eq!(cluster.swarm("m2", &["node", "rm", "w1"]).ok(), "w1");
    let create = ["service", "create", "--detach", "--name", "all", "--mode", "global"];
    let command = ["busybox:test", "sleep", "1000000"];
    let _ = cluster.swarm("m2", &[&create[..], &command].concat()).ok();

    join(&cluster);
    place(&cluster);
    check_listing(&cluster);
    unlock(&cluster, &key);

    let promote = ["node", "update", "--role", "manager", "--label-rm", "a", "w1"];
    assert_eq!(cluster.swarm("m3", &promote).ok(), "w1");
    beside_managers(&cluster, "w1 Ready Reachable");
    assert_eq!(cluster.swarm("m3", &["node", "ls", "-q", "--filter", "node.label=a"]).ok(), "");
    until("the task that wants the label waits for a node", || {
        let listed = cluster.swarm("m3", &["ps", "--format", "{{.CurrentState}}", "labelled"]);
        let waits = listed.stdout.starts_with("Pending ") && listed.stdout.lines().count() == 1;
        if waits { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn nodes_are_removed_without_waits_between_the_commands() {
    let cluster = Cluster::of(3, 1);
    cluster.load_image();
    // No heartbeat times out during the test.
    let _ = cluster.swarm("m1", &["update", "--dispatcher-heartbeat", "5m"]).ok();
    let create = ["service", "create", "--name", "all", "--mode", "global"];
    let rest = ["--stop-grace-period", "100ms", "busybox:test", "sleep", "1000000"];
    let _ = cluster.swarm("m1", &[&create[..], &rest].concat()).ok();
    beside_managers(&cluster, "w1 Ready");

    // A worker, a follower, and the first leader.
    for node in ["w1", "m3", "m1"] {
        let drain = ["node", "update", "--availability", "drain", "--move-volumes", node];
        let _ = cluster.swarm("m2", &drain).ok();
        let _ = cluster.swarm("m2", &["node", "demote", node]).ok();
        assert_eq!(cluster.swarm(node, &["leave"]).ok(), "Node left the cluster.");
        assert_eq!(cluster.swarm("m2", &["node", "rm", node]).ok(), node);
    }

    are(&cluster, "m2", &["m2 Ready Reachable"]);
}

/// Changes settings and reads them; returns the key that unlocks managers.
fn settings(cluster: &Cluster) -> String {
    let updated = cluster.swarm("m1", &["update", "--autolock", "--task-history-limit", "2"]);
    let key = cluster.swarm("m3", &["unlock-key", "-q"]).ok().to_owned();
    assert!(key.starts_with("SWMKEY-1-") && updated.ok().contains(&key), "{updated}");
    let info = cluster.swarm("m1", &["info"]);
    assert!(info.ok().contains("Task History Retention Limit: 2\n"), "{info}");
    assert!(cluster.swarm("m2", &["ca"]).ok().starts_with("-----BEGIN CERTIFICATE-----"));
    key
}

/// Joins w1 by the line that a manager prints, and has it take tasks later. Its host has a label by
/// then.
fn join(cluster: &Cluster) {
    std::fs::write(cluster.dir().join("w1/daemon.toml"), "labels = [\"disk=ssd\"]").unwrap();
    let _ = cluster.dev(&["kill", "w1"]).ok();
    let _ = cluster.dev(&["start", "w1"]).ok();
    let output = cluster.swarm("m3", &["join-token", "--rotate", "worker"]);
    let line = output.ok().lines().find_map(|line| line.strip_prefix("    swarm join ")).unwrap();
    let mut join = vec!["join", "--availability", "drain", "--advertise-addr", "eth0"];
    join.extend(line.split(' '));
    assert_eq!(cluster.swarm("w1", &join).ok(), "This node joined a cluster as a worker.");

    let inspect = ["node", "inspect", "--format", "{{.Spec.Availability}} {{.Status.Addr}}", "w1"];
    let address = cluster.status("w1")["Address"].as_str().unwrap().to_owned();
    assert_eq!(cluster.swarm("m2", &inspect).ok(), format!("drain {address}"));
    let active = ["node", "update", "--availability", "active", "--label-add", "a=b", "w1"];
    assert_eq!(cluster.swarm("m2", &active).ok(), "w1");
    let tasks = ["node", "ps", "--format", "{{.Name}} {{.CurrentState}}", "w1"];
    until("a task runs on w1", || {
        let listed = cluster.swarm("m3", &tasks);
        let runs = listed.stdout.starts_with("all.") && listed.stdout.contains(" Running ");
        if runs { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// Has a task run where the node has a label and its host has one.
fn place(cluster: &Cluster) {
    let create = ["service", "create", "-d", "--name", "labelled", "--stop-grace-period", "1s"];
    let wanted = ["--constraint", "node.labels.a==b", "--constraint", "engine.labels.disk==ssd"];
    let command = ["busybox:test", "sleep", "1000000"];
    let _ = cluster.swarm("m2", &[&create[..], &wanted, &command].concat()).ok();
    until("it runs on w1", || {
        let tasks = ["ps", "--format", "{{.Node}} {{.CurrentState}}", "labelled"];
        let listed = cluster.swarm("m3", &tasks);
        if listed.stdout.starts_with("w1 Running ") { Ok(()) } else { Err(listed.to_string()) }
    });
}

fn check_listing(cluster: &Cluster) {
    for (filter, names) in [
        ("role=worker", "w1"),
        ("name=m", "m1\nm2\nm3"),
        ("node.label=a=b", "w1"),
        ("label=disk=ssd", "w1"),
        ("membership=accepted", "m1\nm2\nm3\nw1"),
    ] {
        let list = ["node", "ls", "--filter", filter, "--format", "{{.Hostname}}"];
        assert_eq!(cluster.swarm("m1", &list).ok(), names, "{filter}");
    }
    let refused = cluster.swarm("m1", &["node", "ls", "--filter", "role=x"]);
    assert!(refused.refusal().contains("role=x"), "{refused}");
    let pretty = cluster.swarm("m1", &["node", "inspect", "--pretty", "w1"]);
    for line in
        [" - a=b", " - disk=ssd", "Hostname:              \tw1", " Availability:         \tActive"]
    {
        assert!(pretty.ok().lines().any(|it| it == line), "{line} in {pretty}");
    }
}

/// A manager that is started again waits for its key, and its tasks do not.
fn unlock(cluster: &Cluster, key: &str) {
    let _ = cluster.dev(&["kill", "m2"]).ok();
    let _ = cluster.dev(&["start", "m2"]).ok();
    let state = cluster.swarm("m2", &["info", "--format", "{{.Swarm.LocalNodeState}}"]);
    assert_eq!(state.ok(), "locked");
    until("it shows its task", || {
        let used = cluster.swarm("m2", &["stats", "--no-stream"]);
        if used.ok().lines().count() == 2 { Ok(()) } else { Err(used.to_string()) }
    });

    enter_key(cluster, "m2", key);
    beside_managers(cluster, "w1 Ready");
}

fn enter_key(cluster: &Cluster, node: &str, key: &str) {
    let mut unlock = cluster.command(&["exec", node, "--", "swarm", "unlock"]);
    let mut unlock = unlock.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    unlock.stdin.take().unwrap().write_all(key.as_bytes()).unwrap();
    let unlocked = unlock.wait_with_output().unwrap();
    assert!(unlocked.status.success(), "{unlocked:?}");
}

#[test]
#[ignore = "needs root"]
fn acknowledged_unlock_key_survives_the_kill_of_all_managers() {
    let cluster = Cluster::of(3, 0);
    let confirmed = |words: &[&str]| {
        let ran = cluster.swarm("m1", words);
        // A slow `update` shows its progress, but no command may warn.
        assert!(ran.stderr.lines().all(|line| line.starts_with("applying the settings")), "{ran}");
        ran.ok().to_owned()
    };
    let rotate = ["unlock-key", "--rotate", "-q"];

    for stays_locked in [false, true] {
        confirmed(&["update", "--autolock"]);
        confirmed(&rotate);
        let key = confirmed(&rotate);
        if !stays_locked {
            confirmed(&["update", "--autolock=false"]);
        }
        for action in ["kill", "start"] {
            let _ = cluster.dev(&[action, "m1", "m2", "m3"]).ok();
        }
        if stays_locked {
            ["m1", "m2", "m3"].into_iter().for_each(|node| enter_key(&cluster, node, &key));
        }
        for via in ["m1", "m2", "m3"] {
            are(&cluster, via, &["m1 Ready Reachable", "m2 Ready Reachable", "m3 Ready Reachable"]);
        }
    }

    let _ = cluster.dev(&["kill", "m3"]).ok();
    until("a rotation names the manager that is off", || {
        let ran = cluster.swarm("m1", &rotate);
        ran.stderr.contains("manager m3 has not confirmed").then_some(()).ok_or(ran.to_string())
    });
}

#[test]
#[ignore = "needs root"]
fn unlock_key_is_printed_before_any_manager_needs_it() {
    let cluster = Cluster::of(3, 0);
    // The command then waits for m3.
    let _ = cluster.dev(&["kill", "m3"]).ok();
    until("there is a leader", || {
        cluster.leader("m1").filter(|it| it != "m3").ok_or(String::new())
    });
    let mut update = cluster.command(&["exec", "m1", "--", "swarm", "update", "--autolock"]);
    let update = update.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the key file of m1 is encrypted", || {
        let log = cluster.dev(&["logs", "m1"]);
        log.ok().contains("the key file follows").then_some(()).ok_or(log.to_string())
    });

    let _ = cluster.dev(&["kill", "m1", "m2"]).ok();

    let printed = String::from_utf8(update.wait_with_output().unwrap().stdout).unwrap();
    let key = printed.split_whitespace().find(|it| it.starts_with("SWMKEY-")).expect(&printed);
    let _ = cluster.dev(&["start", "m1"]).ok();
    enter_key(&cluster, "m1", key);
}
