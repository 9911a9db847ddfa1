//! Tests services whose first tasks wait for another service.

use std::time::Duration;

use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode, ServiceSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{ClusterTime, ServiceId, TaskState};

use crate::world::World;

fn after(condition: DependencyCondition) -> impl FnOnce(&mut ServiceSpec) {
    let dependency = Dependency { service: "db".to_owned(), condition, restart: false };
    move |spec| spec.depends_on = vec![dependency]
}

fn named(name: &str) -> impl FnOnce(&mut ServiceSpec) {
    let name = name.to_owned();
    move |spec| spec.annotations.name = name
}

fn cluster() -> World {
    let mut world = World::new(1);
    world.set_history_limit(5);
    world
}

/// State and error of the service's only task.
fn state(world: &World, service: ServiceId) -> (TaskState, String) {
    let task = world.wanted_in(service, 1);
    (task.status.state, task.status.error())
}

#[test]
fn a_service_waits_until_another_runs_and_then_never_again() {
    let mut world = cluster();
    let api = world.service_of(1, after(DependencyCondition::Healthy));
    world.run();
    let waits = (TaskState::New, "waiting for service db to be healthy".to_owned());
    assert_eq!(state(&world, api), waits);

    let db = world.service_of(1, named("DB"));
    world.settle();
    assert_eq!(state(&world, api), waits, "the task of db is only assigned");
    world.run();
    assert_eq!(state(&world, api).0, TaskState::Running);

    world.scale(db, 0);
    world.run();
    let failed = world.wanted_in(api, 1).id;
    world.report(failed, TaskState::Failed);
    world.settle();
    world.pass(std::time::Duration::from_secs(60));
    world.run();
    assert_eq!(state(&world, api).0, TaskState::Running, "it was up before");
}

#[test]
fn dependency_with_no_replicas_is_not_awaited() {
    for condition in
        [DependencyCondition::Started, DependencyCondition::Healthy, DependencyCondition::Completed]
    {
        let mut world = cluster();
        let api = world.service_of(1, after(condition));
        world.run();
        assert_eq!(state(&world, api).0, TaskState::New);

        let _ = world.service_of(0, named("db"));
        world.run();

        assert_eq!(state(&world, api).0, TaskState::Running, "{condition:?}");
    }
}

/// The spec is corrected while the tasks wait, or together with the service that they wait for.
#[test]
fn tasks_that_wait_take_a_corrected_spec_before_they_start() {
    for comes_late in [false, true] {
        let mut world = cluster();
        let api = world.service_of(4, after(DependencyCondition::Started));
        world.roll(api, "wrong");
        world.run();
        assert!(world.wanted(api).iter().all(|it| it.status.state == TaskState::New));

        if comes_late {
            let _ = world.service_of(1, named("db"));
            world.roll(api, "right");
        } else {
            world.roll(api, "right");
            world.settle();
            assert_eq!(world.of(api, "right").len(), 4);
            let _ = world.service_of(1, named("db"));
        }
        world.run();

        assert_eq!(world.of(api, "right").len(), 4);
        let tasks = world.tasks(api);
        let has_run = tasks.iter().filter(|it| it.ran_at != ClusterTime::default());
        assert_eq!(has_run.count(), 4, "{tasks:#?}");
    }
}

#[test]
fn a_service_that_has_ended_has_started() {
    let mut world = cluster();
    let api = world.service_of(1, after(DependencyCondition::Started));
    let init = world.service_of(1, |spec| {
        named("db")(spec);
        spec.task.restart.condition = RestartCondition::None;
    });
    world.settle();
    assert_eq!(state(&world, api).0, TaskState::New);

    world.report(world.wanted_in(init, 1).id, TaskState::Complete);
    world.settle();

    assert_eq!(state(&world, api).0, TaskState::Assigned);
}

#[test]
fn a_service_waits_until_every_task_of_another_has_completed() {
    let mut world = cluster();
    let api = world.service_of(1, after(DependencyCondition::Completed));
    let migrate = world.service_of(2, named("db"));
    world.run();
    assert_eq!(state(&world, api).1, "waiting for service db to complete");

    let tasks = world.wanted(migrate);
    world.report(tasks[0].id, TaskState::Complete);
    world.settle();
    assert_eq!(state(&world, api).0, TaskState::New);
    world.report(tasks[1].id, TaskState::Complete);
    world.settle();

    assert_eq!(state(&world, api).0, TaskState::Assigned);
}

#[test]
fn a_global_job_has_completed_when_each_node_has() {
    let mut world = World::new(2);
    let api = world.service_of(1, after(DependencyCondition::Completed));
    let job = world.service_of(0, |spec| {
        named("db")(spec);
        spec.mode = ServiceMode::GlobalJob;
    });
    world.run();
    let tasks = world.wanted(job);

    world.report(tasks[0].id, TaskState::Complete);
    world.run();
    assert_eq!(state(&world, api).0, TaskState::New);
    world.report(tasks[1].id, TaskState::Complete);
    world.run();
    assert_eq!(state(&world, api).0, TaskState::Running);
}

