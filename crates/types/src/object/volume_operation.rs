//! Work on a volume that takes time: moves, backups, restores and standby copies.
//!
//! The leader drives an [`Operation`] through its phases, and nodes carry out [jobs](super::volume_job). An
//! operation on a group is stored in each volume of the group, under one id. See
//! `docs/decisions/0020-volume-operations.md`.

use std::time::Duration;

use super::old_copy::OldCopy;
use super::spare_copy::SpareCopies;
use super::volume::CopyMark;
use super::volume_restore::Restore;
use crate::fault::{OperationFault, OperationWarning};
use crate::history::StackRevision;
use crate::timeline::{Position, Stamp};
use crate::volume_policy::Retention;
use crate::{ClockOffset, ClusterTime, NodeId, OperationId, Timestamp};

/// The running operation of a volume, and the results of earlier ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VolumeActivity {
    /// Any operation but a standby round or a snapshot. So the backup repository has one job at a time.
    pub operation: Option<Operation>,
    /// The running standby round, which does not wait for a backup.
    pub standby_round: Option<Operation>,
    /// The running [`OperationKind::Snapshot`], which waits for no other operation.
    pub snapshot: Option<Operation>,
    /// The last restore point before a release.
    pub release_point: Option<ReleasePoint>,
    /// The last outcome of each kind of operation.
    pub outcomes: Vec<OperationOutcome>,
    /// The newest backup.
    pub last_backup: Option<BackupRecord>,
    /// The generation in which unrelated data, such as from a reset or an import, last replaced the volume's
    /// data; 0 if none has. Snapshots of another lineage never expire by themselves.
    pub lineage: u64,
    /// The rules under which backups were saved. They apply until an admin changes the label,
    /// even after a rollback of the label or a change of the group.
    pub min_retention: Option<Retention>,
    /// Its [`Operation::group`] in the last backup.
    pub backup_group: u32,
    /// The history period that a deployer or an automatic rollback has tried to shorten. It applies until
    /// an admin changes the label.
    pub min_history: Option<Duration>,
    /// An admin has removed the last label that kept its group in the pool, so the group belongs in plain
    /// directories. It stays set until the group has such a label again, because restoring a leftover
    /// snapshot makes a pooled copy.
    pub leaves_pool: bool,
    /// The snapshot whose restore found damage in the repository, or the newest one when a check did;
    /// empty for none. While it is set, each backup is read back.
    pub damaged_snapshot: String,
    /// The newest complete standby copy.
    pub standby: Option<StandbyCopy>,
    /// How long the last few incremental rounds took, oldest first. A round that sent nothing counts as zero.
    pub round_times: Vec<Duration>,
    /// Time from the last failed round or unfinished conversion to the next attempt; zero after a success.
    pub retry_delay: Duration,
    /// When a conversion last gave up its copy so that other work could start; `None` after a success.
    pub gave_way_at: Option<ClusterTime>,
    /// The nodes that could not receive a round since the last complete one, the latest last.
    pub failed_targets: Vec<NodeId>,
    /// The copies that their nodes remove without an order of a user.
    pub spare: SpareCopies,
    /// When and why copies were left, oldest first.
    pub old_copies: Vec<OldCopy>,
    /// A task on the current copy that the managers have given up. Its node has not confirmed its end.
    pub orphaned_writer: Option<OrphanedWriter>,
    /// When the managers last regained their quorum. Only set for a volume with automatic failover.
    pub quorum_returned_at: Option<ClusterTime>,
    /// A scale-down has removed its slot while other slots went on, so their data is newer.
    pub is_retired: bool,
}

/// The releases for which the leader has started, or given up, a volume's restore point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReleasePoint {
    /// Index of the log entry that wrote the first of these releases.
    pub first: u64,
    /// A release in a later log entry needs another restore point.
    pub last: u64,
    /// Why the restore point is missing or imperfect.
    pub warning: Option<OperationWarning>,
}

impl ReleasePoint {
    /// Whether its first attempt has run out of time, and the second one is due or running.
    #[must_use]
    pub const fn is_repeated(&self) -> bool {
        matches!(self.warning, Some(OperationWarning::PointRepeated { .. }))
    }
}

/// An orphaned task that may still write to a volume. The record outlives the task and its service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OrphanedWriter {
    /// Name of its service.
    pub service: String,
    /// When its lease has run out at the latest; `None` if nothing stops the task.
    pub lease_ends_at: Option<ClusterTime>,
}

impl VolumeActivity {
    /// The field for a running operation of that kind.
    pub const fn running_mut(&mut self, kind: OperationKind) -> &mut Option<Operation> {
        match kind {
            OperationKind::Standby => &mut self.standby_round,
            OperationKind::Snapshot => &mut self.snapshot,
            _ => &mut self.operation,
        }
    }

    /// This activity while `operation` runs.
    #[must_use]
    pub fn with(&self, operation: Operation) -> Self {
        let mut activity = self.clone();
        let kind = operation.kind;
        *activity.running_mut(kind) = Some(operation);
        activity
    }

