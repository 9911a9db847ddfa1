//! `swarm doctor`, on a healthy cluster and after real faults of its network.

use std::process::Command;

use netns_test::Cluster;
use node_test::{Netns, until};

/// Runs `nft` with these words in a namespace.
fn nft(netns: &Netns, line: &str) {
    let output = netns.run(|| Command::new("nft").args(line.split(' ')).output()).unwrap();
    assert!(output.status.success(), "nft {line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn is_remedy(line: &str) -> bool {
    ["fix: ", "or: "].iter().any(|label| line.trim_start().starts_with(label))
}

/// Lets `swarm doctor` look until it finds exactly these faults.
fn finds(cluster: &Cluster, faults: &[&str]) {
    until(&format!("it finds {faults:?}"), || {
        let found = cluster.swarm("m1", &["doctor"]);
        let lines: Vec<&str> = found.stdout.lines().filter(|line| !is_remedy(line)).collect();
        let are_same = lines.len() == faults.len()
            && faults.iter().all(|fault| lines.iter().any(|line| line.contains(fault)));
        let code = if faults.is_empty() { 0 } else { 1 };
        if are_same && found.code == Some(code) { Ok(()) } else { Err(found.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn each_fault_of_the_network_is_found_and_nothing_else() {
    let cluster = Cluster::up(2);
    let [m1, w1] = ["m1", "w1"].map(|node| cluster.netns(node));
    let manager = cluster.address("m1");
    finds(&cluster, &[]);

    nft(&w1, "add table inet closed");
    nft(&w1, "add chain inet closed input { type filter hook input priority -300 ; }");
    nft(&w1, "add rule inet closed input udp dport 4789 drop");
    finds(&cluster, &["w1: containers do not reach those on m1, w2: no answer over 4789/udp"]);
    nft(&w1, "delete table inet closed");

    // A link on the way takes smaller packets than the nodes send.
    let hub = Netns::open(&cluster.dir().join("hub.netns")).unwrap();
    hub.ip("link set dev w1 mtu 1400");
    finds(&cluster, &["w1: large packets to containers on m1, w2 are lost"]);
    hub.ip("link set dev w1 mtu 1500");

    nft(&m1, "add table inet closed");
    nft(&m1, "add chain inet closed input { type filter hook input priority -300 ; }");
    nft(
        &m1,
        "add rule inet closed input iif eth0 tcp dport 2377 tcp flags & (syn | ack) == syn drop",
    );
    let closed = format!("w1, w2: no connection to the manager at {manager}:2377: no answer");
    finds(&cluster, &[&closed]);
    nft(&m1, "delete table inet closed");

    finds(&cluster, &[]);
}

/// Waits until `swarm doctor` on the manager `at` advises the removal of `count` nodes, and has no
/// other problem. Then runs each of these commands.
fn follow_removal_advice(cluster: &Cluster, at: &str, count: usize) {
    let commands = until("it advises removals only", || {
        let found = cluster.swarm(at, &["doctor"]);
        let quoted = found.stdout.split('`').skip(1).step_by(2);
        let commands: Vec<String> =
            quoted.filter(|it| it.contains("swarm node rm")).map(str::to_owned).collect();
        let at_risk = found.stdout.matches("if one more manager fails").count();
        let problems = found.stdout.lines().filter(|line| !is_remedy(line)).count();
        let is_all = commands.len() == count && problems == count + at_risk;
        if is_all { Ok(commands) } else { Err(found.to_string()) }
    });
    for command in commands.iter().flat_map(|line| line.split(" && ")) {
        let _ = cluster.swarm(at, &command.split(' ').skip(1).collect::<Vec<_>>()).ok();
    }
    let found = cluster.swarm(at, &["doctor"]);
    assert_eq!(found.ok(), "", "{found}");
}

#[test]
#[ignore = "needs root"]
fn advised_commands_remove_dead_nodes_and_the_former_nodes_of_a_restore() {
    let cluster = Cluster::of(3, 1);
    let _ = cluster.swarm("m1", &["update", "--dispatcher-heartbeat", "1s"]).ok();

    let [key, file] = ["key", "backup"].map(|it| cluster.dir().join(it).display().to_string());
    std::fs::write(&key, "a passphrase for the test").unwrap();
    let _ = cluster.swarm("m1", &["backup", "--key-file", &key, &file]).ok();

    let _ = cluster.dev(&["kill", "m3,w1"]).ok();
    follow_removal_advice(&cluster, "m1", 2);

    // The restored cluster has two nodes with the name m2.
    let _ = cluster.swarm("m2", &["leave", "--force"]).ok();
    let _ = cluster.dev(&["kill", "m1"]).ok();
    let _ = cluster.swarm("m2", &["restore", "--key-file", &key, &file]).ok();
    follow_removal_advice(&cluster, "m2", 4);
}

#[test]
#[ignore = "needs root"]
fn rebalance_explains_and_moves_tasks_to_returning_node() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["node", "update", "--availability", "drain", "w1"]).ok();
    let create = ["service", "create", "--name", "web", "--replicas", "4"];
    let pace = ["--stop-grace-period", "100ms", "--update-monitor", "100ms", "busybox:test"];
    let _ = cluster.swarm("m1", &[&create[..], &pace, &["sleep", "1000000"]].concat()).ok();
    let _ = cluster.swarm("m1", &["node", "update", "--availability", "active", "w1"]).ok();

    let planned = cluster.swarm("m1", &["explain", "--rebalance"]);

    let rows = planned.rows();
    assert!(rows.len() == 2 && rows[0].ends_with("m1 has 4 tasks of web, w1 has 0"), "{planned}");
    assert!(
        planned.stderr.contains("2 tasks would move. `swarm update --rebalance 1`"),
        "{planned}"
    );

    let _ = planned.follow("--rebalance", |words| cluster.swarm("m1", words)).ok();

    until("each node runs two tasks", || {
        let counts = ["m1", "w1"].map(|node| cluster.tasks(node).len());
        assert!(counts[0] + counts[1] >= 4, "the new task starts first: {counts:?}");
        if counts == [2, 2] { Ok(()) } else { Err(format!("{counts:?}")) }
    });
}
