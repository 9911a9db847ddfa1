//! Two managers on one wire, as their operator sees them.

use std::fs;
use std::process::{Command, Stdio};

use node_test::{DEADLINE, Node, Ran, until};
use rustix::process::{Pid, Signal, kill_process};

use crate::host::daemon;
use crate::identity::all_ready;
use crate::workers::{founded, joined, serve, strangers};

pub(crate) fn manager_token(manager: &Node) -> String {
    manager.swarm(&["join-token", "-q", "manager"]).ok().to_owned()
}

pub(crate) fn join(manager: &Node, node: &Node) -> Ran {
    node.swarm(&["join", "--token", &manager_token(manager), "10.77.0.1:2377"])
}

/// Two managers; the first founded the cluster.
fn pair() -> (Node, Node) {
    let (first, second) = founded();
    assert_eq!(join(&first, &second).ok(), "This node joined a cluster as a manager.");
    (first, second)
}

/// Waits until a write through the node is taken.
#[track_caller]
pub(crate) fn writes(node: &Node, name: &str) {
    until(&format!("{name} is created"), || {
        let line = ["service", "create", "-d", "--name", name, "--replicas", "0", "busybox:test"];
        let created = node.swarm(&line);
        let listed = node.swarm(&["service", "ls", "--format", "{{.Name}}"]);
        let is_there = listed.code == Some(0) && listed.stdout.lines().any(|it| it == name);
        if is_there { Ok(()) } else { Err(format!("{created}{listed}")) }
    });
}

