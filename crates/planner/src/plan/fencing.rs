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
    let lease = task.enforced_lease()?;
    let disconnected_at = if task.status.state == TaskState::Orphaned {
        // The managers have given the task up, and its node has never reported the end.
        task.status.applied_at
    } else if task.may_run() {
        let node = task.node.and_then(|id| builder.view.node(&id));
        // A node that is not down yet may still renew the lease, so count from now.
        node.and_then(|node| node.status.down_at).unwrap_or(builder.now)
    } else {
        return None;
    };
    Some(disconnected_at.after(lease.saturating_add(FENCE_MARGIN)))
}
