//! Decides whether an ended task has crashed. Used by deployments, waiting commands and the list of problems.
//!
//! Only the program's own end can be a failure. A task that was stopped or interrupted has not failed,
//! whatever its exit code is.

use std::time::Duration;

use swarm_types::{ClusterTime, Service, Task, TaskState};

use crate::timing::monitor_of;

/// Number of crashes that count as a crash loop. The default task history keeps four ended tasks.
pub(crate) const LOOP_LENGTH: u64 = 3;

/// Judges the ended tasks of one service.
#[derive(Clone, Copy)]
pub(crate) struct CrashRule {
    /// Whether exit code 0 is a success.
    pub(crate) may_complete: bool,
    monitor: Duration,
}

impl CrashRule {
    pub(crate) fn of(service: &Service) -> Self {
        Self { may_complete: service.kind.may_complete(), monitor: monitor_of(service) }
    }

    /// A server also fails by exiting with code 0.
    pub(crate) fn is_failure(self, task: &Task) -> bool {
        task.has_failed() || task.status.state == TaskState::Complete && !self.may_complete
    }

    /// Whether the task failed after its start. Some workers exit with 0 after a time limit, to be restarted.
    pub(crate) fn is_crash(self, task: &Task) -> bool {
        let is_recycled = task.status.state == TaskState::Complete
            && task.status.applied_at.since(start_of(task)) > self.monitor;
        self.is_failure(task) && task.status.state != TaskState::Rejected && !is_recycled
    }
}

/// Whether the task has been RUNNING.
pub(crate) fn has_run(task: &Task) -> bool {
    task.ran_at != ClusterTime::default()
}

/// When the task began to run or, if that was never reported, the earliest time it could have started.
pub(crate) fn start_of(task: &Task) -> ClusterTime {
    if has_run(task) { task.ran_at } else { task.meta.created_at.max(task.start_after) }
}

/// How long the task was in the state RUNNING.
pub(crate) fn run_time(task: &Task, now: ClusterTime) -> Duration {
    let until = if task.status.state.is_terminal() { task.status.applied_at } else { now };
    if has_run(task) { until.since(task.ran_at) } else { Duration::ZERO }
}
