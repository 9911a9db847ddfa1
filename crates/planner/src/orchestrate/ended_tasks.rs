//! Tasks without a process, and the changes that delete them.

use swarm_types::{Change, Task, TaskState};

/// True if the task has no process and will never have one, because it has ended or never had a
/// node.
pub(crate) fn is_over(task: &Task) -> bool {
    task.status.state.is_terminal() || task.status.state < TaskState::Assigned
}

/// The changes that delete a task without a process.
pub(crate) fn drop_changes(task: &Task) -> Vec<Change> {
    let mut changes = end(task);
    changes.push(Change::RemoveTask(task.id));
    changes
}

/// The changes that end a task without a node; empty for all other tasks.
pub(crate) fn end(task: &Task) -> Vec<Change> {
    if task.status.state >= TaskState::Assigned {
        return Vec::new();
    }
    let message = "shut down before it was assigned".to_owned();
    vec![Change::EndTask { task: task.id, state: TaskState::Shutdown, message }]
}
