//! The kind of a service: what declares it, how the first run decides it, and what follows from it.

use swarm_types::ServiceKind::{OneShot, Periodic, Server, Undecided};
use swarm_types::object::deployment::DeploymentState::{Completed, Failed, RolledBack};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, ServiceKind, TaskState};

use super::{MIGRATION_MODES, Rig, SECOND, service, stack, with_migration};
use crate::world::host_port;

type Edit = fn(&mut ServiceSpec);

/// A stack with one replica of `app`, which has no restart policy unless `edit` gives it one.
fn files(image: &str, edit: Edit) -> StackSpec {
    let mut app = service("app", image);
    app.spec.mode = ServiceMode::Replicated { replicas: 1 };
    app.spec.task.restart.condition = RestartCondition::None;
    edit(&mut app.spec);
    stack([app])
}

fn publish(spec: &mut ServiceSpec) {
    spec.endpoint = host_port(8080);
}

fn restart_always(spec: &mut ServiceSpec) {
    spec.task.restart.condition = RestartCondition::Any;
}

fn restart_daily(spec: &mut ServiceSpec) {
    restart_always(spec);
    spec.task.restart.delay = 86_400 * SECOND;
}

fn make_job(spec: &mut ServiceSpec) {
    spec.mode = MIGRATION_MODES[1];
    spec.update = None;
    spec.rollback = None;
}

fn add_label(spec: &mut ServiceSpec) {
    spec.annotations.labels.insert("team".to_owned(), "blue".to_owned());
}

#[test]
fn spec_declares_the_kind() {
    let cases: [(&str, Edit, ServiceKind); 8] = [
        ("nothing", |_| {}, Undecided),
        ("on failure", |it| it.task.restart.condition = RestartCondition::OnFailure, Undecided),
        ("long delay", restart_daily, Undecided),
        ("always", restart_always, Server),
        ("port", publish, Server),
        (
            "route",
            |it| _ = it.annotations.labels.insert("swarm.https".into(), "a.example".into()),
            Server,
        ),
        ("job", make_job, OneShot),
        (
            "schedule",
            |it| {
                make_job(it);
                it.annotations.labels.insert("swarm.schedule".into(), "0 3 * * *".into());
            },
            Periodic,
        ),
    ];
    for (case, edit, kind) in cases {
        let mut spec = files("app:1", edit).services.remove(0).spec;
        swarm_types::labels::derive(&mut spec);

        assert_eq!(ServiceKind::declared_by(&spec), kind, "{case}");
    }
}

#[test]
fn new_server_that_exits_with_zero_fails_its_release_and_is_a_problem() {
    let global: Edit = |spec| {
        publish(spec);
        spec.mode = ServiceMode::Global;
    };
    for edit in [publish, global] {
        let mut rig = Rig::new(1);
        for attempt in 1..=2 {
            assert_eq!(rig.deploy(&files("app:ends", edit)), Failed);

            let failure = rig.newest().failures[0].to_string();
            assert!(failure.contains("must keep running because it publishes a port"), "{failure}");
            assert!(rig.world.problems().iter().any(|it| it.object == "app"));
            assert_eq!(rig.started("app").len(), attempt);
        }
    }
}

#[test]
fn server_that_exits_with_zero_becomes_a_one_shot_without_its_declaration() {
    for edit in [publish, restart_always] {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&files("app:ends", edit)), Failed);

        assert_eq!(rig.deploy(&files("app:ends", |_| {})), Completed);

        rig.pass(10);
        assert_eq!(rig.service("app").kind, OneShot);
        assert_eq!(rig.world.problems(), []);
    }
}

#[test]
fn first_run_decides_when_it_exits_with_zero() {
    let cases: [(Edit, u32, ServiceKind); 5] = [
        (|_| {}, 0, OneShot),
        (|_| {}, 1200, OneShot),
        (|_| {}, 7200, Server),
        (restart_daily, 0, Periodic),
        (restart_daily, 7200, Periodic),
    ];
    for (edit, seconds, kind) in cases {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&files("app:1", edit)), Completed);
        rig.world.pass(seconds * SECOND);
        assert_eq!(rig.deploy(&files("app:1", edit)), Completed);

        rig.world.report(rig.starts[0].0, TaskState::Complete);
        rig.pass(10);

        assert_eq!(rig.service("app").kind, kind, "{seconds}");
        assert_eq!(rig.world.problems().is_empty(), kind != Server, "{kind:?} {seconds}");
    }
}

#[test]
fn failed_first_run_decides_nothing() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&files("app:crash", |_| {})), Failed);
    assert_eq!(rig.service("app").kind, Undecided);

    assert_eq!(rig.deploy(&files("app:ends", |_| {})), Completed);
}

