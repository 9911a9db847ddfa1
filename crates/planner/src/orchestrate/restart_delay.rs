//! Decides when the next task of a slot may start.
//!
//! A replacement is prepared at once (desired state READY). It starts (desired state RUNNING) when
//! its restart delay is over and its predecessors have ended. It does not wait for a predecessor on
//! a node that is down or removed. The wait for any other predecessor is limited by [`stop_timeout`].
//!
//! A predecessor with a lease must certainly have ended, see [`fenced_at`].

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::{ClusterTime, Expect, Task};

use crate::facts::slots::granted::{STOP_MARGIN, stop_time};
use crate::facts::timing::MAX_CLOCK_SKEW;
use crate::plan::builder::PlanBuilder;
use crate::plan::fencing::fenced_at;

/// Shortest limit for the wait for a predecessor.
const MIN_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// When the restart delay of a task is over. `slot` has all tasks of its slot.
///
/// If the end is further ahead than the longest delay in the slot, the clock was set back after the
/// end was stored. The remaining delay is then unknown, and counts as over.
pub(super) fn delay_ends(task: &Task, slot: &[&Task], now: ClusterTime) -> ClusterTime {
    let longest = slot.iter().map(|task| task.spec().restart.delay).max().unwrap_or_default();
    if task.start_after > now.after(longest.saturating_add(MAX_CLOCK_SKEW)) {
        now
    } else {
        task.start_after
    }
}

/// When a task may start even if its predecessors have not ended. This is never before `start_after`.
pub(super) fn start_time<'t>(
    builder: &PlanBuilder<'_>,
    predecessors: impl IntoIterator<Item = &'t Task>,
    start_after: ClusterTime,
) -> ClusterTime {
    let waits = predecessors.into_iter().filter_map(|task| awaited_until(builder, task));
    waits.fold(start_after, ClusterTime::max)
}

/// Until when a successor waits for this predecessor; `None` if it doesn't wait.
fn awaited_until(builder: &PlanBuilder<'_>, task: &Task) -> Option<ClusterTime> {
    // The task has a lease, so it must certainly have stopped, even if its node is down.
    if let Some(at) = fenced_at(builder, task) {
        return Some(at);
    }
    // The task has no process, or its node cannot report the end.
    if !task.may_run() || builder.is_down(task.node?) {
        return None;
    }
    // A predecessor that is still wanted has no order to stop yet, so its timeout counts from now.
    let stop_requested_at = if task.wanted() { builder.now } else { task.meta.updated_at };
    Some(stop_requested_at.after(stop_timeout(builder.view, task)))
}

/// Expects that the nodes of skipped predecessors are still down or removed.
pub(super) fn not_waited_for(builder: &PlanBuilder<'_>, predecessors: &[&Task]) -> Vec<Expect> {
    let nodes = predecessors.iter().filter(|task| task.may_run()).filter_map(|task| task.node);
    nodes.filter(|node| builder.is_down(*node)).map(|node| builder.unchanged(node)).collect()
}

/// Maximum time for a task to end.
fn stop_timeout(view: &Snapshot, task: &Task) -> Duration {
    MIN_STOP_TIMEOUT.max(stop_time(view, task).saturating_add(STOP_MARGIN))
}
