//! The times that a volume or a stack can go back to: history, old copies and backups in one list.
//!
//! [`Client::timeline`](crate::Client::timeline) gathers the list from the nodes, [`Timeline::choose`]
//! picks one state for each volume without any I/O, and a [`RestorePlan`] says what restoring them does.
//! The managers and nodes check each chosen state again, so nothing here guards access.

mod choice;
mod error;
mod gather;
mod listed;
mod plan;
mod release;
mod set_aside;
mod space;
mod state;
#[cfg(test)]
mod tests;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use swarm_types::history::SnapshotReason;
use swarm_types::object::deployment::DeploymentView;
use swarm_types::{NodeId, Timestamp};

pub use choice::{Choice, Target, Unchanged, UnchangedReason};
pub use error::RestoreError;
pub use gather::Backups;
pub use plan::{RestoreOptions, RestorePlan};
pub use set_aside::{set_aside_period, set_aside_text};
pub use space::space_warnings;
pub use state::{SavedState, StateKind};

/// Whose states a [`Timeline`] lists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Subject {
    /// All volumes of the stack with this name.
    Stack(String),
    /// The volume with this name, and removed volumes that had it.
    Volume(String),
}

impl Subject {
    /// The command that lists its states.
    #[must_use]
    pub fn list_command(&self) -> String {
        match self {
            Self::Stack(name) => format!("swarm stack snapshots {name}"),
            Self::Volume(name) => format!("swarm volume snapshots {name}"),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stack(name) => write!(f, "stack {name}"),
            Self::Volume(name) => write!(f, "volume {name}"),
        }
    }
}

/// The saved states of a stack or a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Timeline {
    /// Whose states these are.
    pub subject: Subject,
    /// Its volumes by name, including removed ones that still have history.
    pub volumes: BTreeMap<String, TimelineVolume>,
    /// A snapshot that two nodes keep is listed twice.
    pub states: Vec<SavedState>,
    /// What could not be read.
    pub gaps: Vec<Gap>,
    /// The deployments of a stack. Only read for [`Target::BeforeRelease`].
    pub deployments: Vec<DeploymentView>,
    /// The revisions among them that changed nothing, and only ran something again.
    pub repeats: BTreeSet<u64>,
}

/// What a choice needs to know about a volume. A removed volume has the default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TimelineVolume {
    /// When the managers created it.
    pub created_at: Option<Timestamp>,
    /// Its stack; empty without one.
    pub stack: String,
    /// The node of its current copy.
    pub node: Option<NodeId>,
    /// Whether that node is ready.
    pub is_node_ready: bool,
    /// The other volumes that tasks mount together with it.
    pub mates: Vec<String>,
    /// Whether it or one of its mates asks for history.
    pub has_history: bool,
    /// The time of the last backup of the whole volume that the managers know of.
    pub last_backup: Option<Timestamp>,
    /// Whether the last release started without a restore point of it.
    pub lacks_last_point: bool,
    /// Whether each node has its own copy, or it belongs to another stack.
    pub exclusion: Option<UnchangedReason>,
    /// See [`swarm_types::Volume::former_stacks`].
    pub former_stacks: Vec<String>,
}

/// A place whose states are missing from a [`Timeline`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Gap {
    /// A node is down, or did not list its history.
    Node {
        /// The node.
        id: NodeId,
        /// Its host name.
        host: String,
        /// Why, for the user.
        why: String,
    },
    /// A backup repository could not be read.
    Repository {
        /// The name of its volume.
        volume: String,
        /// Why, for the user.
        why: String,
    },
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { host, why, .. } => write!(f, "cannot list the snapshots on {host}: {why}"),
            Self::Repository { volume, why } => {
                write!(f, "cannot list the backups of volume {volume}: {why}")
            }
        }
    }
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

    fn node_gap(&self, node: Option<NodeId>) -> Option<&Gap> {
        self.gaps.iter().find(|gap| matches!(gap, Gap::Node { id, .. } if Some(*id) == node))
    }
}
