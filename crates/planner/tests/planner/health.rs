//! Tests updates whose tasks keep running while they are unhealthy.

use swarm_types::health::RESTART_LABEL;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::{FailureAction, UpdateConfig, UpdateOrder};
use swarm_types::{ServiceId, TaskId, TaskState, defaults};

use crate::update::{SECOND, running};
use crate::world::World;

/// Starts an update of three replicas, up to the order to start its first task. Returns that task.
fn begin(config: UpdateConfig) -> (World, ServiceId, TaskId) {
    let is_stop_first = config.order == UpdateOrder::StopFirst;
    let (mut world, web) = running(3, config);
    let old = world.wanted_in(web, 1).id;
    world.roll(web, "web:2");
    world.settle();
    let new = world.of(web, "web:2")[0].id;
    world.report(new, TaskState::Ready);
    world.settle();
    if is_stop_first {
        world.report(old, TaskState::Shutdown);
        world.settle();
    }
    assert_eq!(world.task(new).desired, TaskState::Running);
    (world, web, new)
}

fn state(world: &World, service: ServiceId) -> UpdateState {
    world.view().service(&service).expect("a service").update_status().expect("an update").state
}

#[test]
fn unhealthy_task_holds_an_update_and_fails_it_at_the_progress_deadline() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for reached in [TaskState::Starting, TaskState::Running] {
            for (failure_action, end) in [
                (FailureAction::Pause, UpdateState::Paused),
                (FailureAction::Rollback, UpdateState::RollbackCompleted),
            ] {
                let case = format!("{order:?} {reached:?} {failure_action:?}");
                let (mut world, web, new) =
                    begin(UpdateConfig { failure_action, order, ..UpdateConfig::default() });
                world.report_health(new, reached, true);
                world.settle();

                world.pass(defaults::PROGRESS_DEADLINE.saturating_sub(SECOND));
                world.settle();
                assert_eq!(state(&world, web), UpdateState::Updating, "{case}");
                assert_eq!(world.of(web, "web:2").len(), 1, "{case}");

                world.pass(SECOND);
                world.settle();
                assert_ne!(state(&world, web), UpdateState::Updating, "{case}");
                assert_eq!(world.finish(web), Some(end), "{case}");
            }
        }
    }
}

#[test]
fn update_continues_when_its_unhealthy_task_recovers() {
    for reached in [TaskState::Starting, TaskState::Running] {
        let (mut world, web, new) = begin(UpdateConfig::default());
        world.report_health(new, reached, true);
        world.settle();
        world.pass(60 * SECOND);
        world.settle();

        world.report_health(new, TaskState::Running, false);

        assert_eq!(world.finish(web), Some(UpdateState::Completed), "{reached:?}");
        assert!(world.task(new).wanted());
    }
}

#[test]
fn label_replaces_tasks_only_if_it_changes_the_rule() {
    for (value, stays) in [("true", true), ("false", false)] {
        let (mut world, web) = running(1, UpdateConfig::default());
        let old = world.wanted_in(web, 1).id;

        world.update(web, |spec| {
            spec.annotations.labels.insert(RESTART_LABEL.to_owned(), value.to_owned());
        });
        world.run();

        assert_eq!(world.wanted_in(web, 1).id == old, stays, "{value}");
    }
}
