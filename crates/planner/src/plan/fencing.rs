//! When a task with a lease has certainly stopped, even if its node doesn't answer.

use std::time::Duration;

use swarm_types::{ClusterTime, Task, TaskState};

use crate::plan::builder::PlanBuilder;

/// Additional time after a lease. A follower may still answer a heartbeat shortly
/// after the leader has declared the node down.
pub(crate) const FENCE_MARGIN: Duration = Duration::from_secs(3);

/// When the node of a task with a lease has certainly stopped it. `None` for other
/// tasks, and if the node has reported the end. If the time is unknown, the result lies ahead.
pub(crate) fn fenced_at(builder: &PlanBuilder<'_>, task: &Task) -> Option<ClusterTime> {
    let limit = task.enforced_lease()?;
    let is_orphaned = task.status.state == TaskState::Orphaned;
    if !(task.may_run() || is_orphaned) {
        return None;
    }
    let disconnected_at = if is_orphaned {
        Some(task.status.applied_at)
    } else {
        task.node.and_then(|node| builder.view.node(&node)?.status.down_at)
    };
    Some(disconnected_at.unwrap_or(builder.now).after(limit.saturating_add(FENCE_MARGIN)))
}
