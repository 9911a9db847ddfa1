//! Hosts that were off for months, and clocks that only pretend so.

use std::fs;
use std::time::Duration;

use node_test::{Node, Ran, until};

use crate::identity::{all_ready, back_after, id};
use crate::locked::unlock;
use crate::managers::{manager_token, statuses, writes};
use crate::roles;
use crate::workers::{joined, token};

const MANAGER: &str = "10.77.0.1:2377";
const MONTHS: Duration = Duration::from_secs(130 * 24 * 3600);

/// Waits until `swarm doctor` on the node says this.
#[track_caller]
pub(crate) fn doctor_says(node: &Node, text: &str) -> Ran {
    until(text, || {
        let doctor = node.swarm(&["doctor"]);
        if doctor.stdout.contains(text) { Ok(doctor) } else { Err(doctor.to_string()) }
    })
}

fn join(node: &Node, token: &str) -> Ran {
    node.swarm(&["join", "-q", "--token", token, MANAGER])
}

#[track_caller]
fn assert_refused(ran: &Ran, why: &str) {
    assert!(ran.refusal().contains(why), "{ran}");
}

/// A manager, and a worker with a row in the volume of the service `db`. The worker is off.
fn stopped_worker() -> (Node, Node, String) {
    let (manager, worker, id) = joined();
    let _ = manager.swarm(&["node", "update", "--availability", "pause", "self"]).ok();
    let flags = ["--network", "host", "--mount", "source=pg,target=/data"];
    manager.serve("db", &flags, &["sleep", "100000"]);
    let _ = manager.running("db", 1);
    let _ = manager.inside("db.1", "echo saved >/data/row").ok();
    let _ = worker.stop_daemon();
    (manager, worker, id)
}

#[track_caller]
fn assert_has_row(manager: &Node) {
    until("the task reads its row", || {
        let read = manager.inside("db.1", "cat /data/row");
        if read.stdout.trim() == "saved" { Ok(()) } else { Err(read.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn worker_joins_again_after_months_and_a_rotation_with_its_id_and_volume() {
    let (manager, worker, id) = stopped_worker();
    let root = manager.swarm(&["ca"]).ok().to_owned();
    let rotated = token(&manager);
    let _ = manager.swarm(&["join-token", "--rotate", "worker"]).ok();
    let _ = manager.swarm(&["ca", "--rotate", "--detach"]).ok();
    back_after([&manager], MONTHS);
    worker.set_clock(MONTHS);
    worker.start_daemon();

    for node in [&manager, &worker] {
        let doctor = doctor_says(node, "its certificate expired 5 weeks ago");
        assert!(doctor.advice("join --token").is_some(), "{doctor}");
        assert_eq!(doctor.code, Some(1));
    }
    assert_refused(&worker.swarm(&["join", MANAGER]), "needs a join token");
    assert_refused(&join(&worker, &rotated), "a valid join token is necessary");
    assert_eq!(join(&worker, &token(&manager)).ok(), id);

    all_ready(&manager, 2);
    assert_has_row(&manager);
    until("the rotation ends", || {
        let present = manager.swarm(&["ca"]);
        if present.ok() == root { Err(present.to_string()) } else { Ok(()) }
    });
    for node in [&manager, &worker] {
        let doctor = node.swarm(&["doctor"]);
        assert!(!doctor.stdout.contains("certificate"), "{doctor}");
    }
}

#[test]
#[ignore = "needs root"]
fn removed_worker_is_told_so_and_its_volume_can_be_adopted() {
    let (manager, worker, id) = stopped_worker();
    let _ = manager.swarm(&["node", "rm", "--force", &id]).ok();
    let _ = manager.swarm(&["ca", "--rotate", "--quiet"]).ok();
    back_after([&manager], MONTHS);
    worker.set_clock(MONTHS);
    worker.start_daemon();
    all_ready(&manager, 1);

    let refused = join(&worker, &token(&manager));

    assert_refused(&refused, "was removed from its cluster");
    all_ready(&manager, 1);
    let _ = refused.follow("leave", |line| worker.swarm(line)).ok();
    let new = join(&worker, &token(&manager)).ok().to_owned();
    assert_ne!(new, id);
    let _ = manager.swarm(&["volume", "adopt", "--force", "pg", &new]).ok();
    assert_has_row(&manager);
}

#[test]
#[ignore = "needs root"]
fn worker_that_was_promoted_while_off_needs_the_manager_token() {
    let (manager, worker, id) = stopped_worker();
    let _ = manager.swarm(&["node", "promote", &id]).ok();
    back_after([&manager], MONTHS);
    worker.set_clock(MONTHS);
    worker.start_daemon();
    writes(&manager, "before");

    assert_refused(&join(&worker, &token(&manager)), "swarm join-token manager");
    assert_eq!(join(&worker, &manager_token(&manager)).ok(), id);

    statuses(&worker, &["Leader", "Reachable"]);
}

#[test]
#[ignore = "needs root"]
fn managers_return_by_themselves_after_months() {
    let ([first, second, third], _switch) = roles::managers();
    let _ = first.swarm(&["update", "--autolock=true"]).ok();
    let key = first.swarm(&["unlock-key", "-q"]).ok().to_owned();
    for node in [&first, &second, &third] {
        until("the unlock key protects the store's key", || {
            let keys = fs::read_to_string(node.dir().join("state/certificates/raft.key")).unwrap();
            keys.contains(" wrapped ").then_some(()).ok_or_else(String::new)
        });
    }
    let before = id(&third);
    let _ = third.stop_daemon();

    back_after([&first, &second], MONTHS);
    for node in [&first, &second] {
        let _ = unlock(node, &key).ok();
    }
    writes(&second, "by-two");
    let _ = doctor_says(&first, "its certificate expired");
    third.set_clock(MONTHS);
    third.start_daemon();
    let _ = doctor_says(&third, "run `swarm unlock`");
    let _ = unlock(&third, &key).ok();

    statuses(&third, &["Leader", "Reachable", "Reachable"]);
    all_ready(&third, 3);
    assert_eq!(id(&third), before);
}

#[test]
#[ignore = "needs root"]
fn wrong_clock_is_not_taken_for_an_expired_certificate() {
    let (manager, worker, _) = joined();

    for wrong in [&worker, &manager] {
        back_after([wrong], MONTHS);
        let doctor = doctor_says(&worker, "its clock differs");
        assert!(!doctor.stdout.contains("certificate expired"), "{doctor}");
        assert_refused(&join(&worker, &token(&manager)), "check the clocks");

        wrong.set_clock(Duration::ZERO);
        until("the worker has a session", || {
            let doctor = worker.swarm(&["doctor"]);
            if doctor.stdout.contains("clock") { Err(doctor.to_string()) } else { Ok(()) }
        });
        all_ready(&manager, 2);
    }
}
