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
use super::serve::{Slots, complete_rollback, serve};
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
    // These slots have a task of the current run.
    let mut tried = Vec::new();
    // These slots have only history, such as tasks of earlier runs.
    let mut untried = BTreeMap::new();
    for slot in slots(tasks).into_iter().filter(|slot| slot.number <= total) {
        if is_tried(desired, &slot) {
            tried.push(slot);
        } else {
            untried.insert(slot.number, slot);
        }
    }
    let running = tried.iter().filter(|slot| runs(builder, desired, slot)).count();
    let yet_to_start = usize::try_from(total).unwrap_or(usize::MAX).saturating_sub(tried.len());
    let mut run = run(desired, &tried, running == 0 && yet_to_start == 0);
    // Even an idle run can have a task on a node that is down. It is about to be replaced, or may still
    // complete, so the run has no result yet.
    if run.running_since.is_some() {
        run.outcome = None;
    }
    if !goes_on(builder, desired, run, tasks) {
        return;
    }
    let max_running = usize::try_from(concurrency_of_run(desired, at_once)).unwrap_or(usize::MAX);
    let starting_now = max_running.saturating_sub(running).min(yet_to_start);
    let mut fill = Vec::new();
    for number in free_numbers(&tried, starting_now) {
        fill.push(untried.remove(&number).unwrap_or(Slot::new(number)));
    }
    serve(builder, desired, Slots { stay: &tried, fill: &fill, apart: &[], exchange: true });
}

/// Number of tasks that the run may have in parallel: `at_once`, or the previous spec's limit if the run
/// continues with that spec and its limit is lower. That spec's volumes were checked for concurrent writers
/// only up to its own limit.
fn concurrency_of_run(desired: &DesiredService<'_>, at_once: u64) -> u64 {
    let Some(previous) = desired.service.rollback_target() else { return at_once };
    // New tasks get the current spec.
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
    let mut slots = nodes(tasks);
    for node in builder.view.nodes() {
        if only.is_none_or(|only| only == node.id) {
            slots.entry(node.id).or_insert_with(|| Slot::on(node.id));
        }
    }
    builder.examined += slots.len();
    let GlobalSlots { stay, fill, excluded, removed, has_running_task, has_cut_off_task } =
        GlobalSlots::sort(builder, desired, slots);
    let mut run = run(desired, &stay, !has_running_task && fill.is_empty());
    // A drain or an outage has cut a task off, and no other node can do that node's work. A real failure on
    // another node takes priority.
    let is_interrupted = has_cut_off_task || stays_interrupted(desired, &stay);
    if is_interrupted && run.is_idle && run.outcome != Some(RunOutcome::Failed) {
        run.outcome = Some(RunOutcome::Interrupted);
    }
    if !goes_on(builder, desired, run, tasks) {
        return;
    }
    for (node, slot) in excluded {
        for task in slot.wanted().filter(|task| !task.status.state.is_terminal()) {
            let expect = vec![builder.unchanged(node)];
            stop(builder, task, Reason::NodeInvalid, expect);
        }
    }
    for task in removed.iter().flat_map(|slot| &slot.tasks) {
        remove(builder, task, Reason::NodeInvalid, decided_service(desired.service).into());
    }
    serve(builder, desired, Slots { stay: &stay, fill: &fill, apart: &[], exchange: true });
}

/// The slots of a global job, by what happens to them.
#[derive(Default)]
struct GlobalSlots<'t> {
    /// Slots that have a task of the present run.
    stay: Vec<Slot<'t>>,
    /// Slots that need a task.
    fill: Vec<Slot<'t>>,
    /// Slots on nodes that are drained or don't suit the job.
    excluded: Vec<(NodeId, Slot<'t>)>,
    /// Slots on nodes that were removed from the cluster.
    removed: Vec<Slot<'t>>,
    /// A task of the present run has yet to end, on a node that is up.
    has_running_task: bool,
    /// A task was [cut off](cut_off), other than on a node that no longer suits the job.
    has_cut_off_task: bool,
}

