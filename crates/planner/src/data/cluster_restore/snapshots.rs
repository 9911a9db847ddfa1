//! Chooses a snapshot for each volume.
//!
//! The repository files snapshots under the volume's name. That name may also have belonged to a removed
//! volume, to another stack, or to the same volume before a reset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use swarm_types::Volume;
use swarm_types::backup_snapshot::BackupSnapshot;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::timeline::Lineage;

use super::RecordedVolume;

/// What the backup repository holds.
#[derive(Clone, Debug, Default)]
pub struct RepositoryListing {
    /// The snapshots under each volume name, oldest first. A volume without an entry is left out of the plan.
    pub snapshots: BTreeMap<String, Vec<BackupSnapshot>>,
    /// The id of each volume in the newest catalog, which may be newer than the restored state.
    pub catalog: BTreeMap<String, String>,
    /// The id under which the cluster of the restored state owned the repository.
    pub owner: String,
}

/// The plan for one volume, provided that no [`Survivor`](super::Survivor) has its data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeRestore<'a> {
    /// The volume's name.
    pub name: &'a str,
    /// Where its data comes from, or why it gets none.
    pub source: RestoreSource<'a>,
}

/// Where a lost volume gets its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoreSource<'a> {
    /// The newest snapshot of a backup that also has the volumes mounted with this one.
    Snapshot(&'a BackupSnapshot),
    /// The same, but the name has had data of another origin too, which the user may have expected.
    OneOfSeveralOrigins(&'a BackupSnapshot),
    /// It never had a backup. A drill starts it empty, so that the rest can be tested.
    EmptyInDrill,
    /// It has no backup.
    NoBackup,
    /// This newest snapshot has only a folder. An older, whole one would silently lose the writes since.
    OnlyFolder(&'a BackupSnapshot),
    /// No backup has it together with the other volumes of its services.
    NoCommonBackup,
    /// The newest snapshot is of another origin than the restored state records, so the user must choose.
    InDoubt,
    /// A restore or a failover has abandoned all its backups, so the user must choose.
    Abandoned,
    /// It is unclear whether another cluster's backup came before a restore or a failover, so the user must choose.
    MaybeAbandoned,
}

/// A volume of the state or of the repository.
struct Candidate<'a, 'r> {
    name: &'a str,
    record: Option<RecordedVolume<'r>>,
    /// All snapshots under its name.
    under_name: &'a [BackupSnapshot],
    /// Those of them that hold this volume's data, oldest first.
    own: Vec<&'a BackupSnapshot>,
    /// As [`RepositoryListing::owner`].
    owner: &'a str,
}

/// Plans the restore of each volume that has data, in the order to restore them. `written_at` is the time of
/// the last write in the restored state.
#[must_use]
pub fn plan_restore<'a>(
    records: &[RecordedVolume<'_>],
    listing: &'a RepositoryListing,
    written_at: SystemTime,
    is_drill: bool,
) -> Vec<VolumeRestore<'a>> {
    let mut all = Vec::new();
    for (name, under_name) in &listing.snapshots {
        let record = records.iter().find(|record| record.volume.name() == name).copied();
        let volume = record.map(|record| record.volume);
        // No backup has the data of a `per-node` volume.
        if volume.is_some_and(|volume| volume.scope == VolumeScope::PerNode) {
            continue;
        }
        let cataloged = listing.catalog.get(name);
        let own: Vec<_> = under_name
            .iter()
            .filter(|snapshot| has_data_of(snapshot, volume, cataloged, written_at))
            .collect();
        // A volume that had data but has no snapshot is listed too, so that the user learns of the loss.
        if !own.is_empty() || volume.is_some_and(|volume| volume.copy.has_data()) {
            all.push(Candidate { name, record, under_name, own, owner: &listing.owner });
        }
    }
    // Volumes without a snapshot come last. A drill starts them empty, which must not interfere with
    // the restore of the volumes that are mounted with them.
    all.sort_by_key(|volume| volume.own.is_empty());
    all.iter()
        .map(|volume| VolumeRestore { name: volume.name, source: volume.source(&all, is_drill) })
        .collect()
}

/// Whether a snapshot under the volume's name holds this volume's data, and not that of a volume that
/// was reset or removed before `written_at`, the last write in the restored state. `record` is the
/// volume in that state, and `cataloged` its id in the newest catalog.
fn has_data_of(
    snapshot: &BackupSnapshot,
    record: Option<&Volume>,
    cataloged: Option<&String>,
    written_at: SystemTime,
) -> bool {
    if let Some(volume) = record {
        // The snapshot is of this very volume. If a user has reset the volume (`Empty`), the snapshots
        // from before the reset have a lower generation, and no longer count.
        if volume.id.as_str() == snapshot.volume {
            return volume.copy != CurrentCopy::Empty || snapshot.generation >= volume.generation;
        }
        // Another stack has used the name.
        if snapshot.has_origin() && volume.stack != snapshot.stack {
            return false;
        }
        // The stack has had another volume of this name. Its snapshot stays a candidate, and
        // `check_origin` tells the user about the mismatch.
        if volume.copy.has_data() {
            return true;
        }
    }
    // The state knows no data under the name, so only a volume that got its data after the state was
    // saved counts: the newest catalog lists it, or the snapshot is at least as new as the state.
    cataloged == Some(&snapshot.volume) || snapshot.time >= written_at
}

impl<'a> Candidate<'a, '_> {
    /// Chooses this volume's snapshot, or says why it gets none. `all` are the volumes of the restore.
    fn source(&self, all: &[Self], is_drill: bool) -> RestoreSource<'a> {
        let Some(newest) = self.own.last().copied() else {
            // A drill may start a volume empty only if it never had a backup. Backups that have
            // vanished must fail the drill.
            let was_never_saved = self.under_name.is_empty()
                && self.record.is_some_and(|it| it.volume.activity.last_backup.is_none());
            return if is_drill && was_never_saved {
                RestoreSource::EmptyInDrill
            } else {
                RestoreSource::NoBackup
            };
        };
        // The newest snapshot has only a folder. An older, whole one would silently lose the writes
        // since.
        if !self.is_restorable() {
            return RestoreSource::OnlyFolder(newest);
        }
        let chosen = self.newest_common(all);
        let group = self.group(all);
        if all.iter().any(|it| group.contains(it.name) && it.has_doubt_since(chosen)) {
            return RestoreSource::MaybeAbandoned;
        }
        if self.own.iter().all(|snapshot| self.has_abandoned(snapshot)) {
            return RestoreSource::Abandoned;
        }
        match chosen {
            Some(snapshot) => self.check_origin(snapshot),
            None => RestoreSource::NoCommonBackup,
        }
    }

    /// Whether the snapshot shows writes that the volume has since discarded, because a restore or a
    /// failover took it back to an earlier state.
    fn has_abandoned(&self, snapshot: &BackupSnapshot) -> bool {
        let stamp = snapshot.stamp(self.owner);
        self.record.is_some_and(|it| Lineage::of(it.volume).has_abandoned(stamp))
    }

    /// Whether the generation of another cluster's snapshot contradicts [`Self::has_abandoned`], which goes by its
    /// time. Either can mislead. Backups before the `chosen` one don't count, because they can't change the choice.
    fn has_doubt_since(&self, chosen: Option<&BackupSnapshot>) -> bool {
        let Some(RecordedVolume { volume, .. }) = self.record else { return false };
        let lineage = Lineage::of(volume);
        self.own
            .iter()
            .skip_while(|snapshot| chosen.is_some_and(|it| it.backup != snapshot.backup))
            .any(|it| lineage.has_abandoned(it.stamp(&it.cluster)) != self.has_abandoned(it))
    }

    /// Whether its newest snapshot has the whole volume, and not only a folder.
    fn is_restorable(&self) -> bool {
        self.own.last().is_some_and(|it| it.path.is_none())
    }

    /// The newest whole snapshot from a backup that also has all restorable volumes of the group. Volumes
    /// that an earlier run has restored count too, so each run chooses the same backup.
    fn newest_common(&self, all: &[Self]) -> Option<&'a BackupSnapshot> {
        let group = self.group(all);
        let members: Vec<&Self> = all
            .iter()
            .filter(|other| group.contains(other.name) && other.is_restorable())
            .filter(|other| other.record.is_none_or(|it| !it.volume.policy().is_backup_off))
            .collect();
        // A backup that was tried again may have several snapshots, of which only the later ones are abandoned.
        let is_usable = |it: &&BackupSnapshot| it.path.is_none() && !self.has_abandoned(it);
        let mut usable = self.own.iter().rev().copied().filter(is_usable);
        usable.find(|snapshot| members.iter().all(|member| member.is_in_backup(&snapshot.backup)))
    }

    /// Whether that backup has a snapshot of this volume that is not abandoned.
    fn is_in_backup(&self, backup: &str) -> bool {
        self.own.iter().any(|snapshot| snapshot.backup == backup && !self.has_abandoned(snapshot))
    }

    /// The names of the volumes that share a task with this one, also by way of a third volume.
    fn group(&self, all: &[Self]) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::from([self.name]);
        let mut unvisited = Vec::from_iter(self.record);
        while let Some(member) = unvisited.pop() {
            for other in all {
                let Some(record) = other.record else { continue };
                // One task mounts both volumes if they belong to the same slot of a common service.
                let shares_task = record.volume.slot == member.volume.slot
                    && record.services.iter().any(|it| member.services.contains(it));
                if shares_task
                    && member.volume.is_saved_with(record.volume)
                    && names.insert(other.name)
                {
                    unvisited.push(record);
                }
            }
        }
        names
    }

    /// Checks whether the user may expect other data than the `chosen` snapshot has. A snapshot's
    /// origin is its volume's id and lineage, which changes when a reset or an import replaces the
    /// data.
    fn check_origin(&self, chosen: &'a BackupSnapshot) -> RestoreSource<'a> {
        if self.records_other_origin(chosen) {
            // The state expects other data, and there are other snapshots that could be restored.
            if self.own.iter().any(|snapshot| snapshot.has_other_origin_than(chosen)) {
                return RestoreSource::InDoubt;
            }
            return RestoreSource::OneOfSeveralOrigins(chosen);
        }
        // The name has also belonged to another volume, or to this one before a reset.
        if self.under_name.iter().any(|snapshot| snapshot.has_other_origin_than(chosen)) {
            return RestoreSource::OneOfSeveralOrigins(chosen);
        }
        RestoreSource::Snapshot(chosen)
    }

    /// Whether the restored state records data of another volume id or lineage than the snapshot has.
    fn records_other_origin(&self, snapshot: &BackupSnapshot) -> bool {
        let Some(RecordedVolume { volume, .. }) = self.record else { return false };
        if !volume.copy.has_data() {
            return false;
        }
        let is_other_volume = snapshot.has_origin() && volume.id.as_str() != snapshot.volume;
        is_other_volume || volume.activity.lineage != snapshot.lineage
    }
}

/// The cluster backup whose catalog lists the volumes to restore: the newest one that the restored cluster
/// hasn't saved itself, because its own catalogs lack the volumes that are still missing. `last_saved` is the
/// snapshot id in its backup status, which at first precedes `restored`.
#[must_use]
pub fn catalog_source<'s>(
    all: &'s [BackupSnapshot],
    restored: &'s BackupSnapshot,
    last_saved: &str,
) -> &'s BackupSnapshot {
    // The restored cluster saves its backups later than `restored`, and under another cluster id.
    let saved_since_restore = all.iter().find(|backup| {
        backup.id == last_saved && backup.time > restored.time && backup.cluster != restored.cluster
    });
    // `None` until the restored cluster has saved a backup. No backup is excluded then.
    let new_cluster_id = saved_since_restore.map(|backup| &backup.cluster);
    let of_other_clusters = all.iter().filter(|backup| Some(&backup.cluster) != new_cluster_id);
    of_other_clusters.max_by_key(|backup| backup.time).unwrap_or(restored)
}
