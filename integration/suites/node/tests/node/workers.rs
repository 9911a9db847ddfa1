//! Two nodes on one wire: a worker's life, as its operator sees it.

use std::collections::BTreeSet;

use node_test::{Node, Ran, until, wire};
use testbed::Format;

use crate::managers::move_host;

const MANAGER: &str = "10.77.0.1";

/// Two nodes that reach each other, of no cluster.
pub(crate) fn strangers() -> (Node, Node) {
    let listening = ["--listen-addr", "0.0.0.0:2377"];
    let one = Node::start_with(&listening);
    let other = Node::start_with(&listening);
    wire((one.netns(), "10.77.0.1/24"), (other.netns(), "10.77.0.2/24"));
    (one, other)
}

/// The first of two founded a cluster.
pub(crate) fn founded() -> (Node, Node) {
    let (manager, stranger) = strangers();
    let _ = manager.swarm(&["init"]).ok();
    (manager, stranger)
}

/// A manager, a worker, and the worker's id; both have the image `busybox:test`.
pub(crate) fn joined() -> (Node, Node, String) {
    let (manager, worker) = founded();
    let id = join(&manager, &worker).ok().to_owned();
    for node in [&manager, &worker] {
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
    }
    (manager, worker, id)
}

pub(crate) fn token(manager: &Node) -> String {
    manager.swarm(&["join-token", "-q", "worker"]).ok().to_owned()
}

fn join(manager: &Node, worker: &Node) -> Ran {
    worker.swarm(&["join", "-q", "--token", &token(manager), &format!("{MANAGER}:2377")])
}

/// Waits until the manager lists the node with that word.
#[track_caller]
fn listed(manager: &Node, id: &str, word: &str) {
    until(&format!("{id} is {word}"), || {
        let nodes = manager.swarm(&["node", "ls"]);
        let row = nodes.rows().into_iter().find(|row| row.starts_with(id));
        if row.is_some_and(|row| row.contains(word)) { Ok(()) } else { Err(nodes.to_string()) }
    });
}

/// Waits until so many processes run on each.
#[track_caller]
fn running(nodes: [(&Node, usize); 2]) {
    until("the tasks run where they should", || {
        let counts = nodes.map(|(node, _)| node.processes().len());
        if counts == nodes.map(|(_, count)| count) { Ok(()) } else { Err(format!("{counts:?}")) }
    });
}

pub(crate) fn serve(manager: &Node, replicas: &str) {
    let line = ["service", "create", "--name", "web", "--network", "host", "--replicas", replicas];
    let _ = manager.swarm(&[&line[..], &["busybox:test", "sleep", "100000"]].concat()).ok();
}

#[test]
#[ignore = "needs root"]
fn join_finds_the_moved_manager_and_keeps_node_and_tasks() {
    let (manager, worker, id) = joined();
    let _ = manager.swarm(&["node", "update", "--availability", "pause", "self"]).ok();
    serve(&manager, "1");
    let before = worker.processes();
    let foreign = token(&Node::founded());
    let advising = |node: &Node, advice: &str| {
        until(advice, || {
            let doctor = node.swarm(&["doctor"]);
            if doctor.stdout.contains(advice) { Ok(doctor) } else { Err(doctor.to_string()) }
        })
    };

    move_host(&manager, 1, 11);
    let _ = advising(&worker, "`swarm join NEW_ADDRESS`");
    let doctor = advising(&manager, "`swarm join 10.77.0.11:2377`");
    for (line, why) in [
        (&["join", "10.77.0.11:1"][..], "Connection refused"),
        (&["join", "--token", &foreign, "10.77.0.11"], "already part of a cluster"),
        (&["join", "--availability", "drain", "10.77.0.11"], "keeps its availability"),
    ] {
        let refused = worker.swarm(line);
        assert!(refused.refusal().contains(why), "{refused}");
    }
    let _ = doctor.follow("join", |line| worker.swarm(line)).ok();
    listed(&manager, &id, "Ready");
    assert_eq!(worker.processes(), before);

    // A host with several addresses does not choose by itself.
    manager.netns().ip("address add 10.78.0.1/24 dev eth0");
    manager.netns().ip("address add 10.79.0.1/24 dev eth0");
    move_host(&manager, 11, 21);
    let _ = advising(&manager, "--force-new-cluster --advertise-addr NEW_ADDRESS`");
    let _ = manager.swarm(&["init", "--force-new-cluster", "--advertise-addr", "10.77.0.21"]).ok();
    assert_eq!(worker.swarm(&["join", "-q", "--token", &token(&manager), "10.77.0.21"]).ok(), id);
    let _ = worker.stop_daemon();
    worker.start_daemon();
    until("doctor finds no fault", || {
        let doctor = manager.swarm(&["doctor"]);
        // A disconnected node whose tasks still serve is only a warning.
        let is_away = ["is down", "is disconnected"].iter().any(|it| doctor.stdout.contains(it));
        if doctor.code == Some(0) && !is_away { Ok(()) } else { Err(doctor.to_string()) }
    });
    assert_eq!(worker.processes(), before);
}

