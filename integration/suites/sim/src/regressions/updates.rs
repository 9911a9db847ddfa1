//! Updates that meet a failed task, a scale-down or a wrong clock.

use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateOrder};
use swarm_types::{Change, Reason, TaskState};

use super::{Stage, is_preparing, is_taking_over, predecessors, runs_new_spec};

fn start_first(spec: &mut ServiceSpec) {
    spec.update.as_mut().unwrap().order = UpdateOrder::StartFirst;
}

fn stop_first(spec: &mut ServiceSpec) {
    spec.update.as_mut().unwrap().order = UpdateOrder::StopFirst;
}

fn two_at_once(spec: &mut ServiceSpec) {
    spec.update.as_mut().unwrap().parallelism = 2;
}

/// The next replacement referred to the task that the same plan deleted, and was refused.
#[test]
fn update_continues_when_newest_task_of_slot_is_deleted() {
    let mut stage = Stage::new(2);
    let web = stage.create(1, start_first);
    stage.update(web);
    let new = stage.await_task(is_preparing);

    let reason = Reason::ScaledDown;
    stage.apply(Change::SetDesired { task: new.id, desired: TaskState::Remove, reason });
    stage.report(new.id, TaskState::Shutdown);
    stage.plan();

    assert!(stage.view().task(&new.id).is_none());
    assert_eq!(stage.in_flight().len(), 1);
    stage.sim.heal();
}

/// The update began in another slot while the busy one was being removed, and a slot could lose only
/// one of its two tasks.
#[test]
fn lost_removal_of_busy_slot_keeps_slot_whole_and_parallelism() {
    let mut stage = Stage::new(3);
    let web = stage.create(3, |_| {});
    stage.update(web);
    let new = stage.await_task(is_preparing);

    stage.edit(web, |spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    stage.intercept(new.id);

    assert_eq!(stage.in_flight(), [new.id]);
    assert!(is_preparing(&stage.view(), &stage.task(new.id)), "the old task is removed alone");
    stage.sim.heal();
}

/// The final check demanded that the newest task of each slot runs.
#[test]
fn old_task_stays_when_paused_update_withdraws_its_replacement() {
    let mut stage = Stage::new(2);
    let web = stage.create(2, |spec| {
        start_first(spec);
        two_at_once(spec);
    });
    let before = stage.wanted();
    stage.update(web);
    let failing = stage.await_task(is_preparing);

    stage.report(failing.id, TaskState::Rejected);
    stage.await_task(|_, task| task.desired_reason == Some(Reason::Paused));
    stage.sim.heal();

    assert_eq!(stage.wanted(), before);
}

/// The withdrawn task hid that the slot had used all its attempts.
#[test]
fn withdrawn_replacement_gives_slot_no_extra_attempt() {
    let mut stage = Stage::new(2);
    let web = stage.create(2, |spec| {
        two_at_once(spec);
        spec.task.restart.max_attempts = 1;
    });
    let first = stage.await_task(|_, task| task.slot == 1);
    stage.report(first.id, TaskState::Failed);
    stage.sim.settle();
    let last = stage.await_task(|_, task| task.slot == 1 && task.wanted());
    stage.update(web);
    let failing = stage.await_task(|view, task| task.slot == 2 && is_preparing(view, task));
    stage.report(failing.id, TaskState::Rejected);
    stage.await_task(|_, task| task.slot == 1 && task.desired_reason == Some(Reason::Paused));

    stage.report(last.id, TaskState::Failed);
    stage.sim.heal();

    assert!(stage.wanted().iter().all(|task| task.slot == 2));
}

/// The failed task had run last, so its successor counted as a restart, and a second slot went down.
#[test]
fn slot_is_busy_although_an_earlier_replacement_failed_in_it() {
    let mut stage = Stage::new(2);
    let web = stage.create(2, start_first);
    stage.update(web);
    let failed = stage.await_task(runs_new_spec);
    let old = predecessors(&stage.view(), &failed).next().unwrap().id;
    stage.report(failed.id, TaskState::Failed);
    stage.sim.settle();
    assert!(stage.task(old).wanted(), "the old task must outlive its replacement");

    stage.edit(web, |spec| {
        stop_first(spec);
        spec.task.force_update += 1;
    });
    let new = stage.await_task(|view, task| task.slot == failed.slot && is_taking_over(view, task));
    stage.report(old, TaskState::Shutdown);
    stage.plan();

    assert_eq!(stage.in_flight(), [new.id]);
    stage.sim.heal();
}

/// The old task stopped at once, although its replacement had no container yet.
#[test]
fn old_task_serves_when_order_changes_during_preparation() {
    let mut stage = Stage::new(2);
    let web = stage.create(1, start_first);
    stage.update(web);
    let new = stage.await_task(|view, task| {
        let is_started = task.desired == TaskState::Running;
        is_preparing(view, task) && is_started && task.status.state < TaskState::Ready
    });

    stage.edit(web, stop_first);
    stage.plan();

    assert!(is_preparing(&stage.view(), &stage.task(new.id)));
    stage.sim.heal();
}

/// The update seemed to have begun before an earlier one, and counted that one's task as its own.
#[test]
fn update_started_by_slow_clock_ignores_tasks_of_earlier_update() {
    let mut stage = Stage::new(2);
    let web = stage.create(1, |_| {});
    let slow_clock = stage.sim.cluster.now;
    stage.pass(7200);
    stage.update(web);
    let failing = stage.await_task(is_preparing);
    stage.pass(1);
    stage.report(failing.id, TaskState::Rejected);
    stage.sim.settle();
    assert_eq!(stage.update_state(web), Some(UpdateState::Paused));

    stage.sim.cluster.now = slow_clock;
    stage.sim.begin_again();
    stage.update(web);
    stage.edit(web, |spec| spec.task = failing.spec().clone());
    stage.run_until(|stage| stage.update_state(web).filter(|it| *it == UpdateState::Updating));
    // Only the start of the update is under the slow clock.
    stage.pass(7260);

    stage.await_task(runs_new_spec);
    stage.sim.heal();
    assert_eq!(stage.update_state(web), Some(UpdateState::Completed));
}

/// The stopped task shared its reservation with its successor, and the node was overbooked.
#[test]
fn task_that_reports_its_start_after_its_stop_keeps_its_reservation() {
    // Two such tasks fit on the node.
    let reserve =
        |spec: &mut ServiceSpec| spec.task.resources.reservations.nano_cpus = 1_500_000_000;
    let mut stage = Stage::new(1);
    let web = stage.create(1, reserve);
    let other = stage.create(0, reserve);
    stage.report(stage.wanted()[0].id, TaskState::Failed);
    let silent = stage
        .await_task(|view, task| is_taking_over(view, task) && task.desired == TaskState::Running);
    stage.update(web);
    stage.plan();
    let new = stage.wanted()[0].id;
    stage.report(new, TaskState::Ready);
    stage.pass(61);
    stage.plan();
    assert_eq!(stage.task(new).desired, TaskState::Running, "it must start beside the silent task");

    stage.edit(other, |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
    stage.plan();
    stage.report(silent.id, TaskState::Running);

    assert_eq!(stage.view().unassigned().count(), 1);
    stage.sim.heal();
}
