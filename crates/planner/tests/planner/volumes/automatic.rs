//! Data at a `VOLUME` of the image gets its service's protection, or is named as missing.

use swarm_planner::{export_warnings, forget_volume, image_volumes};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::volume_operation::OperationKind::Backup;
use swarm_types::problem::ProblemKind;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::{AUTO_FAILOVER_LABEL, BACKUP_SCHEDULE_LABEL, STANDBY_LABEL};
use swarm_types::{Change, ServiceId, TaskStatus, Volume};

use super::operations::{SECOND, assert_has};
use super::{Rig, compose_rules};

const PATH: &str = "/pg/data";
const AUTOMATIC: &str = "db.1.pg-data";

fn declare_path(spec: &mut ServiceSpec) {
    let volumes = vec![PATH.to_owned()];
    spec.set_image_metadata(Some(ImageMetadata { volumes, ..ImageMetadata::default() }));
}

/// The node of the first task of `db` asks for the volume of its image.
fn request_volume(rig: &mut Rig, db: ServiceId) -> Vec<Change> {
    rig.world.settle();
    let task = rig.world.wanted_in(db, 1);
    image_volumes(&rig.world.view(), &task, &[PATH.to_owned()], &mut rig.ids).expect("it may")
}

/// A service on n0 under Compose's rules that mounts these volumes, and whose image declares [`PATH`].
fn database(volumes: &[&str]) -> (Rig, ServiceId) {
    let mut rig = Rig::with_repository(3);
    volumes.iter().for_each(|name| rig.create_on(0, name));
    let db = rig.service("db", 1, volumes, |spec| {
        compose_rules(spec);
        declare_path(spec);
    });
    for change in request_volume(&mut rig, db) {
        rig.world.change(change);
    }
    rig.finish();
    (rig, db)
}

fn backup_problems(rig: &Rig) -> String {
    let mut problems = rig.world.problems();
    problems.retain(|it| it.kind == ProblemKind::NoBackup);
    Vec::from_iter(problems.into_iter().map(|it| it.text)).join("\n")
}

#[test]
fn automatic_volume_fails_over_with_its_service_and_a_named_one_does_not() {
    for (volumes, fails_over) in [(&["pg"][..], true), (&["pg", "wal"], false)] {
        let (mut rig, db) = database(volumes);
        rig.label("pg", STANDBY_LABEL, "1m").expect("it is valid");
        let warnings = rig.label("pg", AUTO_FAILOVER_LABEL, "5m").expect("it is valid");
        let task = rig.world.wanted_in(db, 1);
        let lease_index = task.lease_index();
        let status = TaskStatus { lease_index, revision: 1, ..task.status.clone() };
        rig.world.observe(task.id, status).expect("the report is taken");
        rig.warm_up();
        rig.finish();

        rig.world.down(rig.nodes[0]);
        for _ in 0..60 {
            rig.finish();
            rig.world.pass(SECOND);
        }

        assert_eq!(!rig.nodes_of(db).is_empty(), fails_over, "{volumes:?}");
        assert_eq!(rig.status(AUTOMATIC).node != Some(rig.nodes[0]), fails_over);
        let mut blockers = warnings.iter().filter(|it| it.contains(AUTO_FAILOVER_LABEL));
        assert!(blockers.all(|it| !it.contains(AUTOMATIC)), "{warnings:?}");
    }
}

#[test]
fn export_names_the_automatic_volume_and_its_service_keeps_it() {
    let (rig, _) = database(&["pg"]);
    let view = rig.world.view();

    let warnings = export_warnings(&view, &rig.status("pg").volume);
    let removal = forget_volume(&view, &rig.status(AUTOMATIC).volume);

    assert_has(&warnings.concat(), "swarm volume export db.1.pg-data");
    assert_has(&removal.unwrap_err().to_string(), "in use by service db");
}

#[test]
fn backup_is_advised_only_for_an_automatic_volume_with_files_and_without_a_named_one() {
    let (rig, _) = database(&["pg"]);
    assert_eq!(backup_problems(&rig), "volume pg has no backup");

    let (mut rig, db) = database(&[]);
    assert_has(&backup_problems(&rig), AUTOMATIC);
    let home = rig.nodes_of(db)[0];
    rig.edit_disk(home, |disk| disk.values_mut().for_each(|it| it.is_empty = true));
    assert_eq!(backup_problems(&rig), "");
}

#[test]
fn restored_automatic_volume_returns_to_its_service() {
    let mut rig = Rig::new(1);
    let db = rig.service("db", 1, &[], compose_rules);

    for change in request_volume(&mut rig, db) {
        rig.world.change(match change {
            Change::CreateVolume(volume) => {
                Change::CreateVolume(Box::new(Volume { anonymous_path: String::new(), ..*volume }))
            }
            other => other,
        });
    }

    assert_eq!(rig.status(AUTOMATIC).services, ["db"]);
}

#[test]
fn ephemeral_data_is_named_by_backup_export_and_doctor() {
    let mut rig = Rig::with_repository(1);
    let image = ImageMetadata { volumes: vec!["/uploads".to_owned()], ..ImageMetadata::default() };
    rig.service("db", 1, &["pg"], |spec| spec.set_image_metadata(Some(image)));
    rig.finish();
    rig.label("pg", BACKUP_SCHEDULE_LABEL, "0 3 29 2 *").expect("it is valid");

    let export = export_warnings(&rig.world.view(), &rig.status("pg").volume).concat();
    let doctor = backup_problems(&rig);
    let backup = rig.start(Backup, "pg", None, |_| {}).expect("it starts").concat();

    for text in [export, doctor, backup] {
        assert_has(&text, "the data in /uploads of service db");
    }
}
