//! Chooses a snapshot for each volume.
//!
//! The repository files snapshots under the volume's name. That name may also have belonged to a removed
//! volume, to another stack, or to the same volume before a reset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use swarm_types::backup_snapshot::BackupSnapshot;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::timeline::Lineage;
use swarm_types::{Timestamp, Volume};

use super::RecordedVolume;

/// What the backup repository holds.
#[derive(Clone, Debug, Default)]
pub struct RepositoryListing {
    /// The snapshots under each volume name, oldest first. A volume without an entry is left out of the plan.
    pub snapshots: BTreeMap<String, Vec<BackupSnapshot>>,
    /// The id of each volume in the newest catalog, which may be newer than the restored state.
    pub catalog: BTreeMap<String, String>,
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
}

/// A volume of the state or of the repository.
struct Candidate<'a, 'r> {
    name: &'a str,
    record: Option<RecordedVolume<'r>>,
    /// All snapshots under its name.
    named: &'a [BackupSnapshot],
    /// Those with its data.
    own: Vec<&'a BackupSnapshot>,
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
    for (name, named) in &listing.snapshots {
        let record = records.iter().find(|it| it.volume.name() == name).copied();
        let volume = record.map(|it| it.volume);
        let cataloged = listing.catalog.get(name);
        let own = named.iter().filter(|it| has_data_of(it, volume, cataloged, written_at));
        let own: Vec<_> = own.collect();
        let has_data = !own.is_empty() || volume.is_some_and(|it| it.copy.has_data());
        if has_data && volume.is_none_or(|it| it.scope != VolumeScope::PerNode) {
            all.push(Candidate { name, record, named, own });
        }
    }
    // A volume that a drill empties must not take part in the restore of its group, so it comes last.
    all.sort_by_key(|it| it.own.is_empty());
    all.iter()
        .map(|it| VolumeRestore { name: it.name, source: it.source(&all, is_drill) })
        .collect()
}

/// Whether a snapshot is of this volume, and not of one that was reset or removed before the state
/// was `written_at`. `cataloged` is the volume's id in the newest catalog.
fn has_data_of(
    snapshot: &BackupSnapshot,
    record: Option<&Volume>,
    cataloged: Option<&String>,
    written_at: SystemTime,
) -> bool {
    if let Some(volume) = record {
        // After a reset, the snapshots of the earlier generations no longer count.
        if volume.id.as_str() == snapshot.volume {
            return volume.copy != CurrentCopy::Empty || snapshot.generation >= volume.generation;
        }
        // Another stack has used the name.
        if volume.stack != snapshot.stack {
            return false;
        }
        // The snapshot is of another volume of this name, which `check_origin` reports.
        if volume.copy.has_data() {
            return true;
        }
    }
    // The state knows no data under the name, so only a volume that got its data later counts.
    cataloged == Some(&snapshot.volume) || snapshot.time >= written_at
}

impl<'a> Candidate<'a, '_> {
    fn source(&self, all: &[Self], is_drill: bool) -> RestoreSource<'a> {
        let Some(newest) = self.own.last().copied() else {
            // Backups that have vanished must fail the drill.
            let was_never_saved = self.named.is_empty()
                && self.record.is_some_and(|it| it.volume.activity.last_backup.is_none());
            return if is_drill && was_never_saved {
                RestoreSource::EmptyInDrill
            } else {
                RestoreSource::NoBackup
            };
        };
        if !self.is_restorable() {
            return RestoreSource::OnlyFolder(newest);
        }
        if self.own.iter().all(|snapshot| self.has_abandoned(snapshot)) {
            return RestoreSource::Abandoned;
        }
        self.newest_common(all).map_or(RestoreSource::NoCommonBackup, |it| self.check_origin(it))
    }

    fn has_abandoned(&self, snapshot: &BackupSnapshot) -> bool {
        let Some(record) = self.record else { return false };
        let started =
            Timestamp(0).after(snapshot.time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let taken_at = snapshot.taken.as_ref().map_or(started, |span| *span.start());
        Lineage::of(record.volume).has_abandoned(taken_at)
    }

    fn is_restorable(&self) -> bool {
        self.own.last().is_some_and(|it| it.path.is_none())
    }

    /// Volumes that an earlier run has restored count too, so each run chooses the same backup.
    fn newest_common(&self, all: &[Self]) -> Option<&'a BackupSnapshot> {
        let group = self.group(all);
        let members = || all.iter().filter(|it| group.contains(it.name) && it.is_restorable());
        let mut whole = self.own.iter().rev().copied().filter(|it| it.path.is_none());
        whole.find(|own| {
            members().all(|member| {
                member.own.iter().any(|it| it.backup == own.backup && !member.has_abandoned(it))
            })
        })
    }

    /// The names of the volumes that share a task with this one, also by way of a third volume.
    fn group(&self, all: &[Self]) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::from([self.name]);
        let mut unvisited = Vec::from_iter(self.record);
        while let Some(member) = unvisited.pop() {
            for other in all {
                let Some(record) = other.record else { continue };
                let shares_task = record.volume.slot == member.volume.slot
                    && record.services.iter().any(|it| member.services.contains(it));
                if shares_task && names.insert(other.name) {
                    unvisited.push(record);
                }
            }
        }
        names
    }

    fn check_origin(&self, chosen: &'a BackupSnapshot) -> RestoreSource<'a> {
        let recorded = self.record.map(|it| it.volume).filter(|it| it.copy.has_data());
        let differs = recorded.is_some_and(|it| {
            it.id.as_str() != chosen.volume || it.activity.lineage != chosen.lineage
        });
        let origin = chosen.origin();
        if differs && self.own.iter().any(|it| it.origin() != origin) {
            RestoreSource::InDoubt
        } else if differs || self.named.iter().any(|it| it.origin() != origin) {
            RestoreSource::OneOfSeveralOrigins(chosen)
        } else {
            RestoreSource::Snapshot(chosen)
        }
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
    let own = all.iter().find(|it| {
        it.id == last_saved && it.time > restored.time && it.cluster != restored.cluster
    });
    let others = all.iter().filter(|it| own.is_none_or(|own| own.cluster != it.cluster));
    others.max_by_key(|it| it.time).unwrap_or(restored)
}