    /// Lets the next round or conversion start at once, and on any node.
    pub fn forget_failures(&mut self) {
        self.retry_delay = Duration::ZERO;
        self.gave_way_at = None;
        self.failed_targets.clear();
    }

    /// The rules that keep the backups of the volume, if the labels of its group ask for `labeled`.
    #[must_use]
    pub fn retention(&self, labeled: Retention) -> Retention {
        self.min_retention.map_or(labeled, |min| min.union(labeled))
    }

    /// The standby copy, unless a backup of the whole volume has newer data.
    #[must_use]
    pub fn standby_unless_older(&self) -> Option<&StandbyCopy> {
        let backup = self.last_backup.as_ref().filter(|it| !it.is_partial);
        let standby = self.standby.as_ref();
        standby.filter(|it| backup.is_none_or(|backup| backup.stamp().order(it.stamp()).is_le()))
    }

    /// How the last operation of that kind ended.
    #[must_use]
    pub fn outcome(&self, kind: OperationKind) -> Option<&OperationOutcome> {
        self.outcomes.iter().find(|outcome| outcome.kind == kind)
    }
}

/// What an operation does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationKind {
    /// Copies a group to another node, and makes those copies current.
    Move,
    /// Copies volumes of a group into their node's pool or out of it, and makes those copies current.
    Convert,
    /// Saves one moment of a group or a stack in the backup repositories.
    Backup,
    /// Keeps one moment of a stack as a restore point in its volumes' history.
    Snapshot,
    /// Runs `restic check` on the repository of the volume.
    Check,
    /// Removes snapshots from the repository of the volume, by the order of an admin.
    Expire,
    /// Restores a snapshot as a new copy, and makes that copy current.
    Restore,
    /// Restores a snapshot as a new volume.
    RestoreAs,
    /// Switches to a copy that a node has unpacked from an archive.
    Import,
    /// Copies one moment of a group to its standby node.
    Standby,
    /// Makes the standby copies of a group current.
    Failover,
    /// Nothing starts it, but stored outcomes name it.
    Cleanup,
}

impl OperationKind {
    /// The noun for messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Convert => "conversion",
            Self::Backup => "backup",
            Self::Snapshot => "restore point",
            Self::Check => "repository check",
            Self::Expire => "snapshot removal",
            Self::Restore | Self::RestoreAs => "restore",
            Self::Import => "import",
            Self::Standby => "standby copy",
            Self::Failover => "failover",
            Self::Cleanup => "cleanup",
        }
    }

    /// True if the node of the volume sends the files to [`Operation::node`].
    #[must_use]
    pub const fn is_transfer(self) -> bool {
        matches!(self, Self::Move | Self::Standby)
    }

    /// True if the operation copies the last changes after the tasks have ended, and so keeps all writes.
    #[must_use]
    pub const fn has_last_pass(self) -> bool {
        matches!(self, Self::Move | Self::Convert)
    }

    /// True if a volume cannot have both operations at the same time.
    #[must_use]
    pub const fn excludes(self, other: Self) -> bool {
        match (self, other) {
            (Self::Standby, Self::Standby) | (Self::Snapshot, Self::Snapshot) => true,
            (Self::Snapshot, _) | (_, Self::Snapshot) => false,
            (Self::Standby, kind) | (kind, Self::Standby) => kind.switches_copy(),
            _ => true,
        }
    }

    /// True if the operation locks or changes a backup repository.
    #[must_use]
    pub const fn writes_repository(self) -> bool {
        matches!(self, Self::Backup | Self::Check | Self::Expire)
    }

    /// True if the operation ends with another current copy.
    #[must_use]
    pub const fn switches_copy(self) -> bool {
        matches!(self, Self::Move | Self::Convert | Self::Restore | Self::Import | Self::Failover)
    }
}

/// The step of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationPhase {
    /// Each node of a backup, a restore point or a fork gets ready to freeze its tasks.
    Preparing,
    /// Each node freezes its tasks and takes its snapshots. No task thaws until all nodes have done so.
    Freezing,
    /// A node works, and the tasks run.
    Copying,
    /// The leader stops the tasks that mount the volume.
    Stopping,
    /// The tasks of a move or a conversion have ended, and the node copies the last changes.
    Finishing,
}

