//! The raft log.
//!
//! One thread ([`writer`]) owns the files and serves requests in order. An append is
//! acknowledged from the write-ahead log ([`wal`]), and goes to sled ([`sled_store`]) later. The
//! [`manifest`] records the last index in sled, so that [`open()`] detects lost entries. [`log_state`] has
//! recent entries in memory.
//!
//! openraft does not wait for the sync of an append. So a member may send an entry, and apply one that
//! other members have synced, before its own disk has it.
//!
//! The thread ends with the first error, and all later calls fail: a failed sync is never retried.

mod force_new_cluster;
mod log_state;
pub(crate) mod manifest;
mod open;
mod opened;
mod sled_store;
mod wal;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::storage::RaftLogStorage;
use openraft::{OptionalSend, RaftLogReader};
use swarm_disk::FreeSpace;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::sleep;

use self::log_state::LogState;
use self::manifest::SnapshotRef;
pub(crate) use self::open::{OpenedLog, StoreOptions, clear_unfinished, create, open, open_alone};
pub(crate) use self::sled_store::Seal;
use self::writer::Request;
use crate::error::StopReason;
use crate::fault::Fault;
use crate::metrics::StoreMetrics;
use crate::types::{LogEntry, LogFlushed, LogId, Types, Vote};

/// Maximum size of the entries in one request, unless it has only one.
const MAX_APPEND_BYTES: u64 = 512 << 10;

/// Interval between two checks of the free space on the disk.
const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Cheap handle on the log.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    requests: mpsc::Sender<Request>,
    shared: Arc<Shared>,
    fault: Fault,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<LogState>,
    metrics: StoreMetrics,
    free_space: watch::Sender<FreeSpace>,
    /// Notified after entries were written or dropped.
    changed: Notify,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log {
    /// Sends a request to the thread and waits for its answer.
    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, StopReason> {
        let (answer, answered) = oneshot::channel();
        let sent = self.requests.send(request(answer)).await;
        sent.map_err(|_| self.fault.stopped())?;
        answered.await.map_err(|_| self.fault.stopped())
    }

    /// Makes a snapshot the current one. It must be complete on disk.
    pub(crate) async fn use_snapshot(&self, snapshot: SnapshotRef) -> Result<(), StopReason> {
        self.ask(|answer| Request::UseSnapshot { snapshot, answer }).await
    }

    /// Records that the store can be opened again.
    pub(crate) async fn complete(&self) -> Result<(), StopReason> {
        self.ask(|answer| Request::Complete { answer }).await
    }

    /// Closes the files. They can be opened again after that.
    pub(crate) async fn close(&self) {
        // An error means that the thread has ended, which closed its files.
        let _ = self.ask(|answer| Request::Close { answer }).await;
    }

    /// The metrics of this store.
    pub(crate) fn metrics(&self) -> &StoreMetrics {
        &self.shared.metrics
    }

    /// Whether the disk has room.
    pub(crate) fn free_space(&self) -> watch::Receiver<FreeSpace> {
        self.shared.free_space.subscribe()
    }

    /// Checks the free space of the disk until the owner drops it.
    pub(crate) async fn watch_free_space(self) {
        while self.requests.send(Request::CheckFreeSpace).await.is_ok() {
            sleep(FREE_SPACE_INTERVAL).await;
        }
    }

    /// Whether entries wait, and the disk has synced none for that long.
    pub(crate) fn is_stalled(&self, limit: Duration) -> bool {
        self.shared.state().waiting_since.is_some_and(|since| since.elapsed() > limit)
    }

    /// Size of all entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.state().bytes()
    }

    /// Id of the last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.shared.state().last
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.shared.state().committed
    }

    /// The highest index that may be dropped so that `keep` bytes of log stay.
    pub(crate) fn purge_point(&self, keep: u64) -> Option<u64> {
        self.shared.state().purge_point(keep)
    }

    /// Bytes of the entries after the current snapshot.
    pub(crate) fn since_snapshot(&self) -> u64 {
        self.shared.state().since_snapshot
    }

    /// Resolves once the entries after the current snapshot have more than `bytes`.
    pub(crate) async fn outgrown(&self, bytes: u64) {
        loop {
            let changed = self.changed();
            if self.since_snapshot() > bytes {
                return;
            }
            changed.await;
        }
    }

    /// Encrypts vote, commit index and manifest with the present key. Returns the last entry that
    /// may still use an older key.
    pub(crate) async fn reseal(&self) -> Result<Option<LogId>, StopReason> {
        self.ask(|answer| Request::Reseal { answer }).await
    }

    /// The last entry that was dropped.
    pub(crate) fn floor(&self) -> Option<LogId> {
        self.shared.state().floor
    }

    /// Resolves once entries were written or dropped after this call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.shared.changed.notified()
    }

    async fn read(&self, from: u64, to: u64) -> Result<Vec<LogEntry>, StopReason> {
        if let Some(cached) = self.shared.state().cached(from, to) {
            return Ok(cached);
        }
        self.ask(|answer| Request::Read { from, to, answer }).await
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to).await.map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.state().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let end = if start < end {
            self.shared.state().limited(start, end, MAX_APPEND_BYTES)
        } else {
            return Ok(Vec::new());
        };
        self.read(start, end).await.map_err(io::Error::other)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<openraft::LogState<Types>> {
        let state = self.shared.state();
        Ok(openraft::LogState { last_purged_log_id: state.floor, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.ask(|answer| Request::SaveVote { vote, answer }).await.map_err(io::Error::other)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Written with the next entries. After a crash the members commit again.
        self.shared.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        entries.iter().cloned().for_each(|entry| self.shared.state().push(entry));
        let sent = self.requests.send(Request::Append { entries, callback }).await;
        sent.map_err(|_| io::Error::other(self.fault.stopped()))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let index = last.map_or(0, |last| last.index + 1);
        self.ask(|answer| Request::Truncate { index, answer }).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.ask(|answer| Request::Purge { upto, answer }).await.map_err(io::Error::other)
    }
}
