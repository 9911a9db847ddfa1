//! Data without labels is saved once the cluster has a repository.

use swarm_planner::{JobReport, volume_jobs};
use swarm_types::fault::JobFault;
use swarm_types::object::volume_operation::OperationKind::{Backup, Restore};
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec};
use swarm_types::volume_policy::BACKUP_SCHEDULE_LABEL;
use swarm_types::{Change, Cluster, ServiceId};

use super::Rig;
use super::operations::{HOUR, SECOND, assert_has};

fn unlabeled() -> (Rig, ServiceId) {
    let mut rig = Rig::with_repository_except(1, &[]);
    let db = rig.service("db", 1, &["pg", "wal"], |_| {});
    rig.finish();
    (rig, db)
}

fn kinds(rig: &Rig) -> [bool; 2] {
    ["pg", "wal"].map(|name| rig.kind(name) == Some(Backup))
}

#[test]
fn first_backup_follows_within_minutes_and_then_one_each_night() {
    let (mut rig, _) = unlabeled();
    rig.wait(100 * SECOND);
    assert_eq!(kinds(&rig), [false; 2]);
    rig.wait(20 * SECOND);
    assert_eq!(kinds(&rig), [true; 2]);
    rig.finish();

    let mut backups = 0;
    for _ in 0..48 {
        rig.wait(HOUR);
        backups += usize::from(kinds(&rig) == [true; 2]);
        rig.finish();
    }

    assert_eq!(backups, 2);
    assert_eq!(rig.faults("pg"), "");
}

#[test]
fn group_is_saved_and_restored_without_the_volume_that_is_off() {
    let (mut rig, _) = unlabeled();
    rig.label("wal", BACKUP_SCHEDULE_LABEL, "off").expect("it is valid");

    rig.wait(HOUR);
    assert_eq!(kinds(&rig), [true, false]);
    rig.finish();

    let warnings = rig.start(Restore, "pg", None, |it| it.with_group = true).expect("accepted");
    assert_has(
        &warnings.concat(),
        "volume wal shares services with pg, and keeps its current data",
    );
}

#[test]
fn large_volume_costs_the_others_no_backup_and_waits_for_a_schedule() {
    let (mut rig, _) = unlabeled();
    rig.wait(HOUR);
    let job = volume_jobs(&rig.world.view(), rig.nodes[0]).remove(0);
    let too_large = JobFault::TooLargeUnasked { volume: "wal".to_owned() };

    rig.send(rig.nodes[0], job.id, &JobReport::Failed(too_large.into()));
    rig.run();

    assert_eq!(kinds(&rig), [true, false]);
    rig.finish();
    assert_eq!([rig.faults("pg"), rig.faults("wal")], ["", ""]);
    assert!(rig.world.problems().iter().any(|it| it.text.contains("wal has no backup, because")));
    rig.label("wal", BACKUP_SCHEDULE_LABEL, "@daily").expect("it is valid");
    rig.wait(HOUR);
    assert_eq!(kinds(&rig), [true; 2]);
}

#[test]
fn volume_is_saved_once_more_after_its_service_is_removed() {
    let (mut rig, db) = unlabeled();
    rig.wait(HOUR);
    rig.finish();

    rig.world.change(Change::RemoveService(db));
    rig.finish();
    rig.wait(30 * SECOND);
    assert_eq!(kinds(&rig), [true; 2]);
    rig.finish();

    for _ in 0..3 {
        rig.wait(24 * HOUR);
        assert_eq!(kinds(&rig), [false; 2]);
    }
}

#[test]
fn scheduled_backup_gives_way_to_the_removal_of_a_volume() {
    let (mut rig, db) = unlabeled();
    rig.wait(HOUR);
    rig.world.change(Change::RemoveService(db));
    rig.run();
    assert_eq!(kinds(&rig), [true; 2]);

    rig.world.change(Change::RemoveVolume(rig.id("wal")));

    assert_eq!(rig.kind("pg"), None);
    rig.wait(30 * SECOND);
    rig.finish();
    assert!(rig.activity("pg").last_backup.is_some());
}

#[test]
fn service_from_before_the_upgrade_is_saved_from_its_next_update_on() {
    let mut rig = Rig::new(1);
    let backup = Some(BackupConfig { repository: "/backups".into(), secret: "env".into() });
    let spec = ClusterSpec { backup, ..ClusterSpec::default() };
    let old = Cluster { spec, level: 2, ..rig.world.new_cluster() };
    rig.world.change(Change::CreateCluster(Box::new(old.clone())));
    let (db, _) = rig.database();
    rig.finish();

    rig.world.change(Change::SetCluster(Box::new(Cluster { level: 3, ..old })));
    rig.wait(48 * HOUR);
    assert_eq!(rig.kind("pg"), None);
    assert!(rig.lacks_backup("pg"));

    let spec = rig.world.view().service(&db).expect("it exists").spec.clone();
    let origin = Change::Origin(Box::default());
    rig.world.change_all(vec![origin, Change::UpdateService(db, Box::new(spec))]);
    rig.run();
    assert_eq!(rig.kind("pg"), Some(Backup));
}