#[test]
fn a_service_that_is_scaled_to_its_completed_tasks_has_completed() {
    let mut world = cluster();
    let api = world.service_of(1, after(DependencyCondition::Completed));
    let migrate = world.service_of(2, |spec| {
        named("db")(spec);
        spec.task.restart.condition = RestartCondition::None;
    });
    world.run();
    let tasks = world.wanted(migrate);
    world.report(tasks[0].id, TaskState::Complete);
    world.report(tasks[1].id, TaskState::Failed);
    world.settle();
    assert_eq!(state(&world, api).0, TaskState::New);

    world.scale(migrate, 1);
    world.settle();

    assert_eq!(state(&world, api).0, TaskState::Assigned);
}

/// A release: `migrate` runs again, then `api` gets its new spec.
fn release(world: &mut World, [migrate, api]: [ServiceId; 2]) {
    world.update(migrate, |spec| spec.task.force_update += 1);
    world.update(api, |spec| spec.task.force_update += 1);
    world.run();
}

fn migrated(condition: RestartCondition) -> (World, [ServiceId; 2]) {
    let mut world = cluster();
    let migrate = world.service_of(1, |spec| {
        named("db")(spec);
        spec.task.restart.condition = condition;
        spec.task.restart.delay = Duration::ZERO;
    });
    let api = world.service_of(1, after(DependencyCondition::Completed));
    world.run();
    world.report(world.wanted_in(migrate, 1).id, TaskState::Complete);
    world.run();
    assert_eq!(state(&world, api).0, TaskState::Running);
    (world, [migrate, api])
}

#[test]
fn each_release_runs_its_migration_first() {
    for fails in [0, 2] {
        let (mut world, services) = migrated(RestartCondition::OnFailure);
        let [migrate, api] = services;
        let old = world.wanted_in(api, 1).id;

        release(&mut world, services);
        for _ in 0..fails {
            world.report(world.wanted_in(migrate, 1).id, TaskState::Failed);
            world.run();
        }
        assert_eq!(world.wanted_in(api, 1).id, old, "the migration runs");
        let why = "update in progress: waiting for service db to complete";
        assert_eq!(world.status(api).message(), why);
        world.report(world.wanted_in(migrate, 1).id, TaskState::Complete);

        assert_eq!(world.finish(migrate), Some(UpdateState::Completed), "{fails} failures");
        assert_eq!(world.finish(api), Some(UpdateState::Completed));
        assert_ne!(world.wanted_in(api, 1).id, old);
    }
}

#[test]
fn a_release_that_returns_to_an_earlier_spec_runs_its_migration_first_too() {
    let (mut world, services) = migrated(RestartCondition::OnFailure);
    let [migrate, api] = services;
    for version in [1, 0] {
        let old = world.wanted_in(api, 1).id;
        for service in services {
            world.update(service, |spec| spec.task.force_update = version);
        }
        world.run();

        assert_eq!(world.wanted_in(api, 1).id, old, "the migration runs");
        world.report(world.wanted_in(migrate, 1).id, TaskState::Complete);
        for service in services {
            assert_eq!(world.finish(service), Some(UpdateState::Completed));
        }
        assert_ne!(world.wanted_in(api, 1).id, old);
    }
}

#[test]
fn the_old_tasks_serve_when_a_migration_fails() {
    let (mut world, services) = migrated(RestartCondition::None);
    let [migrate, api] = services;
    let old = world.wanted_in(api, 1);

    release(&mut world, services);
    world.pass(Duration::from_secs(8));
    world.report(world.wanted_in(migrate, 1).id, TaskState::Failed);
    world.run();
    assert_eq!(world.update_state(migrate), Some(UpdateState::Paused));
    assert_eq!(world.wanted_in(api, 1).id, old.id);

    world.report(old.id, TaskState::Failed);
    world.run();
    world.pass(Duration::from_secs(5));
    world.run();
    let again = world.wanted_in(api, 1);
    assert_eq!(
        (again.status.state, again.spec_version()),
        (TaskState::Running, old.spec_version())
    );
}

#[test]
fn started_needs_a_process_and_healthy_a_passed_check() {
    use DependencyCondition::{Healthy, Started};
    for (condition, report, starts) in [
        (Started, None, false),
        (Started, Some((TaskState::Starting, false)), true),
        (Healthy, Some((TaskState::Starting, false)), false),
        (Healthy, Some((TaskState::Running, true)), false),
        (Healthy, Some((TaskState::Running, false)), true),
    ] {
        let mut world = cluster();
        let api = world.service_of(1, after(condition));
        let db = world.service_of(1, named("db"));
        world.settle();
        let task = world.wanted_in(db, 1).id;
        world.report(task, TaskState::Starting);
        world.settle();

        if let Some((state, unhealthy)) = report {
            world.report_health(task, state, unhealthy);
        }
        world.settle();

        assert_eq!(state(&world, api).0 > TaskState::New, starts, "{condition:?} {report:?}");
    }
}
