//! How a new task replaces an old one in a slot. The old task stops only when the new one can
//! serve.
//!
//! | the old task | the new one has no node | has one | is READY | was started | is good |
//! |---|---|---|---|---|---|
//! | serves, stop-first | wait | wait | stop the old one | stop the old one | stop the old one |
//! | serves, start-first | wait | start the new one | start the new one | wait | stop the old one |
//!
//! The order is always start-first if the old task could stay, and only moves to make the cluster more even.
//! If the node of the old task is down, the order is always stop-first. If that node returns before
//! the new task is READY, the old task stays, unless the node reports that it has ended.
//!
//! A new task starts with the desired state READY. So it has its address, image and container
//! before the old task stops. The scheduler takes into account which resources the old task will
//! release. A task is good when its health check has succeeded. Without a health check, it needs
//! its [verdict](swarm_types::verdict).

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::spec::service::UpdateOrder;
use swarm_types::{ClusterTime, Task, TaskState};

use crate::allocate::awaits_address;
use crate::facts::mounts::Mounter;
use crate::facts::slots::granted::Drain;
use crate::facts::slots::tasks_in;

/// How long a new task may wait for a node, since the last change of the reason.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The placement timeout for a task whose volume has automatic failover. It outlasts the lease on a lost
/// node.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(90);
/// The placement timeout if the old task must leave its node.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may take to pull the image and create the container.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// State of the new task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum New {
    /// It has no node.
    Unplaced,
    /// Its node prepares it.
    Placed,
    /// It is ready to start.
    Ready,
    /// It has the order to start.
    Started,
    /// It serves and is stable.
    Good,
}

/// The next step of the replacement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Do nothing yet.
    Wait,
    /// Start the new task while the old one still runs.
    StartNew,
    /// Stop the old task. The new one starts after its end.
    StopOld,
}

/// The decision in the table above.
pub(super) const fn next(order: UpdateOrder, new: New) -> Step {
    match (order, new) {
        (_, New::Unplaced) => Step::Wait,
        (_, New::Good) => Step::StopOld,
        (UpdateOrder::StopFirst, New::Placed) => Step::Wait,
        (UpdateOrder::StopFirst, New::Ready | New::Started) => Step::StopOld,
        (UpdateOrder::StartFirst, New::Placed | New::Ready) => Step::StartNew,
        (UpdateOrder::StartFirst, New::Started) => Step::Wait,
    }
}

/// State of a task that does not serve reliably yet.
pub(super) fn progress(task: &Task) -> New {
    let state = task.status.state;
    // The task of a job can end before a manager sees it in state RUNNING.
    if state == TaskState::Complete {
        return New::Good;
    }
    if state < TaskState::Assigned {
        return New::Unplaced;
    }
    if task.desired > TaskState::Ready {
        return New::Started;
    }
    if state < TaskState::Ready { New::Placed } else { New::Ready }
}

/// When a task that fails its probe, or is not READY yet, counts as failed; `None` for any other task.
pub(super) fn deadline(view: &Snapshot, task: &Task) -> Option<ClusterTime> {
    let service = view.service(&task.service()?)?;
    let state = task.status.state;
    let reported_at = task.status.applied_at;
    if task.fails_probe() {
        return Some(reported_at.after(view.verdict_rule(service).probe_limit));
    }
    if state >= TaskState::Ready {
        return None;
    }
    // The task gets its fixed address only after its predecessor has released it. So it has no deadline until
    // then, and the timeout counts from the service's last task report, such as that predecessor's end.
    if state == TaskState::New && task.spec().has_fixed_address() {
        let tasks = || view.tasks_of_service(&service.id);
        if tasks().any(|old| !old.wanted() && awaits_address(task, old)) {
            return None;
        }
        let last_report = tasks().map(|other| other.status.applied_at).max()?;
        return Some(last_report.after(PLACEMENT_TIMEOUT));
    }
    let timeout = if state >= TaskState::Assigned {
        PREPARATION_TIMEOUT
    } else if may_fail_over(view, task) {
        FAILOVER_TIMEOUT
    } else {
        PLACEMENT_TIMEOUT
    };
    // A predecessor that drains may hold what the task needs, so the timeout begins after that.
    let (number, node) = task.slot_key();
    let drain = Drain::last(view, tasks_in(view, service, number, node).into_iter());
    let waits_since = drain.map_or(reported_at, |drain| drain.ends.max(reported_at));
    Some(waits_since.after(timeout))
}

/// Whether the task mounts a volume with automatic failover.
fn may_fail_over(view: &Snapshot, task: &Task) -> bool {
    let Some(mounter) = Mounter::of_template(&task.template) else { return false };
    let mounts = mounter.in_slot(view, task.slot);
    mounts
        .iter()
        .filter_map(|it| view.volume_by_name(&it.name))
        .any(|it| it.policy().auto_failover.is_some())
}

/// When an outgoing task stops waiting for `new`; `None` once `new` is READY, unless it fails its probe.
pub(super) fn departure(view: &Snapshot, new: &Task) -> Option<ClusterTime> {
    if new.status.state < TaskState::Assigned {
        return Some(new.status.applied_at.after(DEPARTURE_TIMEOUT));
    }
    deadline(view, new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_task_stops_only_when_the_new_one_can_take_over() {
        use New::{Good, Placed, Ready, Started, Unplaced};
        use Step::{StartNew, StopOld, Wait};
        let all = [Unplaced, Placed, Ready, Started, Good];
        let steps = |order| all.map(|new| next(order, new));

        let stop_first = steps(UpdateOrder::StopFirst);
        assert_eq!(stop_first, [Wait, Wait, StopOld, StopOld, StopOld]);
        let start_first = steps(UpdateOrder::StartFirst);
        assert_eq!(start_first, [Wait, StartNew, StartNew, Wait, StopOld]);
    }
}
