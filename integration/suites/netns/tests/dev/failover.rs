//! Nodes that are lost, and what goes on without them.

use netns_test::Cluster;
use node_test::{Stream, until};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];

/// The leader according to one manager, and the others.
fn roles(cluster: &Cluster, via: &str) -> (&'static str, Vec<&'static str>) {
    let leader = until("somebody leads", || {
        cluster.leader(via).ok_or_else(|| cluster.swarm(via, &["node", "ls"]).to_string())
    });
    let leader = MANAGERS.into_iter().find(|name| *name == leader).unwrap();
    (leader, MANAGERS.into_iter().filter(|name| *name != leader).collect())
}

/// Writes through a manager, as soon as that is possible.
fn write(cluster: &Cluster, manager: &str, label: &str) {
    let update = ["service", "update", "--detach", "--label-add", label, "web"];
    until(&format!("{label} is written"), || {
        let ran = cluster.swarm(manager, &update);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
}

/// Events as a manager tells them; it does when this returns.
fn events(cluster: &Cluster, manager: &str) -> Stream {
    let event_stream = Stream::start(cluster.command(&["exec", manager, "--", "swarm", "events"]));
    let mut changes = 0;
    until("events are told", || {
        changes += 1;
        write(cluster, manager, &format!("change={changes}"));
        event_stream.next().ok_or_else(|| "nothing".to_owned())
    });
    event_stream
}

/// Labels of the service, as a manager reads them now.
fn labels(cluster: &Cluster, manager: &str) -> String {
    let ran =
        cluster.swarm(manager, &["service", "inspect", "--format", "{{json .Spec.Labels}}", "web"]);
    ran.ok().to_owned()
}

/// Waits until a node is in a state, as a manager sees it; one that leads again is reachable.
fn awaits(cluster: &Cluster, via: &str, node: &str, wanted: &str) {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    until(&format!("{node} is {wanted}"), || {
        let listed = cluster.swarm(via, &["node", "ls", "--format", format]);
        let row = format!("{node} {wanted}");
        let plain = listed.stdout.replace("Leader", "Reachable");
        if plain.lines().any(|line| line.trim_end() == row) {
            Ok(())
        } else {
            Err(listed.to_string())
        }
    });
}

/// Waits until all four tasks run on these nodes, as a manager sees them, two or more on each.
fn runs_on(cluster: &Cluster, via: &str, nodes: &[&str]) {
    let format = "{{.Node}} {{.CurrentState}}";
    let filter = "desired-state=running";
    until(&format!("four tasks run on {nodes:?}"), || {
        let listed =
            cluster.swarm(via, &["service", "ps", "--filter", filter, "--format", format, "web"]);
        let rows: Vec<&str> = listed.stdout.lines().collect();
        let on = |node: &str| {
            rows.iter().filter(|row| row.starts_with(&format!("{node} Running "))).count()
        };
        let all: usize = nodes.iter().map(|node| on(node)).sum();
        let spread = nodes.iter().all(|node| on(node) >= 4 / nodes.len());
        if rows.len() == 4 && all == 4 && spread { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn story_tasks_and_writes_survive_node_loss() {
    let cluster = Cluster::of(3, 2);
    cluster.load_image();
    let how = ["--detach", "--name", "web", "--replicas", "4", "--stop-grace-period", "1s"];
    let what = ["--constraint", "node.role==worker", "busybox:test", "sleep", "1000000"];
    let _ = cluster.swarm("m2", &[&["service", "create"], &how[..], &what[..]].concat()).ok();
    runs_on(&cluster, "m3", &["w1", "w2"]);

    // A leader that is killed: others lead, and it follows when it is back.
    let (leader, others) = roles(&cluster, "m1");
    let event_stream = events(&cluster, others[0]);
    let _ = cluster.dev(&["kill", leader]).ok();
    assert_ne!(cluster.leader(others[0]).as_deref(), Some(leader), "an answer after the election");
    write(&cluster, others[0], "leader=killed");
    let _ = event_stream.until(&["node update", "leader.new=true"]);
    let create = ["service", "create", "--detach", "--name", "later", "--replicas", "0", "none"];
    let _ = cluster.swarm(others[1], &create).ok();
    let _ = event_stream.until(&["service create", "name=later"]);
    let _ = cluster.dev(&["start", leader]).ok();
    awaits(&cluster, others[0], leader, "Ready Reachable");
    assert!(labels(&cluster, leader).contains("killed"));
    runs_on(&cluster, leader, &["w1", "w2"]);

    // A worker that is cut off: its tasks run elsewhere, and are gone when it is back.
    let _ = cluster.dev(&["partition", "w1"]).ok();
    runs_on(&cluster, others[0], &["w2"]);
    awaits(&cluster, others[1], "w1", "Down");
    let logs = cluster.swarm(others[1], &["service", "logs", "web"]);
    assert!(logs.refusal().contains("node w1: it is down"), "{logs}");
    let _ = cluster.dev(&["heal"]).ok();
    awaits(&cluster, leader, "w1", "Ready");
    until("its old tasks end", || match cluster.tasks("w1") {
        pids if pids.is_empty() => Ok(()),
        pids => Err(format!("{pids:?}")),
    });

    // Both at once.
    let (leader, others) = roles(&cluster, "m1");
    let _ = cluster.dev(&["kill", "--all", &format!("{leader},w2")]).ok();
    runs_on(&cluster, others[0], &["w1"]);
    write(&cluster, others[1], "both=lost");
    let _ = cluster.dev(&["start", &format!("{leader},w2")]).ok();
    awaits(&cluster, leader, leader, "Ready Reachable");
    awaits(&cluster, leader, "w2", "Ready");
    assert!(labels(&cluster, leader).contains("lost"));
}

#[test]
#[ignore = "needs root"]
fn leader_without_quorum_answers_and_writes_nothing() {
    let cluster = Cluster::of(3, 0);
    let create =
        ["service", "create", "--detach", "--name", "web", "--replicas", "0", "busybox:test"];
    let _ = cluster.swarm("m1", &create).ok();
    let (leader, others) = roles(&cluster, "m1");

    let _ = cluster.dev(&["partition", leader]).ok();

    write(&cluster, others[0], "elsewhere=yes");
    for question in [["node", "ls"].as_slice(), &["service", "inspect", "web"]] {
        let ran = cluster.swarm(leader, question);
        assert!(ran.refusal().contains("quorum"), "{ran}");
    }
    let update = ["service", "update", "--detach", "--label-add", "alone=yes", "web"];
    assert_ne!(cluster.swarm(leader, &update).code, Some(0));
    let stale = cluster.swarm(leader, &["service", "ls", "--stale", "--format", "{{.Name}}"]);
    assert_eq!(stale.ok(), "web");
    assert_eq!(
        cluster.swarm(leader, &["info", "--format", "{{.Swarm.LocalNodeState}}"]).code,
        Some(0)
    );

    let _ = cluster.dev(&["heal"]).ok();
    awaits(&cluster, leader, leader, "Ready Reachable");
    let labels = labels(&cluster, leader);
    assert!(labels.contains("elsewhere") && !labels.contains("alone"), "{labels}");
}

/// The two that it may ask first say nothing, and it counts as down after three heartbeats.
#[test]
#[ignore = "needs root"]
fn worker_reaching_one_of_three_managers_stays_up() {
    let cluster = Cluster::of(3, 1);
    // It notices 8 s after its last heartbeat, and is served half a second later; after 12 s it is
    // down. Were the two asked in vain for 3 s each, that would take 14 s.
    let _ = cluster.swarm("m1", &["update", "--dispatcher-heartbeat", "4s"]).ok();
    let managers = MANAGERS.map(|name| (name, cluster.status(name)["Address"].to_string()));
    let log = |node: &str| cluster.dev(&["logs", node]).ok().to_owned();
    // A session that begins goes by that at once, one that goes on from its next heartbeat on.
    let sessions = || log("w1").matches(": session manager=").count();
    let before = sessions();
    let _ = cluster.dev(&["kill", "w1"]).ok();
    let _ = cluster.dev(&["start", "w1"]).ok();
    until("it has another session", || match sessions() {
        now if now > before => Ok(()),
        _ => Err(log("w1")),
    });
    let serves = || {
        let log = log("w1");
        let last = log.lines().rfind(|line| line.contains(": session manager="))?;
        let by = |address: &str| last.contains(address.trim_matches('"'));
        managers.iter().find(|(_, address)| by(address)).map(|(name, _)| *name)
    };
    awaits(&cluster, "m1", "w1", "Ready");
    let served = serves().unwrap();
    let others: Vec<&str> = MANAGERS.into_iter().filter(|name| *name != served).collect();

    let lost = format!("{served},{}", others[0]);
    let _ = cluster.dev(&["partition", "w1", "--from", &lost]).ok();

    until("the one that is left serves it", || match serves() {
        by if by == Some(others[1]) => Ok(()),
        by => Err(format!("{by:?}")),
    });
    for manager in MANAGERS {
        let log = log(manager);
        assert!(!log.contains("node is down"), "{log}");
    }
}

/// The managers elect a leader after 5 s only; the command waits all the same.
#[test]
#[ignore = "needs root"]
fn waiting_command_survives_election() {
    let cluster = Cluster::of(3, 0);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["update", "--election-timeout", "5s"]).ok();
    let (leader, others) = roles(&cluster, "m1");
    let create = ["service", "create", "--name", "web", "--replicas", "2"];
    let what = ["busybox:test", "sleep", "1000000"];

    let created = std::thread::scope(|scope| {
        let waits = scope.spawn(|| cluster.swarm(others[0], &[&create[..], &what[..]].concat()));
        until("the service is there", || {
            let listed = cluster.swarm(others[1], &["service", "ls", "--quiet"]);
            if listed.ok().is_empty() { Err(listed.to_string()) } else { Ok(()) }
        });
        let _ = cluster.dev(&["kill", leader]).ok();
        let refused = cluster.swarm(others[1], &["node", "ls", "--quiet"]);
        assert!(!refused.stderr.contains("--force-new-cluster"), "{refused}");
        waits.join().unwrap()
    });

    let _ = created.ok();
}

mod long {
    use std::time::{Duration, Instant};

    use super::*;

    /// An election timeout of 10 s has a lease of 6 s.
    #[test]
    #[ignore = "needs root"]
    fn leader_behind_firewall_that_resets_is_replaced_after_its_lease() {
        let cluster = Cluster::of(3, 0);
        let (leader, others) = roles(&cluster, "m1");
        let _ = cluster.swarm(leader, &["update", "--election-timeout", "10s"]).ok();
        let start = Instant::now();
        // This read of a follower makes the leader send the longer lease.
        for other in &others {
            assert_eq!(roles(&cluster, other).0, leader);
        }

        cluster.reset_connections(leader);

        until("another manager leads", || {
            let found = cluster.leader(others[0]).filter(|found| found != leader);
            found.ok_or_else(|| format!("{leader} leads, or nobody"))
        });
        let waited = start.elapsed();
        assert!(waited >= Duration::from_secs(6), "{leader} was replaced after {waited:?}");
    }
}
