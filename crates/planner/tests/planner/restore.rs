//! Which snapshot a restored cluster takes for each volume, and when it takes none.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swarm_planner::{
    RecordedVolume, RepositoryListing, RestoreSource, Survivor, SurvivorSearch, catalog_source,
    plan_restore,
};
use swarm_types::backup_snapshot::BackupSnapshot;
use swarm_types::object::volume::{CurrentCopy, ReportedVolume, VolumeScope};
use swarm_types::object::volume_operation::StandbyCopy;
use swarm_types::spec::Annotations;
use swarm_types::spec::node::NodeRole;
use swarm_types::{ClusterTime, IdSource, Meta, Node, Volume};

/// When the restored state was last written, in seconds.
const WRITTEN_AT: u64 = 5;

fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

fn volume(name: &str, ids: &mut IdSource) -> Volume {
    Volume {
        id: ids.draw(),
        meta: Meta::default(),
        annotations: Annotations { name: name.to_owned(), ..Annotations::default() },
        stack: "shop".to_owned(),
        scope: VolumeScope::Single,
        slot: 1,
        anonymous_path: String::new(),
        folder: None,
        declared: Default::default(),
        former_stacks: Vec::new(),
        node: None,
        removed_hostname: String::new(),
        generation: 1,
        copy: CurrentCopy::Recorded { id: ids.draw(), revision: 1 },
        images: Vec::new(),
        activity: Default::default(),
    }
}

/// A snapshot from the backup at `time`, which is also its id.
fn saved(volume: &Volume, time: u64) -> BackupSnapshot {
    BackupSnapshot {
        id: time.to_string(),
        backup: time.to_string(),
        time: at(time),
        stack: volume.stack.clone(),
        volume: volume.id.to_string(),
        generation: volume.generation,
        lineage: volume.activity.lineage,
        ..BackupSnapshot::default()
    }
}

fn record<'a>(volume: &'a Volume, services: &'a [String]) -> RecordedVolume<'a> {
    RecordedVolume { volume, services, is_standby_usable: true }
}