#[test]
#[ignore = "needs root"]
fn story_a_worker_joins_by_the_command_that_init_prints() {
    let (manager, worker) = strangers();

    let founded = manager.swarm(&["init"]);
    let command = founded.ok().lines().find_map(|line| line.strip_prefix("    swarm "));
    let command: Vec<&str> = command.unwrap().split(' ').collect();
    let joined = worker.swarm(&command);

    assert_eq!(joined.ok(), "This node joined a cluster as a worker.");
    let nodes = manager.swarm(&["node", "ls"]);
    let rows = nodes.rows();
    assert_eq!(rows.len(), 2, "{nodes}");
    assert!(rows.iter().all(|row| row.contains("Ready") && row.contains("Active")), "{nodes}");
    let info = worker.swarm(&["info", "--format", "json"]).objects();
    let swarm = &info[0]["Swarm"];
    assert_eq!(swarm["LocalNodeState"], "active");
    assert_eq!(swarm["ControlAvailable"], false);
    assert_eq!(swarm["NodeAddr"], "10.77.0.2");
    let own: BTreeSet<&str> = rows.iter().map(|row| row.split(' ').next().unwrap()).collect();
    let id = swarm["NodeID"].as_str().unwrap();
    assert!(own.contains(id), "{swarm}");
    let issuer = "{{.Description.TLSInfo.CertIssuerSubject}}";
    let issuer = manager.swarm(&["node", "inspect", "--format", issuer, id]);
    assert!(issuer.ok().starts_with("MBMx"), "{issuer}");
    let refused = worker.swarm(&["node", "ls"]);
    assert!(refused.refusal().contains("worker nodes can't be used"), "{refused}");
}

#[test]
#[ignore = "needs root"]
fn a_worker_takes_tasks_and_keeps_them_over_restarts_of_both_daemons() {
    let (manager, worker, id) = joined();

    serve(&manager, "4");

    running([(&manager, 2), (&worker, 2)]);
    assert_eq!(manager.swarm(&["node", "ps", "-q", &id]).ok().lines().count(), 2);
    let before = worker.processes();
    worker.kill_daemon();
    worker.start_daemon();
    let _ = manager.stop_daemon();
    manager.start_daemon();
    listed(&manager, &id, "Ready");
    let _ = manager.swarm(&["service", "scale", "web=6"]).ok();
    running([(&manager, 3), (&worker, 3)]);
    assert!(before.iter().all(|process| worker.processes().contains(process)), "{before:?}");
}

#[test]
#[ignore = "needs root"]
fn a_worker_is_drained_leaves_is_removed_and_joins_anew() {
    let (manager, worker, id) = joined();
    serve(&manager, "2");
    running([(&manager, 1), (&worker, 1)]);

    let _ = manager.swarm(&["node", "update", "--availability", "drain", &id]).ok();
    running([(&manager, 2), (&worker, 0)]);
    let _ = manager.swarm(&["node", "update", "--availability", "active", &id]).ok();
    let _ = manager.swarm(&["service", "scale", "web=4"]).ok();
    running([(&manager, 2), (&worker, 2)]);

    let removal = manager.swarm(&["node", "rm", &id]);
    assert!(removal.refusal().contains("is not down and can't be removed"), "{removal}");
    assert_eq!(removal.follow("leave", |words| worker.swarm(words)).ok(), "Node left the cluster.");
    assert!(worker.containers().is_empty());
    assert!(worker.swarm(&["info"]).ok().contains("Swarm: inactive"));
    listed(&manager, &id, "Down");
    running([(&manager, 4), (&worker, 0)]);
    assert_eq!(manager.swarm(&["node", "rm", &id]).ok(), id);
    assert_eq!(manager.swarm(&["node", "ls"]).rows().len(), 1);

    let again = join(&manager, &worker);
    assert_ne!(again.ok(), id);
    listed(&manager, again.ok(), "Ready");
    worker.kill_daemon();
    worker.start_daemon();
    listed(&manager, again.ok(), "Ready");
}

/// Others take the places of its tasks at once: they must not run on here.
#[test]
#[ignore = "needs root"]
fn worker_removed_while_connected_stops_its_tasks() {
    let (manager, worker, id) = joined();
    serve(&manager, "4");
    running([(&manager, 2), (&worker, 2)]);

    assert_eq!(manager.swarm(&["node", "rm", "--force", &id]).ok(), id);

    running([(&manager, 4), (&worker, 0)]);
    let info = worker.swarm(&["info"]);
    for line in ["Swarm: error", "Error: the node was removed from its cluster"] {
        assert!(info.ok().contains(line), "{line} in {info}");
    }
    assert_eq!(worker.swarm(&["leave"]).ok(), "Node left the cluster.");
    listed(&manager, join(&manager, &worker).ok(), "Ready");
}
