//! No automatic way leads to an older image on changed files, and each order of a user does, except for a
//! database.

mod databases;

use swarm_planner::{
    AdmissionContext, ConflictPolicy, ReplacedBinds, RollbackTarget, Submission, admit,
};
use swarm_types::fault::RolloutFault;
use swarm_types::labels::Kind;
use swarm_types::object::deployment::{DeploymentState, RolloutState};
use swarm_types::problem::Incident;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::FailureAction;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, Reason, TaskState};

use super::failures::database;
use super::{Rig, container, service, stack};

fn files(app: &str, name: &str, image: &str) -> StackSpec {
    let mut db = service(name, image);
    database(&mut db);
    stack([service("app", app), db])
}

fn deployed() -> Rig {
    let mut rig = Rig::with_disk();
    assert_eq!(rig.deploy(&files("app:1", "db", "db:1")), DeploymentState::Completed);
    rig
}

fn update(rig: &mut Rig, image: &str, action: FailureAction) {
    rig.update("db", |spec| {
        container(spec).image = image.to_owned();
        spec.update.get_or_insert_default().failure_action = action;
    });
    rig.pass(30);
}

#[test]
fn failed_image_is_replaced_only_if_it_wrote_nothing_or_the_volume_is_shared() {
    type Release = fn(&mut Rig, &str);
    let releases: [(&str, Release); 3] = [
        ("update", |rig, image| update(rig, image, FailureAction::Rollback)),
        ("deploy", |rig, image| _ = rig.deploy(&files("app:1", "db", image))),
        ("rename", |rig, image| {
            let prune = DeployOptions { prune: true, ..DeployOptions::default() };
            rig.submit(&files("app:1", "pg", image), prune);
            rig.finish();
        }),
    ];
    for (case, release) in releases {
        for (image, is_shared, returns) in
            [("db:crash", false, false), ("db:idle-crash", false, true), ("db:crash", true, true)]
        {
            let mut rig = deployed();
            let labels = [("swarm.volume.shared".to_owned(), is_shared.to_string())].into();
            let labels = Annotations::of(Kind::Volume, String::new(), labels);
            let volume = rig.world.view().volume_by_name("pg").unwrap().id;
            rig.world.change(Change::SetVolumeLabels(volume, labels));

            release(&mut rig, image);

            assert!(!rig.started(image).is_empty(), "{case} {image} {is_shared}");
            assert_eq!(rig.started("db:1").len() > 1, returns, "{case} {image} {is_shared}");
        }
    }
}

#[test]
fn working_database_is_stopped_only_if_unchanged_and_its_last_writes_count() {
    for (image, state, starts) in [
        ("db:2", RolloutState::Retained, &["db:1", "db:2"][..]),
        ("db:flush", RolloutState::Retained, &["db:1", "db:flush", "db:flush"]),
        ("db:idle", RolloutState::RolledBack, &["db:1", "db:idle", "db:1"]),
    ] {
        let mut rig = deployed();

        let outcome = rig.deploy(&files("app:missing", "db", image));
        rig.pass(30);

        let is_retained = state == RolloutState::Retained;
        let expected =
            if is_retained { DeploymentState::NotRolledBack } else { DeploymentState::RolledBack };
        assert_eq!(outcome, expected, "{image}");
        assert_eq!(rig.state_of("db"), state, "{image}");
        assert_eq!(rig.started("db:"), starts, "{image}");
        assert_eq!(rig.running(), ["app:1", "app:1", starts[starts.len() - 1]]);
    }
}

#[test]
fn healthy_service_that_keeps_its_image_is_reported_only_by_the_deployment() {
    let mut rig = deployed();

    assert_eq!(rig.deploy(&files("app:missing", "db", "db:flush")), DeploymentState::NotRolledBack);
    rig.pass(30);

    assert!(rig.service("db").is_paused());
    let problems = rig.world.problems();
    let reports = problems.iter().filter(|it| it.text.contains("service db was not rolled back"));
    assert_eq!(Vec::from_iter(reports.map(|it| it.key.as_str())), ["stack/s/revision/2"]);
}

#[test]
fn restart_in_a_paused_update_keeps_the_newer_image() {
    let mut rig = deployed();
    update(&mut rig, "db:crash", FailureAction::Pause);
    let view = rig.world.view();
    let db = rig.service("db").id;
    let task = view.tasks_of_service(&db).find(|it| it.wanted()).unwrap().id;
    let desired = TaskState::Shutdown;
    let reason = Reason::Restarted;
    let tries = rig.started("db:crash").len();

    rig.world.change(Change::SetDesired { task, desired, reason });
    rig.pass(30);

    assert_eq!(rig.started("db:1").len(), 1);
    assert!(rig.started("db:crash").len() > tries);
}

