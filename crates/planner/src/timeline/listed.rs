//! Recognizes a time that a list has printed for a snapshot.
//!
//! Lists show the second in which a snapshot began. It was complete only a moment later, so by the usual rule
//! that time would select the snapshot before it.

use std::collections::BTreeSet;

use swarm_types::Timestamp;
use swarm_types::history::SnapshotReason::{Manual, Periodic, Release};

use super::{SavedState, StateKind, Target, Timeline};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Tables have whole seconds, and JSON also has the exact time.
fn is_listed_at(state: &SavedState, time: Timestamp) -> bool {
    state.from == time || state.from.0 - state.from.0 % NANOS_PER_SECOND == time.0
}

impl Timeline {
    /// The target that selects the snapshot which lists show with the time of `target`; `None` without one.
    pub(super) fn listed_target(&self, target: &Target) -> Option<Target> {
        let Target::At(time) = *target else { return None };
        let listed = self.states.iter().filter(|it| it.is_whole() && is_listed_at(it, time));
        let mut listed = Vec::from_iter(listed);
        // A backup may begin in the same second as a snapshot, which is far quicker to restore.
        if listed.iter().any(|it| it.kind != StateKind::Backup) {
            listed.retain(|it| it.kind != StateKind::Backup);
        }
        let (snapshots, others): (Vec<&SavedState>, Vec<&SavedState>) = listed
            .into_iter()
            .partition(|it| matches!(it.kind, StateKind::History(Periodic | Release | Manual)));
        if let Some(state) = others.into_iter().max_by_key(|it| it.until) {
            return Some(Target::Id(state.moment().to_owned()));
        }
        // This stays a choice by time, which also restores the volumes that have only backups, and skips a
        // copy that a failover had replaced.
        let moments = BTreeSet::from_iter(snapshots.into_iter().map(SavedState::moment));
        let saved = self.states.iter().filter(|it| moments.contains(it.moment()));
        saved.map(|it| it.until).max().map(Target::At)
    }
}
