//! When followers get entries and commit indexes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::elections::{Gate, leads};
use super::{Crash, create, eventually, get, soon};
use crate::disk::Disk;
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

/// In the same term, the leader would give the id of the lost entry to another entry.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_lost_an_entry_after_sending_it_does_not_continue_its_term() {
    let (crashes, disks): (Vec<_>, Vec<_>) = (0..3).map(|_| Crash::after(i64::MAX)).unzip();
    let mut cluster = Cluster::on(disks, 73, Limits::default()).await;
    let old = cluster.leader().await;
    cluster.put(old, "before", b"").await;
    let term = cluster.raft(old).info().term;

    crashes[old].arm(0);
    let deadline = Instant::now() + Duration::from_secs(5);
    let lost = cluster.raft(old).propose(Lane::Control, create("lost", b""), deadline).await;
    assert!(lost.is_err(), "{lost:?}");
    cluster.kill(old).await;
    cluster.start_on(Disk::default(), old).await;
    cluster.put(old, "after", b"").await;

    assert!(cluster.raft(old).info().term > term);
    let expected = get(&cluster.read(old).await, "lost");
    for number in 0..3 {
        let snapshot = cluster.read(number).await;
        assert_eq!(get(&snapshot, "lost"), expected, "at {number}");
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
