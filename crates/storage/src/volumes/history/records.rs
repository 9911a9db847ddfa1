//! What a node knows about a snapshot and about a volume's history, and the JSON in which it stores that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::pool::subvolume;
use serde::{Deserialize, Serialize};
use swarm_types::history::{HistorySnapshot, SnapshotReason, StackRevision};
use swarm_types::object::volume_image::ImageRecord;
use swarm_types::{OperationId, Timestamp, VolumeId};

use crate::volumes::images::StoredRecord;

/// A snapshot in the history, with all that a new copy needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptSnapshot {
    /// Its id, volume, reason and time.
    pub about: HistorySnapshot,
    /// The labels that the local volume had.
    pub labels: BTreeMap<String, String>,
    /// The images that had run on the copy.
    pub images: Vec<ImageRecord>,
    /// The folder with its files.
    pub path: PathBuf,
}

impl KeptSnapshot {
    /// True if it has the same origin as that subvolume, so that one can be sent as a difference to the other.
    #[must_use]
    pub fn is_related_to(&self, subvolume: &Path) -> bool {
        subvolume::are_related(&self.path, subvolume)
    }
}

/// What the managers last said about the history of a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistorySettings {
    /// The volume.
    pub volume: VolumeId,
    /// Its name.
    pub name: String,
    /// Its stack; empty without one.
    pub stack: String,
    /// The generation of its current copy.
    pub generation: u64,
    /// How long snapshots are kept.
    pub period: Duration,
    /// The volume whose label gives that period; [`VolumeId::MIN`] if it is on another node.
    pub labeled: VolumeId,
    /// Set after that volume has left the group: when a shorter period may apply.
    pub shorter_from: Option<Timestamp>,
    /// The release that new snapshots belong to.
    pub revision: Option<StackRevision>,
    /// The first volume of the group that is saved together.
    pub group: VolumeId,
    /// How long the group's writers may be frozen.
    pub max_pause: Duration,
    /// False once the managers no longer list the volume for this node. Its snapshots then only expire.
    pub is_active: bool,
}

impl HistorySettings {
    /// The time between two periodic snapshots.
    #[must_use]
    pub fn interval(&self) -> Duration {
        (self.period / 60).clamp(Duration::from_secs(1), Duration::from_secs(60))
    }

    /// The settings that follow `old`, for a volume whose group now has the volumes `group`. Only an admin can
    /// shorten a label, but a deployer can split a group. The existing snapshots then keep their period.
    #[must_use]
    pub fn following(self, old: &Self, group: &[VolumeId], now: Timestamp) -> Self {
        let from = old.shorter_from.unwrap_or(now.after(old.period));
        if self.period >= old.period || group.contains(&old.labeled) || now >= from {
            return self;
        }
        Self { period: old.period, labeled: old.labeled, shorter_from: Some(from), ..self }
    }

    /// Describes a snapshot of the current copy that is taken at one instant.
    #[must_use]
    pub fn describe(
        &self,
        id: OperationId,
        reason: SnapshotReason,
        at: Timestamp,
    ) -> HistorySnapshot {
        HistorySnapshot {
            id,
            volume: self.volume,
            name: self.name.clone(),
            stack: self.stack.clone(),
            generation: self.generation,
            reason,
            taken_at: at,
            completed_at: at,
            revision: self.revision,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredSnapshot {
    name: String,
    stack: String,
    generation: u64,
    #[serde(with = "StoredReason")]
    reason: SnapshotReason,
    pub(super) taken_at_ns: i64,
    completed_at_ns: i64,
    revision: Option<StoredRevision>,
    labels: BTreeMap<String, String>,
    images: Vec<StoredRecord>,
}

impl StoredSnapshot {
    pub(super) fn of(KeptSnapshot { about, labels, images, .. }: KeptSnapshot) -> Self {
        Self {
            name: about.name,
            stack: about.stack,
            generation: about.generation,
            reason: about.reason,
            taken_at_ns: about.taken_at.0,
            completed_at_ns: about.completed_at.0,
            revision: about.revision.map(StoredRevision::of),
            labels,
            images: images.into_iter().map(StoredRecord::of).collect(),
        }
    }

    pub(super) fn into_kept(
        self,
        volume: VolumeId,
        id: OperationId,
        path: PathBuf,
    ) -> KeptSnapshot {
        let about = HistorySnapshot {
            id,
            volume,
            name: self.name,
            stack: self.stack,
            generation: self.generation,
            reason: self.reason,
            taken_at: Timestamp(self.taken_at_ns),
            completed_at: Timestamp(self.completed_at_ns),
            revision: self.revision.and_then(StoredRevision::into_revision),
        };
        let images = self.images.into_iter().map(StoredRecord::into_record).collect();
        KeptSnapshot { about, labels: self.labels, images, path }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SnapshotReason", rename_all = "lowercase")]
enum StoredReason {
    Periodic,
    // Before 0.9.0, the restore point of a fork had a reason of its own.
    #[serde(alias = "manual")]
    Release,
    Replaced,
    Removed,
}

#[derive(Serialize, Deserialize)]
struct StoredRevision {
    deployment: String,
    number: u64,
}

impl StoredRevision {
    fn of(revision: StackRevision) -> Self {
        Self { deployment: revision.deployment.to_string(), number: revision.number }
    }

    fn into_revision(self) -> Option<StackRevision> {
        Some(StackRevision { deployment: self.deployment.parse().ok()?, number: self.number })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredSettings {
    name: String,
    stack: String,
    generation: u64,
    period: Duration,
    labeled: String,
    shorter_from_ns: Option<i64>,
    revision: Option<StoredRevision>,
    group: String,
    max_pause: Duration,
    is_active: bool,
}

impl StoredSettings {
    pub(super) fn of(settings: &HistorySettings) -> Self {
        Self {
            name: settings.name.clone(),
            stack: settings.stack.clone(),
            generation: settings.generation,
            period: settings.period,
            labeled: settings.labeled.to_string(),
            shorter_from_ns: settings.shorter_from.map(|it| it.0),
            revision: settings.revision.map(StoredRevision::of),
            group: settings.group.to_string(),
            max_pause: settings.max_pause,
            is_active: settings.is_active,
        }
    }

    pub(super) fn into_settings(self, volume: VolumeId) -> Option<HistorySettings> {
        Some(HistorySettings {
            volume,
            name: self.name,
            stack: self.stack,
            generation: self.generation,
            period: self.period,
            labeled: self.labeled.parse().ok()?,
            shorter_from: self.shorter_from_ns.map(Timestamp),
            revision: self.revision.and_then(StoredRevision::into_revision),
            group: self.group.parse().ok()?,
            max_pause: self.max_pause,
            is_active: self.is_active,
        })
    }
}
