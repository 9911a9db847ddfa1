//! The backup repository, and a rehearsal of `swarm restore` against what is really in it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swarm_planner::{
    RecordedVolume, RepositoryListing, RestoreSource, plan_restore, volume_statuses,
};
use swarm_state::Snapshot;
use swarm_types::backup_snapshot::BackupSnapshot;
use swarm_types::object::volume_operation::{Operation, OperationKind};
use swarm_types::timeline::Position;
use swarm_types::{OperationId, Timestamp, Volume, VolumeId};

use super::Writes;

/// The snapshots of all volumes. The id of a snapshot is its index.
#[derive(Default)]
pub(crate) struct Repository {
    saved: Vec<Saved>,
    rewinds: Vec<Rewind>,
    /// The state at the previous rehearsal, which stands for an outdated backup of the cluster.
    earlier_state: Option<Snapshot>,
}

/// The truth about a snapshot, and its tags.
struct Saved {
    name: String,
    volume: VolumeId,
    backup: OperationId,
    writes: Writes,
    listed: BackupSnapshot,
}

/// The truth about a restore or a failover.
struct Rewind {
    volume: VolumeId,
    /// The generation that it ended.
    ended: u64,
    /// The content that the volume continued with.
    writes: Writes,
    is_failover: bool,
    /// The snapshot that it restored.
    snapshot: Option<String>,
}

impl Repository {
    /// Returns the id of the snapshot.
    pub(super) fn save(
        &mut self,
        volume: &Volume,
        backup: OperationId,
        writes: Writes,
        now: Timestamp,
    ) -> String {
        let id = self.saved.len().to_string();
        let listed = BackupSnapshot {
            id: id.clone(),
            time: system_time(now),
            backup: backup.to_string(),
            stack: volume.stack.clone(),
            volume: volume.id.to_string(),
            generation: volume.generation,
            lineage: volume.activity.lineage,
            ..BackupSnapshot::default()
        };
        let name = volume.name().to_owned();
        self.saved.push(Saved { name, volume: volume.id, backup, writes, listed });
        id
    }

    /// The ids of the volume's snapshots, oldest first.
    pub(super) fn snapshots_of(&self, volume: &Volume) -> Vec<String> {
        self.saved
            .iter()
            .filter(|it| it.volume == volume.id)
            .map(|it| it.listed.id.clone())
            .collect()
    }

    pub(super) fn read(&self, id: &str) -> (Writes, Option<Position>) {
        let saved = &self.saved[id.parse::<usize>().unwrap()];
        (saved.writes.clone(), saved.listed.stamp("").position)
    }

    /// The operation has ended the volume's generation, and continues with those writes.
    pub(super) fn note_rewind(&mut self, volume: &Volume, operation: &Operation, writes: Writes) {
        self.rewinds.push(Rewind {
            volume: volume.id,
            ended: volume.generation,
            writes,
            is_failover: operation.kind == OperationKind::Failover,
            snapshot: operation.backup_source().map(|it| it.id.clone()),
        });
    }

    /// Whether the backup has writes that the volume has given up. `None` if it has none, but need not be of the
    /// copies that the volume descends from. It may then be restored or skipped.
    fn is_abandoned(&self, saved: &Saved, volume: &Volume) -> Option<bool> {
        let generations = saved.listed.generation..volume.generation;
        let since = self
            .rewinds
            .iter()
            .filter(|it| it.volume == volume.id && generations.contains(&it.ended));
        let mut is_abandoned = Some(false);
        for rewind in since {
            let is_restored = rewind.snapshot.as_ref() == Some(&saved.listed.id);
            let precedes_standby = rewind.is_failover && rewind.writes != saved.writes;
            is_abandoned = if rewind.writes.starts_with(&saved.writes) {
                (is_restored || precedes_standby && is_abandoned == Some(false)).then_some(false)
            } else {
                Some(true)
            };
        }
        is_abandoned
    }

    /// Plans the restore of a cluster that is lost now, from its current state and from an outdated one.
    pub(super) fn rehearse_restore(&mut self, view: &Snapshot) {
        let listing = self.listing(view);
        for state in self.earlier_state.iter().chain([view]) {
            self.check_plan(state, &listing);
        }
        self.earlier_state = Some(view.clone());
    }