#[test]
fn order_of_a_user_outranks_the_records_of_a_later_cluster() {
    let mut rig = deployed();
    rig.disk.as_mut().unwrap().raise_epochs();
    rig.update("db", |spec| spec.task.force_update += 1);
    rig.pass(30);

    update(&mut rig, "db:2", FailureAction::Rollback);
    assert_eq!(rig.running(), ["app:1", "app:1", "db:2"]);

    update(&mut rig, "db:crash", FailureAction::Rollback);
    assert_eq!(rig.started("db:2").len(), 1);
}

#[test]
fn each_order_of_a_user_returns_to_the_older_image() {
    type Order = fn(&mut Rig);
    let orders: [Order; 4] = [
        |rig| _ = rig.roll_back(RollbackTarget::Previous),
        |rig| _ = rig.deploy(&files("app:1", "db", "db:1")),
        |rig| update(rig, "db:1", FailureAction::Pause),
        |rig| {
            let db = rig.service("db");
            let plan = rig.admit(Submission::RollBackService(db.id, db.meta.spec_version));
            rig.propose(&plan.unwrap());
        },
    ];
    for (case, order) in orders.into_iter().enumerate() {
        for (app, db) in [("app:1", "db:crash"), ("app:missing", "db:2")] {
            let mut rig = deployed();
            rig.deploy(&files(app, "db", db));
            assert_eq!(rig.state_of("db"), RolloutState::Retained);

            order(&mut rig);
            rig.pass(30);

            assert_eq!(rig.running(), ["app:1", "app:1", "db:1"], "{case} {db}");
        }
    }
}

#[test]
fn failed_rename_does_not_create_the_pruned_service_on_changed_files() {
    for condition in [RestartCondition::None, RestartCondition::Any] {
        let mut rig = deployed();
        let mut renamed = files("app:1", "pg", "db:crash");
        renamed.services[1].spec.task.restart.condition = condition;
        rig.submit(&renamed, DeployOptions { prune: true, ..DeployOptions::default() });

        assert_eq!(rig.finish(), DeploymentState::Failed);
        assert!(rig.world.view().service_by_name("db").is_none());

        assert_eq!(rig.roll_back(RollbackTarget::Previous), DeploymentState::Completed);
        assert_eq!(rig.running(), ["app:1", "app:1", "db:1"]);
    }
}

#[test]
fn rollback_does_not_return_a_reused_name_to_the_volume_of_its_successor() {
    let mut rig = deployed();
    let mut renamed = files("app:1", "pg", "db:crash");
    rig.submit(&renamed, DeployOptions { prune: true, ..DeployOptions::default() });
    assert_eq!(rig.finish(), DeploymentState::Failed);
    renamed.services.push(service("db", "other:1"));
    container(&mut renamed.services[1].spec).hostname = "changed".to_owned();

    assert_eq!(rig.deploy(&renamed), DeploymentState::Failed);

    assert_eq!(rig.service("db").spec.image(), "other:1");
    let failures = format!("{:?}", rig.newest().failures);
    assert!(failures.contains("since service pg started with another image"), "{failures}");
}

#[test]
fn refused_task_fails_the_rollback_and_starts_only_when_a_user_names_its_image() {
    type Order = fn(&mut Rig);
    let orders: [Order; 3] = [
        |rig| assert_eq!(rig.roll_back(RollbackTarget::Previous), DeploymentState::Completed),
        |rig| assert_eq!(rig.deploy(&files("app:1", "db", "db:1")), DeploymentState::Completed),
        |rig| {
            let view = &rig.world.view();
            let db = rig.service("db");
            let policy = &ConflictPolicy { allow_older_image: true, ..ConflictPolicy::default() };
            let images = &Default::default();
            let cx = AdmissionContext {
                view,
                caller: &rig.caller,
                policy,
                images,
                binds: &ReplacedBinds::new(),
                now: rig.world.now,
            };
            let update = Submission::UpdateService(db.id, db.meta.spec_version, db.spec.clone());
            let plan = admit(cx, update, &mut rig.ids).unwrap();
            rig.propose(&plan);
        },
    ];
    for (case, order) in orders.into_iter().enumerate() {
        let mut rig = deployed();
        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        let mut renamed = files("app:1", "pg", "db:crash");
        renamed.services[1].spec.task.restart.condition = RestartCondition::None;
        rig.disk.as_mut().unwrap().reports_late = true;
        rig.submit(&renamed, prune);
        rig.pass(60);
        assert_eq!(rig.newest().state, DeploymentState::Failed);
        assert!(rig.newest().failures.last().unwrap().to_string().contains("--image db:1 db`"));
        rig.update("db", |_| {});
        rig.pass(30);
        assert_eq!(rig.running(), ["app:1", "app:1"]);

        order(&mut rig);
        rig.pass(30);

        assert_eq!(rig.running(), ["app:1", "app:1", "db:1"], "{case}");
    }
}

