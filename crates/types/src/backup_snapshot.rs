//! A snapshot in the backup repository.

use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::Timestamp;
use crate::history::StackRevision;
use crate::object::volume_image::ImageRecord;
use crate::timeline::{Position, Stamp};

/// One saved state of a volume or of the cluster, as restic lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupSnapshot {
    /// The full id that restic gave it.
    pub id: String,
    /// When the backup started, on the clock of its node.
    pub time: SystemTime,
    /// It has every write that was acknowledged before this span, and none that began after it. `None` if
    /// it shows no single moment, like a dump.
    pub taken: Option<RangeInclusive<Timestamp>>,
    /// The release that the data belongs to; `None` if the stack had no recorded deployment.
    pub revision: Option<StackRevision>,
    /// The id of the backup, which all its volumes share; empty if the snapshot has none.
    pub backup: String,
    /// The folder that was saved, or `None` for the whole volume.
    pub path: Option<String>,
    /// Size of the saved files on disk, or zero if unknown.
    pub bytes: u64,
    /// The id under which its cluster owned the repository. Missing tags read as empty or zero.
    pub cluster: String,
    /// The stack of the volume.
    pub stack: String,
    /// The source of that stack if it was a fork; otherwise empty.
    pub fork_source: String,
    /// The id of the volume.
    pub volume: String,
    /// The generation of the volume.
    pub generation: u64,
    /// The last generation in which the volume's data was replaced with unrelated data, such as by a reset.
    pub lineage: u64,
    /// Its retention series: the one for backups by deployers, or else the schedules that its group had.
    pub series: String,
    /// The images of the tasks that mounted the volume.
    pub images: Vec<String>,
    /// The image records of the copy, for managers whose restored state is older.
    pub records: Vec<ImageRecord>,
}

impl Default for BackupSnapshot {
    fn default() -> Self {
        Self {
            id: String::new(),
            time: UNIX_EPOCH,
            taken: None,
            revision: None,
            backup: String::new(),
            path: None,
            bytes: 0,
            cluster: String::new(),
            stack: String::new(),
            fork_source: String::new(),
            volume: String::new(),
            generation: 0,
            lineage: 0,
            series: String::new(),
            images: Vec::new(),
            records: Vec::new(),
        }
    }
}

impl BackupSnapshot {
    /// Sorts the snapshots oldest first. Within one volume of one cluster, the generations overrule the clocks.
    pub fn sort(snapshots: &mut [Self]) {
        snapshots.sort_by_key(|it| it.time);
        let is_same_volume = |a: &Self, b: &Self| a.cluster == b.cluster && a.volume == b.volume;
        for run in snapshots.chunk_by_mut(is_same_volume) {
            run.sort_by_key(|it| it.generation);
        }
    }

    /// As [`Self::taken`]. A dump shows no single moment, so the start of its backup counts.
    #[must_use]
    pub fn span(&self) -> RangeInclusive<Timestamp> {
        let started = Timestamp(0).after(self.time.duration_since(UNIX_EPOCH).unwrap_or_default());
        self.taken.clone().unwrap_or(started..=started)
    }

    /// When it was saved, for the cluster that owns the repository under that id. A restored cluster has
    /// another id, and counts some generations again.
    #[must_use]
    pub fn stamp(&self, cluster: &str) -> Stamp {
        let time = *self.span().start();
        let volume = self.volume.parse().ok().filter(|_| self.cluster == cluster);
        let position = volume.map(|volume| Position { volume, generation: self.generation, time });
        Stamp { time, position }
    }

    /// The newest of `snapshots` that has the image with this name.
    #[must_use]
    pub fn of_image<'s>(snapshots: &'s [Self], name: &str) -> Option<&'s Self> {
        snapshots.iter().rfind(|it| it.images.iter().any(|image| image == name))
    }

    /// False if it was saved before snapshots named their cluster, stack and volume.
    #[must_use]
    pub const fn has_origin(&self) -> bool {
        !self.cluster.is_empty() || !self.volume.is_empty()
    }

    /// Whether the two are known to show different data.
    #[must_use]
    pub fn has_other_origin_than(&self, other: &Self) -> bool {
        self.has_origin() && other.has_origin() && self.origin() != other.origin()
    }

    /// Such as `shop/k3f09xq2.0`. Snapshots of one origin show the same data at different times.
    #[must_use]
    pub fn origin(&self) -> String {
        let slash = if self.stack.is_empty() { "" } else { "/" };
        let volume = if self.volume.is_empty() { "unknown" } else { self.volume.as_str() };
        format!("{}{slash}{volume:.8}.{}", self.stack, self.lineage)
    }
}
