//! Stops or removes a task that gets no replacement.

use swarm_types::{Change, Expect, Reason, Task, TaskState};

use crate::orchestrate::ended_tasks::{self, drop_changes};
use crate::plan::builder::PlanBuilder;

/// Stops a task without creating a replacement.
pub(super) fn stop(
    builder: &mut PlanBuilder<'_>,
    task: &Task,
    reason: Reason,
    expect: Vec<Expect>,
) {
    if builder.touched(task.id) {
        return;
    }
    let stop = Change::SetDesired { task: task.id, desired: TaskState::Shutdown, reason };
    builder.decide_on(task, reason, expect, vec![stop]);
}

/// Removes a task. It is deleted at once if it has no process.
pub(super) fn remove(
    builder: &mut PlanBuilder<'_>,
    task: &Task,
    reason: Reason,
    expect: Vec<Expect>,
) {
    if task.desired >= TaskState::Remove || builder.touched(task.id) {
        return;
    }
    builder.decide_on(task, reason, expect, removal(task, reason));
}

/// The changes that mark a task for removal, and that delete it if it has no process.
pub(super) fn removal(task: &Task, reason: Reason) -> Vec<Change> {
    let mut changes =
        vec![Change::SetDesired { task: task.id, desired: TaskState::Remove, reason }];
    if ended_tasks::is_over(task) {
        changes.extend(drop_changes(task));
    }
    changes
}