fn plan(records: &[RecordedVolume<'_>], listing: &RepositoryListing, is_drill: bool) -> String {
    let planned = plan_restore(records, listing, at(WRITTEN_AT), is_drill);
    let sources = planned.iter().map(|it| match it.source {
        RestoreSource::Snapshot(snapshot) => snapshot.id.clone(),
        RestoreSource::OneOfSeveralOrigins(snapshot) => format!("{} with a warning", snapshot.id),
        RestoreSource::OnlyFolder(snapshot) => format!("only a folder in {}", snapshot.id),
        other => format!("{other:?}"),
    });
    Vec::from_iter(sources).join(", ")
}

#[test]
fn recorded_volume_gets_only_its_own_data_without_a_warning() {
    let ids = &mut IdSource::seeded(1);
    let pg = volume("pg", ids);
    let namesake = volume("pg", ids);
    let foreign = Volume { stack: "blog".to_owned(), ..volume("pg", ids) };
    let mut refilled = Volume { generation: 2, ..pg.clone() };
    refilled.activity.lineage = 2;
    let emptied = Volume { copy: CurrentCopy::Empty, ..refilled.clone() };
    let unused = Volume { copy: CurrentCopy::Initial, ..pg.clone() };
    let per_node = Volume { scope: VolumeScope::PerNode, ..pg.clone() };
    let dump = BackupSnapshot { path: Some("dump".to_owned()), ..saved(&pg, 2) };
    for (case, recorded, snapshots, expected) in [
        ("newest", &pg, vec![saved(&pg, 1), saved(&pg, 9)], "9"),
        ("none", &pg, vec![], "NoBackup"),
        ("only another stack", &pg, vec![saved(&foreign, 9)], "NoBackup"),
        ("also another stack", &pg, vec![saved(&pg, 1), saved(&foreign, 9)], "1 with a warning"),
        ("created again since", &pg, vec![saved(&pg, 1), saved(&namesake, 9)], "InDoubt"),
        ("reset since", &pg, vec![saved(&pg, 1), saved(&refilled, 9)], "InDoubt"),
        ("reset before", &refilled, vec![saved(&pg, 1), saved(&refilled, 2)], "2 with a warning"),
        ("no backup since the reset", &refilled, vec![saved(&pg, 1)], "1 with a warning"),
        ("still empty after the reset", &emptied, vec![saved(&pg, 1)], ""),
        ("removed namesake", &unused, vec![saved(&namesake, 1)], ""),
        ("first used since", &unused, vec![saved(&pg, 9)], "9"),
        ("dump", &pg, vec![saved(&pg, 1), dump], "only a folder in 2"),
        ("per node", &per_node, vec![saved(&pg, 1)], ""),
    ] {
        let snapshots = [("pg".to_owned(), snapshots)].into();
        let listing = RepositoryListing { snapshots, ..RepositoryListing::default() };

        assert_eq!(plan(&[record(recorded, &[])], &listing, false), expected, "{case}");
    }
}

#[test]
fn unrecorded_volume_returns_if_cataloged_or_saved_after_the_state() {
    let pg = volume("pg", &mut IdSource::seeded(1));
    let id = pg.id.as_str();
    for (saved_at, cataloged, expected) in
        [(9, None, "9"), (1, Some(id), "1"), (1, Some("namesake"), ""), (1, None, "")]
    {
        let listing = RepositoryListing {
            snapshots: [("pg".to_owned(), vec![saved(&pg, saved_at)])].into(),
            catalog: cataloged.map(|id| ("pg".to_owned(), id.to_owned())).into_iter().collect(),
            ..RepositoryListing::default()
        };

        assert_eq!(plan(&[], &listing, false), expected, "{saved_at} {cataloged:?}");
    }
}

#[test]
fn volumes_of_one_task_come_from_one_backup() {
    let ids = &mut IdSource::seeded(1);
    let data = volume("data", ids);
    let wal = volume("wal", ids);
    let cases: [(&str, &[u64], bool, &str); 5] = [
        ("db", &[1, 2], false, "2, 2"),
        ("db", &[4], false, "NoCommonBackup, NoCommonBackup"),
        ("db", &[], false, "3, NoBackup"),
        ("db", &[], true, "3, EmptyInDrill"),
        ("other", &[1, 2], false, "3, 2"),
    ];
    for (wal_user, wal_backups, is_drill, expected) in cases {
        let all = |volume: &Volume, times: &[u64]| {
            (volume.name().to_owned(), Vec::from_iter(times.iter().map(|it| saved(volume, *it))))
        };
        let snapshots = [all(&data, &[1, 2, 3]), all(&wal, wal_backups)].into();
        let listing = RepositoryListing { snapshots, ..RepositoryListing::default() };
        let users = ["db".to_owned(), wal_user.to_owned()];
        let records = [record(&data, &users[..1]), record(&wal, &users[1..])];

        assert_eq!(plan(&records, &listing, is_drill), expected, "{wal_user} {wal_backups:?}");
    }
}

#[test]
fn surviving_data_is_preferred_to_a_backup() {
    let ids = &mut IdSource::seeded(1);
    let mut lost = testkit::objects::node(ids.draw(), NodeRole::Worker);
    lost.unreported_since = 7;
    lost.status.addr = "192.0.2.1".to_owned();
    lost.description.peer_port = 2377;
    let other = testkit::objects::node(ids.draw(), NodeRole::Worker);
    let with = |node: &Node, name: &str| {
        let volumes = vec![ReportedVolume { name: name.to_owned(), ..ReportedVolume::default() }];
        Node { volumes, ..node.clone() }
    };
    let back = Node { unreported_since: 0, ..with(&lost, "pg") };
    let successor = Node { id: other.id, unreported_since: 0, ..lost.clone() };
    let mut pg = Volume { node: Some(lost.id), ..volume("pg", ids) };
    pg.activity.standby = Some(StandbyCopy {
        position: None,
        node: other.id,
        name: "pg.standby".to_owned(),
        snapshot: String::new(),
        round_started_at: Default::default(),
        taken_at: ClusterTime::default(),
        clock_ahead: Default::default(),
    });
    for (nodes, is_answering, expected) in [
        ([with(&lost, "pg"), other.clone()], false, None),
        ([back, with(&other, "pg")], false, Some("own")),
        ([lost.clone(), with(&other, "pg")], true, Some("copy")),
        ([lost.clone(), with(&other, "pg.standby")], true, Some("standby")),
        ([lost.clone(), other.clone()], true, Some("unconnected")),
        ([lost.clone(), successor], true, None),
    ] {
        let record = Some(record(&pg, &[]));
        let search =
            SurvivorSearch { name: "pg", record, nodes: &nodes, local_holder: None, is_answering };

        let found = search.survivor().map(|it| match it {
            Survivor::OwnNode(_) => "own",
            Survivor::Copy(_) => "copy",
            Survivor::UnrecordedCopy(_) => "unrecorded",
            Survivor::Standby(_) => "standby",
            Survivor::UnconnectedNode(..) => "unconnected",
        });

        assert_eq!(found, expected);
        let unrecorded = SurvivorSearch { record: None, local_holder: Some(&other), ..search };
        assert!(matches!(unrecorded.survivor(), Some(Survivor::UnrecordedCopy(_))));
    }
}

#[test]
fn catalog_is_not_one_of_the_restored_cluster() {
    let all =
        [(0, "a"), (1, "a"), (2, "a"), (3, "b"), (4, "b")].map(|(time, cluster): (u64, &str)| {
            BackupSnapshot {
                id: time.to_string(),
                time: at(time),
                cluster: cluster.to_owned(),
                ..BackupSnapshot::default()
            }
        });
    for (last_saved, expected) in [("", "4"), ("0", "4"), ("3", "2"), ("4", "2")] {
        assert_eq!(catalog_source(&all, &all[1], last_saved).id, expected, "{last_saved}");
    }
}

/// Plans for a volume whose first generation a restore has ended at second 5 of the leader's clock, with the
/// data of second 2. `backups` are pairs of a time and a generation, which an earlier cluster has counted.
fn plan_after_rewind(backups: &[(u64, u64)]) -> String {
    let (pg, listing) = rewound(backups, &mut IdSource::seeded(1));
    plan(&[record(&pg, &[])], &listing, false)
}

fn rewound(backups: &[(u64, u64)], ids: &mut IdSource) -> (Volume, RepositoryListing) {
    let mut pg = Volume { generation: 2, ..volume("pg", ids) };
    let left_at = ClusterTime::default().after(Duration::from_secs(5));
    pg.activity.leave_generation(1, "restore", left_at);
    pg.activity.old_copies[0].rewound_to = Some(swarm_types::Timestamp(2_000_000_000));
    let snapshots =
        backups.iter().map(|&(time, generation)| BackupSnapshot { generation, ..saved(&pg, time) });
    let listing = RepositoryListing {
        snapshots: [("pg".to_owned(), snapshots.collect())].into(),
        owner: "later".to_owned(),
        ..RepositoryListing::default()
    };
    (pg, listing)
}

#[test]
fn doubt_about_one_volume_stops_those_that_are_mounted_with_it() {
    let ids = &mut IdSource::seeded(1);
    let (pg, mut listing) = rewound(&[(1, 1), (4, 2)], ids);
    let wal = volume("wal", ids);
    listing.snapshots.insert("wal".to_owned(), vec![saved(&wal, 1), saved(&wal, 4)]);
    let db = ["db".to_owned()];
    let other = ["other".to_owned()];

    let together = plan(&[record(&pg, &db), record(&wal, &db)], &listing, false);
    let apart = plan(&[record(&pg, &db), record(&wal, &other)], &listing, false);

    assert_eq!(together, "MaybeAbandoned, MaybeAbandoned");
    assert_eq!(apart, "MaybeAbandoned, 4");
}

#[test]
fn backup_that_a_restore_has_abandoned_is_skipped() {
    assert_eq!(plan_after_rewind(&[(1, 1), (3, 1)]), "1");
    assert_eq!(plan_after_rewind(&[(1, 1), (3, 1), (9, 2)]), "9");
    assert_eq!(plan_after_rewind(&[(3, 1)]), "Abandoned");
}

#[test]
fn abandoned_second_attempt_of_a_backup_is_skipped() {
    let (pg, mut listing) = rewound(&[(1, 1), (3, 1)], &mut IdSource::seeded(1));
    listing.snapshots.values_mut().flatten().for_each(|it| it.backup = "same".to_owned());

    assert_eq!(plan(&[record(&pg, &[])], &listing, false), "1");
}

#[test]
fn generations_of_the_own_cluster_overrule_a_wrong_clock() {
    for (backups, expected) in [
        (&[(1, 1), (4, 2)][..], "4"),
        (&[(1, 1), (6, 1)], "1"),
        (&[(1, 1), (4, 2), (6, 1)], "4"),
        (&[(2, 1), (1, 2)], "1"),
    ] {
        let (pg, mut listing) = rewound(backups, &mut IdSource::seeded(1));
        listing.owner.clear();
        listing.snapshots.values_mut().for_each(|it| BackupSnapshot::sort(it));

        assert_eq!(plan(&[record(&pg, &[])], &listing, false), expected, "{backups:?}");
    }
}

#[test]
fn user_chooses_if_a_wrong_clock_hides_which_backup_of_an_earlier_cluster_is_abandoned() {
    // The leader's clock was ahead, so a backup after the restore seems to precede it.
    assert_eq!(plan_after_rewind(&[(1, 1), (4, 2)]), "MaybeAbandoned");
    assert_eq!(plan_after_rewind(&[(4, 2)]), "MaybeAbandoned");
    // It was behind, so an abandoned backup seems to follow the restore.
    assert_eq!(plan_after_rewind(&[(1, 1), (6, 1)]), "MaybeAbandoned");
    // A later backup ends the doubt.
    assert_eq!(plan_after_rewind(&[(1, 1), (4, 2), (9, 2)]), "9");
    assert_eq!(plan_after_rewind(&[(1, 1), (6, 1), (9, 2)]), "9");
}
