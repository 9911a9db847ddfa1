//! Elections at the end of the lease. The followers' timers are off, so every election is an early
//! one.

use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use testkit::eventually;
use tokio::time::timeout_at;

use super::cluster::Cluster;
use super::soon;
use crate::Limits;
use crate::time::now;

/// A cluster, its leader and its followers.
async fn without_timers(seed: u64) -> (Cluster, usize, [usize; 2]) {
    let cluster = Cluster::of(3, seed, Limits::default()).await;
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for follower in followers {
        cluster.stop_election_timer(follower);
    }
    (cluster, leader, followers)
}

/// Writes an entry, and waits until all members have it.
async fn write_to_all(cluster: &Cluster, leader: usize) {
    cluster.put(leader, "before", b"").await;
    let last = |number: usize| cluster.raft(number).0.log.last();
    eventually("all have it", || (0..3).all(|number| last(number) == last(leader))).await;
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_without_the_election_timeout() {
    let (mut cluster, old, followers) = without_timers(81).await;
    write_to_all(&cluster, old).await;
    let term = cluster.raft(old).info().term;

    cluster.kill(old).await;

    let has_leader = |number: &usize| {
        let vote = cluster.raft(*number).openraft().metrics().borrow_watched().vote;
        vote.committed && vote.leader_id.term == term + 1
    };
    eventually("one election is enough", || followers.iter().all(has_leader)).await;
    cluster.end().await;
}

/// After a transfer, the lease of the former leader ends when its follower leads already.
#[tokio::test(start_paused = true)]
async fn a_leader_asks_for_no_votes() {
    let (cluster, leader, _) = without_timers(84).await;

    let ended = timeout_at(soon().into(), cluster.raft(leader).campaign_early()).await;

    assert!(matches!(ended, Ok(Ok(()))), "{ended:?}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_late_answer_to_an_earlier_append_does_not_shorten_the_lease() {
    let cluster = Cluster::of(1, 85, Limits::default()).await;
    let lease = cluster.raft(0).granted_lease();
    let first = tokio::time::Instant::now();

    lease.grant(first + Duration::from_millis(1), Duration::from_secs(600));
    lease.grant(first, Duration::ZERO);

    assert!(lease.is_valid());
    cluster.end().await;
}

/// The followers cannot tell this from the end of the leader's process.
#[tokio::test(start_paused = true)]
async fn no_follower_votes_within_the_lease_of_a_leader_whose_connections_are_reset() {
    let (cluster, old, followers) = without_timers(82).await;
    let term = cluster.raft(old).info().term;
    let lease = cluster.raft(old).0.lease.get();
    let before_last_append = now();
    write_to_all(&cluster, old).await;

    for follower in followers {
        cluster.net.reset(old, follower);
    }

    let has_voted = |number: &usize| cluster.raft(*number).info().term > term;
    eventually("a follower votes", || followers.iter().any(has_voted)).await;
    let waited = now() - before_last_append;
    assert!(waited >= lease, "a follower voted after {waited:?}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn one_follower_whose_connections_are_reset_does_not_raise_its_term() {
    let (cluster, leader, [refused, other]) = without_timers(83).await;
    write_to_all(&cluster, leader).await;
    let term = cluster.raft(leader).info().term;

    cluster.net.reset(leader, refused);

    let terms = || [leader, refused, other].map(|number| cluster.raft(number).info().term);
    eventually("it has tried five times", || {
        cluster.net.resets(refused, leader) >= 5 || terms() != [term; 3]
    })
    .await;
    assert_eq!(terms(), [term; 3]);
    cluster.end().await;
}
