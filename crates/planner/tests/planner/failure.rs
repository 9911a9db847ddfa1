//! Updates whose tasks fail, and roll-backs (engine.md 7.2: 43, 44).

use std::sync::Arc;
use std::time::Duration;

use swarm_planner::Scope;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::service::PortConfig;
use swarm_types::spec::service::{EndpointSpec, FailureAction, UpdateConfig, UpdateOrder};
use swarm_types::{Change, ClusterTime, Task, TaskState};

use crate::networks::publish;
use crate::update::{SECOND, image, running};
use crate::world::host_port;

#[test]
fn a_failure_pauses_an_update_and_a_paused_one_does_nothing() {
    let (mut world, web) = running(4, UpdateConfig::default());
    world.roll(web, "web:2");

    assert_eq!(world.finish_failing(web, "web:2", 1), Some(UpdateState::Paused));

    let text = "update paused due to failure or early termination of task ";
    assert!(world.status(web).message().starts_with(text));
    let left = world.of(web, "web").len();
    assert!(left >= 2, "{left} of 4 are old");
    world.pass(3600 * SECOND);
    world.run();
    assert!(world.plan(Scope::All).groups.is_empty());
    assert_eq!((world.of(web, "web").len(), world.status(web).completed_at), (left, None));
    // A slot that the update has not reached keeps its spec, even after a failure.
    let old = world.of(web, "web").remove(0);
    world.report(old.id, TaskState::Failed);
    world.run();
    let runs = |it: &&Arc<Task>| it.status.state == TaskState::Running;
    assert_eq!(world.of(web, "web").iter().filter(runs).count(), left);
    // A new update starts from the beginning.
    world.roll(web, "web:3");
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    assert_eq!(world.of(web, "web:3").len(), 4);
}

#[test]
fn failures_are_tolerated_up_to_max_failure_ratio() {
    for (fails, end) in [(2, UpdateState::Completed), (3, UpdateState::Paused)] {
        for limit in [0, 5] {
            let max_failure_millionths = 500_000;
            let monitor = Duration::ZERO;
            let config =
                UpdateConfig { max_failure_millionths, monitor, ..UpdateConfig::default() };
            let (mut world, web) = running(4, config);
            world.set_history_limit(limit);
            world.roll(web, "web:2");
            let mut slots = Vec::new();

            // Several failures in one slot count once.
            for slot in 1..=fails {
                world.run_until(|world| world.of(web, "web:2").iter().any(|it| it.slot == slot));
                let task = world.wanted_in(web, slot);
                world.report(task.id, TaskState::Failed);
                world.settle();
                slots.push(slot);
            }

            assert_eq!(world.finish(web), Some(end), "{fails} of 4, {limit} kept");
        }
    }
}

#[test]
fn a_task_that_ends_after_the_monitor_is_no_failure_of_the_update() {
    let monitor = 5 * SECOND;
    for (after, state) in [(monitor, UpdateState::Paused), (6 * SECOND, UpdateState::Completed)] {
        let (mut world, web) =
            running(2, UpdateConfig { delay: 20 * SECOND, monitor, ..UpdateConfig::default() });
        world.roll(web, "web:2");
        world.run();
        let new = world.of(web, "web:2").remove(0);

        world.pass(after);
        world.report(new.id, TaskState::Complete);

        assert_eq!(world.finish(web), Some(state), "{after:?}");
    }
}

#[test]
fn with_continue_failures_are_not_looked_at() {
    let failure_action = FailureAction::Continue;
    let (mut world, web) = running(3, UpdateConfig { failure_action, ..UpdateConfig::default() });
    world.roll(web, "web:2");

    assert_eq!(world.finish_failing(web, "web:2", 6), Some(UpdateState::Completed));

    assert_eq!(world.of(web, "web:2").len(), 3);
}

#[test]
fn a_slot_is_tried_again_as_its_restart_policy_allows_while_the_old_task_serves() {
    let failure_action = FailureAction::Continue;
    let (mut world, web) = running(1, UpdateConfig { failure_action, ..UpdateConfig::default() });
    let old = world.wanted_in(web, 1).id;
    world.update(web, |spec| {
        image(spec, "web:2");
        spec.task.restart.delay = 5 * SECOND;
        spec.task.restart.max_attempts = 1;
    });

    for _ in 0..2 {
        world.settle();
        let new = world.of(web, "web:2").remove(0);
        world.report(new.id, TaskState::Rejected);
        world.settle();
        assert!(world.of(web, "web:2").is_empty(), "the restart delay is not over");
        world.pass(5 * SECOND);
    }
    world.settle();

    assert_eq!(world.wanted_in(web, 1).id, old, "no attempt is left");
}

