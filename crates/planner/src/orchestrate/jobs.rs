//! Jobs: services whose tasks should complete.
//!
//! Each update of a job starts a new run with new tasks. A job with a schedule also runs when it is
//! due. Tasks of earlier runs are stopped and stay as history. Within a run, a slot is finished
//! when its task has completed. A spec that changes without a new run starts no task.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_types::object::job::RunOutcome;
use swarm_types::{NodeId, Reason, Task, TaskState};

use super::desired::DesiredService;
use super::job_status::{self, Next, Run};
use super::replicated::free_numbers;
use super::serve::{Slots, serve};
use super::stopping::{remove, stop};
use crate::facts::mounts::concurrency;
use crate::facts::slots::eligibility::Eligibility;
use crate::facts::slots::{Slot, nodes, restart, slots};
use crate::plan::builder::{PlanBuilder, decided_service};

/// Plans a job that needs `total` completed tasks, and runs at most `at_once` of them in parallel.
pub(super) fn replicated(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    at_once: u64,
    total: u64,
    tasks: &[Arc<Task>],
) {
    let slots = slots(tasks).into_iter().filter(|slot| slot.number <= total);
    let (stay, rest): (Vec<_>, Vec<_>) = slots.partition(|slot| is_tried(desired, slot));
    let mut rest: BTreeMap<u64, Slot<'_>> = rest.into_iter().map(|it| (it.number, it)).collect();
    let running = stay.iter().filter(|slot| runs(builder, desired, slot)).count();
    let at_once = usize::try_from(concurrency_of_run(desired, at_once)).unwrap_or(usize::MAX);
    let total = usize::try_from(total).unwrap_or(usize::MAX);
    let left = total.saturating_sub(stay.len());
    let mut run = run(desired, &stay, running + left == 0);
    // A task on a node that is down is about to be replaced, or may still complete.
    if run.running_since.is_some() {
        run.outcome = None;
    }
    if !goes_on(builder, desired, run, tasks) {
        return;
    }
    let numbers = free_numbers(&stay, at_once.saturating_sub(running).min(left)).into_iter();
    let fill: Vec<_> = numbers.map(|it| rest.remove(&it).unwrap_or(Slot::new(it))).collect();
    serve(builder, desired, Slots { stay: &stay, fill: &fill, apart: &[], exchange: true });
}

/// `at_once`, or less if the run has begun with the previous spec. Admission has checked the writers of each
/// spec only for its own number of tasks.
fn concurrency_of_run(desired: &DesiredService<'_>, at_once: u64) -> u64 {
    let Some(previous) = desired.service.rollback_target() else { return at_once };
    if previous.spec_version != desired.template.spec_version {
        return at_once;
    }
    concurrency(&previous.spec).map_or(at_once, |limit| limit.min(at_once))
}

/// Plans a job that needs one completed task on each suitable node. With `only`, plans only that
/// node.
pub(super) fn global(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    only: Option<NodeId>,
    tasks: &[Arc<Task>],
) {
    let view = builder.view;
    let mut slots = nodes(tasks);
    let all = view.nodes().map(|node| node.id).filter(|node| only.is_none_or(|it| it == *node));
    for node in all {
        slots.entry(node).or_insert_with(|| Slot::on(node));
    }
    builder.examined += slots.len();
    let mut stay = vec![];
    let mut fill = vec![];
    let mut leave = vec![];
    let mut gone = vec![];
    let mut is_over = true;
    let mut is_interrupted = false;
    for (node, slot) in slots {
        is_over &= !runs(builder, desired, &slot);
        let standing = desired.standing(view.node(&node).map(|it| &**it));
        // No other node can do the work of this one.
        let stopped = cut_off(desired, &slot);
        is_interrupted |= stopped.is_some() && standing != Eligibility::Unfit;
        let may_retry = |it: &Task| restart::allowed(it, &slot.tasks, builder.now, false);
        match standing {
            Eligibility::Serves if stopped.is_some_and(may_retry) => fill.push(slot),
            Eligibility::Serves if is_tried(desired, &slot) => stay.push(slot),
            Eligibility::Serves if is_too_new(builder, desired, node) => {}
            Eligibility::Serves => fill.push(slot),
            Eligibility::Paused => {}
            Eligibility::Unfit | Eligibility::Out => leave.push((node, slot)),
            Eligibility::Gone => gone.push(slot),
        }
    }
    let mut run = run(desired, &stay, is_over && fill.is_empty());
    is_interrupted |= stays_interrupted(desired, &stay);
    if is_interrupted && run.is_idle && run.outcome != Some(RunOutcome::Failed) {
        run.outcome = Some(RunOutcome::Interrupted);
    }
    if !goes_on(builder, desired, run, tasks) {
        return;
    }
    for (node, slot) in leave {
        for task in slot.wanted().filter(|it| !it.status.state.is_terminal()) {
            let expect = vec![builder.unchanged(node)];
            stop(builder, task, Reason::NodeInvalid, expect);
        }
    }
    for task in gone.iter().flat_map(|slot| &slot.tasks) {
        remove(builder, task, Reason::NodeInvalid, decided_service(desired.service).into());
    }
    serve(builder, desired, Slots { stay: &stay, fill: &fill, apart: &[], exchange: true });
}

