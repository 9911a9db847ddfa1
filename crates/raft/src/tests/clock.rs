//! Members share the cluster's clock.

use std::time::Duration;

use swarm_types::{ClusterTime, Entry, LEVEL, Timestamp};
use testkit::eventually;

use super::cluster::Cluster;
use super::{found, options, put};
use crate::encoded_entry::EncodedEntry;
use crate::state_machine::clock::FILE;
use crate::{Limits, Raft};

const HOUR: Duration = Duration::from_secs(3600);

/// Sets a member's cluster time, as if its wall clock had been set back by two hours. No entry shows it.
fn get_ahead(raft: &Raft) {
    raft.0.publisher.clock().follow(raft.now().after(2 * HOUR));
}

fn is_ahead(raft: &Raft) -> bool {
    (HOUR..3 * HOUR).contains(&raft.clock().ahead.lead())
}

#[tokio::test(start_paused = true)]
async fn followers_and_voters_pass_on_the_leaders_time() {
    let mut cluster = Cluster::of(3, 1, Limits::default()).await;
    let old = cluster.leader().await;
    let [rebooted, voter] = [1, 2].map(|it| (old + it) % 3);
    cluster.stop_election_timer(voter);

    get_ahead(cluster.raft(old));
    eventually("all follow", || (0..3).all(|it| is_ahead(cluster.raft(it)))).await;
    cluster.read(rebooted).await;
    // The voter would replace a leader that refuses connections, also without its timer.
    cluster.isolate(&[old]);
    cluster.kill(rebooted).await;
    std::fs::remove_file(cluster.dir(rebooted).join(FILE)).unwrap();
    cluster.start(rebooted).await;
    cluster.put(rebooted, "later", b"").await;

    assert_eq!(cluster.leader_among(&[rebooted, voter]).await, rebooted);
    assert!(cluster.raft(rebooted).snapshot().clock_ahead().lead() > HOUR);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_grow_after_an_entry_of_a_fast_clock() {
    let dir = tempfile::tempdir().unwrap();
    let raft = found(options(dir.path())).await;
    let ahead = ClusterTime::from_wall(Timestamp::now()).after(2 * HOUR);
    let entry = Entry {
        level: LEVEL,
        at: ahead,
        groups: Vec::new(),
        check: None,
        clock_ahead: Default::default(),
    };
    raft.openraft().client_write(EncodedEntry::new(entry)).await.unwrap();

    put(&raft, "first", b"").await;
    let first = raft.snapshot().at();
    put(&raft, "second", b"").await;
    let second = raft.snapshot().at();

    assert!(ahead <= first && first < second, "{ahead:?}, {first:?}, {second:?}");
    assert!(raft.now() >= second);
    assert!(is_ahead(&raft));
    let (_, mut watch) = raft.watch();
    put(&raft, "third", b"").await;
    assert!(watch.next().await.unwrap().at <= Timestamp::now(), "events show the wall clock");
    raft.shutdown().await;
}
