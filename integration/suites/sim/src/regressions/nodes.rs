//! Nodes that leave, return or join, mostly during an update.

use std::sync::Arc;
use std::time::Duration;

use swarm_types::object::service::UpdateState;
use swarm_types::spec::node::Availability::{Active, Drain, Pause};
use swarm_types::spec::service::{FailureAction, ServiceMode, ServiceSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::verdict::TaskVerdict;
use swarm_types::{Change, Task, TaskState, defaults};

use super::{Stage, is_in_flight, is_preparing, is_taking_over, runs_new_spec};
use crate::end;

fn global(spec: &mut ServiceSpec) {
    spec.mode = ServiceMode::Global;
}

/// The replacement on the paused node no longer counted, and the next one began.
#[test]
fn replacement_on_paused_node_counts_for_parallelism() {
    let mut stage = Stage::new(3);
    let agent = stage.create(0, global);
    stage.update(agent);
    let new = stage.await_task(is_taking_over);

    stage.set_availability(new.node.unwrap(), Pause);
    stage.plan();

    assert_eq!(stage.in_flight(), [new.id]);
    stage.sim.heal();
}

/// The node came back with its replacement in flight, one more than the parallelism allows.
#[test]
fn node_that_left_with_replacement_in_flight_waits_for_its_turn() {
    let mut stage = Stage::new(3);
    let agent = stage.create(0, global);
    stage.update(agent);
    let node = stage.await_task(is_preparing).node.unwrap();
    stage.down(node);
    let next = stage.await_task(|view, task| task.node != Some(node) && is_taking_over(view, task));

    stage.up(node);
    stage.plan();

    assert_eq!(stage.in_flight(), [next.id]);
    stage.sim.heal();
}

/// The slot no longer counted, and a second one lost its serving task.
#[test]
fn replacement_on_drained_node_counts_for_parallelism() {
    let mut stage = Stage::new(2);
    let web = stage.create(6, |_| {});
    stage.update(web);
    let new = stage.await_task(is_taking_over);
    let node = new.node.unwrap();
    let mut others = stage.wanted().into_iter().filter(|task| task.slot != new.slot);
    assert!(others.any(|task| task.node == new.node), "the drain needs other work");

    stage.set_availability(node, Drain);
    stage.intercept(new.id);

    assert_eq!(stage.in_flight(), [new.id]);
    stage.sim.heal();
}

/// The parallelism rule counted the replacement, although a drained node has no slot.
#[test]
fn global_update_skips_node_drained_before_old_task_stops() {
    let mut stage = Stage::new(3);
    let agent = stage.create(0, global);
    stage.update(agent);
    let new = stage
        .await_task(|view, task| is_preparing(view, task) && task.status.state == TaskState::Ready);

    drain_and_await_next_node(stage, &new);
}

/// The same mistake of that rule, with the drain a moment later.
#[test]
fn global_update_skips_node_drained_after_old_task_stops() {
    let mut stage = Stage::new(3);
    let agent = stage.create(0, global);
    stage.update(agent);
    let new = stage.await_task(is_taking_over);

    drain_and_await_next_node(stage, &new);
}

/// The order to stop `new` is lost until another node's old task has been told to stop.
fn drain_and_await_next_node(mut stage: Stage, new: &Task) {
    stage.set_availability(new.node.unwrap(), Drain);
    stage.blocked = Some(new.id);
    stage.await_task(|view, task| task.node != new.node && is_taking_over(view, task));

    assert!(is_taking_over(&stage.view(), &stage.task(new.id)));
    stage.sim.heal();
}

/// Nothing woke the planner, and the update stayed open until the next full pass.
#[test]
fn update_completes_when_new_task_loses_the_only_node() {
    let mut stage = Stage::new(1);
    // The update must still be open when the drained task stops waiting for its successor.
    let web =
        stage.create(1, |spec| spec.update.as_mut().unwrap().monitor = Duration::from_secs(20));
    stage.update(web);
    let new = stage.await_task(runs_new_spec);

    stage.set_availability(new.node.unwrap(), Drain);
    stage.await_task(|view, task| is_taking_over(view, task) && task.node.is_none());
    assert_eq!(stage.update_state(web), Some(UpdateState::Updating));
    stage.sim.settle();

    assert_eq!(stage.update_state(web), Some(UpdateState::Completed));
    stage.sim.heal();
}

/// The replacement started first, and the returning node brought a second wanted task.
#[test]
fn task_on_lost_node_is_replaced_stop_first() {
    let mut stage = Stage::new(2);
    let web = stage.create(1, |_| {});
    let old = stage.wanted().remove(0);
    stage.down(old.node.unwrap());
    stage.update(web);
    let new = stage.await_task(|_, task| task.id != old.id && task.desired == TaskState::Running);

    stage.up(old.node.unwrap());

    assert_eq!(stage.wanted(), [new]);
    stage.sim.heal();
}

/// A task that may run only once ran twice.
#[test]
fn once_only_task_is_not_repeated_when_lost_node_returns() {
    let mut stage = Stage::new(2);
    let web = stage.create(1, |spec| spec.task.restart.condition = RestartCondition::None);
    let node = stage.wanted()[0].node.unwrap();
    stage.down(node);
    stage.update(web);
    let new = stage.await_task(runs_new_spec);

    stage.up(node);
    stage.sim.heal();

    // It has got its verdict meanwhile, and nothing else.
    let verdict = TaskVerdict::Healthy { at: new.ran_at.after(defaults::UPDATE_MONITOR) };
    assert_eq!(stage.wanted(), [Arc::new(Task { verdict, ..Task::clone(&new) })]);
}

/// The late report made the slot's replacement look like a restart, and the next slot began at once.
#[test]
fn late_failure_report_from_lost_node_keeps_slot_busy() {
    let mut stage = Stage::new(3);
    let web = stage.create(2, |_| {});
    let lost = stage.await_task(|_, task| task.slot == 1);
    stage.down(lost.node.unwrap());
    let old = stage.await_task(|_, task| {
        task.slot == 1 && task.id != lost.id && task.status.state == TaskState::Running
    });
    stage.pass(60);
    stage.update(web);
    let new = stage.await_task(|view, task| task.slot == 1 && is_taking_over(view, task));
    stage.report(old.id, TaskState::Shutdown);

    stage.pass(1);
    stage.up(lost.node.unwrap());
    stage.report(lost.id, TaskState::Failed);
    stage.plan();

    assert_eq!(stage.in_flight(), [new.id]);
    stage.sim.heal();
}

/// The returning node began a new update, whose failure rolled all nodes back.
#[test]
fn failure_on_node_that_missed_global_update_does_not_undo_it() {
    let mut stage = Stage::new(3);
    let agent = stage.create(0, |spec| {
        global(spec);
        spec.update.as_mut().unwrap().failure_action = FailureAction::Rollback;
    });
    let node = stage.nodes()[0];
    stage.down(node);
    stage.update(agent);
    stage.run_until(|stage| stage.update_state(agent).filter(|it| *it == UpdateState::Completed));

    stage.up(node);
    let new = stage.await_task(is_preparing);
    stage.report(new.id, TaskState::Failed);
    stage.sim.heal();

    assert_eq!(stage.update_state(agent), Some(UpdateState::Completed));
    assert!(stage.wanted().iter().all(|task| runs_new_spec(&stage.view(), task)));
}

/// The final check expected a task on that node.
#[test]
fn node_that_joins_paused_gets_no_global_task() {
    let mut stage = Stage::new(2);
    stage.create(0, global);
    let mut node = stage.sim.cluster.fresh(2);
    node.spec.availability = Pause;
    let id = node.id;

    stage.apply(Change::CreateNode(Box::new(node)));
    stage.up(id);
    stage.sim.settle();

    assert_eq!(stage.view().tasks_on_node(&id).count(), 0);
    end::check(&stage.sim.cluster);
}

/// The rule that limits concurrent moves counted such a task twice.
#[test]
fn task_that_moves_again_counts_as_one_move() {
    let mut stage = Stage::of("seed 0 nodes 3 steps 0 even");
    let nodes = stage.nodes();
    stage.set_availability(nodes[1], Pause);
    stage.set_availability(nodes[2], Pause);
    // A service moves one task at a time, and it takes two moves to reach the limit.
    stage.create(6, |_| {});
    stage.create(6, |_| {});
    stage.set_availability(nodes[1], Active);
    stage.sim.settle();

    stage.set_availability(nodes[2], Active);
    stage.await_task(|view, task| {
        let old = task.replaces.and_then(|old| view.task(&old));
        let is_at_limit = view.tasks().filter(|it| is_in_flight(it)).count() == 2;
        is_at_limit && is_in_flight(task) && task.is_move && old.is_some_and(|old| old.is_move)
    });

    stage.sim.heal();
}
