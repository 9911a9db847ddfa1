//! Only the own end of a task uses an attempt, or ends the run of a job.

use std::time::Duration;

use swarm_types::fault::TaskFault;
use swarm_types::object::job::RunOutcome;
use swarm_types::object::task::ContainerStatus;
use swarm_types::problem::ProblemKind;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode};
use swarm_types::spec::task::{RestartCondition, RestartPolicy};
use swarm_types::{Change, ServiceId, TaskState, TaskStatus};

use crate::world::World;

const ONE: ServiceMode = ServiceMode::Replicated { replicas: 1 };

/// The first is that of `swarm up` without `restart`, the second allows one restart.
fn policies() -> [RestartPolicy; 2] {
    let base = RestartPolicy { delay: Duration::ZERO, ..RestartPolicy::default() };
    [
        RestartPolicy { condition: RestartCondition::None, replace_lost: true, ..base },
        RestartPolicy { condition: RestartCondition::OnFailure, max_attempts: 1, ..base },
    ]
}

fn pass(world: &mut World, seconds: u32) {
    for _ in 0..seconds {
        world.run();
        world.pass(Duration::from_secs(1));
    }
}

fn shutdown(world: &mut World, service: ServiceId) {
    world.interrupt(service);
    pass(world, 1);
}

fn drain(world: &mut World, service: ServiceId) {
    let node = world.wanted(service)[0].node.expect("it runs");
    for availability in [Availability::Drain, Availability::Active] {
        world.set_availability(node, availability);
        pass(world, 70);
    }
}

/// Ends the running tasks again and again, until none follows. Returns their number, at most `most`.
fn end(world: &mut World, service: ServiceId, state: TaskState, most: usize) -> usize {
    let end_one = |_: &usize| {
        let task = world.wanted(service).into_iter().find(|it| it.status.has_process());
        task.iter().for_each(|it| world.report(it.id, state));
        pass(world, 1);
        task.is_some()
    };
    (0..most).take_while(end_one).count()
}

#[test]
fn service_returns_after_each_stop_and_keeps_its_attempts() {
    for mode in [ONE, ServiceMode::Global] {
        for (policy, attempts) in policies().into_iter().zip([1, 2]) {
            let mut world = World::new(1);
            let web = world.service_of(1, |it| {
                it.mode = mode;
                it.task.restart = policy;
            });
            world.run();

            [shutdown, drain].repeat(4).iter().for_each(|stop| stop(&mut world, web));

            assert_eq!(end(&mut world, web, TaskState::Failed, 9), attempts, "{mode:?}");
            let problems = world.problems();
            assert!(problems.iter().any(|it| it.advice.contains("update --force")), "{problems:?}");
        }
    }
}

#[test]
fn run_that_is_cut_off_is_repeated_only_if_its_policy_allows_a_retry() {
    let replicated = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 2 };
    let results = [RunOutcome::Interrupted, RunOutcome::Succeeded];
    for mode in [replicated, ServiceMode::GlobalJob] {
        for stop in [shutdown, drain] {
            for (policy, expected) in policies().into_iter().zip(results) {
                let mut world = World::new(2);
                let job = world.service_of(1, |it| {
                    it.mode = mode;
                    it.task.restart = policy;
                });
                world.run();

                stop(&mut world, job);
                end(&mut world, job, TaskState::Complete, 9);

                let outcome = world.view().service(&job).and_then(|it| it.job?.outcome());
                assert_eq!(outcome, Some(expected), "{mode:?}");
            }
        }
    }
}

#[test]
fn global_run_stays_interrupted_when_its_node_is_removed() {
    let mut world = World::new(2);
    let job = world.service_of(1, |it| {
        it.mode = ServiceMode::GlobalJob;
        it.task.restart = policies()[0].clone();
    });
    world.run();
    let node = world.wanted(job)[0].node.expect("it runs");
    drain(&mut world, job);
    end(&mut world, job, TaskState::Complete, 9);

    world.change(Change::RemoveNode { node, refuse_until: world.now.latest_wall() });
    pass(&mut world, 2);

    let outcome = world.view().service(&job).and_then(|it| it.job?.outcome());
    assert_eq!(outcome, Some(RunOutcome::Interrupted));
}

#[test]
fn failures_use_no_attempts_while_a_dependency_is_away() {
    let mut world = World::new(1);
    let host = world.node();
    let db = world.service_of(1, |it| {
        "db".clone_into(&mut it.annotations.name);
        it.task.placement.constraints = vec![format!("node.id=={host}")];
    });
    let web = world.service_of(1, |it| {
        let condition = DependencyCondition::Started;
        it.depends_on = vec![Dependency { service: "db".to_owned(), condition, restart: false }];
        it.task.placement.constraints = vec![format!("node.id!={host}")];
        [_, it.task.restart] = policies();
    });
    pass(&mut world, 60);

    assert_eq!(end(&mut world, web, TaskState::Failed, 9), 2, "the leader has not noticed yet");
    world.down(host);
    pass(&mut world, 10);
    assert_eq!(end(&mut world, web, TaskState::Failed, 40), 40, "no replacement waits");
    world.up(host);
    shutdown(&mut world, db);
    assert_eq!(end(&mut world, web, TaskState::Failed, 10), 10, "the database recovers");

    pass(&mut world, 60);
    assert_eq!(end(&mut world, web, TaskState::Failed, 9), 2);
    pass(&mut world, 10);
    assert!(world.wanted(web).is_empty());
}

#[test]
fn kill_by_a_host_without_memory_is_a_crash_but_uses_no_attempt() {
    let mut world = World::new(1);
    let web = world.service_of(1, |it| [_, it.task.restart] = policies());
    world.run();
    let container = Some(ContainerStatus { out_of_memory: true, ..ContainerStatus::default() });
    let fault = Some(TaskFault::HostOutOfMemory { exit_code: 137 });
    let killed = TaskStatus { state: TaskState::Failed, container, fault, ..TaskStatus::default() };

    for _ in 0..4 {
        let task = world.wanted(web)[0].id;
        world.observe(task, killed.clone()).expect("the report is taken");
        pass(&mut world, 1);
    }

    assert!(world.problems().iter().any(|it| it.kind == ProblemKind::CrashLoop));
    assert_eq!(end(&mut world, web, TaskState::Failed, 9), 2);
}
