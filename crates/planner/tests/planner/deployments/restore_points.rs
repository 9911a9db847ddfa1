//! Releases of a stack whose database has history.

use std::collections::BTreeSet;

use swarm_planner::{JobReport, REVISION_LIMIT, RollbackTarget, image_needs, report_job};
use swarm_types::advice::Loss;
use swarm_types::fault::{CopyFault, JobFault, OperationWarning, RolloutFault};
use swarm_types::object::deployment::DeploymentState::{self, Completed, Failed, RolledBack};
use swarm_types::object::volume_operation::{Operation, PhaseResult};
use swarm_types::spec::mount::{Mount, VolumeOptions};
use swarm_types::spec::service::{FailureAction, ServiceMode, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::volume_policy::{DEFAULT_MAX_PAUSE, HISTORY_LABEL, MAX_PAUSE_LABEL};
use swarm_types::{Change, Origin};

use super::{MIGRATION_MODES, Rig, SECOND, container, service, stack, with_migration, with_secret};
use crate::volumes::mount;

fn with_database(mut stack: StackSpec, history: Option<&str>) -> StackSpec {
    let mut db = service("db", "db:1");
    let labels = history.iter().map(|it| (HISTORY_LABEL.to_owned(), (*it).to_owned())).collect();
    let volume = Some(VolumeOptions { labels, ..VolumeOptions::default() });
    db.spec.mode = ServiceMode::Replicated { replicas: 1 };
    container(&mut db.spec).mounts = vec![Mount { volume, ..mount("pg") }];
    stack.services.push(db);
    stack
}

fn migrating(mode: ServiceMode, version: u32) -> StackSpec {
    with_database(
        with_migration(mode, &format!("ends:{version}"), &format!("app:{version}")),
        Some("24h"),
    )
}

/// The stack's secret has the name of the image as its data.
fn web(image: &str) -> StackSpec {
    with_database(with_secret(stack([service("web", image)]), image), Some("24h"))
}

fn deployed(stack: &StackSpec) -> Rig {
    let mut rig = Rig::with_disk();
    assert_eq!(rig.deploy(stack), Completed);
    assert_eq!((point(&rig), warnings(&rig)), (None, String::new()));
    rig
}

fn point(rig: &Rig) -> Option<Operation> {
    rig.world.view().volume_by_name("pg")?.activity.snapshot.clone()
}

fn send(rig: &mut Rig, report: &JobReport) {
    let Operation { id, node, .. } = point(rig).expect("a restore point runs");
    let decision = report_job(&rig.world.view(), node, id, report, &mut rig.ids, rig.world.clock());
    rig.world.change_all(decision.changes);
}

fn complete_point(rig: &mut Rig) {
    rig.world.settle();
    while let Some(Operation { phase, .. }) = point(rig) {
        send(rig, &JobReport::Done(PhaseResult::of(phase)));
    }
}

fn release(rig: &mut Rig, stack: &StackSpec) -> DeploymentState {
    rig.submit(stack, DeployOptions::default());
    complete_point(rig);
    rig.finish()
}

fn warnings(rig: &Rig) -> String {
    rig.newest().services.into_iter().map(|it| it.warning).collect()
}

#[test]
fn migration_waits_for_a_restore_point_of_the_previous_revision() {
    for mode in MIGRATION_MODES {
        let mut rig = deployed(&migrating(mode, 1));

        rig.submit(&migrating(mode, 2), DeployOptions::default());
        rig.pass(15);

        assert_eq!(rig.started("ends"), ["ends:1"], "{mode:?}");
        assert_eq!(point(&rig).unwrap().data_revision.unwrap().number, 1);
        complete_point(&mut rig);
        rig.pass(3);
        assert_eq!(rig.started("ends"), ["ends:1", "ends:2"], "{mode:?}");
        assert_eq!((rig.finish(), point(&rig), warnings(&rig)), (Completed, None, String::new()));
    }
}

#[test]
fn release_continues_with_a_warning_if_its_restore_point_fails_or_hangs() {
    let ends: [fn(&mut Rig); 2] = [
        |rig| send(rig, &JobReport::Failed(JobFault::PointInterrupted.into())),
        |rig| rig.pass(61),
    ];
    for end in ends {
        let mut rig = deployed(&web("web:1"));
        rig.submit(&web("web:2"), DeployOptions::default());
        rig.pass(1);

        end(&mut rig);

        assert_eq!((point(&rig), rig.finish()), (None, Completed));
        assert!(warnings(&rig).contains("without a restore point of volume pg"));
        assert_eq!((release(&mut rig, &web("web:3")), warnings(&rig)), (Completed, String::new()));
    }
}

fn miss_pause(rig: &mut Rig) {
    rig.world.settle();
    send(rig, &JobReport::Failed(CopyFault::PauseExceeded { limit: DEFAULT_MAX_PAUSE }.into()));
    rig.world.settle();
}

/// Lets both attempts end with snapshots of different instants.
fn thaw_early(rig: &mut Rig) {
    rig.world.settle();
    let mut attempts = BTreeSet::new();
    while let Some(Operation { id, phase, .. }) = point(rig) {
        attempts.insert(id);
        let warnings = vec![OperationWarning::NotOneInstant { volumes: vec!["pg".to_owned()] }];
        send(rig, &JobReport::Done(PhaseResult { warnings, ..PhaseResult::of(phase) }));
        rig.world.settle();
    }
    assert_eq!(attempts.len(), 2);
}

fn fill_pool(rig: &mut Rig) {
    rig.world.settle();
    send(rig, &JobReport::Failed(CopyFault::NoSpace { needed: 1, free: 0 }.into()));
}

#[test]
fn restore_point_that_misses_its_pause_limit_is_taken_again_before_the_migration() {
    for mode in MIGRATION_MODES {
        let mut rig = deployed(&migrating(mode, 1));
        rig.submit(&migrating(mode, 2), DeployOptions::default());

        miss_pause(&mut rig);
        rig.pass(30);

        assert_eq!(rig.started("ends"), ["ends:1"], "{mode:?}");
        assert!(rig.world.view().volume_by_name("pg").unwrap().repeats_restore_point());
        assert_eq!(point(&rig).unwrap().data_revision.unwrap().number, 1);
        complete_point(&mut rig);
        assert_eq!((rig.finish(), warnings(&rig)), (Completed, String::new()));
        assert_eq!(rig.started("ends"), ["ends:1", "ends:2"], "{mode:?}");
    }
}

#[test]
fn release_stops_before_its_migration_without_a_restore_point_unless_it_waives_that() {
    type Failure = fn(&mut Rig);
    let failures: [(Option<&str>, Failure); 5] = [
        (None, |rig| (0..2).for_each(|_| miss_pause(rig))),
        (Some("2s"), miss_pause),
        (None, thaw_early),
        (None, fill_pool),
        (None, |rig| rig.pass(62)),
    ];
    let actions = [(FailureAction::Rollback, RolledBack), (FailureAction::Pause, Failed)];
    for mode in MIGRATION_MODES {
        for (max_pause, fail) in failures {
            for (failure_action, end) in actions {
                // The database depends on no migration, and must not get its new image either.
                let files = |version| {
                    let mut stack = migrating(mode, version);
                    let db = container(&mut stack.services[2].spec);
                    db.image = format!("db:{version}");
                    let labels = &mut db.mounts[0].volume.as_mut().unwrap().labels;
                    labels.extend(max_pause.map(|it| (MAX_PAUSE_LABEL.to_owned(), it.to_owned())));
                    stack
                };
                let options = DeployOptions { failure_action, ..DeployOptions::default() };
                let mut rig = deployed(&files(1));
                let starts = rig.starts.len();
                for _ in 0..2 {
                    rig.submit(&files(2), options);

                    fail(&mut rig);

                    assert_eq!((rig.finish(), point(&rig)), (end, None), "{mode:?}");
                    rig.pass(5);
                    assert_eq!(rig.starts[starts..], [], "{mode:?} {end:?}");
                    let fault = rig.newest().failures[0].fault.clone();
                    assert!(matches!(fault, RolloutFault::MigrationRefused { .. }), "{fault}");
                    assert!(fault.with_advice().contains("--without-restore-point"));
                    assert_eq!(warnings(&rig), "");
                }

                rig.submit(&files(2), DeployOptions { waives_restore_point: true, ..options });
                fail(&mut rig);

                assert_eq!(rig.finish(), Completed, "{mode:?} {end:?}");
                assert_eq!(rig.started("ends"), ["ends:1", "ends:2"]);
                assert!(warnings(&rig).contains("volume pg"), "{mode:?} {end:?}");
            }
        }
    }
}

#[test]
fn migration_of_an_update_by_hand_waits_until_a_deploy_gets_a_restore_point() {
    for mode in MIGRATION_MODES {
        let mut rig = deployed(&migrating(mode, 1));
        let edit = |it: &mut ServiceSpec| container(it).image = "ends:2".to_owned();
        let mut changes = rig.plan_update("migrate", edit).unwrap().changes;
        let origin = Origin { caller: "ann".to_owned(), ..Origin::default() };
        changes.insert(0, Change::Origin(Box::new(origin)));
        rig.world.change_all(changes);

        fill_pool(&mut rig);
        rig.pass(30);
        let files = with_database(with_migration(mode, "ends:2", "app:1"), Some("24h"));
        rig.submit(&files, DeployOptions::default());
        rig.pass(10);

        assert_eq!(rig.started("ends"), ["ends:1"], "{mode:?}");
        complete_point(&mut rig);
        assert_eq!(rig.finish(), Completed);
        assert_eq!(rig.started("ends"), ["ends:1", "ends:2"], "{mode:?}");
    }
}

#[test]
fn rollback_waits_for_no_second_attempt_and_needs_no_restore_point() {
    for mode in MIGRATION_MODES {
        let mut rig = deployed(&migrating(mode, 1));
        assert_eq!(release(&mut rig, &migrating(mode, 2)), Completed);
        let plan = rig.plan_rollback(RollbackTarget::Previous).unwrap();
        rig.propose(&plan);

        miss_pause(&mut rig);

        assert_eq!((point(&rig), rig.finish()), (None, Completed));
        assert_eq!(rig.service("app").spec.image(), "app:1");
    }
}

#[test]
fn volume_that_a_release_adds_to_the_database_does_not_prevent_the_restore_point() {
    let mode = MIGRATION_MODES[0];
    let mut rig = deployed(&migrating(mode, 1));
    let mut next = migrating(mode, 2);
    container(&mut next.services[2].spec).mounts.push(mount("wal"));

    assert_eq!((release(&mut rig, &next), warnings(&rig)), (Completed, String::new()));
}

#[test]
fn plan_warns_of_a_missing_restore_point_only_before_the_conversion() {
    let files = |image, history| with_database(stack([service("web", image)]), history);
    let warns = |rig: &mut Rig, stack: &StackSpec| {
        let warnings = rig.plan(stack, DeployOptions::default()).unwrap().warnings;
        warnings.iter().any(|it| it.contains("gets no restore point of volume pg"))
    };
    let mut rig = deployed(&files("web:1", None));
    assert!(!warns(&mut rig, &files("web:2", None)));
    assert!(warns(&mut rig, &files("web:2", Some("24h"))));

    rig.submit(&files("web:1", Some("24h")), DeployOptions::default());
    rig.world.settle();

    assert!(warns(&mut rig, &files("web:2", Some("24h"))));
    assert!(!warns(&mut deployed(&web("web:1")), &web("web:2")));
    assert!(!warns(&mut Rig::with_disk(), &web("web:1")));
}

#[test]
fn failed_release_offers_a_restore_point_that_is_not_of_one_instant() {
    let mode = MIGRATION_MODES[0];
    let mut rig = deployed(&migrating(mode, 1));
    let next = with_database(with_migration(mode, "crash:2", "app:2"), Some("24h"));
    rig.submit(&next, DeployOptions { waives_restore_point: true, ..DeployOptions::default() });

    thaw_early(&mut rig);

    assert_eq!(rig.finish(), RolledBack);
    assert!(rig.newest().offers_data_rollback);
}

#[test]
fn release_that_adds_the_label_does_not_repeat_the_warning_of_its_plan() {
    let mut rig = deployed(&with_database(stack([service("web", "web:1")]), None));

    assert_eq!(rig.deploy(&web("web:2")), Completed);

    assert_eq!(warnings(&rig), "");
}

#[test]
fn task_does_not_claim_to_wait_for_a_restore_point_before_the_conversion() {
    let mut rig = deployed(&with_database(stack([service("web", "web:1")]), None));
    let services = [service("web", "web:1"), service("api", "api:1")];
    rig.submit(&with_database(stack(services), Some("24h")), DeployOptions::default());

    rig.world.step();

    let view = rig.world.view();
    let api = rig.service("api").id;
    let reasons = Vec::from_iter(view.tasks_of_service(&api).map(|task| task.status.error()));
    assert_eq!(reasons, ["waits for the leader's check of volume pg"; 2]);
}

#[test]
fn advice_after_two_failed_releases_goes_before_the_first() {
    let mode = MIGRATION_MODES[0];
    let failing = |image| with_database(with_migration(mode, image, "app:2"), Some("24h"));
    let mut rig = deployed(&migrating(mode, 1));
    for image in ["crash:2", "crash:3"] {
        assert_eq!(release(&mut rig, &failing(image)), RolledBack);

        assert_eq!(rig.newest().data_undo_revision, Some(1), "{image}");
    }
    let problems = rig.world.problems();
    let failure = problems.iter().find(|problem| problem.key == "stack/s/revision/3").unwrap();
    let remedies = failure.advice.remedies();
    let losses = Vec::from_iter(remedies.iter().map(|remedy| remedy.loss));
    assert_eq!(losses, [Loss::Nothing, Loss::RecentWrites]);
    assert!(remedies[1].action.contains("rollback --data --revision 1 s"), "{remedies:?}");

    assert_eq!(release(&mut rig, &migrating(mode, 4)), Completed);
    assert_eq!(release(&mut rig, &failing("crash:5")), RolledBack);

    assert_eq!(rig.newest().data_undo_revision, Some(4));
}

#[test]
fn automatic_rollback_names_the_secret_that_returns_and_the_job_that_stays() {
    let warnings = |rig: &Rig| rig.newest().failures[0].warnings.concat();
    let mut rig = deployed(&web("web:1"));
    assert_eq!(release(&mut rig, &web("crash:2")), RolledBack);
    assert!(warnings(&rig).contains("secret key is used again"), "{}", warnings(&rig));

    let mut rig = Rig::with_disk();
    rig.deploy(&stack([service("app", "app:1")]));
    assert_eq!(rig.deploy(&with_migration(MIGRATION_MODES[0], "m:crash", "app:2")), RolledBack);
    assert!(warnings(&rig).contains("`swarm service rm migrate`"), "{}", warnings(&rig));
    assert!(!warnings(&rig).contains("secret"), "{}", warnings(&rig));
}

#[test]
fn update_by_hand_gets_a_restore_point_only_if_it_runs_something_new() {
    type Edit = fn(&mut ServiceSpec);
    let cases: [(&str, Edit, bool); 4] = [
        ("db", |it| container(it).image = "db:2".to_owned(), true),
        ("migrate", |it| it.task.force_update += 1, true),
        ("app", |it| it.task.force_update += 1, false),
        ("app", |it| it.mode = ServiceMode::Replicated { replicas: 3 }, false),
    ];
    for mode in MIGRATION_MODES {
        for (name, edit, is_release) in cases {
            let mut rig = deployed(&migrating(mode, 1));
            let starts = rig.starts.len();
            let mut changes = rig.plan_update(name, edit).unwrap().changes;
            let origin = Origin { caller: "ann".to_owned(), ..Origin::default() };
            changes.insert(0, Change::Origin(Box::new(origin)));

            rig.world.change_all(changes);
            rig.pass(10);

            assert_eq!(
                [point(&rig).is_some(), rig.starts.len() == starts],
                [is_release; 2],
                "{name} {mode:?}"
            );
        }
    }
}

#[test]
fn history_keeps_failed_and_old_revisions_from_a_flood_until_its_period_ends() {
    let mut rig = deployed(&web("web:1"));
    assert_eq!(release(&mut rig, &web("crash:2")), RolledBack);
    let is_kept = |rig: &Rig, image: &str| {
        let view = rig.world.view();
        let has_secret = view.secrets().any(|it| it.spec.data.expose() == image.as_bytes());
        [has_secret, image_needs(&view).required.iter().any(|it| it.ends_with(image))]
    };

    for version in 3..120 {
        let flood = stack([service("web", &format!("flood:{version}"))]);
        rig.submit(&with_database(flood, Some("24h")), DeployOptions::default());
    }
    release(&mut rig, &web("web:3"));

    assert_eq!([is_kept(&rig, "web:1"), is_kept(&rig, "crash:2")], [[true; 2]; 2]);
    assert_eq!(rig.world.view().deployments().count(), 100 + REVISION_LIMIT);
    rig.world.pass(25 * 3600 * SECOND);
    release(&mut rig, &web("web:4"));
    assert_eq!(is_kept(&rig, "crash:2"), [false; 2]);
    assert_eq!(rig.world.view().deployments().count(), REVISION_LIMIT);
}
