//! Removes the jobs of `swarm run --like` that were left behind.
//!
//! The client removes its job when the task has ended. If the client was killed, or its manager failed, the
//! node ends the task, and the service is removed here. A task without a client does not start, so no
//! command runs late.

use std::sync::Arc;
use std::time::Duration;

use swarm_types::{Change, ClusterTime, ObjectId, Reason, Task, TaskState};

use super::desired::DesiredService;
use crate::plan::builder::{PlanBuilder, decided_service};

/// How long the client has to read why its task ended.
const RETENTION: Duration = Duration::from_secs(60);
/// How long a task may wait for a node. The client gives up earlier.
const PENDING_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Removes the service if it is time. Returns true if none of its tasks should be planned now.
pub(super) fn remove_left(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    tasks: &[Arc<Task>],
) -> bool {
    let service = desired.service;
    if !service.is_attached() {
        return false;
    }
    let Some(at) = left_at(service.meta.created_at, tasks) else { return false };
    if at > builder.now {
        builder.wake(service.id, at);
        return false;
    }
    let about = ObjectId::Service(service.id);
    let expect = decided_service(service).into();
    builder.decide(Reason::ClientGone, about, expect, vec![Change::RemoveService(service.id)]);
    true
}

/// When the job can be removed. `None` while a node has its task, because only that node knows whether a
/// client is attached.
fn left_at(created: ClusterTime, tasks: &[Arc<Task>]) -> Option<ClusterTime> {
    match tasks.iter().max_by_key(|task| task.meta.created_at) {
        Some(newest) if newest.status.state.is_terminal() => {
            Some(newest.status.applied_at.max(newest.meta.created_at).after(RETENTION))
        }
        Some(newest) if newest.status.state >= TaskState::Assigned => None,
        // The job has no task yet, or its task still waits for a node.
        _ => Some(created.after(PENDING_TIMEOUT)),
    }
}