#[test]
fn new_image_keeps_the_kind() {
    let cases: [(Edit, _, _, _, _); 4] = [
        (|_| {}, "app:1-ends", "app:2-ends", Completed, OneShot),
        (|_| {}, "app:1-ends", "app:2", Completed, OneShot),
        (|_| {}, "app:1", "app:2-ends", RolledBack, Server),
        (restart_daily, "app:1-ends", "app:2-ends", Completed, Periodic),
    ];
    for (edit, first, second, state, kind) in cases {
        let mut rig = Rig::new(1);
        rig.deploy(&files(first, edit));

        assert_eq!(rig.deploy(&files(second, edit)), state, "{first} {second}");

        assert_eq!(rig.service("app").kind, kind, "{first} {second}");
    }
}

#[test]
fn one_shot_that_has_served_for_hours_is_rolled_back_as_a_server() {
    let mut rig = Rig::new(1);
    rig.deploy(&files("app:1-ends", |_| {}));
    assert_eq!(rig.deploy(&files("app:2", |_| {})), Completed);
    rig.world.pass(7200 * SECOND);

    assert_eq!(rig.deploy(&files("app:crash", |_| {})), RolledBack);

    let app = rig.service("app");
    assert_eq!((app.kind, app.spec.image()), (Server, "app:2"));
}

#[test]
fn init_container_that_was_replaced_halfway_is_a_one_shot_once_it_completes() {
    let mut rig = Rig::new(1);
    rig.deploy(&files("app:1", |_| {}));
    assert_eq!(rig.deploy(&files("app:2-ends", |_| {})), RolledBack);

    let (rerun, ..) = rig.starts[rig.starts.len() - 1];
    rig.world.report(rerun, TaskState::Complete);
    rig.pass(10);

    assert_eq!(rig.service("app").kind, OneShot);
    assert_eq!(rig.deploy(&files("app:2-ends", |_| {})), Completed);
}

#[test]
fn failed_job_runs_again_with_a_new_timeout() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&files("app:crash", make_job)), Failed);
    rig.pass(20);

    rig.update("app", |it| {
        _ = it.annotations.labels.insert("swarm.job.timeout".into(), "1h".into())
    });
    rig.pass(20);

    assert_eq!(rig.started("app").len(), 2);
}

#[test]
fn awaited_service_is_a_one_shot_despite_inherited_ports() {
    let mut rig = Rig::new(1);
    let mut files = with_migration(MIGRATION_MODES[0], "m:ends", "app:1");
    publish(&mut files.services[1].spec);

    assert_eq!(rig.deploy(&files), Completed);
    assert!(rig.service("migrate").blocks_release());

    rig.world.change(Change::RemoveService(rig.service("app").id));
    let migration = rig.service("migrate");
    assert_eq!((migration.kind, migration.is_awaited), (OneShot, false));
    assert_eq!(rig.world.problems(), []);
}

#[test]
fn kind_follows_the_dependencies_of_other_services() {
    let mut rig = Rig::new(1);
    let mut files = with_migration(MIGRATION_MODES[0], "db:1", "app:1");
    publish(&mut files.services[1].spec);
    let awaits = std::mem::take(&mut files.services[0].spec.depends_on);
    rig.deploy(&files);
    assert_eq!(rig.service("migrate").kind, Server);

    let app = rig.service("app").id;
    rig.world.update(app, |spec| spec.depends_on = awaits);
    assert_eq!(rig.service("migrate").kind, OneShot);

    rig.world.update(app, |spec| spec.depends_on.clear());
    assert_eq!(rig.service("migrate").kind, Server);
}

#[test]
fn label_runs_no_finished_work_again_but_force_does() {
    let edits: [Edit; 2] = [make_job, |_| {}];
    for edit in edits {
        let mut rig = Rig::new(1);
        let mut files = files("app:ends", edit);
        rig.deploy(&files);

        rig.update("app", add_label);
        rig.pass(20);
        rig.update("app", add_label);
        rig.pass(20);
        files.services[0].spec.annotations.labels.insert("tier".to_owned(), "2".to_owned());
        rig.submit(&files, DeployOptions::default());
        assert_eq!((rig.finish(), rig.started("app").len()), (Completed, 1));

        rig.update("app", |spec| spec.task.force_update += 1);
        rig.pass(20);
        assert_eq!(rig.started("app").len(), 2);
    }
}

#[test]
fn failed_job_runs_again_when_its_spec_is_repeated_but_not_for_a_label() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&files("app:crash", make_job)), Failed);
    rig.pass(20);

    rig.update("app", add_label);
    rig.pass(20);
    assert_eq!(rig.started("app").len(), 1);

    rig.update("app", |_| {});
    rig.pass(20);
    assert_eq!(rig.started("app").len(), 2);
}
