//! When followers get entries and commit indexes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use testkit::eventually;

use super::cluster::Cluster;
use super::damage::copy;
use super::elections::{Gate, leads};
use super::{Crash, create, get, soon, until};
use crate::disk::{Disk, Step, Witness};
use crate::{Lane, Limits};

/// The leader and one follower are a quorum only after the sync of the leader.
#[tokio::test(start_paused = true)]
async fn followers_get_an_entry_before_the_sync_of_the_leader_but_do_not_apply_it() {
    let gates: [Arc<Gate>; 3] = Default::default();
    let disks = gates.iter().map(|gate| Disk::seen_by(gate.clone())).collect();
    let cluster = Cluster::on(disks, 72, Limits::default()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let absent = (leader + 2) % 3;
    (0..3).for_each(|number| cluster.stop_election_timer(number));
    cluster.isolate(&[absent]);
    cluster.put(leader, "before", b"").await;
    let before = cluster.raft(leader).0.log.last();

    gates[leader].set(true);
    let raft = cluster.raft(leader).clone();
    let begun =
        tokio::spawn(
            async move { raft.propose(Lane::Control, create("early", b""), soon()).await },
        );
    eventually("the follower has it", || cluster.raft(follower).0.log.last() > before).await;
    eventually("the lease is over", || !leads(&cluster, leader)).await;

    let has = |number: usize| get(&cluster.raft(number).snapshot(), "early").is_some();
    assert_eq!([leader, follower].map(has), [false, false]);
    assert!(begun.await.unwrap().is_err());
    gates[leader].set(false);
    cluster.end().await;
}

/// A disk on which every step waits at a gate, and then may crash.
#[derive(Debug)]
struct Doomed {
    gate: Gate,
    crash: Arc<Crash>,
}

impl Witness for Doomed {
    fn before(&self, step: Step, path: &Path) -> io::Result<()> {
        self.gate.before(Step::SyncData, path)?;
        self.crash.before(step, path)
    }
}

async fn on_doomed_disks(seed: u64) -> (Cluster, [Arc<Doomed>; 3]) {
    let doomed = [(); 3]
        .map(|()| Arc::new(Doomed { gate: Gate::default(), crash: Crash::after(i64::MAX).0 }));
    let disks = doomed.iter().map(|disk| Disk::seen_by(disk.clone())).collect();
    let cluster = Cluster::on(disks, seed, Limits::default()).await;
    // The answer follows the syncs of all earlier entries.
    cluster.raft(cluster.leader().await).0.log.complete().await.unwrap();
    (cluster, doomed)
}

/// In the same term, the leader would give the id of the lost entry to another entry.
#[tokio::test(start_paused = true)]
async fn a_leader_that_lost_an_entry_after_sending_it_does_not_continue_its_term() {
    let (mut cluster, doomed) = on_doomed_disks(73).await;
    let old = cluster.leader().await;
    let term = cluster.raft(old).info().term;
    let before = cluster.raft(old).0.log.last();

    doomed[old].gate.set(true);
    cluster.put(old, "lost", b"").await;
    doomed[old].crash.arm(0);
    doomed[old].gate.set(false);
    cluster.kill(old).await;
    cluster.isolate(&[old]);
    cluster.start_on(Disk::default(), old).await;
    assert_eq!(cluster.raft(old).0.log.last(), before, "its disk has lost the entry");
    cluster.net.heal();
    cluster.put(old, "after", b"").await;

    assert!(cluster.raft(old).info().term > term);
    for number in 0..3 {
        let snapshot = cluster.read(number).await;
        assert!(get(&snapshot, "lost").is_some(), "at {number}");
        assert!(get(&snapshot, "after").is_some(), "at {number}");
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn followers_apply_the_last_write_without_a_heartbeat() {
    let cluster = Cluster::of(3, 71, Limits::default()).await;
    let leader = cluster.leader().await;
    (0..3).for_each(|number| cluster.stop_election_timer(number));
    cluster.raft(leader).openraft().runtime_config().heartbeat(false);

    cluster.put(leader, "last", b"").await;

    let has = |number: usize| get(&cluster.raft(number).snapshot(), "last").is_some();
    eventually("all have applied it", || (0..3).all(has)).await;
    cluster.end().await;
}

/// The followers have committed all three entries when the leader writes its second one.
#[tokio::test(start_paused = true)]
async fn leader_that_crashes_behind_its_commit_index_starts_again() {
    let (mut cluster, doomed) = on_doomed_disks(74).await;
    let old = cluster.leader().await;
    doomed[old].gate.set(true);
    for name in ["first", "second", "third"] {
        cluster.put(old, name, b"").await;
    }

    // An append has four steps.
    doomed[old].crash.arm(8);
    doomed[old].gate.set(false);
    until(cluster.raft(old).stopped(), Option::is_some).await;
    cluster.kill(old).await;
    cluster.start_on(Disk::default(), old).await;

    assert!(get(&cluster.read(old).await, "third").is_some());
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn follower_that_was_restored_from_an_image_gets_its_lost_entries() {
    let mut cluster = Cluster::of(3, 75, Limits::default()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let image = cluster.dir(9);
    cluster.kill(follower).await;
    copy(&cluster.dir(follower), &image);
    cluster.start(follower).await;
    cluster.put(follower, "lost", b"").await;
    cluster.put(follower, "last", b"").await;
    cluster.kill(follower).await;

    std::fs::remove_dir_all(cluster.dir(follower)).unwrap();
    copy(&image, &cluster.dir(follower));
    cluster.start(follower).await;

    assert!(get(&cluster.read(follower).await, "lost").is_some());
    assert!(cluster.raft(leader).stopped().borrow().is_none());
    cluster.end().await;
}