#[test]
fn with_rollback_a_failure_brings_the_old_spec_back() {
    let failure_action = FailureAction::Rollback;
    let config = UpdateConfig { failure_action, parallelism: 2, ..UpdateConfig::default() };
    let (mut world, web) = running(4, config);
    world.roll(web, "web:2");

    assert_eq!(world.finish_failing(web, "web:2", 1), Some(UpdateState::RollbackCompleted));

    assert_eq!(world.of(web, "web").len(), 4);
    assert_eq!(world.status(web).message(), "rollback completed");
    assert!(world.plan(Scope::All).groups.is_empty());
}

#[test]
fn update_pauses_if_rollback_target_lost_its_port() {
    let failure_action = FailureAction::Rollback;
    let (mut world, web) = running(1, UpdateConfig { failure_action, ..UpdateConfig::default() });
    world.set_history_limit(5);
    world.network(|spec| spec.ingress = true);
    world.update(web, |spec| spec.endpoint = host_port(80));
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    world.update(web, |spec| {
        spec.endpoint = EndpointSpec::default();
        image(spec, "web:2");
    });
    let _ = world.service_of(1, publish(80));
    world.run();
    let task = world.of(web, "web:2").remove(0);

    world.report(task.id, TaskState::Failed);

    assert_eq!(world.finish(web), Some(UpdateState::Paused));
}

#[test]
fn a_rollback_that_fails_is_paused_and_never_rolled_back() {
    let failure_action = FailureAction::Rollback;
    let (mut world, web) = running(4, UpdateConfig { failure_action, ..UpdateConfig::default() });
    world.roll(web, "web:2");
    world.run();
    let task = world.of(web, "web:2").remove(0);
    world.report(task.id, TaskState::Failed);
    world.settle();
    assert_eq!(world.update_state(web), Some(UpdateState::RollbackStarted));

    let original = |it: &Arc<Task>| it.replaces.is_none();
    for _ in 0..10 {
        world.settle();
        let again = world.of(web, "web").into_iter().find(|it| !original(it) && it.may_run());
        if let Some(task) = again {
            world.report(task.id, TaskState::Rejected);
            world.settle();
            break;
        }
        world.run_agents();
    }

    assert_eq!(world.update_state(web), Some(UpdateState::RollbackPaused));
    assert!(world.status(web).message().starts_with("rollback paused due to failure"));
    world.run();
    assert!(world.plan(Scope::All).groups.is_empty());
}

/// A rollback by a user. It started at that time, according to the clock of the manager that
/// accepted it.
fn asked_for(at: ClusterTime) -> Box<UpdateStatus> {
    Box::new(UpdateStatus::new(UpdateState::RollbackStarted, at))
}

#[test]
fn a_user_rolls_back_and_forward_again() {
    let (mut world, web) = running(3, UpdateConfig::default());
    world.roll(web, "web:2");
    assert_eq!(world.finish(web), Some(UpdateState::Completed));

    for to in ["web", "web:2", "web"] {
        world.change(Change::RollbackService(web, asked_for(world.now)));
        world.settle();
        assert_eq!(world.of(web, to).len(), 1, "one at a time");
        assert_eq!(world.finish(web), Some(UpdateState::RollbackCompleted));
        assert_eq!(world.of(web, to).len(), 3);
    }
}

#[test]
fn a_failure_pauses_a_rollback_also_when_a_manager_with_a_fast_clock_was_asked() {
    let (mut world, web) = running(2, UpdateConfig::default());
    world.roll(web, "web:2");
    assert_eq!(world.finish(web), Some(UpdateState::Completed));

    world.change(Change::RollbackService(web, asked_for(world.now.after(3600 * SECOND))));

    assert_eq!(world.finish_failing(web, "web", 1), Some(UpdateState::RollbackPaused));
}

#[test]
fn going_back_while_start_first_is_under_way_keeps_the_old_task() {
    let order = UpdateOrder::StartFirst;
    let (mut world, web) = running(1, UpdateConfig { order, ..UpdateConfig::default() });
    let old = world.wanted_in(web, 1).id;
    world.roll(web, "web:2");
    world.settle();

    world.roll(web, "web");
    world.finish(web);

    assert_eq!(world.wanted_in(web, 1).id, old);
}

#[test]
fn rollback_is_impossible_after_another_service_took_the_port() {
    let failure_action = FailureAction::Rollback;
    let (mut world, web) = running(2, UpdateConfig { failure_action, ..UpdateConfig::default() });
    world.found_as(Default::default());
    world.network(|spec| spec.ingress = true);
    let port = PortConfig { target: 80, published: 8080, ..PortConfig::default() };
    world.update(web, |spec| spec.endpoint.ports = vec![port.clone()]);
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    world.update(web, |spec| {
        spec.endpoint.ports.clear();
        image(spec, "web:2");
    });
    world.service_of(0, |spec| spec.endpoint.ports = vec![port]);

    assert_eq!(world.finish_failing(web, "web:2", 1), Some(UpdateState::Paused));
}
