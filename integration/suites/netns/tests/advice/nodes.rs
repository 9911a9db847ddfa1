//! Advice about nodes and managers.

use netns_test::Cluster;
use node_test::Node;

use crate::{Rig, advised, on};

#[test]
#[ignore = "needs root"]
fn advice_about_nodes_ends_the_problem() {
    Rig::play(
        3,
        &[
            ("node with a volume", node_with_a_volume),
            ("manager", manager),
            ("removed node", removed_node),
            ("member of another cluster", member_of_another_cluster),
            ("manager of another cluster", manager_of_another_cluster),
            ("invalid token", invalid_token),
            ("own address", own_address),
            ("backup on a worker", backup_on_a_worker),
            ("worker as leader", worker_as_leader),
            ("last manager", last_manager),
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn advice_ends_the_loss_of_the_majority() {
    let update = "update --task-history-limit 2";
    for line in ["doctor", update] {
        let rig = Rig(Cluster::of(2, 0));
        let _ = rig.0.dev(&["kill", "m1"]).ok();

        rig.follow("m2", line, "--force-new-cluster", &[]);

        let _ = rig.on("m2", update).ok();
    }
}

#[test]
#[ignore = "needs root"]
fn advice_about_managers_ends_the_problem() {
    let rig = Rig(Cluster::of(3, 0));
    manager_too_many(&rig);
    host_name_in_use(&rig);
    manager_that_is_still_counted(&rig);
}

#[test]
#[ignore = "needs root"]
fn advice_of_init_avoids_a_route_of_the_host() {
    let node = Node::start();
    node.netns().ip("link add vpn type veth peer name peer");
    node.netns().ip("link set peer up");
    node.netns().ip("link set vpn up");
    node.netns().ip("route add 10.0.0.0/8 dev vpn");
    let warned = on(&node, "init");

    let _ = on(&node, &advised(&warned, "leave", &[])).ok();
    let again = on(&node, &advised(&warned, "--default-addr-pool", &[("SUBNET", "172.28.0.0/16")]));

    assert!(again.code == Some(0) && !again.stderr.contains("has a route"), "{again}");
}

/// m3 is no member from here on.
fn manager_too_many(rig: &Rig) {
    let refused = rig.on("m1", "init --force-new-cluster");

    let _ = rig.run_advised("m1", &refused, "node demote", &[("demote", "demote m3")]).ok();
    rig.retry("m3", "leave");
    rig.retry("m1", &advised(&refused, "node rm", &[("rm", "rm m3")]));

    assert_eq!(rig.on("m1", "node ls").rows().len(), 2);
}

fn host_name_in_use(rig: &Rig) {
    rig.join("m3");
    let _ = rig.on("m3", "leave").ok();
    rig.join("m3");
    let doctor = rig.until("m1", "doctor", |ran| ran.advice("node rm").is_some());

    rig.run_chain(&doctor, "node rm");

    rig.until("m1", "doctor", |ran| !ran.stdout.contains("m3"));
}

/// Of two managers, one leaves while the other is off.
fn manager_that_is_still_counted(rig: &Rig) {
    let _ = rig.0.dev(&["kill", "m1"]).ok();
    let left = rig.on("m2", "leave --force");
    let _ = rig.0.dev(&["start", "m1"]).ok();

    rig.retry("m1", &advised(&left, "--force-new-cluster", &[]));

    rig.retry("m1", "update --task-history-limit 2");
}

fn own_address(rig: &Rig) {
    let _ = rig.on("w1", "leave --force").ok();
    let token = rig.on("m1", "join-token -q worker");
    let refused =
        rig.on("w1", &format!("join --token {} {}:2377", token.ok(), rig.0.address("w1")));

    let printed = rig.run_advised("m1", &refused, "join-token", &[]);

    let join = printed.ok().lines().find_map(|it| it.trim().strip_prefix("swarm "));
    let _ = rig.on("w1", join.unwrap_or_else(|| panic!("{printed}"))).ok();
}

fn node_with_a_volume(rig: &Rig) {
    rig.run("node update --availability pause w3");
    rig.start("db", "w1");

    rig.follow("m1", "node rm w1", "--move-volumes", &[]);

    rig.runs("db", "w2");
    let _ = rig.run_advised("w1", &rig.on("m1", "node rm w1"), "leave", &[]).ok();
    rig.retry("m1", "node rm w1");
}

fn manager(rig: &Rig) {
    let becomes = |status: &str| {
        let row = format!("w3:{status}");
        let ls = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
        rig.until("m1", ls, |ran| ran.stdout.lines().any(|it| it.trim_end() == row));
        rig.until("w3", "node ls", |ran| (ran.code == Some(0)) != status.is_empty());
    };
    for (node, line) in [("m1", "node rm w3"), ("w3", "leave")] {
        rig.run("node promote w3");
        becomes("Reachable");

        rig.follow(node, line, "node demote", &[]);

        becomes("");
    }
}

fn removed_node(rig: &Rig) {
    rig.run("node rm --force w3");

    rig.follow("w3", "info", "leave", &[]);

    rig.join("w3");
}

fn member_of_another_cluster(rig: &Rig) {
    rig.follow("w3", "init", "leave", &[]);
    rig.follow("w3", "service ls", "init", &[]);
    let _ = rig.on("w3", "service ls").ok();
}

fn manager_of_another_cluster(rig: &Rig) {
    rig.follow("w3", "init", "leave --force", &[]);
    let _ = rig.on("w3", "init").ok();

    let files = backup_files(rig, "w3.backup");
    let _ = rig.on("w3", &format!("backup {files}")).ok();
    rig.follow("w3", &format!("restore {files}"), "leave --force", &[]);
    let _ = rig.on("w3", &format!("restore {files}")).ok();
}

/// The arguments of `backup` and `restore`.
fn backup_files(rig: &Rig, name: &str) -> String {
    let key = rig.write("passphrase", "correct horse battery staple");
    format!("--key-file {key} {}", rig.path(name))
}

fn invalid_token(rig: &Rig) {
    let replaced = rig.on("m1", "join-token -q worker");
    rig.run("join-token --rotate worker");
    let manager = rig.0.address("m1");
    let join = |token: &str| rig.on("w1", &format!("join --token {token} {manager}:2377"));
    for token in ["SWMTKN-1-short", replaced.ok()] {
        let _ = rig.on("w1", "leave --force");

        let printed = rig.run_advised("m1", &join(token), "join-token", &[]);

        let token = printed.ok().split_whitespace().find(|it| it.starts_with("SWMTKN"));
        let _ = join(token.unwrap()).ok();
    }
}

fn backup_on_a_worker(rig: &Rig) {
    let backup = format!("backup {}", backup_files(rig, "m1.backup"));
    let _ = rig
        .run_advised("m1", &rig.on("w2", &backup), "backup", &[("backup", backup.as_str())])
        .ok();
    assert!(rig.0.dir().join("m1.backup").exists());
}

/// w2 is the only manager from here on.
fn last_manager(rig: &Rig) {
    let refused = rig.on("m1", "node rm --force m1");

    let _ = rig.run_advised("m1", &refused, "node promote", &[("NODE", "w2")]).ok();
    let ls = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
    rig.until("m1", ls, |ran| ran.stdout.contains("w2:Reachable"));
    let _ = rig.run_advised("m1", &refused, "node demote", &[]).ok();

    rig.retry("w2", "node rm --force m1");
}

fn worker_as_leader(rig: &Rig) {
    rig.follow("m1", "node lead w2", "node promote", &[]);
    rig.retry("m1", "node lead w2");

    rig.retry("m1", "node lead m1");
    rig.retry("m1", "node demote w2");
    let ls = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
    rig.until("m1", ls, |ran| ran.stdout.lines().any(|it| it.trim_end() == "w2:"));
    rig.until("w2", "node ls", |ran| ran.stderr.contains("worker nodes can't"));
}
