//! Jobs run until their tasks have completed.

use std::time::Duration;

use swarm_planner::Scope;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::{ServiceId, TaskState};

use crate::world::World;

/// A job on three nodes.
fn job(mode: ServiceMode, condition: RestartCondition) -> (World, ServiceId) {
    let mut world = World::new(3);
    let job = world.service_of(0, |spec| {
        spec.mode = mode;
        spec.task.restart.condition = condition;
    });
    world.run();
    (world, job)
}

fn count(world: &World, job: ServiceId, state: TaskState) -> usize {
    world.tasks(job).iter().filter(|task| task.status.state == state).count()
}

/// Ends a running task of the job.
fn end(world: &mut World, job: ServiceId, state: TaskState) {
    let running = world.tasks(job).into_iter().find(|it| it.status.state == TaskState::Running);
    world.report(running.expect("a task runs").id, state);
    world.run();
}

const FIVE: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 5 };

#[test]
fn a_job_completes_as_often_as_asked_and_some_at_a_time() {
    let (mut world, job) = job(FIVE, RestartCondition::Any);

    for done in 0..5 {
        assert_eq!(count(&world, job, TaskState::Running), 2.min(5 - done));
        end(&mut world, job, TaskState::Complete);
    }

    assert_eq!((count(&world, job, TaskState::Complete), world.tasks(job).len()), (5, 5));
    assert!(world.tasks(job).iter().all(|task| task.desired == TaskState::Complete));
    assert!(world.plan(Scope::All).groups.is_empty());
}

#[test]
fn failed_task_is_retried_by_restart_policy() {
    for (condition, again) in [(RestartCondition::Any, 2), (RestartCondition::None, 1)] {
        let (mut world, job) = job(FIVE, condition);

        end(&mut world, job, TaskState::Failed);
        world.pass(Duration::from_secs(5));
        world.run();

        let first: Vec<_> = world.tasks(job).into_iter().filter(|task| task.slot == 1).collect();
        assert_eq!(first.len(), again, "{condition:?}");
        assert_eq!(count(&world, job, TaskState::Running), 2);
    }
}

#[test]
fn a_job_whose_client_is_gone_is_removed() {
    let once = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let attached = |nodes| {
        let mut world = World::new(nodes);
        let job = world.service_of(0, |spec| {
            spec.mode = once;
            spec.task.restart.condition = RestartCondition::None;
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                container.attached = true;
            }
        });
        world.run();
        (world, job)
    };
    let (mut world, job) = attached(1);
    world.pass(Duration::from_secs(3600));
    world.run();
    assert_eq!(count(&world, job, TaskState::Running), 1, "its node knows whether it has a client");

    end(&mut world, job, TaskState::Complete);
    assert_eq!(world.tasks(job).len(), 1, "the client reads how it ended");
    world.pass(Duration::from_secs(61));
    world.run();
    assert!(world.tasks(job).is_empty() && world.view().service(&job).is_none());

    let (mut world, job) = attached(0);
    assert_eq!(world.tasks(job).len(), 1);
    world.pass(Duration::from_secs(901));
    world.run();
    assert!(world.tasks(job).is_empty() && world.view().service(&job).is_none());
}

#[test]
fn a_forced_update_runs_a_job_again() {
    let (mut world, job) = job(ServiceMode::GlobalJob, RestartCondition::Any);
    for _ in 0..2 {
        end(&mut world, job, TaskState::Complete);
    }
    assert_eq!(count(&world, job, TaskState::Running), 1);

    world.update(job, |spec| spec.task.force_update += 1);
    world.run();

    assert_eq!(count(&world, job, TaskState::Running), 3);
    assert_eq!(count(&world, job, TaskState::Complete), 2, "they are history");
    world.node();
    world.run();
    assert_eq!(count(&world, job, TaskState::Running), 4, "a new node has its turn");
}

#[test]
fn a_drained_node_gives_up_its_task_of_a_global_job() {
    let (mut world, job) = job(ServiceMode::GlobalJob, RestartCondition::Any);
    let node = world.tasks(job)[0].node.unwrap();

    world.set_availability(node, Availability::Drain);
    world.run();

    assert_eq!(count(&world, job, TaskState::Running), 2);
    assert_eq!(world.count_on(job, node), 0);
}

#[test]
fn each_run_has_all_attempts() {
    let once = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    for mode in [once, ServiceMode::GlobalJob] {
        let mut world = World::new(1);
        let job = world.service_of(0, |spec| {
            spec.mode = mode;
            spec.task.restart.max_attempts = 1;
        });
        world.run();
        for run in 1..=3 {
            for _ in 0..2 {
                end(&mut world, job, TaskState::Failed);
                world.pass(Duration::from_secs(5));
                world.run();
            }
            assert_eq!(count(&world, job, TaskState::Running), 0, "{mode:?}: it is given up");
            let failed = world.tasks(job).len();
            assert!(failed >= 2 && failed <= 2 * run, "{mode:?}: {failed}");

            world.update(job, |spec| spec.task.force_update += 1);
            world.run();
        }
        assert_eq!(count(&world, job, TaskState::Running), 1);
    }
}

#[test]
fn a_task_that_completes_while_its_node_is_drained_has_no_successor() {
    let once = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let (mut world, job) = job(once, RestartCondition::Any);
    let first = world.wanted_in(job, 1);
    world.set_availability(first.node.unwrap(), Availability::Drain);
    world.settle();

    world.report(first.id, TaskState::Complete);
    world.run();

    assert_eq!(
        (count(&world, job, TaskState::Complete), count(&world, job, TaskState::Running)),
        (1, 0)
    );
    assert!(world.tasks(job).iter().all(|task| task.ran_at == first.ran_at || !task.wanted()));
}
