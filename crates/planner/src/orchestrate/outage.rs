//! Excuses the failures of a task while a service in its `depends_on` is unavailable.
//!
//! The replacement does not wait for that service. The excuse only keeps `max_attempts` from running out.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::spec::service::DependencyCondition;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Reason, Service, Task, TaskState, defaults};

use crate::facts::slots::serves;

/// Time that a service may need after its return until it answers.
const RECOVERY: Duration = Duration::from_secs(30);
/// Number of heartbeat periods in which the leader notices the loss of a node, with a margin.
const NOTICE_PERIODS: u32 = 5;

/// How long a slot waits before it gives up. A task can fail before the managers know of the outage.
pub(super) fn notice_delay(view: &Snapshot) -> Duration {
    let period = view.cluster().map_or(defaults::HEARTBEAT_PERIOD, |it| it.spec.heartbeat_period);
    period.saturating_mul(NOTICE_PERIODS)
}

/// Whether an outage could excuse this task's exit: the exit would use one of a limited number of restart
/// attempts, and the service depends on one that should keep running.
pub(super) fn may_excuse(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let policy = &task.spec().restart;
    let state = task.status.state;
    let has_exited = matches!(state, TaskState::Failed | TaskState::Complete);
    let is_restarted = has_exited && policy.condition.follows(state == TaskState::Complete);
    if !task.wanted() || !is_restarted {
        return false;
    }
    // The attempts have no limit, so they cannot run out.
    if policy.max_attempts == 0 {
        return false;
    }
    // Endless attempts of a scheduled run would block all later runs.
    if service.spec.is_scheduled() {
        return false;
    }
    servers(view, service).next().is_some()
}

/// Whether a dependency is away, or had just returned when `task` ended. `slot` has all tasks of its slot.
pub(super) fn excuses(view: &Snapshot, service: &Service, task: &Task, slot: &[&Task]) -> bool {
    let slot_had_outage = slot.iter().any(|other| {
        other.was_interrupted()
            || matches!(other.desired_reason, Some(Reason::DependencyAway | Reason::NodeInvalid))
    });
    // Whether this task of a dependency serves, and was not still recovering when `task` ended.
    let was_available = |server: &Task| {
        let up_since = server.status.applied_at;
        // The server has just come back if it came up after `task` started, or if this slot has been through
        // an outage. Otherwise it was simply started first, which excuses nothing.
        let has_returned = slot_had_outage || up_since > task.started_at();
        let ended_during_recovery = task.status.applied_at < up_since.after(RECOVERY);
        if has_returned && ended_during_recovery {
            return false;
        }
        serves(view, server)
    };
    for dependency in servers(view, service) {
        if !view.tasks_of_service(&dependency.id).any(|server| was_available(server)) {
            return true;
        }
    }
    false
}

/// The dependencies that should keep running.
fn servers<'v>(view: &'v Snapshot, service: &'v Service) -> impl Iterator<Item = &'v Service> {
    service
        .spec
        .depends_on
        .iter()
        .filter(|dependency| dependency.condition != DependencyCondition::Completed)
        .filter_map(|dependency| view.service_by_name(&dependency.service).map(AsRef::as_ref))
        .filter(move |other: &&Service| keeps_running(view, other))
}

/// False for a job, and for a service whose newest task has completed for good.
fn keeps_running(view: &Snapshot, service: &Service) -> bool {
    if service.spec.mode.is_job() {
        return false;
    }
    let newest = view.tasks_of_service(&service.id).max_by_key(|task| task.meta.spec_version);
    let Some(newest) = newest else { return true };
    let restarts_after_success = newest.spec().restart.condition == RestartCondition::Any;
    restarts_after_success || newest.status.state != TaskState::Complete
}
