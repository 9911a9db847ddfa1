//! The election timeout after elections of different kinds.

use testkit::eventually;

use super::cluster::Cluster;
use crate::{ELECTION_TIMEOUT, Limits};

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_raises_the_election_timeout_of_all_members() {
    let cluster = Cluster::of(3, 1, Limits::default()).await;
    let timeout = |number: usize| cluster.raft(number).election_timeout();
    let old = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|it| *it != old).collect();

    cluster.isolate(&[old]);
    cluster.leader_among(&others).await;
    cluster.net.heal();
    eventually("the deposed leader raises its timeout", || timeout(old) > ELECTION_TIMEOUT).await;

    cluster.put(old, "current", b"").await;
    let deadline = super::soon();
    while cluster.raft(old).transfer_leadership(super::cluster::node(old), deadline).await.is_err()
    {
        assert!(crate::time::now() < deadline, "{old} does not lead again");
    }
    let have_grown = || others.iter().all(|it| timeout(*it) > ELECTION_TIMEOUT);
    eventually("the followers take it over", have_grown).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_of_the_leadership_keeps_the_election_timeout() {
    let cluster = Cluster::of(3, 2, Limits::default()).await;
    let old = cluster.leader().await;
    let before = cluster.raft(old).election_timeout();

    let next = cluster.hand_over(old).await;
    cluster.put(next, "after", b"").await;

    assert!(cluster.raft(old).election_timeout() <= before);
    cluster.end().await;
}