/// A running operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The same in all volumes of a group.
    pub id: OperationId,
    /// What it does.
    pub kind: OperationKind,
    /// For a user's failover: its first `kind`, which is a move if the current copy could be read.
    pub failover_began_as: Option<OperationKind>,
    /// In a backup or a restore point: the number of this volume's group, counted from 0.
    pub group: u32,
    /// In a backup or a restore point: the release that the data belongs to.
    pub data_revision: Option<StackRevision>,
    /// In a backup: as [`BackupRecord::at_rest`].
    pub at_rest: Option<CopyMark>,
    /// Its step.
    pub phase: OperationPhase,
    /// The node with the other copy. For a backup and a check, the node of the volume.
    pub node: NodeId,
    /// The `node` of each of its volumes, if they differ; otherwise empty. Each gets a job with its own volumes.
    pub nodes: Vec<NodeId>,
    /// The result of this volume's node for the current phase, while other nodes still work. While a fork's
    /// restore is `Stopping`: a result of its copy that has warnings.
    pub reported: Option<PhaseResult>,
    /// Name of the other copy on `node`. Empty for a backup and a check.
    pub copy: String,
    /// `None` unless it is a restore.
    pub restore: Option<Restore>,
    /// For [`OperationKind::Expire`]: an id or an origin.
    pub snapshot: String,
    /// For [`OperationKind::RestoreAs`]: the name of the new volume.
    pub new_volume: String,
    /// The leader has started it, so an operation of a user may replace it.
    pub is_scheduled: bool,
    /// A user who is not an admin has started it.
    pub by_deployer: bool,
    /// The user accepts that a task on a node that is down may still write to the old copy, and that the
    /// operation exceeds a disruption budget.
    pub force: bool,
    /// When it began.
    pub started_at: ClusterTime,
    /// When the phase `Stopping` began; `None` before.
    pub stopping_since: Option<ClusterTime>,
    /// The last report of the node, for the whole group.
    pub progress: OperationProgress,
}

impl Operation {
    /// Whether the leader has started it only to save or check data, so that any change of the volume may end it.
    #[must_use]
    pub const fn is_routine(&self) -> bool {
        self.is_scheduled && self.kind.writes_repository()
    }
}

/// How far a node has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OperationProgress {
    /// Bytes of files that are done.
    pub bytes: u64,
    /// Bytes of all files; 0 while unknown.
    pub total_bytes: u64,
    /// Recent rate, in bytes per second.
    pub rate: u64,
    /// For a move: how long the last pass will take; zero while unknown.
    pub expected_pause: Duration,
}

/// How an operation ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperationOutcome {
    /// The operation.
    pub id: OperationId,
    /// What it did.
    pub kind: OperationKind,
    /// When it ended.
    pub ended_at: ClusterTime,
    /// Why it failed; `None` after a success.
    pub fault: Option<OperationFault>,
    /// What went wrong despite a success.
    pub warnings: Vec<OperationWarning>,
    /// How long tasks were frozen, or stopped before the switch.
    pub pause: Duration,
}

/// A backup of a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupRecord {
    /// Id of restic's snapshot.
    pub snapshot: String,
    /// The point in time that it captures, by the wall clock.
    pub taken_at: Timestamp,
    /// As [`Stamp::position`].
    pub position: Option<Position>,
    /// It has only the folder of `swarm.backup.path`.
    pub is_partial: bool,
    /// The release that the data belongs to; `None` if the stack had no recorded deployment.
    pub revision: Option<StackRevision>,
    /// The mark of the copy, if no task used it when the backup began. While the copy has this mark, the backup has
    /// all of its writes.
    pub at_rest: Option<CopyMark>,
}

impl BackupRecord {
    /// When it was saved.
    #[must_use]
    pub const fn stamp(&self) -> Stamp {
        Stamp { time: self.taken_at, position: self.position }
    }
}

/// A consistent copy on another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StandbyCopy {
    /// Its node.
    pub node: NodeId,
    /// Its name on that node.
    pub name: String,
    /// The sender's id of the snapshot that it shows. Opaque to the managers.
    pub snapshot: String,
    /// When the leader started its last round. It has all writes from before that time.
    pub round_started_at: ClusterTime,
    /// The point in time that it captures, by the cluster's clock. Equal for all volumes of a group.
    pub taken_at: ClusterTime,
    /// How far the cluster's clock was ahead of the wall clock at that moment.
    pub clock_ahead: ClockOffset,
    /// As [`Stamp::position`].
    pub position: Option<Position>,
}

impl StandbyCopy {
    /// The point in time that it captures, by the wall clock.
    #[must_use]
    pub fn wall_taken_at(&self) -> Timestamp {
        self.taken_at.wall(self.clock_ahead)
    }

    /// When its data was saved.
    #[must_use]
    pub fn stamp(&self) -> Stamp {
        Stamp { time: self.wall_taken_at(), position: self.position }
    }
}

/// The successful end of a phase, as the node reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PhaseResult {
    /// The phase.
    pub phase: OperationPhase,
    /// How long the tasks of each volume were frozen, in the order of the job's volumes; empty without a freeze.
    pub pauses: Vec<Duration>,
    /// Time since the moment that a backup or standby copy shows.
    pub age: Duration,
    /// For a backup and a standby round: the id of each volume's snapshot, in the order of the job's volumes.
    /// For [`OperationKind::Expire`]: the last backup, if it was removed.
    pub snapshots: Vec<String>,
    /// The states that a backup or a standby round has saved, or that a restore has read, as far as known.
    pub positions: Vec<Position>,
    /// As [`OperationOutcome::warnings`].
    pub warnings: Vec<OperationWarning>,
}

impl PhaseResult {
    /// The result of a phase that has frozen no task, and saved nothing.
    #[must_use]
    pub const fn of(phase: OperationPhase) -> Self {
        Self {
            phase,
            pauses: Vec::new(),
            age: Duration::ZERO,
            snapshots: Vec::new(),
            positions: Vec::new(),
            warnings: Vec::new(),
        }
    }
}
