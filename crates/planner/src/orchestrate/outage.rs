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

/// Whether the end of the task uses an attempt unless an outage excuses it. A scheduled run has no
/// excuse, because endless attempts would block all later runs.
pub(super) fn may_excuse(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let policy = &task.spec().restart;
    let state = task.status.state;
    let is_restarted = matches!(state, TaskState::Failed | TaskState::Complete)
        && policy.condition.follows(state == TaskState::Complete);
    let is_limited = policy.max_attempts > 0 && !service.spec.is_scheduled();
    task.wanted() && is_restarted && is_limited && servers(view, service).next().is_some()
}

/// Whether a dependency is away, or had just returned when `task` ended. `slot` has all tasks of its slot.
pub(super) fn excuses(view: &Snapshot, service: &Service, task: &Task, slot: &[&Task]) -> bool {
    let follows_outage = slot.iter().any(|it| {
        let reason = it.desired_reason;
        it.was_interrupted() || matches!(reason, Some(Reason::DependencyAway | Reason::NodeInvalid))
    });
    let has_served = |server: &Task| {
        let since = server.status.applied_at;
        let has_returned = follows_outage || since > task.started_at();
        let recovers = has_returned && task.status.applied_at < since.after(RECOVERY);
        serves(view, server) && !recovers
    };
    let was_available = |dependency: &Service| {
        view.tasks_of_service(&dependency.id).any(|server| has_served(server))
    };
    !servers(view, service).all(was_available)
}

/// The dependencies that should keep running.
fn servers<'v>(view: &'v Snapshot, service: &'v Service) -> impl Iterator<Item = &'v Service> {
    let named = service.spec.depends_on.iter();
    let named = named.filter(|dependency| dependency.condition != DependencyCondition::Completed);
    let found =
        named.filter_map(|dependency| view.service_by_name(&dependency.service).map(AsRef::as_ref));
    found.filter(move |other: &&Service| keeps_running(view, other))
}

/// False for a job, and for a service whose newest task has completed for good.
fn keeps_running(view: &Snapshot, service: &Service) -> bool {
    if service.spec.mode.is_job() {
        return false;
    }
    let newest = view.tasks_of_service(&service.id).max_by_key(|task| task.meta.spec_version);
    newest.is_none_or(|task| {
        task.status.state != TaskState::Complete
            || task.spec().restart.condition == RestartCondition::Any
    })
}
