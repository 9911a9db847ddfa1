//! Applies the entries of the log, one at a time.
//!
//! Each group of changes is independent. Nearly all refused groups fail before their first write.
//! If a group fails after a write or panics, the whole entry is applied again, this time with a
//! copy of the tables before each group. So a refused group changes nothing. A panic refuses the
//! group that caused it, on every replica, instead of stopping all managers again and again.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use swarm_types::{
    ClockOffset, ClockReading, ClusterTime, ELAPSED_TIME_LEVEL, Entry, Group, HashCheck, Refusal,
    known_level,
};

use crate::apply::{self, Txn};
use crate::changelog;
use crate::event::Batch;
use crate::index::Tables;
use crate::request::Requests;
use crate::snapshot::{Snapshot, View, state_hash};

/// A state hash is kept each time the log passes a multiple of this many entries.
pub const CHECK_EVERY: u64 = 4096;

/// Hashes kept for comparison.
const CHECKS: usize = 16;

/// The replicated state. One owner applies entries; readers take [`Snapshot`]s.
///
/// It lives in memory and does no I/O. `swarm-raft` rebuilds it at startup from the newest stored
/// snapshot and the log entries after it.
#[derive(Clone, Default)]
pub struct State {
    pub(crate) tables: Tables,
    pub(crate) requests: Requests,
    pub(crate) applied: u64,
    pub(crate) at: ClusterTime,
    pub(crate) clock_ahead: ClockOffset,
    /// Newest last.
    pub(crate) checks: Vec<HashCheck>,
}

/// The outcome of [`State::apply`]: answers for the proposers, and events for the watchers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// One result for each of [`Entry::groups`], in the same order.
    pub results: Vec<Result<Accepted, Refusal>>,
    /// The objects that the accepted groups wrote. Refused and replayed groups add no events.
    pub events: Arc<Batch>,
}

/// The result of a group that was applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Accepted {
    /// Index of the entry that applied the group. It is the new version of every object that the group wrote.
    pub version: u64,
    /// True if the group was applied earlier, and this is the stored result.
    pub replayed: bool,
}

/// This replica must stop. Otherwise its state would differ from that of the others.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Halt {
    /// The entry was written by a newer version. Upgrade, then start again.
    #[error(
        "entry {index} is written at level {level}, this version knows levels up to {known}: \
         upgrade this manager"
    )]
    UnknownLevel {
        /// Log index of the entry that was not applied.
        index: u64,
        /// The entry's [`Entry::level`].
        level: u32,
        /// The highest level this version knows.
        known: u32,
    },
    /// This replica's state differs from the proposer's. Reinstall it from a snapshot.
    #[error(
        "the state after entry {index} differs from the leader's: this manager must be \
         reinstalled from a snapshot"
    )]
    HashMismatch {
        /// The entry after which the hashes were taken.
        index: u64,
        /// The hash here.
        ours: [u8; 32],
        /// The proposer's.
        theirs: [u8; 32],
    },
    /// The entry was applied before; the caller lost its position in the log.
    #[error("entry {index} comes after entry {applied}, which is applied already")]
    OutOfOrder {
        /// Log index of the entry that was not applied.
        index: u64,
        /// The last one applied.
        applied: u64,
    },
}

impl State {
    /// An empty state, before the first entry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies an entry of the log. Indexes increase, with gaps where the log has other records.
    ///
    /// A refused group is not an error: its [`Refusal`] is in [`Applied::results`], and the other
    /// groups still apply. A group whose request id was already applied gets its first result again
    /// and changes nothing. Ids are remembered for [`REQUEST_MEMORY`](crate::REQUEST_MEMORY), up to
    /// [`REQUEST_LIMIT`](crate::REQUEST_LIMIT) of them.
    ///
    /// # Errors
    ///
    /// [`Halt`] when this replica must stop. Nothing of the entry was applied then.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Result<Applied, Halt> {
        self.admit(index, entry)?;
        let at = self.at.max(entry.at);

        let mut pass = self.pass(index, at, entry, Savepoints::None);
        if pass.spoiled {
            pass = self.pass(index, at, entry, Savepoints::EveryGroup);
        }
        let Pass { txn, mut requests, results, .. } = pass;
        requests.forget(at);

