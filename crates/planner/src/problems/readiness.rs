//! Services whose tasks run, and all fail their readiness check.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::problem::{Problem, ProblemKind};
use swarm_types::{ClusterTime, Service, Task, TaskState};

use super::observations::Observations;
use super::wording::service_fault;

/// Time for the members of a database to elect a primary.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// A task with this many changes of its readiness has lost it at least twice.
const FLAPPING: u64 = 4;

pub(super) fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    let checked = view.services().filter(|it| it.spec.annotations.fields.readiness.is_some());
    checked.filter_map(|service| no_ready_task(view, observed, service)).collect()
}

/// A fault if all running tasks have failed their readiness check for [`ELECTION_TIMEOUT`], or at once if
/// that keeps happening.
fn no_ready_task(view: &Snapshot, observed: &Observations, service: &Service) -> Option<Problem> {
    let tasks = || view.tasks_of_service(&service.id);
    let running =
        || tasks().filter(|it| it.status.state == TaskState::Running && !view.is_lost(it));
    if !running().all(|task| task.fails_readiness()) {
        return None;
    }
    // A service without a running task has another problem.
    let first_start = running().filter(|task| task.wanted()).map(|task| task.ran_at).min()?;
    // The outage began when the last task stopped being ready. An update or a scale-down may have removed that
    // task's record, so count from the service's last change at the earliest.
    let earliest = first_start.max(service.meta.updated_at);
    let mut since = earliest;
    for task in tasks() {
        since = since.max(last_ready_at(task));
    }
    // Short outages must be listed, so that alerts can add them up.
    let is_flapping = running().any(|task| task.status.readiness.transitions >= FLAPPING);
    if !is_flapping && observed.now.since(since) < ELECTION_TIMEOUT {
        return None;
    }
    let name = &service.spec.annotations.name;
    let text = format!("service {name} refuses connections: no task passes its readiness check");
    let fault = service_fault(service, ProblemKind::NotReady, &text);
    Some(Problem {
        key: format!("{}/readiness", fault.key),
        since: Some(observed.wall(since)),
        advice: format!(
            "see `swarm service logs {name}`, and try the command of the label swarm.readiness.command in a task"
        ).into(),
        ..fault
    })
}

/// When a task that is not ready now failed its check or ended; 0 if it was never ready.
const fn last_ready_at(task: &Task) -> ClusterTime {
    let status = &task.status;
    if status.readiness.passes { status.applied_at } else { status.readiness.changed_at }
}
