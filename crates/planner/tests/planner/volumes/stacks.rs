//! Backups and restore points that span a stack.

use swarm_planner::{JobReport, history_policies, report_job, volume_jobs};
use swarm_types::fault::OperationWarning;
use swarm_types::labels::Kind;
use swarm_types::object::volume::VolumeScope::{PerNode, Single};
use swarm_types::object::volume_operation::OperationKind::{self, Backup, Move, Snapshot};
use swarm_types::object::volume_operation::OperationPhase::{Copying, Freezing, Preparing};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::volume_policy::{
    BACKUP_KEEP_LABEL, BACKUP_SCHEDULE_LABEL, HISTORY_LABEL, Retention,
};
use swarm_types::{Change, Group, Origin, ServiceId};

use super::agents::{done, failed};
use super::operations::{HOUR, SECOND, assert_has};
use super::{Rig, constrain};
use crate::deployments::container;

const VOLUMES: [&str; 3] = ["pg", "cache", "files"];

fn in_shop(spec: &mut ServiceSpec) {
    spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
}

/// A stack with a service for each volume, of the same name. `files` is on n1, and the others on n0.
fn shop(key: &str, value: &str) -> Rig {
    let mut rig = Rig::with_repository(3);
    for (name, node) in VOLUMES.into_iter().zip([0, 0, 1]) {
        rig.create_in_shop(node, name);
        rig.service(name, 1, &[name], in_shop);
        rig.finish();
        rig.label(name, key, value).expect("it is valid");
    }
    rig
}

fn save(rig: &mut Rig, kind: OperationKind) -> Result<Vec<String>, String> {
    rig.start(kind, "", None, |it| it.stack = "shop".to_owned())
}

/// A user gives the service `pg` a new image.
fn release(rig: &mut Rig) -> ServiceId {
    let service = rig.world.view().service_by_name("pg").cloned().expect("it exists");
    let mut spec = service.spec.clone();
    container(&mut spec).image = "pg:2".to_owned();
    let origin = Origin { caller: "ann".to_owned(), ..Origin::default() };
    rig.world.change_all(vec![
        Change::Origin(Box::new(origin)),
        Change::UpdateService(service.id, Box::new(spec)),
    ]);
    service.id
}

#[test]
fn each_phase_waits_for_all_nodes() {
    for kind in [Backup, Snapshot] {
        let mut rig = shop(HISTORY_LABEL, "1h");
        if kind == Backup {
            save(&mut rig, kind).unwrap();
        } else {
            release(&mut rig);
            rig.wait(SECOND);
        }
        let id = rig.operation("pg").id;

        for phase in [Preparing, Freezing, Copying] {
            for (node, volumes) in [(0, 2), (0, 2), (1, 1)] {
                assert_eq!(VOLUMES.map(|it| rig.operation(it).phase), [phase; 3]);
                assert_eq!(
                    volume_jobs(&rig.world.view(), rig.nodes[node])[0].volumes.len(),
                    volumes
                );
                rig.send(rig.nodes[node], id, &done(phase, volumes));
            }
        }

        assert_eq!(VOLUMES.map(|it| rig.error(it, kind)), [""; 3]);
    }
}

#[test]
fn backup_of_a_fast_node_is_as_old_as_that_of_the_slowest() {
    let mut rig = shop(HISTORY_LABEL, "1h");
    save(&mut rig, Backup).unwrap();
    let id = rig.operation("pg").id;
    let started_at = rig.world.clock().wall();
    for phase in [Preparing, Freezing] {
        rig.send(rig.nodes[0], id, &done(phase, 0));
        rig.send(rig.nodes[1], id, &done(phase, 0));
    }
    rig.send(rig.nodes[0], id, &done(Copying, 2));
    let mut slow = done(Copying, 1);
    if let JobReport::Done(result) = &mut slow {
        result.age = HOUR;
    }

    rig.world.pass(HOUR);
    rig.send(rig.nodes[1], id, &slow);

    for name in VOLUMES {
        let taken_at = rig.activity(name).last_backup.unwrap().taken_at;
        assert!(taken_at.since(started_at) < 60 * SECOND, "{name}");
    }
}