impl<'t> GlobalSlots<'t> {
    /// Sorts the slots by the eligibility of their nodes. Those on paused nodes are left out.
    fn sort(
        builder: &PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        slots: impl IntoIterator<Item = (NodeId, Slot<'t>)>,
    ) -> Self {
        let mut sorted = Self::default();
        for (node, slot) in slots {
            let standing = desired.standing(builder.view.node(&node).map(|node| &**node));
            let cut_off_task = cut_off(desired, &slot);
            sorted.has_running_task |= runs(builder, desired, &slot);
            // A node that no longer suits the job owes it no work.
            sorted.has_cut_off_task |= cut_off_task.is_some() && standing != Eligibility::Unfit;
            let may_retry = |task: &Task| restart::allowed(task, &slot.tasks, builder.now, false);
            match standing {
                // The node is back after a drain or an outage.
                Eligibility::Serves if cut_off_task.is_some_and(may_retry) => {
                    sorted.fill.push(slot)
                }
                Eligibility::Serves if is_tried(desired, &slot) => sorted.stay.push(slot),
                // The node has joined after this scheduled run began, so it waits for the next one.
                Eligibility::Serves if is_too_new(builder, desired, node) => {}
                Eligibility::Serves => sorted.fill.push(slot),
                Eligibility::Paused => {}
                Eligibility::Unfit | Eligibility::Out => sorted.excluded.push((node, slot)),
                Eligibility::Gone => sorted.removed.push(slot),
            }
        }
        sorted
    }
}

/// Whether the node has joined after a scheduled run was due. Such a run doesn't use it.
fn is_too_new(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>, node: NodeId) -> bool {
    let Some(job) = desired.service.job else { return false };
    desired.service.waits_for_schedule()
        && builder.view.node(&node).is_some_and(|node| node.meta.created_at > job.last_execution)
}

/// Whether a run that is recorded as interrupted must stay so, although no task shows the interruption any
/// more. That happens when the node is removed: its tasks are deleted, but its work is still not done.
fn stays_interrupted(desired: &DesiredService<'_>, slots: &[Slot<'_>]) -> bool {
    if desired.service.job.and_then(|job| job.outcome()) != Some(RunOutcome::Interrupted) {
        return false;
    }
    // If one of the `slots` has a task that was cut off, its node has returned, and that slot decides.
    let mut tasks = slots.iter().flat_map(|slot| &slot.tasks);
    !tasks.any(|task| task.job_iteration == desired.iteration() && restart::was_cut_off(task))
}

/// The state of the present run. `slots` are those that have a task of it; `is_idle` is [`Run::is_idle`].
fn run(desired: &DesiredService<'_>, slots: &[Slot<'_>], is_idle: bool) -> Run {
    let is_of_run = |task: &Task| task.job_iteration == desired.iteration();
    let is_finished = |slot: &Slot<'_>| {
        slot.tasks.iter().any(|task| is_of_run(task) && task.status.state == TaskState::Complete)
    };
    let unfinished: Vec<_> = slots.iter().filter(|slot| !is_finished(slot)).collect();
    // A run has no result while tasks still run or have yet to start, or if no slot has a task of it.
    let outcome = if !is_idle || slots.is_empty() {
        None
    } else if unfinished.is_empty() {
        Some(RunOutcome::Succeeded)
    } else if unfinished.iter().all(|slot| cut_off(desired, slot).is_some()) {
        Some(RunOutcome::Interrupted)
    } else {
        Some(RunOutcome::Failed)
    };
    // A retry doesn't restart the timeout, so the slot's earlier attempts count too.
    let running_slots = unfinished.iter().filter(|slot| slot.wanted().any(is_of_run));
    let attempts = running_slots.flat_map(|slot| &slot.tasks).filter(|task| is_of_run(task));
    let running_since = attempts.map(|task| task.meta.created_at).min();
    Run { is_idle, outcome, running_since }
}

/// Updates the status of the job, and stops the tasks that must not run. Returns true if the slots
/// of the run should be planned.
fn goes_on(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    run: Run,
    tasks: &[Arc<Task>],
) -> bool {
    match job_status::decide(builder, desired.service, run) {
        Next::Wait => false,
        Next::Continue => {
            stop_earlier(builder, desired, tasks);
            true
        }
        Next::Stop => {
            stop_earlier(builder, desired, tasks);
            stop_timed_out(builder, desired, tasks);
            complete_rollback(builder, desired);
            false
        }
    }
}

/// Stops the unfinished tasks of a run that has timed out.
fn stop_timed_out(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    tasks: &[Arc<Task>],
) {
    for task in tasks {
        if task.wanted() && task.status.state != TaskState::Complete {
            stop(builder, task, Reason::RunTimedOut, decided_service(desired.service).into());
        }
    }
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
    // A task that was stopped before it ran is no attempt.
    let last_attempt = of_run().rfind(|task| !restart::was_cancelled(task))?;
    if last_attempt.ended_by_itself() { None } else { Some(last_attempt) }
}

/// True if a task of the present run has not ended, and its node is up.
fn runs(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>, slot: &Slot<'_>) -> bool {
    let of_run = slot.wanted().filter(|task| task.job_iteration == desired.iteration());
    let mut unfinished = of_run.filter(|task| task.status.state != TaskState::Complete);
    unfinished.any(|task| task.node.is_none_or(|node| !builder.is_down(node)))
}

/// Stops the tasks of earlier runs, and those that still wait for a node with an outdated spec. The current
/// spec may have corrected their placement.
fn stop_earlier(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, tasks: &[Arc<Task>]) {
    for task in tasks.iter().filter(|task| task.wanted() && !task.status.state.is_terminal()) {
        let is_of_earlier_run = task.job_iteration != desired.iteration();
        let is_unplaced = task.status.state < TaskState::Assigned;
        let is_outdated = task.spec_version() != desired.service.meta.spec_version;
        if is_of_earlier_run || (is_unplaced && is_outdated) {
            stop(builder, task, Reason::RunAgain, decided_service(desired.service).into());
        }
    }
}
