//! What a user wants to go back to, and what the managers choose for it.

use std::fmt;

use super::{Gap, SavedState};
use crate::Timestamp;
use crate::history::{RestoreSource, StackRevision};

/// Where a user wants to go back to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// The newest state that was complete by this time, and that no restore or failover had abandoned by then.
    At(Timestamp),
    /// The newest state that the present data descends from. The user's clock has no say in it.
    Newest,
    /// The moment whose id begins with this. A periodic snapshot or a backup may cover only one group, so
    /// the other volumes go back to its time.
    Id(String),
    /// The last restore point of this revision, or else the one before the last release that changed something.
    BeforeRelease(Option<u64>),
}

/// What happens to each volume.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Choice {
    /// One for each volume that goes back, by name. Never empty.
    pub states: Vec<SavedState>,
    /// The other volumes.
    pub unchanged: Vec<Unchanged>,
    /// The volumes that have no data for a restore to replace, such as removed ones.
    pub without_data: Vec<String>,
    /// Where better states may be.
    pub gaps: Vec<Gap>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
}

/// A volume that keeps its data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unchanged {
    /// Its name.
    pub volume: String,
    /// Why.
    pub reason: UnchangedReason,
}

/// Why a volume keeps its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnchangedReason {
    /// It should have a state for the target, but none was found. The user must accept that.
    Missing,
    /// It has neither history nor backups.
    Unprotected,
    /// It has only backups, and the target is a restore point.
    NoHistory,
    /// The target is what a restore replaced, and that restore left this volume alone.
    NotReplaced,
    /// It was created later, or removed earlier.
    Absent,
    /// Each node has its own copy.
    PerNode,
    /// The stack mounts it, but doesn't own it.
    External,
}

impl fmt::Display for UnchangedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "it has no snapshot from that time",
            Self::Unprotected => "it has no history and no backup",
            Self::NoHistory => "it has no history",
            Self::NotReplaced => "it is not part of that snapshot",
            Self::Absent => "it did not exist at that time",
            Self::PerNode => "each node has its own copy",
            Self::External => "it does not belong to this stack",
        })
    }
}

impl Choice {
    /// The states as a request names them.
    #[must_use]
    pub fn sources(&self) -> Vec<RestoreSource> {
        self.states.iter().map(SavedState::source).collect()
    }

    /// The state whose revision the services go back to.
    #[must_use]
    pub fn newest(&self) -> Option<&SavedState> {
        self.states.iter().max_by_key(|it| it.from)
    }

    /// The time by which a job must have ended for its work to count as restored.
    #[must_use]
    pub fn taken_at(&self) -> Option<Timestamp> {
        let newest = self.newest()?;
        let alike = self
            .states
            .iter()
            .filter(|it| it.kind == newest.kind && it.revision == newest.revision);
        alike.map(|it| it.from).min()
    }

    /// The release of [`Self::newest`].
    #[must_use]
    pub fn revision(&self) -> Option<StackRevision> {
        self.newest()?.revision
    }
}
