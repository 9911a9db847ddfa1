//! When a wait is over.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::{ClusterTime, Task, TaskState};

/// Largest expected difference between the clocks of two managers.
pub(crate) const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// Time in which a node that returns reports the tasks that ended while it was away, as after a reboot.
const REPORT_GRACE: Duration = Duration::from_secs(10);

/// The pause after that many failed attempts to replace the proxy: 1, 4 and 16 minutes, then an hour. A
/// registry's rate limit lasts for hours, and each attempt may close a node's ports for some seconds.
pub(crate) const fn proxy_backoff(failures: usize) -> Duration {
    Duration::from_secs(match failures {
        0 | 1 => 60,
        2 => 4 * 60,
        3 => 16 * 60,
        _ => 3600,
    })
}

/// True if the time `at` has passed. `span` is the longest possible distance to it. If `at` is
/// further ahead, the clock was set back after `at` was computed, and it counts as passed.
pub(crate) fn is_over(at: ClusterTime, span: Duration, now: ClusterTime) -> bool {
    at <= now || at > now.after(span)
}

/// A node that has just reconnected, as after a reboot, needs a moment to report which of its tasks
/// have ended. Returns until when the task's state RUNNING is in doubt for that reason; `None` if it
/// isn't.
pub(crate) fn report_due(view: &Snapshot, task: &Task, now: ClusterTime) -> Option<ClusterTime> {
    let node = task.node.and_then(|id| view.node(&id))?;
    let opened_at = node.session.as_ref()?.opened_at;
    // The task was last reported as running in an earlier session.
    let is_unconfirmed =
        task.status.state == TaskState::Running && task.status.applied_at < opened_at;
    if !is_unconfirmed {
        return None;
    }
    let due = opened_at.after(REPORT_GRACE);
    if is_over(due, REPORT_GRACE, now) { None } else { Some(due) }
}
