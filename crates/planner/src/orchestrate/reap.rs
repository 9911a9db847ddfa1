//! The task reaper: deletes ended tasks.
//!
//! A task is deleted if it should be removed and has no process, or if its slot exceeds the history
//! limit. The newest task of a slot always stays, because it shows whether the slot may get a new
//! one.
//!
//! The end of an assigned task can only be reported by its own node, unless that node has been down
//! for [`ORPHAN_AFTER`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_types::object::node::NodeState;
use swarm_types::{Change, ClusterTime, Reason, Task, TaskId, TaskState, defaults};

use crate::allocate::yields_address;
use crate::facts::slots::slots;
use crate::orchestrate::ended_tasks::{drop_changes, end, is_over};
use crate::orchestrate::retained_by_update;
use crate::plan::builder::PlanBuilder;
use crate::plan::fencing::fenced_at;

/// How long a node must be down before its tasks count as ended.
const ORPHAN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Deletes tasks of one service, starting with the oldest of each slot, and ends those on nodes that have been
/// down for too long. Removes the deleted ones from `tasks`, so that later stages ignore them.
pub(crate) fn service(builder: &mut PlanBuilder<'_>, tasks: &mut Vec<Arc<Task>>) {
    tasks.iter().for_each(|task| orphan_when_due(builder, task));
    let mut dropped = BTreeSet::new();
    let service = tasks.first().and_then(|task| builder.view.service(&task.service()?).cloned());
    for slot in slots(tasks) {
        let slot_tasks = slot.tasks.as_slice();
        // Skip most slots quickly: a single task that should run cannot be deleted.
        if let [only] = slot_tasks
            && only.wanted()
        {
            continue;
        }
        let needed_by_update = match &service {
            Some(service) => retained_by_update(service, slot_tasks),
            None => [None; 3],
        };
        dropped.extend(reap_slot(builder, slot_tasks, needed_by_update));
        // Keep the newest task in the list even when this plan removes it: its replacement refers
        // to it, so the slot waits for the next plan.
        if let Some(newest) = slot.newest() {
            dropped.remove(&newest.id);
        }
    }
    tasks.retain(|task| !dropped.contains(&task.id));
}

/// Deletes a task without a service, or with a removed one. An attachment is deleted as soon as it
/// has ended, without history, because its container belongs to another program.
pub(crate) fn loose(builder: &mut PlanBuilder<'_>, task: &Task) {
    orphan_when_due(builder, task);
    let is_ended_attachment = task.service().is_none() && task.status.state.is_terminal();
    // An orphaned task was given up on a node that is down, and no slot needs it as history.
    if is_removable(task) || is_ended_attachment || task.status.state == TaskState::Orphaned {
        drop_task(builder, task, Reason::Removable);
    }
}

/// Calls [`orphan`], and requests a plan of the task's service for the time that it returns.
fn orphan_when_due(builder: &mut PlanBuilder<'_>, task: &Task) {
    let wake = orphan(builder, task);
    if let (Some(at), Some(service)) = (wake, task.service()) {
        builder.wake(service, at);
    }
}

/// Ends a task whose node has been down for too long, or whose fixed address is needed elsewhere. If the node
/// is down and neither applies, returns when it will have been down for too long; otherwise `None`. Every
/// change of the node by a manager or user restarts that wait.
fn orphan(builder: &mut PlanBuilder<'_>, task: &Task) -> Option<ClusterTime> {
    if !task.may_run() {
        return None;
    }
    let node = builder.view.node(&task.node?)?;
    if node.status.state != NodeState::Down {
        return None;
    }
    let due = node.meta.updated_at.after(ORPHAN_AFTER);
    let message = if due <= builder.now {
        "the node was down for 24 hours"
    } else if yields_address(builder.view, task, node.id) {
        "the node is down, and the next task needs the fixed address"
    } else {
        return Some(due);
    };
    // An operation on a volume stops the task in this plan. That change marks the task again.
    if builder.touched(task.id) {
        return None;
    }
    let end =
        Change::EndTask { task: task.id, state: TaskState::Orphaned, message: message.to_owned() };
    let still_down = builder.unchanged(node.id);
    builder.decide_on(task, Reason::Orphaned, vec![still_down], vec![end]);
    None
}

fn is_removable(task: &Task) -> bool {
    task.desired == TaskState::Remove && is_over(task)
}

/// Deletes the slot's removable tasks and its surplus history, and returns their ids. Also ends stopped tasks
/// that never got a node.
fn reap_slot(
    builder: &mut PlanBuilder<'_>,
    slot: &[&Task],
    needed_by_update: [Option<TaskId>; 3],
) -> Vec<TaskId> {
    let mut dropped = Vec::new();
    let (removable, others): (Vec<&Task>, Vec<&Task>) =
        slot.iter().partition(|task| is_removable(task));
    for task in removable {
        dropped.extend(drop_task(builder, task, Reason::Removable));
    }
    for task in surplus(builder, &others) {
        if !needed_by_update.contains(&Some(task.id)) {
            dropped.extend(drop_task(builder, task, Reason::History));
        }
    }
    for task in others.iter().filter(|task| !dropped.contains(&task.id)) {
        end_unassigned(builder, task);
    }
    dropped
}

/// Tasks beyond the history limit, oldest first. The newest one is kept, because it shows whether a
/// job has completed.
fn surplus<'t>(builder: &PlanBuilder<'_>, slot: &[&'t Task]) -> Vec<&'t Task> {
    let Some((newest, older)) = slot.split_last() else { return Vec::new() };
    let Some(limit) = history_limit(builder) else { return Vec::new() };
    // A completed task of a job stays wanted, and becomes history when the job runs again.
    let is_history = |task: &Task| !task.wanted() || task.job_iteration < newest.job_iteration;
    let deletable = older.iter().copied().filter(|task| is_over(task) && is_history(task));
    let excess = slot.len().saturating_sub(limit);
    deletable.take(excess).collect()
}

/// Number of tasks to keep for each slot, including the running one; `None` keeps all.
fn history_limit(builder: &PlanBuilder<'_>) -> Option<usize> {
    let limit = match builder.view.cluster() {
        Some(cluster) => cluster.spec.task_history_limit,
        None => defaults::TASK_HISTORY_LIMIT,
    };
    // A negative limit means no limit.
    usize::try_from(limit).ok()
}

/// Ends a task that should end and that no agent will report.
fn end_unassigned(builder: &mut PlanBuilder<'_>, task: &Task) {
    if task.desired == TaskState::Shutdown {
        let end = end(task);
        if !end.is_empty() {
            builder.decide_on(task, Reason::NeverAssigned, Vec::new(), end);
        }
    }
}

/// Deletes a task that has no process. Returns its id if the plan does so, and `None` if that must wait.
fn drop_task(builder: &mut PlanBuilder<'_>, task: &Task, reason: Reason) -> Option<TaskId> {
    // The next task of the slot must wait for an orphaned task that may still run.
    let fenced_at = fenced_at(builder, task).filter(|at| *at > builder.now);
    if let (Some(at), Some(service)) = (fenced_at, task.service()) {
        builder.wake(service, at);
        return None;
    }
    builder.decide_on(task, reason, Vec::new(), drop_changes(task)).map(|_| task.id)
}
