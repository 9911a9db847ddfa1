//! When followers get entries and commit indexes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use testkit::eventually;

use super::cluster::Cluster;
use super::elections::{Gate, leads};
use super::{Crash, create, get, soon};
use crate::disk::{Disk, Step, Witness};
use crate::{Lane, Limits};

/// The leader and one follower are a quorum only after the sync of the leader.
#[tokio::test(flavor = "multi_thread")]
async fn followers_get_an_entry_before_the_sync_of_the_leader_but_do_not_apply_it() {
    let gates: [Arc<Gate>; 3] = Default::default();
    let disks = gates.iter().map(|gate| Disk::seen_by(gate.clone())).collect();
    let cluster = Cluster::on(disks, 72, Limits::default()).await;
    let leader = cluster.leader().await;
    let (follower, absent) = ((leader + 1) % 3, (leader + 2) % 3);
    (0..3).for_each(|number| cluster.raft(number).openraft().runtime_config().tick(false));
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

/// In the same term, the leader would give the id of the lost entry to another entry.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_lost_an_entry_after_sending_it_does_not_continue_its_term() {
    let doomed = [(); 3]
        .map(|()| Arc::new(Doomed { gate: Gate::default(), crash: Crash::after(i64::MAX).0 }));
    let disks = doomed.iter().map(|disk| Disk::seen_by(disk.clone())).collect();
    let mut cluster = Cluster::on(disks, 73, Limits::default()).await;
    let old = cluster.leader().await;
    cluster.put(old, "before", b"").await;
    let (term, before) = (cluster.raft(old).info().term, cluster.raft(old).0.log.last());

    doomed[old].gate.set(true);
    let raft = cluster.raft(old).clone();
    let lost =
        tokio::spawn(async move { raft.propose(Lane::Control, create("lost", b""), soon()).await });
    let has_it = |number: usize| cluster.raft(number).0.log.last() > before;
    eventually("the followers have it", || (0..3).all(has_it)).await;
    doomed[old].crash.arm(0);
    doomed[old].gate.set(false);
    assert!(lost.await.unwrap().is_err());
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

#[tokio::test(flavor = "multi_thread")]
async fn followers_apply_the_last_write_without_a_heartbeat() {
    let cluster = Cluster::of(3, 71, Limits::default()).await;
    let leader = cluster.leader().await;
    (0..3).for_each(|number| cluster.raft(number).openraft().runtime_config().tick(false));

    cluster.put(leader, "last", b"").await;

    let has = |number: usize| get(&cluster.raft(number).snapshot(), "last").is_some();
    eventually("all have applied it", || (0..3).all(has)).await;
    cluster.end().await;
}
