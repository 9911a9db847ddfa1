//! Filters of the lists of tasks.

use swarm_types::{Node, NodeId, Task, TaskState};

use super::filter::{FilterArgs, Filters};
use super::task_table;

/// Filters for lists of tasks.
pub(crate) struct TaskFilters {
    filters: Filters,
    /// The node that was asked, for the filter `node=self`.
    own: Option<NodeId>,
}

impl TaskFilters {
    /// Filter keys of `ps`.
    pub(crate) const OF_ALL: &[&str] = &["desired-state", "id", "label", "name", "node"];
    /// Filter keys of `service ps`.
    pub(crate) const OF_SERVICES: &[&str] = &["desired-state", "id", "name", "node"];
    /// Filter keys of `node ps`.
    pub(crate) const OF_NODES: &[&str] = &["desired-state", "id", "label", "name"];

    pub(crate) fn new(
        args: &FilterArgs,
        keys: &[&str],
        own: Option<NodeId>,
    ) -> anyhow::Result<Self> {
        Ok(Self { filters: args.of(keys)?, own })
    }

    /// Removes the tasks that do not match.
    pub(crate) fn keep(&self, tasks: &mut Vec<Task>, nodes: &[Node]) -> anyhow::Result<()> {
        // Checks the value even if there is no task to compare it with.
        self.desired(TaskState::Running)?;
        tasks.retain(|task| {
            let container = task.spec().container();
            self.desired(task.desired).unwrap_or(false)
                && self.filters.any("id", |start| task.id.as_str().starts_with(start))
                && self.filters.any("name", |start| task_table::name(task).starts_with(start))
                && self.filters.any("node", |wanted| self.is_on(task, wanted, nodes))
                && container.is_none_or(|it| self.filters.labels("label", &it.labels))
        });
        Ok(())
    }

    fn desired(&self, desired: TaskState) -> anyhow::Result<bool> {
        // As in Docker's API, a task to be removed counts as `shutdown`, and a ready one as
        // `running`.
        let word = match desired {
            TaskState::Running | TaskState::Ready => "running",
            TaskState::Accepted => "accepted",
            _ => "shutdown",
        };
        Ok(self.filters.word("desired-state", word, &["running", "shutdown", "accepted"])?)
    }

    fn is_on(&self, task: &Task, wanted: &str, nodes: &[Node]) -> bool {
        let Some(id) = task.node else { return false };
        if wanted == "self" {
            return self.own == Some(id);
        }
        if nodes.iter().any(|node| node.has_name(wanted)) {
            nodes.iter().any(|node| node.id == id && node.has_name(wanted))
        } else {
            id.as_str().starts_with(wanted)
        }
    }
}