#[test]
fn second_of_two_simultaneous_reports_must_be_repeated() {
    let mut rig = shop(HISTORY_LABEL, "1h");
    save(&mut rig, Backup).unwrap();
    let id = rig.operation("pg").id;
    let view = rig.world.view();

    let groups = [0, 1].map(|node| {
        let it = report_job(
            &view,
            rig.nodes[node],
            id,
            &done(Preparing, 0),
            &mut rig.ids,
            rig.world.clock(),
        );
        Group { request: rig.ids.draw(), expect: it.expect, changes: it.changes }
    });

    let results = rig.world.apply(groups.into()).results;
    assert!(results[0].is_ok() && results[1].is_err());
}

#[test]
fn restore_point_neither_waits_for_nor_cancels_a_backup() {
    let mut rig = shop(HISTORY_LABEL, "1h");
    rig.begin(Backup, "files", None);

    release(&mut rig);
    rig.wait(SECOND);

    assert!(rig.activity("files").snapshot.is_some());
    rig.finish();
    assert_eq!([rig.error("files", Snapshot), rig.error("files", Backup)], [""; 2]);
}

#[test]
fn backup_names_a_host_folder_that_it_leaves_out() {
    let mut rig = shop(BACKUP_KEEP_LABEL, "last=1");
    rig.service("web", 0, &["uploads"], |spec| {
        in_shop(spec);
        let mount = &mut container(spec).mounts[0];
        mount.kind = MountKind::Bind;
        mount.source = "/srv/uploads".to_owned();
    });

    assert_has(&save(&mut rig, Backup).unwrap().join("\n"), "/srv/uploads is not saved");
}

#[test]
fn backup_has_no_warning_for_a_mount_without_data_to_lose() {
    for (kind, source, read_only) in [
        (MountKind::Bind, "/srv/nginx.conf", true),
        (MountKind::Bind, "/srv/app.sock", false),
        (MountKind::Volume, "unwritten", false),
    ] {
        let mut rig = shop(BACKUP_KEEP_LABEL, "last=1");
        rig.service("web", 1, &["unwritten"], |spec| {
            in_shop(spec);
            constrain(spec, 2);
            let mount = &mut container(spec).mounts[0];
            mount.kind = kind;
            mount.source = source.to_owned();
            mount.read_only = read_only;
        });
        // No agent starts the task, so its volume gets no data.
        rig.world.settle();

        assert_eq!(save(&mut rig, Backup), Ok(Vec::new()), "{source}");
    }
}

#[test]
fn request_names_what_it_leaves_out_and_is_refused_without_a_node() {
    let mut rig = shop(BACKUP_KEEP_LABEL, "last=1");
    rig.service("web", 1, &["tmp:per-node"], |spec| {
        in_shop(spec);
        constrain(spec, 2);
    });
    rig.run();

    assert_has(&save(&mut rig, Snapshot).unwrap_err(), "only a release");
    assert_has(&save(&mut rig, Backup).unwrap()[0], "volume tmp is not saved");
    rig.finish();
    rig.world.down(rig.nodes[1]);
    assert_has(&save(&mut rig, Backup).unwrap_err(), "n1");
}

#[test]
fn schedule_joins_only_volumes_with_the_same_times() {
    let mut rig = shop(BACKUP_SCHEDULE_LABEL, "@hourly");
    rig.label("cache", BACKUP_SCHEDULE_LABEL, "5 * * * *").unwrap();

    rig.wait(HOUR);

    let [pg, cache, files] = VOLUMES.map(|it| rig.operation(it).id);
    assert!(pg == files && pg != cache);
}

#[test]
fn joint_backup_keeps_the_retention_of_each_group() {
    let mut rig = shop(BACKUP_SCHEDULE_LABEL, "@hourly");
    rig.label("cache", BACKUP_KEEP_LABEL, "last=1").unwrap();
    rig.wait(HOUR);
    rig.finish();

    let labels = [(BACKUP_KEEP_LABEL.to_owned(), "last=2".to_owned())].into();
    let volume = rig.status("cache").volume;
    let mut decision =
        swarm_planner::update_labels(&rig.world.view(), &volume, &labels, &[]).unwrap();
    decision.changes.insert(0, Change::Origin(Box::default()));
    rig.commit(decision);

    assert_eq!(rig.activity("pg").min_retention, Some(Retention::default()));
}

