//! The earlier states of a volume that its nodes keep as snapshots.
//!
//! Nodes own the list. Managers only send a [`HistoryPolicy`], and name a [`RestoreSource`] in a restore.

use std::time::Duration;

use crate::timeline::Position;
use crate::{DeploymentId, NodeId, OperationId, Timestamp, Volume, VolumeId};

/// What a restore has set aside exists nowhere else, so it stays this long even with a shorter history.
pub const MIN_SET_ASIDE: Duration = Duration::from_secs(24 * 3600);

/// A read-only state of a volume in a node's pool.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistorySnapshot {
    /// The same for all volumes that were saved together, and on all nodes that have them.
    pub id: OperationId,
    /// The volume, which may have been removed since.
    pub volume: VolumeId,
    /// The volume's name.
    pub name: String,
    /// The volume's stack; empty without one.
    pub stack: String,
    /// The volume's generation.
    pub generation: u64,
    /// Why it was taken.
    pub reason: SnapshotReason,
    /// It has every write that was acknowledged before this time, by its first node's wall clock.
    pub taken_at: Timestamp,
    /// It has no write that began after this time. Equals `taken_at` if no writer was running.
    pub completed_at: Timestamp,
    /// The release that the data belongs to; `None` if the stack had no recorded deployment.
    pub revision: Option<StackRevision>,
}

impl HistorySnapshot {
    /// Where it is in the life of its volume.
    #[must_use]
    pub const fn position(&self) -> Position {
        if self.reason.is_last() {
            return Position::end_of(self.volume, self.generation);
        }
        Position { volume: self.volume, generation: self.generation, time: self.taken_at }
    }
}

/// Why a snapshot was taken. All but the periodic ones are restore points, which are never thinned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotReason {
    /// Its time had come.
    Periodic,
    /// A migration or a new image was about to start.
    Release,
    /// A restore set this state aside.
    Replaced,
    /// A user removed the volume.
    Removed,
}

impl SnapshotReason {
    /// Whether the snapshot has all that was ever written to its copy.
    #[must_use]
    pub const fn is_last(self) -> bool {
        matches!(self, Self::Replaced | Self::Removed)
    }
}

/// A deployment of a stack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StackRevision {
    /// Identifies it, because the numbers start again after `swarm stack rm`.
    pub deployment: DeploymentId,
    /// The number that users know.
    pub number: u64,
}

/// The history that a node keeps of one group of volumes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryPolicy {
    /// Sorted by name, and without their activity apart from the minimum period. Their node takes the
    /// snapshots; a standby node only keeps them.
    pub volumes: Vec<Volume>,
    /// How long snapshots are kept.
    pub period: Duration,
    /// As [`HistorySnapshot::revision`], for new snapshots.
    pub revision: Option<StackRevision>,
}

/// The state from which a restore makes a new copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreSource {
    /// Name of the volume that was saved, or the path of a host folder.
    pub volume: String,
    /// Where the state is kept.
    pub kind: SourceKind,
    /// Id of the snapshot, the copy or the backup; empty for a host folder.
    pub id: String,
    /// The node that has the state, and gets the copy. Any node can read a backup, so `None` then means
    /// the volume's node.
    pub node: Option<NodeId>,
    /// The state has no write that began after this time; `None` if the caller doesn't know it.
    pub taken_at: Option<Timestamp>,
}

/// Where the state that a restore reads is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SourceKind {
    /// On a node: in a [`HistorySnapshot`], or in an old copy, which may become one under the same id.
    Local,
    /// In the backup repository.
    Backup,
    /// In the volume's current copy.
    Current,
    /// In a host folder.
    Folder,
}

impl SourceKind {
    /// Whether tasks may be writing to it, so that the node freezes them for the copy. Only the managers
    /// choose such a source, and only for a new fork.
    #[must_use]
    pub const fn is_live(self) -> bool {
        matches!(self, Self::Current | Self::Folder)
    }
}
