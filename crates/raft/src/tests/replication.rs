//! When followers get entries and commit indexes.

use super::cluster::Cluster;
use super::{eventually, get};
use crate::Limits;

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
