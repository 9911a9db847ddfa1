//! Log compaction: when to write a snapshot, and how much log to drop after it.
//!
//! A snapshot is due when the log since the last one is larger than a fixed size and than that
//! snapshot. So snapshots never cost more writes than the log. A fixed size of log stays for
//! members that are a little behind, and all entries after a snapshot that is being sent.
//!
//! A cluster with few writes would fill that fixed size only after days. So some time after the last
//! snapshot, a much smaller size applies, and only that much log stays. That size also applies at a
//! start. Otherwise a member that restarts often would replay a longer log each time.
//!
//! On a full disk a snapshot is due much sooner, because the log grows into the reserve of its
//! file. The file of the next snapshot is allocated in advance.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use swarm_disk::FreeSpace;
use tokio::time::{sleep, timeout};

use crate::error::StopReason;
use crate::log::Log;
use crate::options::Limits;
use crate::snapshot::Snapshots;
use crate::state_machine::OpenRaft;
use crate::state_machine::publisher::Publisher;
use crate::types::LogId;

/// Time after which a request for a snapshot is repeated: openraft ignores it during a build.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// On a full disk: size of the log after which a snapshot is due, and that stays after it.
const SHORT_LOG: u64 = 4 << 20;
/// [`SLOW_LOG`] applies this long after a snapshot.
const SLOW_AFTER: Duration = Duration::from_secs(300);
/// Size of a slowly growing log after which a snapshot is due, unless the last snapshot is larger.
const SLOW_LOG: u64 = 256 << 10;
/// Pause before the next attempt if the disk had no room for a snapshot.
const PAUSE: Duration = Duration::from_secs(10);

/// Keeps the log bounded.
#[derive(Clone)]
pub(crate) struct Compactor {
    pub(crate) raft: OpenRaft,
    pub(crate) log: Log,
    pub(crate) snapshots: Snapshots,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) limits: Limits,
}

impl Compactor {
    /// Runs until raft ends or the owner drops it.
    pub(crate) async fn run(self) {
        let mut is_overdue = self.log.since_snapshot() > self.slow_log();
        loop {
            if self.snapshots.allocate_next(None).await.is_err() {
                return;
            }
            let keep = if is_overdue { self.slow_keep() } else { self.due().await };
            is_overdue = false;
            if self.compact(keep).await.is_none() {
                return;
            }
        }
    }

    /// Returns once the current snapshot has the newest key and the entry `last`, which must be
    /// applied. On a full disk it waits for space.
    pub(crate) async fn ensure_snapshot(&self, last: Option<LogId>) -> Result<(), StopReason> {
        loop {
            let lock = self.snapshots.lock().await;
            if self.snapshots.reaches(last, self.snapshots.sealer().key_id()) {
                return Ok(());
            }
            let changed = self.snapshots.changed();
            let pause = if self.snapshots.allocate_next(Some(self.publisher.snapshot())).await? {
                let requested = self.raft.trigger().snapshot().await;
                requested.map_err(|error| StopReason::Raft(error.to_string()))?;
                RETRY_INTERVAL
            } else {
                tracing::warn!("the disk has no space for a snapshot: the log continues to grow");
                PAUSE
            };
            drop(lock);
            // The next round checks the result.
            let _ = timeout(pause, changed).await;
        }
    }

    /// Resolves once a snapshot is due. Returns the bytes of log that stay after it.
    async fn due(&self) -> u64 {
        let mut free_space = self.log.free_space();
        let mut slow = pin!(async {
            sleep(SLOW_AFTER).await;
            self.log.outgrown(self.slow_log()).await;
            self.slow_keep()
        });
        loop {
            let usual = self.limits.snapshot_after.max(self.snapshots.size());
            let due = match *free_space.borrow_and_update() {
                FreeSpace::Enough => usual,
                FreeSpace::Short | FreeSpace::None => usual.min(SHORT_LOG),
            };
            tokio::select! {
                () = self.log.outgrown(due) => return self.limits.keep_log,
                keep = &mut slow => return keep,
                // Never fails: the log holds the sender.
                _ = free_space.changed() => {}
            }
        }
    }

    /// Bytes of a slowly growing log after which a snapshot is due.
    fn slow_log(&self) -> u64 {
        SLOW_LOG.max(self.snapshots.size())
    }

    /// Bytes of such a log that stay. A member that is further behind catches up sooner with the
    /// snapshot.
    fn slow_keep(&self) -> u64 {
        self.slow_log().min(self.limits.keep_log)
    }

    /// Returns `None` if raft has ended.
    async fn compact(&self, keep: u64) -> Option<()> {
        let mut metrics = self.raft.metrics();
        // The log may consist of uncommitted entries, which no snapshot can contain.
        let last =
            metrics.wait_until(|now| now.last_applied > now.snapshot).await.ok()?.last_applied;
        self.ensure_snapshot(last).await.ok()?;
        let reaches = metrics.wait_until(|now| now.snapshot >= last).await.ok()?.snapshot?.index;
        let keep = match *self.log.free_space().borrow() {
            FreeSpace::Enough => keep,
            FreeSpace::Short | FreeSpace::None => keep.min(SHORT_LOG),
        };
        if let Some(point) = self.log.purge_point(keep) {
            let point = self.snapshots.droppable(point.min(reaches));
            self.raft.trigger().purge_log(point).await.ok()?;
        }
        Some(())
    }
}
