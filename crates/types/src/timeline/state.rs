//! One earlier state of one volume, wherever it is kept.

use std::fmt;

use super::{Position, Stamp};
use crate::history::{HistorySnapshot, RestoreSource, SnapshotReason, SourceKind, StackRevision};
use crate::text::short_id;
use crate::{Node, NodeId, Timestamp, Volume, VolumeId};

/// A shorter prefix could mean a backup and still match one of the many snapshots in the history.
pub const MIN_ID_PREFIX: usize = 6;

/// A backup in the repository of a volume.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VolumeSnapshot {
    /// restic's id.
    pub id: String,
    /// The point in time that it captures.
    pub time: Timestamp,
    /// It has no write that began after this time.
    pub completed_at: Timestamp,
    /// The stack that its volume had.
    pub stack: String,
    /// The source of that stack if it was a fork; otherwise empty.
    pub fork_source: String,
    /// The release that the data belongs to; `None` if the stack had no recorded deployment.
    pub revision: Option<StackRevision>,
    /// The same for all volumes of a backup; empty if Swarm has not made the snapshot.
    pub backup: String,
    /// The only folder that was saved; empty for the whole volume.
    pub path: String,
    /// Size of the files on disk.
    pub bytes: u64,
    /// The same for snapshots that show the same data at different times.
    pub origin: String,
    /// The id under which its cluster owned the repository.
    pub cluster: String,
    /// The images of the tasks that mounted the volume.
    pub images: Vec<String>,
    /// As [`Stamp::position`]. [`SavedState::of_backup`] takes it over.
    pub position: Option<Position>,
}

/// What a [`SavedState`] is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateKind {
    /// A snapshot in a node's pool.
    History(SnapshotReason),
    /// A copy that another one has replaced.
    OldCopy,
    /// A snapshot in the backup repository.
    Backup,
}

impl StateKind {
    /// The word in lists.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::History(SnapshotReason::Periodic) => "periodic",
            Self::History(SnapshotReason::Release) => "release",
            Self::History(SnapshotReason::Replaced) => "replaced",
            Self::History(SnapshotReason::Removed) => "removed",
            Self::OldCopy => "old copy",
            Self::Backup => "backup",
        }
    }

    /// Whether it is a snapshot in a pool.
    #[must_use]
    pub const fn is_history(self) -> bool {
        matches!(self, Self::History(_))
    }
}

/// A state that a volume can go back to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedState {
    /// The volume's name.
    pub volume: String,
    /// The stack that the volume had.
    pub stack: String,
    /// Its id. For a backup, this is restic's.
    pub id: String,
    /// What it is.
    pub kind: StateKind,
    /// It has every write that was acknowledged before this time.
    pub from: Timestamp,
    /// It has no write that began after this time.
    pub until: Timestamp,
    /// The node that has it. For a backup, the node that the user wants it on.
    pub node: Option<NodeId>,
    /// The host name of the node that has it; empty for a backup.
    pub host: String,
    /// The release that the data belongs to.
    pub revision: Option<StackRevision>,
    /// The volume's id and generation; `None` for an old copy, and for a backup without a position.
    pub generation: Option<(VolumeId, u64)>,
    /// For an old copy: its name on the node.
    pub copy: String,
    /// For a backup: what the repository says about it.
    pub backup: Option<VolumeSnapshot>,
}

impl SavedState {
    /// A snapshot in the pool of `node`.
    #[must_use]
    pub fn of_history(snapshot: HistorySnapshot, node: &Node) -> Self {
        Self {
            volume: snapshot.name,
            stack: snapshot.stack,
            id: snapshot.id.to_string(),
            kind: StateKind::History(snapshot.reason),
            from: snapshot.taken_at,
            until: snapshot.completed_at,
            node: Some(node.id),
            host: node.description.hostname.clone(),
            revision: snapshot.revision,
            generation: Some((snapshot.volume, snapshot.generation)),
            copy: String::new(),
            backup: None,
        }
    }

    /// The former current copies of a volume that the node reports.
    #[must_use]
    pub fn of_old_copies(volume: &Volume, node: &Node) -> Vec<Self> {
        let left = node.volumes.iter();
        let left = left.filter(|it| !volume.is_current_copy(node.id, &it.name, it.mark));
        left.filter_map(|copy| {
            let old = volume.old_copy(&copy.name, copy.mark)?;
            let left_at = volume.meta.wall_time(old.left_at);
            Some(Self {
                volume: volume.name().to_owned(),
                stack: volume.stack.clone(),
                id: volume.old_copy_id(old)?.to_string(),
                kind: StateKind::OldCopy,
                from: left_at,
                until: left_at,
                node: Some(node.id),
                host: node.description.hostname.clone(),
                revision: old.revision,
                generation: None,
                copy: copy.name.clone(),
                backup: None,
            })
        })
        .collect()
    }

    /// A backup of the volume with that name.
    #[must_use]
    pub fn of_backup(volume: &str, mut backup: VolumeSnapshot) -> Self {
        Self {
            volume: volume.to_owned(),
            stack: backup.stack.clone(),
            id: backup.id.clone(),
            kind: StateKind::Backup,
            from: backup.time,
            until: backup.completed_at.max(backup.time),
            node: None,
            host: String::new(),
            revision: backup.revision,
            generation: backup.position.take().map(|it| (it.volume, it.generation)),
            copy: String::new(),
            backup: Some(backup),
        }
    }

    /// When it was saved.
    #[must_use]
    pub fn stamp(&self) -> Stamp {
        let position = self.generation.map(|(volume, generation)| match self.kind {
            StateKind::History(reason) if reason.is_last() => Position::end_of(volume, generation),
            _ => Position { volume, generation, time: self.from },
        });
        Stamp { time: self.from, position }
    }

    /// The id that it shares with the states of other volumes that were saved together with it.
    #[must_use]
    pub fn moment(&self) -> &str {
        match &self.backup {
            Some(it) if !it.backup.is_empty() => &it.backup,
            _ => &self.id,
        }
    }

    /// False for a backup of only one folder.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.backup.as_ref().is_none_or(|it| it.path.is_empty())
    }

    /// Whether a user who types this means its id or its moment's.
    #[must_use]
    pub fn has_id(&self, prefix: &str) -> bool {
        prefix.len() >= MIN_ID_PREFIX
            && (self.id.starts_with(prefix) || self.moment().starts_with(prefix))
    }

    /// How a request names it.
    #[must_use]
    pub fn source(&self) -> RestoreSource {
        let kind = match self.kind {
            StateKind::History(_) | StateKind::OldCopy => SourceKind::Local,
            StateKind::Backup => SourceKind::Backup,
        };
        RestoreSource {
            volume: self.volume.clone(),
            kind,
            id: self.id.clone(),
            node: self.node,
            taken_at: Some(self.until),
        }
    }
}

/// Such as `snapshot k3f09xq2m1ab (periodic) on w1`.
impl fmt::Display for SavedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot {} ({})", short_id(&self.id), self.kind.as_str())?;
        if self.host.is_empty() { Ok(()) } else { write!(f, " on {}", self.host) }
    }
}