#[test]
fn retained_image_is_recorded_as_not_rolled_back_also_if_the_node_answers_late() {
    for (is_deploy, reports_late) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut rig = deployed();
        rig.disk.as_mut().unwrap().reports_late = reports_late;

        if is_deploy {
            let state = rig.deploy(&files("app:1", "db", "db:crash"));
            assert_eq!(state, DeploymentState::NotRolledBack, "{reports_late}");
        } else {
            update(&mut rig, "db:crash", FailureAction::Rollback);
        }

        let case = format!("{is_deploy} {reports_late}");
        let db = rig.service("db");
        let status = db.update_status().unwrap();
        assert_eq!(db.spec.image(), "db:crash", "{case}");
        assert!(status.cause.is_some(), "{case}");
        assert!(matches!(status.obstacle, Some(RolloutFault::DataChanged { .. })), "{case}");
        let problems = rig.world.problems();
        let incidents = Incident::group(&problems);
        let root = incidents[0].root;
        let why = "service db was not rolled back: volume pg may have changed since db:crash";
        assert_eq!(root.key, if is_deploy { "stack/s/revision/2" } else { "service/db/update" });
        assert!(root.text.contains(why) && root.advice.contains(" rollback "), "{root:?}");
        assert!(!root.text.contains("paused: update paused"), "{root:?}");
        let effects = incidents[0].effects.iter().map(|it| (it.key.as_str(), it.advice.as_str()));
        assert_eq!(Vec::from_iter(effects), [("service/db", "")], "{case}");
        assert!(problems.iter().all(|it| !it.text.contains("was rolled back")), "{problems:?}");
    }
}

#[test]
fn plan_warns_only_of_a_new_image_whose_rollback_a_volume_can_prevent() {
    let warns = |warnings: &[String]| warnings.iter().any(|it| it.contains("cannot roll back"));
    for (image, failure_action, is_shared, expected) in [
        ("db:2", FailureAction::Rollback, false, true),
        ("db:1", FailureAction::Rollback, false, false),
        ("db:2", FailureAction::Pause, false, false),
        ("db:2", FailureAction::Rollback, true, false),
    ] {
        let mut rig = deployed();
        let labels = [("swarm.volume.shared".to_owned(), is_shared.to_string())].into();
        let labels = Annotations::of(Kind::Volume, String::new(), labels);
        let volume = rig.world.view().volume_by_name("pg").unwrap().id;
        rig.world.change(Change::SetVolumeLabels(volume, labels));

        let options = DeployOptions { failure_action, ..DeployOptions::default() };
        let deploy = rig.plan(&files("app:2", "db", image), options).unwrap();
        let update = rig.plan_update("db", |spec| {
            container(spec).image = image.to_owned();
            spec.update.get_or_insert_default().failure_action = failure_action;
        });

        let found = [warns(&deploy.warnings), warns(&update.unwrap().warnings)];
        assert_eq!(found, [expected; 2], "{image} {failure_action:?} {is_shared}");
    }
}

#[test]
fn manual_rollback_warns_of_newer_data_and_advises_no_missing_backup() {
    let mut rig = deployed();
    rig.deploy(&files("app:1", "db", "db:crash"));
    let db = rig.service("db");

    let of_service = rig.admit(Submission::RollBackService(db.id, db.meta.spec_version));
    let of_stack = rig.plan_rollback(RollbackTarget::Previous);

    let expected =
        "service db returns to an earlier image, but volume pg keeps what the newer one wrote";
    for plan in [of_service.unwrap(), of_stack.unwrap()] {
        assert!(plan.warnings.iter().any(|it| it == expected), "{:?}", plan.warnings);
    }
}
