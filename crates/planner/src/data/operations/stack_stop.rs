//! Stops all services of a stack before its restore switches the copies.
//!
//! A task without volumes would otherwise carry its caches and its newer code over to the older data. The stop
//! is that of `swarm stack stop`, so it follows `depends_on`, and so does the start.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::service::RunState;
use swarm_types::{Change, ClusterTime, Service, Task};

use super::advance::STOP_TIMEOUT;
use super::running::{Running, Step, VolumeDecision};
use crate::data::placement::group::is_unreachable;
use crate::facts::one_shot::is_migration;
use crate::facts::slots::granted::stop_time;
use crate::plan::builder::decided_service;

/// How often the restore looks at the tasks. Those without volumes mark no volume for the planner.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Stops the services of a stack that is being restored, and waits for their tasks. `None` once the reachable
/// tasks have ended, and for any other operation.
pub(super) fn step(view: &Snapshot, running: &Running<'_>, now: ClusterTime) -> Option<Step> {
    let operation = running.operation;
    let stack = operation.stack_restore()?;
    let services = Vec::from_iter(view.services_in(&stack.name));
    let to_stop = Vec::from_iter(services.iter().copied().filter(|service| !service.is_stopped()));
    // Let a running migration finish first: the restore may still fail, and would leave it half done.
    if !operation.force
        && let Some(migration) = running_migration(view, &to_stop)
    {
        return Some(await_task(view, running, &services, migration, now));
    }
    if !to_stop.is_empty() {
        return Some(Step::Decide(stop(running, &to_stop)));
    }
    let task = services.iter().flat_map(|service| live_tasks(view, service)).next()?;
    Some(await_task(view, running, &services, task, now))
}

/// A task of these services that may be in the middle of a migration.
fn running_migration<'v>(view: &'v Snapshot, services: &[&'v Service]) -> Option<&'v Task> {
    let migrations = services.iter().copied().filter(|service| is_migration(view, service));
    migrations.flat_map(|service| live_tasks(view, service)).find(|task| task.may_have_process())
}

/// Waits for `task` to end. Fails the restore once the stack's `services` have used up their time to stop.
fn await_task(
    view: &Snapshot,
    running: &Running<'_>,
    services: &[&Service],
    task: &Task,
    now: ClusterTime,
) -> Step {
    // At worst, the services use their grace periods one after another.
    let mut limit = STOP_TIMEOUT;
    for service in services {
        let grace = view.tasks_of_service(&service.id).map(|own| stop_time(view, own)).max();
        limit = limit.saturating_add(grace.unwrap_or_default());
    }
    let waited = now.since(running.operation.stopping_since.unwrap_or(now));
    if waited < limit {
        return Step::Wait(Some(now.after(POLL_INTERVAL)));
    }
    let fault = OperationFault::StopTimedOut { task: task.name(), limit };
    Step::Decide(running.fail(fault, now))
}

/// The tasks that still run on a reachable node, or have yet to get their order to stop.
fn live_tasks<'v>(view: &'v Snapshot, service: &'v Service) -> Vec<&'v Task> {
    let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref);
    let is_live = |task: &&Task| {
        let awaits_order = task.wanted() && !task.status.state.is_terminal();
        awaits_order || (task.may_run() && !is_unreachable(view, task))
    };
    tasks.filter(is_live).collect()
}

/// Stops the services, and records them in the operation, so that they start again when it ends.
fn stop(running: &Running<'_>, services: &[&Service]) -> VolumeDecision {
    let mut decision = VolumeDecision::default();
    for &(volume, operation) in &running.volumes {
        let mut operation = operation.clone();
        if let Some(stack) = operation.restore.as_mut().and_then(|it| it.stack.as_mut()) {
            stack.stopped.extend(services.iter().map(|it| it.id));
        }
        decision.set(volume, volume.activity.with(operation));
    }
    for service in services {
        decision.expect.extend(decided_service(service));
        decision.changes.push(Change::SetRunState(service.id, RunState::Stopped));
    }
    decision
}
