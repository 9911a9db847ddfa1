//! Workers that become managers, and managers that become workers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use netns_test::Cluster;
use node_test::{terms_led, until};

/// How long a manager is cut off. It asks for votes once a second meanwhile.
const ALONE: Duration = Duration::from_secs(10);
/// Terms that may be lost to a machine that stands still now and then.
const LOST: usize = 4;

/// Waits until these, in order of their names, are all nodes and what they are.
pub(crate) fn are(cluster: &Cluster, via: &str, wanted: &[&str]) {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    until(&format!("the nodes are {wanted:?}"), || {
        let listed = cluster.swarm(via, &["node", "ls", "--format", format]);
        let plain = listed.stdout.replace("Leader", "Reachable");
        let rows: Vec<&str> = plain.lines().map(str::trim_end).collect();
        if rows == wanted { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// Changes a role as soon as that is possible: it is refused while too many managers are not heard,
/// as one that has just been let in.
#[track_caller]
fn role(cluster: &Cluster, via: &str, command: &str, node: &str) {
    until(&format!("{command} {node} is taken"), || {
        let ran = cluster.swarm(via, &["node", command, node]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
}

fn leader(cluster: &Cluster) -> String {
    until("somebody leads", || cluster.leader("m1").ok_or_else(|| "nobody".to_owned()))
}

#[test]
#[ignore = "needs root"]
fn nodes_change_their_roles() {
    let cluster = Cluster::of(3, 1);
    let m1 = "m1 Ready Reachable";
    let m2 = "m2 Ready Reachable";
    let m3 = "m3 Ready Reachable";
    are(&cluster, "m3", &[m1, m2, m3, "w1 Ready"]);

    // The leader too: another leads, and completes it.
    let leader = leader(&cluster);
    let stays = ["m1", "m2"].into_iter().find(|name| *name != leader).unwrap();
    role(&cluster, stays, "demote", &leader);
    until("it is a worker", || {
        let ran = cluster.swarm(&leader, &["node", "ls"]);
        if ran.stderr.contains("worker nodes can't") { Ok(()) } else { Err(ran.to_string()) }
    });
    assert!(cluster.swarm(stays, &["node", "demote", &leader]).ok().contains("already a worker"));
    role(&cluster, stays, "promote", &leader);
    are(&cluster, &leader, &[m1, m2, m3, "w1 Ready"]);

    // A worker becomes the fourth manager, and writes as one.
    role(&cluster, &leader, "promote", "w1");
    are(&cluster, "w1", &[m1, m2, m3, "w1 Ready Reachable"]);
    let _ = cluster.swarm("w1", &["node", "update", "--label-add", "a=b", "w1"]).ok();
    role(&cluster, "m2", "demote", "w1");
    are(&cluster, "m3", &[m1, m2, m3, "w1 Ready"]);

    // Two are left of three: neither may go while the third is down, but that one may.
    let _ = cluster.dev(&["kill", "m3"]).ok();
    are(&cluster, "m1", &[m1, m2, "m3 Down Unreachable", "w1 Ready"]);
    let refusal = cluster.swarm("m1", &["node", "demote", "m2"]);
    assert!(refusal.refusal().contains("quorum"), "{refusal}");
    role(&cluster, "m1", "demote", "m3");
    until("m3 is no member", || {
        let listed = cluster.swarm(
            "m1",
            &["node", "inspect", "--format", "{{.Spec.Role}} {{.ManagerStatus}}", "m3"],
        );
        if listed.stdout.starts_with("worker <no value>") {
            Ok(())
        } else {
            Err(listed.to_string())
        }
    });
    let _ = cluster.dev(&["start", "m3"]).ok();
    are(&cluster, "m1", &[m1, m2, "m3 Ready", "w1 Ready"]);

    role(&cluster, "m1", "demote", "m2");
    are(&cluster, "m1", &[m1, "m2 Ready", "m3 Ready", "w1 Ready"]);
    let refusal = cluster.swarm("m1", &["node", "demote", "m1"]);
    assert!(refusal.refusal().contains("last manager"), "{refusal}");
    role(&cluster, "m1", "promote", "m2");
    are(&cluster, "m2", &[m1, m2, "m3 Ready", "w1 Ready"]);
    // There were more when it became a worker.
    until("w1 knows these managers", || {
        let output = cluster.swarm("w1", &["info", "--format", "{{len .Swarm.RemoteManagers}}"]);
        if output.stdout.trim() == "2" { Ok(()) } else { Err(output.to_string()) }
    });
}

/// Terms in which nobody led: somebody stood for election in vain.
fn in_vain(cluster: &Cluster) -> usize {
    let logs = ["m1", "m2", "m3"].map(|name| cluster.dev(&["logs", name]).ok().to_owned());
    let led: BTreeSet<u64> = logs.iter().flat_map(|log| terms_led(log)).collect();
    (1..=led.last().copied().unwrap_or_default()).filter(|term| !led.contains(term)).count()
}

/// Writes until told to stop; each write is taken.
fn keeps_writing(cluster: &Cluster, manager: &str, stop: &AtomicBool) {
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("write-{number}");
        let write = ["service", "create", "-d", "--name", &name, "--replicas", "0", "none"];
        until(&format!("{name} is taken"), || match cluster.swarm(manager, &write) {
            taken if taken.code == Some(0) => Ok(()),
            // One that was not answered may have been taken.
            again if again.stderr.contains("already exists") => Ok(()),
            refused => Err(refused.to_string()),
        });
    }
}

/// Demotes a manager that hears nothing of it, and waits until it is no member any more.
fn demoted_unheard(cluster: &Cluster, via: &str, manager: &str) {
    role(cluster, via, "demote", manager);
    until("it is no manager any more", || {
        let inspect = ["node", "inspect", "--format", "{{.ManagerStatus}}", manager];
        let output = cluster.swarm(via, &inspect);
        if output.stdout.starts_with("<no value>") { Ok(()) } else { Err(output.to_string()) }
    });
}

/// The other managers removed it already, so it leaves without a message.
#[test]
#[ignore = "needs root"]
fn manager_unaware_of_demotion_leaves_cleanly() {
    let cluster = Cluster::of(3, 0);
    let leader = leader(&cluster);
    let other = ["m1", "m2"].into_iter().find(|name| *name != leader).unwrap();

    let _ = cluster.dev(&["kill", "--pause", other]).ok();
    demoted_unheard(&cluster, &leader, other);
    let _ = cluster.dev(&["start", other]).ok();

    assert_eq!(cluster.swarm(other, &["leave", "--force"]).ok(), "Node left the cluster.");
}

/// Its store missed the demotion and asks for votes.
#[test]
#[ignore = "needs root"]
fn repromoted_manager_does_not_disrupt_cluster() {
    let cluster = Cluster::of(3, 0);
    let all = ["m1 Ready Reachable", "m2 Ready Reachable", "m3 Ready Reachable"];
    are(&cluster, "m1", &all);
    let leader = leader(&cluster);
    let other = ["m1", "m2"].into_iter().find(|name| *name != leader).unwrap();
    let before = in_vain(&cluster);

    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stopped = Stopping(&stop);
        scope.spawn(|| keeps_writing(&cluster, &leader, &stop));
        for _ in 0..10 {
            role(&cluster, &leader, "demote", other);
            role(&cluster, &leader, "promote", other);
        }
        are(&cluster, &leader, &all);
        until("it knows that it votes", || {
            let own = ["node", "inspect", "--format", "{{.ManagerStatus.Addr}}", "self"];
            let output = cluster.swarm(other, &own);
            if output.stdout.contains(':') { Ok(()) } else { Err(output.to_string()) }
        });

        // Its key file is under the unlock key, which nobody is there to bring.
        let _ = cluster.swarm(&leader, &["update", "--autolock"]).ok();
        until("its key file follows", || {
            let log = cluster.dev(&["logs", other]);
            let follows = log.ok().contains("the key file follows");
            if follows { Ok(()) } else { Err(log.to_string()) }
        });
        // It hears of neither.
        let _ = cluster.dev(&["partition", other]).ok();
        demoted_unheard(&cluster, &leader, other);
        role(&cluster, &leader, "promote", other);
        thread::sleep(ALONE);
        let _ = cluster.dev(&["heal"]).ok();
        are(&cluster, &leader, &all);
    });

    let after = in_vain(&cluster);
    assert!(after <= before + LOST, "{after} terms in vain, {before} of them before");
    let log = cluster.dev(&["logs", other]);
    assert!(log.ok().contains("this manager was removed from Raft"), "{log}");
    let _ = cluster.swarm(other, &["node", "update", "--label-add", "a=b", other]).ok();
}

/// Ends the writes also when a test fails.
struct Stopping<'a>(&'a AtomicBool);

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