/// Whether the node has joined after a scheduled run was due. Such a run doesn't use it.
fn is_too_new(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>, node: NodeId) -> bool {
    let Some(job) = desired.service.job else { return false };
    desired.service.waits_for_schedule()
        && builder.view.node(&node).is_some_and(|node| node.meta.created_at > job.last_execution)
}

/// Whether the run was interrupted, and none of the `slots` has retried a task that was cut off. The tasks of a
/// removed node are gone, but its work is still not done.
fn stays_interrupted(desired: &DesiredService<'_>, slots: &[Slot<'_>]) -> bool {
    if desired.service.job.and_then(|job| job.outcome()) != Some(RunOutcome::Interrupted) {
        return false;
    }
    let mut tasks = slots.iter().flat_map(|slot| &slot.tasks);
    !tasks.any(|task| task.job_iteration == desired.iteration() && restart::was_cut_off(task))
}

/// The state of the present run. `slots` are those that have a task of it.
fn run(desired: &DesiredService<'_>, slots: &[Slot<'_>], is_idle: bool) -> Run {
    let is_of_run = |task: &Task| task.job_iteration == desired.iteration();
    let is_complete = |task: &Task| is_of_run(task) && task.status.state == TaskState::Complete;
    let open: Vec<_> =
        slots.iter().filter(|it| !it.tasks.iter().any(|it| is_complete(it))).collect();
    let running = open.iter().filter(|slot| slot.wanted().any(is_of_run));
    let running = running.flat_map(|slot| &slot.tasks).filter(|task| is_of_run(task));
    let outcome = if open.is_empty() {
        RunOutcome::Succeeded
    } else if open.iter().all(|slot| cut_off(desired, slot).is_some()) {
        RunOutcome::Interrupted
    } else {
        RunOutcome::Failed
    };
    Run {
        is_idle,
        outcome: (is_idle && !slots.is_empty()).then_some(outcome),
        running_since: running.map(|task| task.meta.created_at).min(),
    }
}

/// Updates the status of the job, and stops the tasks that must not run. Returns true if the slots
/// of the run should be planned.
fn goes_on(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    run: Run,
    tasks: &[Arc<Task>],
) -> bool {
    let next = job_status::decide(builder, desired.service, run);
    if next == Next::Wait {
        return false;
    }
    stop_earlier(builder, desired, tasks);
    if next == Next::Stop {
        for task in tasks.iter().filter(|it| it.wanted() && it.status.state != TaskState::Complete)
        {
            stop(builder, task, Reason::RunTimedOut, decided_service(desired.service).into());
        }
        // Completes a rollback.
        serve(builder, desired, Slots { stay: &[], fill: &[], apart: &[], exchange: true });
    }
    next == Next::Continue
}

/// True if the slot has a task of the present run. A task that was stopped before it ran does not
/// count.
fn is_tried(desired: &DesiredService<'_>, slot: &Slot<'_>) -> bool {
    let mut of_run = slot.tasks.iter().filter(|task| task.job_iteration == desired.iteration());
    of_run.any(|task| !restart::was_cancelled(task))
}

/// The last task of the present run, if it was stopped or interrupted and the slot's work is not done.
fn cut_off<'t>(desired: &DesiredService<'_>, slot: &Slot<'t>) -> Option<&'t Task> {
    let of_run = || slot.tasks.iter().copied().filter(|it| it.job_iteration == desired.iteration());
    if of_run().any(|task| task.wanted() || task.status.state == TaskState::Complete) {
        return None;
    }
    of_run().rfind(|task| !restart::was_cancelled(task)).filter(|last| !last.ended_by_itself())
}

/// True if a task of the present run has not ended, and its node is up.
fn runs(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>, slot: &Slot<'_>) -> bool {
    let of_run = slot.wanted().filter(|task| task.job_iteration == desired.iteration());
    let mut left = of_run.filter(|task| task.status.state != TaskState::Complete);
    left.any(|task| task.node.is_none_or(|node| !builder.is_down(node)))
}

/// Stops the tasks of earlier runs, and tasks that never found a node because of a wrong spec.
fn stop_earlier(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, tasks: &[Arc<Task>]) {
    let is_corrected = |task: &Task| {
        let is_outdated = task.spec_version() != desired.service.meta.spec_version;
        task.status.state < TaskState::Assigned && is_outdated
    };
    let earlier =
        tasks.iter().filter(|it| it.job_iteration != desired.iteration() || is_corrected(it));
    for task in earlier.filter(|task| task.wanted() && !task.status.state.is_terminal()) {
        stop(builder, task, Reason::RunAgain, decided_service(desired.service).into());
    }
}