        let passed = index / CHECK_EVERY != self.applied / CHECK_EVERY;
        self.tables = txn.tables;
        self.requests = requests;
        self.applied = index;
        self.at = at;
        // Snapshots of a lower level have no field for it.
        if entry.level >= ELAPSED_TIME_LEVEL {
            self.clock_ahead = entry.clock_ahead;
        }
        if passed {
            self.keep_hash();
        }
        Ok(Applied { results, events: Arc::new(Batch { index, at: txn.wall, events: txn.events }) })
    }

    /// A view of the state as it is now, in O(1).
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(View {
            tables: self.tables.clone(),
            requests: self.requests.clone(),
            applied: self.applied,
            at: self.at,
            clock_ahead: self.clock_ahead,
        })
    }

    /// The state hash after that entry, if it is still retained. Hashes are taken every [`CHECK_EVERY`]
    /// entries, and when the state is restored from a snapshot.
    #[must_use]
    pub fn hash_at(&self, index: u64) -> Option<[u8; 32]> {
        self.checks.iter().rev().find(|check| check.index == index).map(|check| check.hash)
    }

    /// The newest kept hash, for the proposer to put into an entry. `None` before the first.
    #[must_use]
    pub fn newest_check(&self) -> Option<HashCheck> {
        self.checks.last().copied()
    }

    /// Stops before anything is applied that this replica would compute differently.
    fn admit(&self, index: u64, entry: &Entry) -> Result<(), Halt> {
        if index <= self.applied {
            return Err(Halt::OutOfOrder { index, applied: self.applied });
        }
        let known = known_level();
        if entry.level == 0 || entry.level > known {
            return Err(Halt::UnknownLevel { index, level: entry.level, known });
        }
        let Some(HashCheck { index, hash: theirs }) = entry.check else { return Ok(()) };
        match self.hash_at(index) {
            Some(ours) if ours != theirs => Err(Halt::HashMismatch { index, ours, theirs }),
            _ => Ok(()),
        }
    }

    pub(crate) fn keep_hash(&mut self) {
        if self.checks.len() == CHECKS {
            self.checks.remove(0);
        }
        let hash = state_hash(&self.tables, &self.requests, self.at);
        self.checks.push(HashCheck { index: self.applied, hash });
    }

    /// Applies the groups of an entry to a copy of the state.
    fn pass(&self, index: u64, at: ClusterTime, entry: &Entry, savepoints: Savepoints) -> Pass {
        let clock = ClockReading { now: at, ahead: entry.clock_ahead };
        let mut pass = Pass {
            txn: Txn::new(self.tables.clone(), index, clock, entry.level),
            requests: self.requests.clone(),
            results: Vec::with_capacity(entry.groups.len()),
            spoiled: false,
        };
        for group in &entry.groups {
            pass.group(group, savepoints, apply::group);
            if pass.spoiled {
                break;
            }
        }
        pass
    }
}

/// When to save a copy of the tables, so that a refused group can be rolled back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Savepoints {
    /// Not copied in the normal case: while a copy exists, every write has to copy the parts that
    /// it changes.
    None,
    /// Before every group.
    EveryGroup,
}

/// An entry being applied.
struct Pass {
    txn: Txn,
    requests: Requests,
    results: Vec<Result<Accepted, Refusal>>,
    spoiled: bool,
}

impl Pass {
    /// Applies one group with `act`, whole or not at all, unless its request was applied or aborted before.
    fn group(
        &mut self,
        group: &Group,
        savepoints: Savepoints,
        act: impl FnOnce(&mut Txn, &Group) -> Result<(), Refusal>,
    ) {
        if let Some(first) = self.requests.get(&group.request) {
            let outcome = first.outcome.clone().map_err(Refusal::Aborted);
            self.results.push(outcome.map(|version| Accepted { version, replayed: true }));
            return;
        }

        let careful = savepoints == Savepoints::EveryGroup;
        let savepoint = careful.then(|| self.txn.tables.clone());
        let written = self.txn.events.len();
        let side = Arc::clone(&self.txn.tables.side);

        let guarded = catch_unwind(AssertUnwindSafe(|| {
            act(&mut self.txn, group)?;
            let Txn { tables, events, index, wall, level, .. } = &mut self.txn;
            let events = events.get(written..).unwrap_or_default();
            tables.account(events);
            if *level >= changelog::FIRST_LEVEL {
                tables.changelog.record(events, group, *index, *wall);
            }
            Ok(())
        }));
        let panicked = guarded.is_err();
        let outcome = guarded.unwrap_or_else(|panic| Err(apply::panicked(&*panic)));

        let has_written =
            self.txn.events.len() > written || !Arc::ptr_eq(&side, &self.txn.tables.side);
        if outcome.is_err() && (panicked || has_written) {
            let Some(tables) = savepoint else {
                self.spoiled = true;
                return;
            };
            self.txn.go_back(tables, written);
        }
        let outcome = outcome.map(|()| self.txn.index);
        match &outcome {
            Ok(index) => self.requests.remember(group.request, self.txn.at, Ok(*index)),
            Err(Refusal::Aborted(reason)) => {
                self.requests.remember(group.request, self.txn.at, Err(reason.clone()))
            }
            // The proposer may decide again under the same id.
            Err(_) => {}
        }
        self.results.push(outcome.map(|version| Accepted { version, replayed: false }));
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::Annotations;
    use swarm_types::spec::secret::ConfigSpec;
    use swarm_types::{Change, Config, ConfigId, Meta, RequestId};

    use super::*;

    fn group(name: &str, id: ConfigId) -> Group {
        let annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
        let spec = ConfigSpec { annotations, ..ConfigSpec::default() };
        let config = Config { id, meta: Meta::default(), spec };
        let changes = vec![Change::CreateConfig(Box::new(config))];
        Group { request: RequestId::MIN, expect: Vec::new(), changes }
    }

    /// Writes, then panics.
    fn half(txn: &mut Txn, group: &Group) -> Result<(), Refusal> {
        apply::group(txn, group)?;
        panic!("half way")
    }

    #[test]
    fn a_panic_refuses_the_group_and_leaves_no_trace() {
        let state = State::new();
        let group = group("config", ConfigId::MIN);
        let entry = Entry {
            level: 1,
            at: ClusterTime(1),
            groups: Vec::new(),
            check: None,
            clock_ahead: Default::default(),
        };

        let mut fast = state.pass(1, ClusterTime(1), &entry, Savepoints::None);
        fast.group(&group, Savepoints::None, half);
        assert!(fast.spoiled && fast.results.is_empty());

        let mut careful = state.pass(1, ClusterTime(1), &entry, Savepoints::EveryGroup);
        careful.group(&group, Savepoints::EveryGroup, half);
        assert!(!careful.spoiled);
        assert_eq!(careful.results, [Err(Refusal::Panicked("half way".to_owned()))]);
        assert_eq!(careful.txn.tables.sum, state.tables.sum);
        assert!(careful.txn.events.is_empty() && careful.txn.tables.claims.len() == 0);
    }
}
