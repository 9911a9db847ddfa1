//! Metrics count finished operations only.

use std::io;
use std::path::Path;
use std::sync::Arc;

use prometheus::TextEncoder;
use testkit::eventually;

use super::cluster::Cluster;
use super::{Crash, create, options, put, sealer, soon, until};
use crate::disk::{Disk, Step, Witness};
use crate::{Lane, Leadership, Limits, Options, ProposeError, Raft};

/// The value of a metric in Prometheus' text format.
fn figure(raft: &Raft, name: &str) -> u64 {
    let page = TextEncoder::new().encode_to_string(&raft.gather()).unwrap();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("{name} is not in {page}")).parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_cut_off_is_not_counted() {
    let cluster = Cluster::of(3, 11, Limits::default()).await;
    let old = cluster.leader().await;
    let raft = cluster.raft(old);
    let led = *raft.leadership().borrow();
    cluster.put(old, "counted", b"").await;
    let before = figure(raft, "swarm_raft_commit_seconds_count");

    cluster.isolate(&[old]);
    let lost = raft.propose_as(led, Lane::Control, create("lost", b""), soon()).await;

    assert!(matches!(lost, Err(ProposeError::Unknown { .. })), "{lost:?}");
    assert!(before > 0);
    until(cluster.raft(old).leadership(), |it| !matches!(it, Leadership::Leader { .. })).await;
    assert_eq!(figure(cluster.raft(old), "swarm_raft_commit_seconds_count"), before);
    cluster.end().await;
}

/// Fails when a snapshot is synced.
#[derive(Debug)]
struct NoSnapshot;

impl Witness for NoSnapshot {
    fn before(&self, step: Step, path: &Path) -> io::Result<()> {
        if step == Step::SyncAll && path.to_string_lossy().ends_with(".tmp") {
            Err(io::Error::other("no space left"))
        } else {
            Ok(())
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_failed_is_not_counted() {
    let dir = tempfile::tempdir().unwrap();
    let limits = Limits { snapshot_after: 10_000, keep_log: 0, ..Limits::default() };
    let options = Options { limits, ..options(dir.path()) };
    let first = Arc::unwrap_or_clone(create("founding", b""));
    let disk = Disk::seen_by(Arc::new(NoSnapshot));
    let raft = Raft::bootstrap_on(disk, options, sealer(), first).await.unwrap();

    // This write triggers a snapshot, whose failure may stop the store before the answer.
    let _ = raft.propose(Lane::Control, create("large", &[1; 20_000]), soon()).await;

    until(raft.stopped(), Option::is_some).await;
    raft.shutdown().await;
    assert_eq!(figure(&raft, "swarm_raft_snapshot_seconds_count"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_that_failed_is_not_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (crash, disk) = Crash::after(i64::MAX);
    let first = Arc::unwrap_or_clone(create("founding", b""));
    let raft = Raft::bootstrap_on(disk, options(dir.path()), sealer(), first).await.unwrap();
    put(&raft, "counted", b"").await;
    let name = "swarm_raft_log_sync_seconds_count";
    eventually("raft is idle", || raft.info().applied == raft.info().last).await;
    let before = figure(&raft, name);

    crash.arm(0);
    let failed = raft.propose(Lane::Control, create("lost", b""), soon()).await;

    assert!(failed.is_err() && crash.came(), "{failed:?}");
    raft.shutdown().await;
    assert!(before > 0);
    assert_eq!(figure(&raft, name), before);
}

#[tokio::test(start_paused = true)]
async fn every_election_is_counted_once_by_all() {
    let mut cluster = Cluster::of(3, 12, Limits::default()).await;
    let changes = |raft: &Raft| figure(raft, "swarm_raft_leader_changes_total");
    let old = cluster.leader().await;
    cluster.put(old, "before", b"").await;
    let others: Vec<usize> = (0..3).filter(|number| *number != old).collect();
    let before: Vec<u64> = others.iter().map(|it| changes(cluster.raft(*it))).collect();
    let term = cluster.raft(old).info().term;

    cluster.kill(old).await;

    cluster.leader_among(&others).await;
    for (other, before) in others.iter().zip(before) {
        let more = || changes(cluster.raft(*other)).saturating_sub(before);
        eventually("the next leader is seen", || more() > 0).await;
        // Read in this order, because there may be another election between the two.
        let more = more();
        let elections = cluster.raft(*other).info().term - term;
        assert!(more <= elections, "{more} changes in {elections} terms");
    }
    cluster.end().await;
}