    /// Each name also has a snapshot of another stack's removed volume, and one name has nothing else.
    fn listing(&self, view: &Snapshot) -> RepositoryListing {
        let foreign = BackupSnapshot {
            id: "foreign".to_owned(),
            stack: "foreign".to_owned(),
            volume: "foreign".to_owned(),
            ..BackupSnapshot::default()
        };
        let mut listing = RepositoryListing::default();
        for name in view.volumes().map(|it| it.name()).chain(["removed"]) {
            let own = self.saved.iter().filter(|it| it.name == name).map(|it| &it.listed);
            let mut snapshots = Vec::from_iter(own.chain([&foreign]).cloned());
            BackupSnapshot::sort(&mut snapshots);
            listing.snapshots.insert(name.to_owned(), snapshots);
        }
        listing.catalog.extend(view.volumes().map(|it| (it.name().to_owned(), it.id.to_string())));
        listing
    }

    /// Each saved volume gets its own data, or a reason. Volumes of one service come from one backup, and
    /// a volume that is mounted alone from its newest one that is not abandoned.
    fn check_plan(&self, state: &Snapshot, listing: &RepositoryListing) {
        let statuses = volume_statuses(state);
        let records = Vec::from_iter(statuses.iter().map(|it| RecordedVolume {
            volume: &it.volume,
            services: &it.services,
            is_standby_usable: false,
        }));
        let plan = plan_restore(&records, listing, system_time(state.at().latest_wall()), false);
        let chosen = |name: &str| match plan.iter().find(|it| it.name == name)?.source {
            RestoreSource::Snapshot(it) | RestoreSource::OneOfSeveralOrigins(it) => {
                let index: usize = it.id.parse().unwrap_or_else(|_| panic!("{name} gets {it:?}"));
                Some(&self.saved[index])
            }
            _ => None,
        };
        for (name, id) in &listing.catalog {
            let newest = self.saved.iter().rfind(|it| it.volume.as_str() == id);
            let source = plan.iter().find(|it| it.name == name).map(|it| it.source);
            let record = records.iter().find(|it| it.volume.name() == name);
            let is_abandoned =
                |it: &Saved| record.map_or(Some(false), |own| self.is_abandoned(it, own.volume));
            let newest_kept = (self.saved.iter())
                .filter(|it| it.volume.as_str() == id && is_abandoned(it) == Some(false))
                .max_by_key(|it| it.listed.generation);
            let shares_service = |other: &&RecordedVolume<'_>| {
                other.volume.name() != name
                    && record.is_some_and(|own| {
                        own.volume.slot == other.volume.slot
                            && own.services.iter().any(|it| other.services.contains(it))
                    })
            };
            let neighbors = Vec::from_iter(records.iter().filter(shares_service));
            let Some(own) = chosen(name) else {
                let is_justified = match source {
                    None | Some(RestoreSource::NoBackup) => newest.is_none(),
                    Some(RestoreSource::NoCommonBackup) => !neighbors.is_empty(),
                    Some(RestoreSource::InDoubt) => {
                        record.zip(newest).is_some_and(|(record, _)| {
                            let mut own = self.saved.iter().filter(|it| it.name == *name);
                            own.any(|it| it.listed.lineage != record.volume.activity.lineage)
                        })
                    }
                    Some(RestoreSource::Abandoned) => newest.is_some() && newest_kept.is_none(),
                    Some(_) => false,
                };
                assert!(is_justified, "{name} is not restored: {source:?}");
                continue;
            };
            assert_eq!(own.volume.as_str(), id, "{name} gets the data of another volume");
            assert_ne!(is_abandoned(own), Some(true), "{name} gets abandoned data");
            let is_newest = newest_kept.is_none_or(|it| own.writes.starts_with(&it.writes));
            assert!(is_newest || !neighbors.is_empty(), "{name} gets outdated data");
            for other in neighbors.iter().filter_map(|it| chosen(it.volume.name())) {
                assert_eq!(
                    own.backup, other.backup,
                    "{name} and {} are of different times",
                    other.name
                );
            }
        }
        assert!(plan.iter().all(|it| it.name != "removed"), "a removed volume returns");
    }
}

fn system_time(time: Timestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(time.0.unsigned_abs())
}
