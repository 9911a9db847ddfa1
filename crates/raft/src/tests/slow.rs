//! Disks and lines that are slow, not dead: entries that take longer than a heartbeat arrive all
//! the same, and the leader stays.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use testkit::eventually;

use super::cluster::Cluster;
use super::{block_for, get};
use crate::Limits;
use crate::disk::{Disk, Step, Witness};

/// Every sync takes that many milliseconds.
#[derive(Debug, Default)]
struct Slow(AtomicU64);

impl Witness for Slow {
    fn before(&self, step: Step, _: &Path) -> io::Result<()> {
        if matches!(step, Step::SyncData) {
            block_for(Duration::from_millis(self.0.load(Ordering::Relaxed)));
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_while_the_disks_of_all_others_take_longer_than_a_heartbeat() {
    let mut cluster = Cluster::of(3, 61, Limits::default()).await;
    let slow = Arc::new(Slow::default());
    let leader = cluster.leader().await;
    for number in (0..3).filter(|it| *it != leader) {
        cluster.kill(number).await;
        cluster.start_on(Disk::seen_by(slow.clone()), number).await;
        cluster.put(leader, &format!("back-{number}"), b"").await;
    }
    let term = cluster.raft(leader).info().term;

    slow.0.store(240, Ordering::Relaxed);
    for number in 0..10 {
        cluster.put(leader, &format!("slowly-{number}"), b"").await;
    }

    slow.0.store(0, Ordering::Relaxed);
    assert_eq!(cluster.raft(leader).info().term, term, "its followers heard it all the time");
    for number in 0..3 {
        assert!(get(&cluster.read(number).await, "slowly-9").is_some());
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_far_behind_catches_up_over_a_slow_line() {
    let mut cluster = Cluster::of(3, 62, Limits::default()).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.kill(behind).await;
    for number in 0..8 {
        cluster.put(leader, &format!("large-{number}"), &[b'x'; 240_000]).await;
    }
    // A full batch takes four heartbeats.
    cluster.net.throttle(800_000);

    cluster.start(behind).await;

    let has = |name: &str| get(&cluster.raft(behind).snapshot(), name).is_some();
    eventually("it caught up", || has("large-7")).await;
    cluster.put(leader, "small", b"").await;
    eventually("it follows", || has("small")).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_is_added_over_a_slow_line() {
    let mut cluster = Cluster::of(1, 63, Limits::default()).await;
    for number in 0..20 {
        cluster.put(0, &format!("large-{number}"), &[b'x'; 60_000]).await;
    }
    cluster.net.throttle(800_000);

    cluster.join(1).await;
    cluster.add(1).await;

    assert!(get(&cluster.read(1).await, "large-19").is_some());
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_added_is_sent_the_log_once() {
    let mut cluster = Cluster::of(1, 66, Limits::default()).await;
    let entries = 100;
    let size = 20_000;
    for number in 0..entries {
        cluster.put(0, &format!("large-{number}"), &vec![b'x'; size]).await;
    }
    let before = cluster.net.carried();

    cluster.join(1).await;
    cluster.add(1).await;

    // Without the hint in a conflict, each guess at the end of the log would send half a megabyte.
    let log = entries * size;
    let carried = cluster.net.carried() - before;
    assert!((log..log * 5 / 4).contains(&carried), "{carried} bytes for a log of {log}");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_batch_may_take_longer_than_a_lease() {
    let mut cluster = Cluster::of(3, 67, Limits::default()).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.kill(behind).await;
    for number in 0..12 {
        cluster.put(leader, &format!("large-{number}"), &[b'x'; 60_000]).await;
    }
    // A full batch takes 1.2 s.
    cluster.net.throttle(400_000);

    cluster.start(behind).await;

    let has = |name: &str| get(&cluster.raft(behind).snapshot(), name).is_some();
    eventually("it caught up", || has("large-11")).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_single_entry_may_take_longer_than_a_lease() {
    let mut cluster = Cluster::of(3, 68, Limits::default()).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.kill(behind).await;
    cluster.put(leader, "large", &[b'x'; 900_000]).await;
    // The entry takes 1.5 s.
    cluster.net.throttle(600_000);

    cluster.start(behind).await;

    let has = || get(&cluster.raft(behind).snapshot(), "large").is_some();
    eventually("it arrived", has).await;
    cluster.end().await;
}

/// A vote takes longer to write than an entry, and a candidate first writes its own vote.
#[tokio::test(start_paused = true)]
async fn members_with_slow_disks_elect_another_leader() {
    let slow = Arc::new(Slow::default());
    let disks = vec![Disk::seen_by(slow.clone()); 3];
    let mut cluster = Cluster::on(disks, 68, Limits::default()).await;
    let old = cluster.leader().await;
    slow.0.store(120, Ordering::Relaxed);

    cluster.kill(old).await;

    cluster.put((old + 1) % 3, "after", b"").await;
    cluster.end().await;
}
