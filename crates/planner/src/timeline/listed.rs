//! Recognizes a time that a list has printed for a snapshot.
//!
//! Lists show the second in which a snapshot began. It was complete only a moment later, so by the usual rule
//! that time would select the snapshot before it.

use std::collections::BTreeSet;

use swarm_types::Timestamp;
use swarm_types::history::SnapshotReason::{Periodic, Release};

use super::{SavedState, StateKind, Target, Timeline};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Whether a list shows the state with that time. Tables have whole seconds, and JSON also has the exact time.
fn is_listed_at(state: &SavedState, time: Timestamp) -> bool {
    let whole_second = state.from.0 - state.from.0 % NANOS_PER_SECOND;
    state.from == time || whole_second == time.0
}

impl Timeline {
    /// The target that selects the snapshot which lists show with the time of `target`; `None` without one.
    pub(super) fn listed_target(&self, target: &Target) -> Option<Target> {
        let Target::At(time) = *target else { return None };
        let mut listed = Vec::from_iter(
            self.states.iter().filter(|state| state.is_whole() && is_listed_at(state, time)),
        );
        // A backup may begin in the same second as a snapshot, which is far quicker to restore.
        if listed.iter().any(|state| state.kind != StateKind::Backup) {
            listed.retain(|state| state.kind != StateKind::Backup);
        }
        // A backup, an old copy, or the state of a replaced or removed volume is selected by its id.
        let by_id = listed
            .iter()
            .filter(|state| !matches!(state.kind, StateKind::History(Periodic | Release)));
        if let Some(state) = by_id.max_by_key(|state| state.until) {
            return Some(Target::Id(state.moment().to_owned()));
        }
        // An ordinary snapshot is selected by the time at which it was complete in all volumes. A choice by time
        // also restores the volumes that have only backups, and skips a copy that a failover had replaced.
        let moments = BTreeSet::from_iter(listed.into_iter().map(SavedState::moment));
        let of_these_moments = self.states.iter().filter(|state| moments.contains(state.moment()));
        let completed_at = of_these_moments.map(|state| state.until).max()?;
        Some(Target::At(completed_at))
    }
}