#[test]
fn groups_are_saved_separately_after_their_joint_backup_fails() {
    let faults: [fn(&mut Rig); 3] = [
        |rig| rig.send(rig.nodes[0], rig.operation("pg").id, &failed("a hook")),
        |rig| rig.world.down(rig.nodes[1]),
        |rig| rig.world.pass(HOUR),
    ];
    for fault in faults {
        let mut rig = shop(BACKUP_SCHEDULE_LABEL, "@hourly");
        rig.wait(HOUR);

        fault(&mut rig);
        rig.run();

        rig.send(rig.nodes[0], rig.operation("cache").id, &failed("a hook"));
        rig.finish();
        let activity = rig.activity("pg");
        assert!(activity.last_backup.is_some() && rig.activity("cache").last_backup.is_none());
        assert!(matches!(
            activity.outcome(Backup).unwrap().warnings[..],
            [OperationWarning::SavedAlone { .. }]
        ));
        rig.wait(HOUR);
        assert_ne!(rig.operation("pg").id, rig.operation("cache").id);
    }
}

#[test]
fn schedule_freezes_one_member_at_a_time() {
    let mut rig = Rig::with_repository(3);
    rig.service("db", 3, &["pg{{.Task.Slot}}", "wal{{.Task.Slot}}"], in_shop);
    rig.finish();
    rig.wait(HOUR);
    let names = ["pg1", "pg2", "pg3"];
    for name in names {
        rig.label(name, BACKUP_SCHEDULE_LABEL, "@hourly").unwrap();
    }

    rig.wait(HOUR);

    assert_eq!(names.iter().filter_map(|it| rig.kind(it)).count(), 1);
}

#[test]
fn release_with_a_dead_node_saves_the_other_volumes_and_warns() {
    let mut rig = shop(HISTORY_LABEL, "1h");
    rig.world.down(rig.nodes[1]);

    let service = release(&mut rig);

    rig.wait(SECOND);
    assert_eq!(VOLUMES.map(|it| rig.kind(it)), [Some(Snapshot), Some(Snapshot), None]);
    assert_eq!(rig.world.tasks(service).len(), 1);
    rig.finish();
    assert_eq!(rig.world.tasks(service).len(), 2);
    let view = rig.world.view();
    let progress = swarm_planner::service_progress(
        &view,
        view.service(&service).unwrap(),
        2,
        true,
        rig.world.now,
    );
    assert_has(&progress.warning, "without a restore point of volume files");
}

#[test]
fn release_keeps_waiting_for_a_volume_that_switches_to_another_node() {
    let mut rig = shop(HISTORY_LABEL, "1h");
    rig.begin(Move, "files", Some(2));
    rig.work();
    rig.run();

    release(&mut rig);
    rig.work();

    assert_eq!(rig.error("files", Move), "");
    rig.finish();
    assert_eq!(VOLUMES.map(|it| rig.error(it, Snapshot)), [""; 3]);
}

/// The changes by which a deployer sets or removes the history label of `pg`.
fn deployer_labels(rig: &Rig, period: Option<&str>) -> Vec<Change> {
    let origin = Origin { caller: "eve".to_owned(), is_deployer: true, ..Origin::default() };
    let labels = period.iter().map(|it| (HISTORY_LABEL.to_owned(), (*it).to_owned())).collect();
    let labels = Annotations::of(Kind::Volume, "pg".to_owned(), labels);
    vec![Change::Origin(Box::new(origin)), Change::SetVolumeLabels(rig.id("pg"), labels)]
}

#[test]
fn deployer_cannot_shorten_history_by_changing_the_scope() {
    let mut rig = shop(HISTORY_LABEL, "24h");
    let volume = rig.id("pg");
    let node = Some(rig.nodes[0]);

    for (scope, period) in [(PerNode, None), (Single, Some("1h"))] {
        let mut changes = deployer_labels(&rig, period);
        changes.insert(1, Change::SetVolumeScope { volume, scope, node });
        rig.world.change_all(changes);
    }

    assert_eq!(rig.status("pg").volume.history(), Some(24 * HOUR));
}

#[test]
fn node_learns_which_volume_gives_the_period_after_a_deployer_removes_the_label() {
    let (mut rig, _) = Rig::with_database(&["pg", "wal"]);
    rig.label("pg", HISTORY_LABEL, "24h").unwrap();

    let changes = deployer_labels(&rig, None);
    rig.world.change_all(changes);

    let policies = history_policies(&rig.world.view(), rig.nodes[0]);
    let periods = Vec::from_iter(policies[0].volumes.iter().map(|it| it.history()));
    assert_eq!(periods, [Some(24 * HOUR), None]);
}
