//! The times that a volume or a stack can go back to: history, old copies and backups in one list.
//!
//! [`Client::timeline`](crate::Client::timeline) gathers the list from the nodes, the managers choose one
//! state for each volume, and a [`RestorePlan`] says what restoring them does. The managers and nodes check
//! each chosen state again, so nothing here guards access.

mod choice;
mod error;
mod gather;
mod plan;
mod set_aside;
mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::history::SnapshotReason;
use swarm_types::timeline::find_state;
use swarm_types::{NodeId, Timestamp};

pub use error::RestoreError;
pub use gather::Backups;
pub use plan::{RestoreOptions, RestorePlan};
pub use set_aside::{leaving_old_copies, set_aside_period, set_aside_text};
pub use space::space_warnings;
pub use swarm_types::timeline::{
    Choice, Gap, IdError, SavedState, StateKind, Subject, Target, Unchanged, UnchangedReason,
};

/// The saved states of a stack or a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Timeline {
    /// Whose states these are.
    pub subject: Subject,
    /// Its volumes by name, including removed ones that still have history.
    pub volumes: BTreeMap<String, TimelineVolume>,
    /// The names of the volumes that the stack mounts, but that don't belong to it.
    pub outside_volumes: BTreeSet<String>,
    /// A snapshot that two nodes keep is listed twice.
    pub states: Vec<SavedState>,
    /// What could not be read.
    pub gaps: Vec<Gap>,
}

/// Where the states of a volume are found. A removed volume has the default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TimelineVolume {
    /// The node of its current copy.
    pub node: Option<NodeId>,
    /// Whether that node is ready.
    pub is_node_ready: bool,
    /// Whether its group has history.
    pub has_history: bool,
    /// Whether each node has its own copy, which rules out backups.
    pub is_per_node: bool,
    /// Its stack; empty without one.
    pub stack: String,
    /// See [`swarm_types::Volume::former_stacks`].
    pub former_stacks: Vec<String>,
}

/// The states that were saved together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedMoment {
    /// Selects it as a [`Target::Id`].
    pub id: String,
    /// What it is.
    pub kind: StateKind,
    /// The earliest [`SavedState::from`].
    pub from: Timestamp,
    /// The latest [`SavedState::until`].
    pub until: Timestamp,
    /// The number of the release that the data belongs to.
    pub revision: Option<u64>,
    /// The names of its volumes, sorted.
    pub volumes: Vec<String>,
}

impl Timeline {
    /// The states by moment, oldest first. Leaves out backups of one folder, which replace no volume.
    #[must_use]
    pub fn moments(&self) -> Vec<SavedMoment> {
        let mut moments = BTreeMap::new();
        for state in self.states.iter().filter(|it| it.is_whole()) {
            let moment = moments.entry(state.moment()).or_insert_with(|| SavedMoment {
                id: state.moment().to_owned(),
                kind: state.kind,
                from: state.from,
                until: state.until,
                revision: state.revision.map(|it| it.number),
                volumes: Vec::new(),
            });
            moment.from = moment.from.min(state.from);
            moment.until = moment.until.max(state.until);
            if let Err(index) = moment.volumes.binary_search(&state.volume) {
                moment.volumes.insert(index, state.volume.clone());
            }
        }
        let mut moments = Vec::from_iter(moments.into_values());
        moments.sort_by_key(|it| it.from);
        moments
    }

    /// For each volume name, the snapshot that its last removal took.
    #[must_use]
    pub fn last_removals(&self) -> Vec<&SavedState> {
        let removal = StateKind::History(SnapshotReason::Removed);
        let last = |name: &String| {
            let own = self.states.iter().filter(|it| it.volume == *name && it.kind == removal);
            own.max_by_key(|it| it.until)
        };
        self.volumes.keys().filter_map(last).collect()
    }

    /// A state of the only moment with that id.
    ///
    /// # Errors
    ///
    /// No moment matches, or several do.
    pub fn find(&self, id: &str) -> Result<&SavedState, IdError> {
        find_state(&self.subject, &self.states, &self.gaps, id)
    }
}
