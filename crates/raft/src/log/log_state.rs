//! The state of the log in memory: its first and last entry, their leaders and sizes, and recent
//! entries.
//!
//! Shared by openraft's requests and the log's thread. Recent entries stay in memory, also after a
//! restart, so that they can be applied and sent without a read from disk. A read waits for the
//! thread that writes, and would delay elections.

use std::collections::VecDeque;

use openraft::EntryPayload;
use tokio::time::Instant;

use crate::log::manifest::Anchor;
use crate::types::{LeaderId, LogEntry, LogId, Vote};

/// Maximum encoded size of the entries in memory.
const MAX_CACHE_BYTES: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(crate) struct LogState {
    pub(crate) vote: Option<Vote>,
    /// Known to be committed. Written with the next entries.
    pub(crate) committed: Option<LogId>,
    pub(crate) floor: Option<LogId>,
    /// The last entry, also if it is not written yet.
    pub(crate) last: Option<LogId>,
    /// Since when entries wait for the disk without progress.
    pub(crate) waiting_since: Option<Instant>,
    /// Sizes of the written entries after the floor.
    sizes: VecDeque<u32>,
    first: u64,
    total: u64,
    /// Size of the entries after the current snapshot.
    pub(crate) since_snapshot: u64,
    /// First index of each leader's entries.
    leaders: Vec<(u64, LeaderId)>,
    cache: VecDeque<LogEntry>,
    cached: u64,
}

impl LogState {
    /// Adds an entry. It can be read before it is written.
    pub(crate) fn push(&mut self, entry: LogEntry) {
        self.extend(entry.log_id);
        self.cache.push_back(entry);
        self.waiting_since.get_or_insert_with(Instant::now);
    }

    fn extend(&mut self, id: LogId) {
        if self.leaders.last().is_none_or(|(_, leader)| *leader != id.leader_id) {
            self.leaders.push((id.index, id.leader_id));
        }
        if self.sizes.is_empty() && self.cache.is_empty() {
            self.first = id.index;
        }
        self.last = Some(id);
    }

    /// Records that the next entry is on disk, and its size.
    pub(crate) fn durable(&mut self, size: u32) {
        self.sizes.push_back(size);
        let next = self.first + self.sizes.len() as u64;
        self.waiting_since = self.last.filter(|last| last.index >= next).map(|_| Instant::now());
        self.total += u64::from(size);
        self.since_snapshot += u64::from(size);
        self.cached += u64::from(size);
        while self.cached > MAX_CACHE_BYTES && self.cache.len() > 1 {
            let Some(oldest) = self.cache.pop_front() else { break };
            self.cached -= u64::from(self.size(oldest.log_id.index));
        }
    }

    fn size(&self, index: u64) -> u32 {
        let at = index.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.sizes.get(at)).copied().unwrap_or(0)
    }

    /// Size of the groups of an entry in memory, which may not be on disk yet.
    fn cached_size(&self, index: u64) -> Option<u64> {
        let at = index.checked_sub(self.cache.front()?.log_id.index)?;
        match &self.cache.get(usize::try_from(at).ok()?)?.payload {
            EntryPayload::Normal(groups) => Some(groups.bytes().len() as u64),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }

    /// Drops the entries from `index` on. `last` is the entry before.
    pub(crate) fn truncate(&mut self, index: u64, last: Option<LogId>) {
        while self.cache.back().is_some_and(|entry| entry.log_id.index >= index) {
            self.cache.pop_back();
        }
        while self.first + self.sizes.len() as u64 > index {
            let Some(size) = self.sizes.pop_back() else { break };
            self.total -= u64::from(size);
            self.since_snapshot = self.since_snapshot.saturating_sub(u64::from(size));
        }
        self.leaders.retain(|(from, _)| *from < index);
        self.recount();
        self.last = last;
    }

    /// Drops the entries up to and including `upto`, which may be after the end of the log.
    pub(crate) fn purge(&mut self, upto: LogId) {
        while self.cache.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            self.cache.pop_front();
        }
        while self.first <= upto.index {
            let Some(size) = self.sizes.pop_front() else { break };
            self.total -= u64::from(size);
            self.first += 1;
        }
        if self.sizes.is_empty() {
            self.first = upto.index + 1;
        }
        let gone = self.leaders.iter().take_while(|(from, _)| *from <= upto.index).count();
        self.leaders.drain(..gone.saturating_sub(1));
        self.recount();
        self.floor = self.floor.max(Some(upto));
        if self.last.is_none_or(|last| last.index < upto.index) {
            self.last = Some(upto);
        }
    }

    fn recount(&mut self) {
        self.cached = self.cache.iter().map(|it| u64::from(self.size(it.log_id.index))).sum();
    }

    /// The id of the entry at that index.
    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        let inside = self.first <= index && self.last.is_some_and(|last| index <= last.index);
        if !inside {
            return None;
        }
        let run = self.leaders.partition_point(|(from, _)| *from <= index);
        let leader = run.checked_sub(1).and_then(|run| self.leaders.get(run));
        leader.map(|(_, leader)| LogId::new(*leader, index))
    }

    /// The entries of `from..to` if they are all in memory.
    pub(crate) fn cached(&self, from: u64, to: u64) -> Option<Vec<LogEntry>> {
        let end = self.last.map_or(0, |last| last.index + 1).min(to);
        if from >= end {
            return Some(Vec::new());
        }
        let first = self.cache.front()?.log_id.index;
        let from = from.max(self.floor.map_or(0, |floor| floor.index + 1));
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        let take = usize::try_from(end.saturating_sub(from)).ok()?;
        Some(self.cache.iter().skip(skip).take(take).cloned().collect())
    }

    /// End of the longest range from `from` that has at most `limit` bytes, or one entry.
    pub(crate) fn limited(&self, from: u64, to: u64, limit: u64) -> u64 {
        let mut bytes = 0;
        let within = |index: &u64| {
            bytes += u64::from(self.size(*index)).max(self.cached_size(*index).unwrap_or(0));
            bytes <= limit
        };
        (from..to).take_while(within).last().map_or(to.min(from + 1), |last| last + 1)
    }

    /// Records that the current snapshot contains the entries up to `index`.
    pub(crate) fn snapshot_taken(&mut self, index: u64) {
        let held = usize::try_from((index + 1).saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.since_snapshot = self.sizes.iter().skip(held).map(|size| u64::from(*size)).sum();
    }

    /// The highest index that may be dropped so that `keep` bytes stay.
    pub(crate) fn purge_point(&self, keep: u64) -> Option<u64> {
        let mut retained = 0;
        let stay = self.sizes.iter().rev().take_while(|size| {
            retained += u64::from(**size);
            retained <= keep
        });
        let gone = self.sizes.len().checked_sub(stay.count()).filter(|gone| *gone > 0)?;
        Some(self.first + gone as u64 - 1)
    }

    /// Size of all entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.total
    }

    /// Begins after the last dropped entry.
    pub(crate) fn begin(&mut self, floor: Option<Anchor>) {
        self.floor = floor.map(|floor| floor.id);
        self.last = self.floor;
        self.first = self.floor.map_or(0, |floor| floor.index + 1);
    }
}