/// Waits until the column MANAGER STATUS shows those words, in any order.
#[track_caller]
pub(crate) fn statuses(node: &Node, words: &[&str]) {
    until(&format!("the managers are shown as {words:?}"), || {
        let listed = node.swarm(&["node", "ls", "--format", "{{.ManagerStatus}}"]);
        let mut output: Vec<&str> = listed.stdout.lines().filter(|it| !it.is_empty()).collect();
        output.sort_unstable();
        if listed.code == Some(0) && output == words { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn a_manager_joins_and_writes_go_through_either() {
    let (first, second) = pair();

    statuses(&first, &["Leader", "Reachable"]);
    statuses(&second, &["Leader", "Reachable"]);
    writes(&second, "by-the-second");
    writes(&first, "by-the-first");
    for node in [&first, &second] {
        let listed = node.swarm(&["service", "ls", "--format", "{{.Name}}"]);
        assert_eq!(listed.ok().lines().count(), 2, "{listed}");
    }
    let info = second.swarm(&["info", "--format", "json"]).objects();
    assert_eq!(info[0]["Swarm"]["Managers"], 2, "{info:?}");
    assert_eq!(info[0]["Swarm"]["ControlAvailable"], true);

    let _ = second.swarm(&["node", "lead", "self"]).ok();
    until("the second manager leads", || {
        let format = "{{if .Self}}{{.ManagerStatus}}{{end}}";
        let output = second.swarm(&["node", "ls", "--format", format]);
        let leads = output.code == Some(0) && output.stdout.trim() == "Leader";
        if leads { Ok(()) } else { Err(output.to_string()) }
    });
    statuses(&second, &["Leader", "Reachable"]);
}

/// As when a virtual machine is cloned.
#[test]
#[ignore = "needs root"]
fn cloned_manager_stops_with_reason() {
    let (original, copy) = strangers();
    let _ = original.swarm(&["init"]).ok();
    writes(&original, "before");
    original.kill_daemon();
    copy.kill_daemon();
    copy.take_state_of(&original);
    original.start_daemon();
    writes(&original, "both-run");

    let ends = || match copy.try_start_daemon() {
        Ok(()) => copy.daemon_ended().code(),
        Err(ended) => ended.code,
    };
    assert_eq!(ends(), Some(1));
    let log = copy.log();
    assert!(log.contains("is at 10.77.0.1:2377, and the caller is a copy of it"), "{log}");
    writes(&original, "after");

    original.kill_daemon();
    assert_eq!(ends(), Some(1), "it takes the place of one that is away");
    original.start_daemon();
    writes(&original, "again");

    let _ = daemon(&copy, &["--purge"]).ok();
    copy.start_daemon();
    assert_eq!(join(&original, &copy).ok(), "This node joined a cluster as a manager.");
    copy.kill_daemon();
    copy.start_daemon();
    statuses(&original, &["Leader", "Reachable"]);
}

#[test]
#[ignore = "needs root"]
fn two_managers_need_each_other_and_find_each_other_again() {
    let (first, second) = pair();
    writes(&first, "before");

    second.kill_daemon();
    until("the first knows that it is alone", || {
        let read = first.swarm(&["service", "ls"]);
        if read.code != Some(0) { Ok(()) } else { Err(read.to_string()) }
    });
    let own = first.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok().to_owned();
    let alone = first.swarm(&["info"]);
    assert!(alone.ok().contains(&format!("Reachable Managers: {own}\n")), "{alone}");
    assert!(alone.ok().contains("Leader: none\n Managers: 2\n"), "{alone}");
    second.start_daemon();
    writes(&second, "after");

    let _ = first.stop_daemon();
    first.start_daemon();
    writes(&first, "again");
    statuses(&second, &["Leader", "Reachable"]);
    let info = first.swarm(&["info"]);
    assert!(!info.ok().contains("Reachable Managers"), "{info}");
}

#[test]
#[ignore = "needs root"]
fn story_a_node_changes_its_role_and_its_tasks_run_on() {
    let (first, second, id) = joined();
    serve(&first, "4");
    until("both have tasks", || {
        let count = second.processes().len();
        if count == 2 { Ok(()) } else { Err(count.to_string()) }
    });
    let before = second.processes();
    let again = first.swarm(&["node", "demote", &id]);
    assert_eq!(again.ok(), format!("Node {id} is already a worker."));

    for _ in 0..2 {
        let promoted = first.swarm(&["node", "promote", &id]);
        assert_eq!(promoted.ok(), format!("Node {id} promoted to a manager in the cluster."));
        statuses(&first, &["Leader", "Reachable"]);
        until("the second takes writes", || {
            let label = second.swarm(&["node", "update", "--label-add", "a=b", &id]);
            if label.code == Some(0) { Ok(()) } else { Err(label.to_string()) }
        });
        second.kill_daemon();
        second.start_daemon();
        statuses(&second, &["Leader", "Reachable"]);

        let demoted = second.swarm(&["node", "demote", &id]);
        assert_eq!(demoted.ok(), format!("Manager {id} demoted in the cluster."));
        statuses(&first, &["Leader"]);
        until("the second is a worker", || {
            let refused = second.swarm(&["node", "ls"]);
            let is_worker = refused.stderr.contains("worker nodes can't be used");
            if is_worker { Ok(()) } else { Err(refused.to_string()) }
        });
        assert!(!second.dir().join("state/raft").exists());
    }

    assert_eq!(second.processes(), before);
    let refused = first.swarm(&["node", "demote", "self"]);
    assert!(refused.refusal().contains("last manager"), "{refused}");
}

#[test]
#[ignore = "needs root"]
fn the_only_manager_takes_the_address_that_its_host_has() {
    let (first, second) = founded();
    let _ = first.stop_daemon();
    move_host(&first, 1, 11);
    first.start_daemon();

    until("the manager's address is the new one", || {
        let output =
            first.swarm(&["node", "inspect", "self", "--format", "{{.ManagerStatus.Addr}}"]);
        if output.stdout.trim() == "10.77.0.11:2377" { Ok(()) } else { Err(output.to_string()) }
    });
    let joined = second.swarm(&["join", "--token", &manager_token(&first), "10.77.0.11:2377"]);
    assert_eq!(joined.ok(), "This node joined a cluster as a manager.");
    statuses(&second, &["Leader", "Reachable"]);
}

/// Docker's bridge has its address before the network card has one. Later the host moves.
#[test]
#[ignore = "needs root"]
fn manager_advertises_reachable_address_to_peers() {
    let (first, second) = pair();
    for line in [
        "link add docker0 type bridge",
        "address add 172.18.0.1/16 dev docker0",
        "link set docker0 up",
    ] {
        second.netns().ip(line);
    }
    let _ = second.stop_daemon();
    second.netns().ip("address del 10.77.0.2/24 dev eth0");
    second.start_daemon();
    let alone = second.swarm(&["info"]);
    assert!(!alone.ok().contains("172.18.0.1"), "{alone}");

    second.netns().ip("address add 10.77.0.2/24 dev eth0");
    statuses(&first, &["Leader", "Reachable"]);
}

/// No change is committed without the manager that moved, not even that of its address.
#[test]
#[ignore = "needs root"]
fn two_managers_keep_their_quorum_when_the_host_of_one_moves() {
    let (first, second) = pair();
    for (host, own, moved) in [(&second, 2, 12), (&first, 1, 11)] {
        let id = host.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok().to_owned();
        let other = if own == 1 { &second } else { &first };

        move_host(host, own, moved);

        let listed = "{{.Status.Addr}} {{.ManagerStatus.Addr}}";
        until("the other one knows the new address", || {
            let output = other.swarm(&["node", "inspect", &id, "--format", listed]);
            let expected = format!("10.77.0.{moved} 10.77.0.{moved}:2377");
            if output.stdout.trim() == expected { Ok(()) } else { Err(output.to_string()) }
        });
        statuses(other, &["Leader", "Reachable"]);
        writes(other, &format!("after-{moved}"));
    }
}

/// Gives the host another address on the wire.
pub(crate) fn move_host(node: &Node, before: u8, now: u8) {
    for change in [format!("del 10.77.0.{before}/24"), format!("add 10.77.0.{now}/24")] {
        let mut ip = Command::new("ip");
        ip.arg("address").args(change.split(' ')).args(["dev", "eth0"]);
        assert!(node.netns().run(|| ip.status()).unwrap().success(), "{change}");
    }
}

/// A file stands where the agent's store should be, so a demoted node does not start there.
#[test]
#[ignore = "needs root"]
fn interrupted_demotion_resumes_at_next_start() {
    let (first, second) = pair();
    let id = second.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok().to_owned();
    let place = second.dir().join("state/worker");
    let saved = second.dir().join("kept");
    fs::rename(&place, &saved).unwrap();
    fs::write(&place, "in the way").unwrap();

    let _ = first.swarm(&["node", "demote", &id]).ok();
    statuses(&first, &["Leader"]);
    // It answers no more before it has ended, and one that begins meanwhile would give way to it.
    assert!(!second.daemon_ended().success(), "{}", second.log());
    fs::remove_file(&place).unwrap();
    fs::rename(&saved, &place).unwrap();
    second.start_daemon();

    until("the second is a worker", || {
        let refused = second.swarm(&["node", "ls"]);
        let is_worker = refused.stderr.contains("worker nodes can't be used");
        if is_worker { Ok(()) } else { Err(refused.to_string()) }
    });
    assert!(!second.dir().join("state/raft").exists());
}

/// Progress of a node: time of a state file, or occurrences of a text in the log.
fn stamp(node: &Node, what: &str) -> String {
    match fs::metadata(node.dir().join("state").join(what)).and_then(|file| file.modified()) {
        Ok(at) => format!("{at:?}"),
        Err(_) => node.log().matches(what).count().to_string(),
    }
}

/// Forces a cluster of one, and is killed when that changes, if the force is not through before.
fn forced_and_killed(node: &Node, what: &str) {
    let before = stamp(node, what);
    let mut force = node.command(&["init", "--force-new-cluster"]);
    let mut child = force.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("the force has come that far", || {
        let has = stamp(node, what) != before || child.try_wait().unwrap().is_some();
        if has { Ok(()) } else { Err(node.log()) }
    });
    node.kill_daemon();
    child.wait().unwrap();
    node.start_daemon();
}

/// An interrupted `--force-new-cluster` keeps the manager's data, and the command can be repeated.
#[test]
#[ignore = "needs root"]
fn killed_force_new_cluster_can_be_repeated_without_loss() {
    for what in ["node.toml", "raft/manifest", "is a cluster of its own"] {
        let (first, second) = pair();
        writes(&first, "before");
        second.kill_daemon();

        forced_and_killed(&first, what);
        let again = first.swarm(&["init", "--force-new-cluster"]);

        assert!(again.ok().contains("is now a manager"), "{what}: {again}");
        statuses(&first, &["Leader"]);
        writes(&first, "after");
        let listed = first.swarm(&["service", "ls", "-q"]);
        assert_eq!(listed.ok().lines().count(), 2, "{what}: {listed}");
        second.start_daemon();
        all_ready(&first, 2);
        statuses(&first, &["Leader"]);
    }
}

/// Sends the node's daemon that signal.
pub(crate) fn signal(node: &Node, signal: Signal) {
    let daemon = Pid::from_raw(i32::try_from(node.pid()).unwrap()).unwrap();
    kill_process(daemon, signal).unwrap();
}

/// Joins, and has the first stop for a while when the newcomer's store is complete: it may have a
/// vote by then. What the newcomer said; `None` when the first had answered already.
fn joined_unheard(first: &Node, second: &Node) -> Option<String> {
    let token = manager_token(first);
    let mut join = second.command(&["join", "--token", &token, "10.77.0.1:2377"]);
    let join = join.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let without_pause = testkit::Wait::at_most(DEADLINE).every(std::time::Duration::ZERO);
    without_pause.until("a complete store", || {
        testkit::wanted(second.log(), |it| it.contains("the store is complete"))
    });
    signal(first, Signal::STOP);
    // It waits for the others' answer longer than anybody else does here.
    let printed = join.wait_with_output().unwrap();
    signal(first, Signal::CONT);
    let printed = String::from_utf8(printed.stderr).unwrap();
    printed.contains("not confirmed as a voting manager").then_some(printed)
}

/// Without it the first could not go on.
#[test]
#[ignore = "needs root"]
fn a_newcomer_whose_vote_may_count_stays() {
    let aimed = (0..10).find_map(|_| {
        let (first, second) = founded();
        let printed = joined_unheard(&first, &second)?;
        Some((first, second, printed))
    });

    let (first, second, printed) = aimed.unwrap();
    assert!(printed.contains("keeps trying"), "{printed}");
    statuses(&first, &["Leader", "Reachable"]);
    writes(&second, "by-the-second");
}

/// Of two managers, either may go: the other is a majority then.
#[test]
#[ignore = "needs root"]
fn cluster_survives_forced_leave_of_manager() {
    for leader_goes in [false, true] {
        let (first, second) = pair();
        let (goes, stays) = if leader_goes { (&first, &second) } else { (&second, &first) };
        let id = goes.swarm(&["info", "--format", "{{.Swarm.NodeID}}"]).ok().to_owned();
        assert!(goes.swarm(&["leave"]).refusal().contains("`swarm node demote self` first"));

        assert_eq!(goes.swarm(&["leave", "--force"]).ok(), "Node left the cluster.");

        writes(stays, "after");
        let info = stays.swarm(&["info"]);
        assert!(info.ok().contains(" Managers: 1\n Quorum: 1 of 1\n"), "{info}");
        let _ = stays.swarm(&["node", "demote", &id]).ok();
        until("it can be removed", || {
            let removed = stays.swarm(&["node", "rm", "--force", &id]);
            if removed.code == Some(0) { Ok(()) } else { Err(removed.to_string()) }
        });
        all_ready(stays, 1);
    }
}
