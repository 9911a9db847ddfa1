//! Tests which tasks are deleted (engine.md 7.2: 50).

use std::time::Duration;

use swarm_types::spec::task::{RestartCondition, RestartPolicy};
use swarm_types::{ServiceId, TaskId, TaskState};

use crate::world::World;

/// A service with one replica that has failed that many times.
fn failed(times: usize, policy: RestartPolicy) -> (World, ServiceId, Vec<TaskId>) {
    failed_in(World::new(1), times, policy)
}

fn failed_in(
    mut world: World,
    times: usize,
    policy: RestartPolicy,
) -> (World, ServiceId, Vec<TaskId>) {
    let policy = RestartPolicy { delay: Duration::ZERO, ..policy };
    let web = world.service_of(1, |spec| spec.task.restart = policy);
    let mut made = Vec::new();
    for _ in 0..times {
        world.run();
        let task = world.wanted_in(web, 1).id;
        made.push(task);
        world.pass(Duration::from_secs(1));
        world.report(task, TaskState::Failed);
    }
    world.run();
    made.extend(world.wanted(web).iter().map(|task| task.id));
    (world, web, made)
}

#[test]
fn a_slot_keeps_its_five_newest_tasks() {
    let (world, web, made) = failed(8, RestartPolicy::default());

    let retained: Vec<TaskId> = world.tasks(web).iter().map(|task| task.id).collect();

    assert_eq!(retained, made[4..]);
}

#[test]
fn a_negative_limit_keeps_all_and_none_keeps_the_newest() {
    for (limit, retained) in [(-1, 9), (0, 1), (1, 1), (3, 3)] {
        let mut world = World::new(1);
        world.set_history_limit(limit);
        let (world, web, made) = failed_in(world, 8, RestartPolicy::default());

        let found: Vec<TaskId> = world.tasks(web).iter().map(|task| task.id).collect();
        assert_eq!(found, made[made.len() - retained..], "limit {limit}");
    }
}

#[test]
fn permanently_ended_slot_keeps_its_last_task() {
    let mut world = World::new(1);
    world.set_history_limit(0);
    let once = RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() };

    let (world, web, made) = failed_in(world, 1, once);

    assert_eq!(world.tasks(web).iter().map(|task| task.id).collect::<Vec<_>>(), made);
}

#[test]
fn attempts_count_also_when_their_tasks_are_gone() {
    for window in [0, 60] {
        let policy = RestartPolicy {
            max_attempts: 7,
            window: Duration::from_secs(window),
            condition: RestartCondition::OnFailure,
            ..RestartPolicy::default()
        };
        let (world, web, made) = failed(8, policy);

        assert_eq!(world.tasks(web).len(), 5);
        assert_eq!(made.len(), 8, "the eighth failure is not followed by another task");
    }
}

#[test]
fn max_attempts_does_not_raise_the_history_limit() {
    let mut world = World::new(1);
    let web = world.service_of(1, |spec| spec.task.restart.max_attempts = 7);
    world.run();

    for _ in 0..6 {
        world.update(web, |spec| spec.task.force_update += 1);
        world.run();
        world.pass(Duration::from_secs(60));
        world.run();
    }

    assert_eq!(world.tasks(web).len(), 5);
}

/// The first attempt is no restart, but it is long gone.
#[test]
fn restarts_within_a_window_count_also_when_the_first_task_is_gone() {
    let mut world = World::new(1);
    world.set_history_limit(1);
    let policy = RestartPolicy {
        max_attempts: 2,
        window: Duration::from_secs(60),
        delay: Duration::ZERO,
        ..RestartPolicy::default()
    };
    let web = world.service_of(1, |spec| spec.task.restart = policy);
    for seconds in [100, 1, 1] {
        world.run();
        let task = world.wanted_in(web, 1).id;
        world.pass(Duration::from_secs(seconds));
        world.report(task, TaskState::Failed);
    }
    world.run();

    assert_eq!(world.wanted(web).len(), 0);
}

#[test]
fn tasks_are_retained_until_their_node_reports_the_end() {
    let mut world = World::new(1);
    let web = world.service(1);
    world.run();
    world.scale(web, 0);

    world.settle();
    assert_eq!(world.tasks(web).len(), 1);
    let task = world.tasks(web)[0].id;
    world.report(task, TaskState::Shutdown);
    world.settle();

    assert!(world.tasks(web).is_empty());
}
