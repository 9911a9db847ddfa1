//! A cluster whose majority is lost for good.

use netns_test::Cluster;
use node_test::until;

use crate::roles::are;

/// Waits until `node ls` at `m3` has exactly these rows: host, status, manager status.
fn listed(cluster: &Cluster, wanted: &[&str]) {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    until(&format!("the nodes are {wanted:?}"), || {
        let ran = cluster.swarm("m3", &["node", "ls", "--format", format]);
        let mut rows: Vec<&str> = ran.stdout.lines().map(str::trim_end).collect();
        rows.sort_unstable();
        if rows == wanted { Ok(()) } else { Err(ran.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn force_new_cluster_continues_with_single_manager() {
    let cluster = Cluster::of(3, 1);
    cluster.load_image();
    let how = ["--detach", "--name", "web", "--replicas", "2"];
    let what = ["--constraint", "node.role==worker", "busybox:test", "sleep", "1000000"];
    let _ = cluster.swarm("m1", &[&["service", "create"], &how[..], &what[..]].concat()).ok();
    // Wait for the tasks first: they run before the managers are lost.
    let before = until("two tasks run", || {
        let listed = cluster.swarm("m1", &["ps", "--format", "{{.CurrentState}}"]);
        let running = listed.stdout.matches("Running ").count();
        let pids = cluster.tasks("w1");
        if (running, pids.len()) == (2, 2) { Ok(pids) } else { Err(format!("{listed}{pids:?}")) }
    });
    let force = ["init", "--force-new-cluster"];
    let refused = cluster.swarm("m3", &force);
    assert!(refused.refusal().contains("a quorum of this cluster's managers answers"), "{refused}");
    let refused = cluster.swarm("w1", &force);
    assert!(refused.refusal().contains("not a manager"), "{refused}");
    let settings = cluster.swarm("m3", &[&force[..], &["--cert-expiry", "2h"]].concat());
    assert!(settings.refusal().contains("swarm update"), "{settings}");

    let _ = cluster.dev(&["kill", "m1,m2"]).ok();
    let forced = cluster.swarm("m3", &force);
    assert!(forced.ok().contains("is now a manager"), "{forced}");

    listed(&cluster, &["m1 Down", "m2 Down", "m3 Ready Leader", "w1 Ready"]);
    let update = ["service", "update", "--detach", "--label-add", "forced=yes", "web"];
    let _ = cluster.swarm("m3", &update).ok();
    assert_eq!(cluster.tasks("w1"), before, "tasks run on");

    the_majority_of_before_returns(&cluster);
    // All but one are wiped. That one is a stranger to the new cluster's manager, and its node a
    // worker. The exit code is 1 when that one may count who left.
    let left = cluster.swarm("m2", &["leave", "--force"]);
    assert!(left.stdout.contains("Node left the cluster."), "{left}");
    listed(&cluster, &["m1 Ready", "m2 Down", "m3 Ready Leader", "w1 Ready"]);
    until("m1 is a worker", || {
        let ran = cluster.swarm("m1", &["node", "ls"]);
        if ran.stderr.contains("worker nodes can't") { Ok(()) } else { Err(ran.to_string()) }
    });

    let _ = cluster.swarm("m3", &["node", "promote", "m1"]).ok();
    listed(&cluster, &["m1 Ready Reachable", "m2 Down", "m3 Ready Leader", "w1 Ready"]);
    let labels = ["service", "inspect", "--format", "{{json .Spec.Labels}}", "web"];
    assert_eq!(cluster.swarm("m1", &labels).ok(), r#"{"forced":"yes"}"#);
    assert_eq!(cluster.tasks("w1"), before, "tasks run on");
}

/// m1 and m2 find each other before they meet m3: they are the old cluster still, and write.
fn the_majority_of_before_returns(cluster: &Cluster) {
    let _ = cluster.dev(&["partition", "m3,w1"]).ok();
    let _ = cluster.dev(&["start", "m1,m2"]).ok();
    let update = ["service", "update", "--detach", "--label-add", "old=yes", "web"];
    until("the old cluster writes", || {
        let ran = cluster.swarm("m1", &update);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
    let _ = cluster.dev(&["heal"]).ok();
}

/// The store that it starts on is of the cluster before.
#[test]
#[ignore = "needs root"]
fn manager_promoted_while_down_joins_new_cluster() {
    let cluster = Cluster::of(2, 0);
    let _ = cluster.dev(&["kill", "m1"]).ok();
    let forced = cluster.swarm("m2", &["init", "--force-new-cluster"]);
    assert!(forced.ok().contains("is now a manager"), "{forced}");

    let _ = cluster.swarm("m2", &["node", "promote", "m1"]).ok();
    let _ = cluster.dev(&["start", "m1"]).ok();

    are(&cluster, "m1", &["m1 Ready Reachable", "m2 Ready Reachable"]);
}
