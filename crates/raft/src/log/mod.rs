//! The raft log.
//!
//! One thread ([`writer`]) owns the files; openraft's calls wait for its answers. An append is
//! acknowledged from the write-ahead log ([`wal`]), and goes to sled ([`sled_store`]) later. The
//! [`manifest`] records the minimum content of both, which [`open`] checks. [`log_state`] has
//! recent entries in memory.
//!
//! A leader sends an entry while its own disk syncs it. openraft 0.9 cannot do that, so the log
//! reports the entry as written at once, and delays its commit instead: see [`Log::synced`].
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
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::storage::RaftLogStorage;
use openraft::{AnyError, OptionalSend, RaftLogReader};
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
use crate::types::{
    LogEntry, LogFlushed, LogId, MemberId, Membership, StorageError, StorageIoError, Types, Vote,
};

/// Maximum size of the entries in one request: openraft waits one heartbeat for it, so a larger one
/// would never arrive over a slow line.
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
    /// Index of the first entry that openraft takes as written, although its sync has not ended.
    unsynced: watch::Sender<Option<u64>>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log {
    /// Records this member and its present address; `known` is the membership in the snapshot.
    /// Returns whether this member was the leader of others.
    ///
    /// Such a leader must be elected again. It may have sent an entry that its own disk lost, and
    /// would give the same id to another entry. So must a leader that restarts at another address:
    /// it may be a copy, and both would lead in the same term.
    pub(crate) fn open_at(&self, addr: &str, member: MemberId, known: Option<&Membership>) -> bool {
        let mut state = self.shared.state();
        let known = state.members.as_ref().or(known);
        let has_others = known.is_some_and(|known| known.nodes().any(|(id, _)| *id != member));
        let has_moved =
            known.and_then(|known| known.get_node(&member)).is_some_and(|it| it.addr != addr);
        let led = state.vote.is_some_and(|vote| vote.leader_id.node_id == member);
        (state.member, state.has_resigned) = (Some(member), led && (has_others || has_moved));
        led && has_others
    }

    /// Waits until the entries up to `upto` are on the disk of this leader. openraft counts the
    /// leader towards the quorum before that, so every use of a commit index must wait here.
    pub(crate) async fn synced(&self, upto: Option<LogId>) -> Result<(), StopReason> {
        let is_synced =
            |first: &Option<u64>| first.zip(upto).is_none_or(|(first, upto)| upto.index < first);
        let mut unsynced = self.shared.unsynced.subscribe();
        tokio::select! {
            biased;
            _ = unsynced.wait_for(is_synced) => Ok(()),
            () = self.requests.closed() => Err(self.fault.stopped()),
        }
    }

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

    /// Announces a received snapshot that is complete on disk. A purge of entries that only this
    /// snapshot contains makes it the current one in the same step.
    pub(crate) fn expect_snapshot(&self, snapshot: Option<SnapshotRef>) {
        self.shared.state().expected = snapshot;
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

fn write_error(reason: StopReason) -> StorageError {
    StorageIoError::write_logs(AnyError::new(&reason)).into()
}

fn read_error(reason: StopReason) -> StorageError {
    StorageIoError::read_logs(AnyError::new(&reason)).into()
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, StorageError> {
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
        self.read(from, to).await.map_err(read_error)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let end = if start < end {
            self.shared.state().limited(start, end, MAX_APPEND_BYTES)
        } else {
            return Ok(Vec::new());
        };
        self.read(start, end).await.map_err(read_error)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<openraft::LogState<Types>, StorageError> {
        let state = self.shared.state();
        Ok(openraft::LogState { last_purged_log_id: state.floor, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        let saved = self.ask(|answer| Request::SaveVote { vote, answer }).await;
        saved.map_err(|reason| StorageIoError::write_vote(AnyError::new(&reason)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        let state = self.shared.state();
        let leads_on = |vote: Vote| vote.committed && !state.has_resigned;
        Ok(state.vote.map(|vote| Vote { committed: leads_on(vote), ..vote }))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        // openraft applies entries after this call. It sends no heartbeats while it waits, so a
        // leader whose disk hangs is replaced.
        self.synced(committed).await.map_err(write_error)?;
        // Written with the next entries. After a crash the members commit again.
        self.shared.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.shared.state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        let are_own = {
            let mut state = self.shared.state();
            entries.iter().cloned().for_each(|entry| state.push(entry));
            entries.iter().all(|entry| state.is_own_proposal(entry))
        };
        let first = entries.first().map(|entry| entry.log_id.index);
        let callback = if are_own && first.is_some() && self.shared.unsynced.borrow().is_none() {
            self.shared.unsynced.send_replace(first);
            callback.log_io_completed(Ok(()));
            None
        } else {
            Some(callback)
        };
        let sent = self.requests.send(Request::Append { entries, callback }).await;
        sent.map_err(|_| write_error(self.fault.stopped()))
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError> {
        let index = since.index;
        self.ask(|answer| Request::Truncate { index, answer }).await.map_err(write_error)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError> {
        self.ask(|answer| Request::Purge { upto, answer }).await.map_err(write_error)
    }
}
