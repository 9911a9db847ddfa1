//! The leader's part in a running operation: it stops the tasks, and notices lost nodes.
//!
//! The switch is the Raft write that makes an operation's new copies the current ones.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::volume_operation::{OperationKind, OperationPhase};
use swarm_types::{Change, ClusterTime, Reason, Task, TaskState};

use super::failover::automatic::{awaits_turn, withdraw};
use super::failover::{follow_source, with_advice};
use super::running::{Running, Step, VolumeDecision};
use super::{AddSpecs, stack_stop};
use super::{conversion, point};
use crate::data::placement::folder_volumes::check_folder_node;
use crate::data::placement::group::{is_unreachable, tasks_of};
use crate::data::placement::locate::locate;
use crate::data::writers::orphan::orphan_fenced_at;
use crate::facts::node_names::node_name;
use crate::facts::slots::granted::stop_time;
use crate::plan::builder::{PlanBuilder, decided_task};
use crate::plan::disruption::{RETRY, check_disruption};
use crate::plan::fencing::fenced_at;

/// How long tasks may take to end, in addition to their grace period. Running jobs get this time too.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// How often an automatic failover checks whether the previous failover has placed its tasks.
const TURN_INTERVAL: Duration = Duration::from_millis(250);

/// The next step of a running operation. It may be withdrawn, change its kind, fail, or continue in its phase.
pub(super) fn step(
    builder: &mut PlanBuilder<'_>,
    running: &Running<'_>,
    add_specs: AddSpecs,
) -> Step {
    let view = builder.view;
    let now = builder.now;
    let change_of_course = withdraw(view, running, now)
        .or_else(|| conversion::withdraw(view, running, now))
        .or_else(|| follow_source(view, running, now));
    if let Some(decision) = change_of_course {
        return Step::Decide(decision);
    }
    if let Some(fault) = fault(view, running) {
        let fault = with_advice(view, running, fault);
        return Step::Decide(running.fail(fault, now));
    }
    match running.operation.phase {
        OperationPhase::Stopping => stop_tasks(builder, running, add_specs),
        _ => point::await_nodes(view, running, now),
    }
}

/// Why the operation cannot go on; `None` if it can.
pub(super) fn fault(view: &Snapshot, running: &Running<'_>) -> Option<OperationFault> {
    let operation = running.operation;
    let mut nodes =
        running.worker().into_iter().chain([operation.node]).chain(operation.nodes.iter().copied());
    if let Some(node) = nodes.find(|node| view.is_down(*node)) {
        return Some(OperationFault::NodeDown { node: node_name(view, node) });
    }
    // A task on that node may have got a volume for the same path meanwhile.
    if operation.kind.switches_copy() {
        for (volume, own) in &running.volumes {
            if let Err(fault) = check_folder_node(view, volume, own.node) {
                return Some(fault);
            }
        }
    }
    // Only these kinds fail without the current copy. A restore or a failover must also work while it is lost.
    let needs_source = operation.kind.is_transfer()
        || matches!(operation.kind, OperationKind::Backup | OperationKind::Convert);
    if !needs_source {
        return None;
    }
    for (volume, _) in &running.volumes {
        if let Err(fault) = locate(view, volume, |_| true) {
            return Some(fault.into());
        }
    }
    None
}

/// The phase `Stopping`: stops the volumes' tasks, and waits until none can write. Then begins the last pass, or
/// switches to the new copies.
fn stop_tasks(builder: &mut PlanBuilder<'_>, running: &Running<'_>, add_specs: AddSpecs) -> Step {
    let view = builder.view;
    let now = builder.now;
    let operation = running.operation;
    let has_last_pass = operation.kind.has_last_pass();
    // Don't stop tasks for a copy that is gone. A move or a conversion completes its copies only later.
    if !has_last_pass && let Some(fault) = running.missing_copy(view) {
        return Step::Decide(running.fail(fault, now));
    }
    let tasks = tasks_of(view, running.volumes.iter().map(|(volume, _)| *volume));
    let timeout = stop_timeout(view, &tasks);
    let deadline = operation.stopping_since.unwrap_or(now).after(timeout);
    // A task on a node that doesn't answer counts as stopped once its lease has expired. A move or a conversion
    // needs that node for its last pass anyway, so it treats all tasks as reachable and waits for their reports.
    let (unreachable, reachable): (Vec<&Task>, Vec<&Task>) =
        tasks.iter().partition(|task| !has_last_pass && is_unreachable(view, task));
    let safe_at = match all_fenced_at(builder, running, &unreachable) {
        Ok(at) => at,
        Err(fault) => return Step::Decide(running.fail(fault, now)),
    };
    // A stack's restore first stops the stack's services, including those without volumes.
    if let Some(step) = stack_stop::step(view, running, now) {
        return step;
    }
    if let Err(over) = check_disruption(view, &stop(running, &tasks).changes, now) {
        // Stopping now would exceed a disruption budget, as when another replica is down. The budget gets half
        // of `STOP_TIMEOUT` to recover, and the remaining time is for the stop itself.
        let needed_for_stop = timeout - STOP_TIMEOUT / 2;
        if deadline.since(now) > needed_for_stop {
            return Step::Wait(Some(now.after(RETRY)));
        }
        let advice =
            if operation.is_scheduled { "raise its disruption budget" } else { "add --force" };
        return Step::Decide(running.fail(over.fault(advice), now));
    }
    // Wait for running jobs first: a migration must not be interrupted, and needs its database.
    let job = reachable.iter().find(|task| task.job_iteration.is_some());
    let mut awaited = job.or(reachable.first());
    let awaits_lease = safe_at > now;
    // An unreachable node can't confirm the stop, so its task counts until the leases have expired.
    if awaits_lease {
        awaited = awaited.or(unreachable.first());
    }
    if now >= deadline
        && let Some(task) = awaited
    {
        let fault = OperationFault::StopTimedOut { task: task.name(), limit: timeout };
        return Step::Decide(running.fail(fault, now));
    }
    // No job is left, so the other tasks get their order to stop.
    if job.is_none() && tasks.iter().any(|task| task.wanted()) {
        return Step::Decide(stop(running, &tasks));
    }
    if awaited.is_some() {
        let until = if awaits_lease { safe_at.min(deadline) } else { deadline };
        return Step::Wait(Some(until));
    }
    // All known tasks have stopped, but one that the managers have given up may write until its lease expires.
    if awaits_lease {
        return Step::Wait(Some(safe_at));
    }
    after_stop(builder, running, add_specs)
}

/// The step once nothing writes to the volumes any more.
fn after_stop(builder: &mut PlanBuilder<'_>, running: &Running<'_>, add_specs: AddSpecs) -> Step {
    let view = builder.view;
    let now = builder.now;
    // A move or a conversion now copies the last changes.
    if running.operation.kind.has_last_pass() {
        return Step::Decide(running.enter(OperationPhase::Finishing, None, &[], now));
    }
    if awaits_turn(view, running, now) {
        return Step::Wait(Some(now.after(TURN_INTERVAL)));
    }
    Step::Decide(switch(builder, running, add_specs))
}

/// When the leases of the `unreachable` tasks and of the orphaned ones have expired; now at the earliest.
/// Fails if one of them has no lease.
fn all_fenced_at(
    builder: &PlanBuilder<'_>,
    running: &Running<'_>,
    unreachable: &[&Task],
) -> Result<ClusterTime, OperationFault> {
    let view = builder.view;
    let mut safe_at = builder.now;
    // The user accepts that a task may still write to the old copy.
    if running.operation.force {
        return Ok(safe_at);
    }
    for task in unreachable {
        let at = fenced_at(builder, task).ok_or_else(|| needs_force(view, task))?;
        safe_at = safe_at.max(at);
    }
    for (volume, _) in &running.volumes {
        safe_at = safe_at.max(orphan_fenced_at(view, volume)?);
    }
    Ok(safe_at)
}

/// Makes the new copies current. For a stack's restore, the same decision brings back the earlier specs.
fn switch(
    builder: &mut PlanBuilder<'_>,
    running: &Running<'_>,
    add_specs: AddSpecs,
) -> VolumeDecision {
    let view = builder.view;
    let now = builder.now;
    let mut switch = running.switch(view, now);
    // The switch is valid only while the old node stays down. If that node returns before the commit, it renews
    // its tasks' leases and its copy has all writes, so the decision must fail.
    for (volume, _) in &running.volumes {
        if let Some(old_node) = volume.node
            && view.is_down(old_node)
        {
            switch.expect.push(builder.unchanged(old_node));
        }
    }
    add_specs(builder, running.operation, switch).unwrap_or_else(|fault| running.fail(fault, now))
}

/// How long the tasks may take to end. A node that does not answer stops a task only after its lease.
fn stop_timeout(view: &Snapshot, tasks: &[&Task]) -> Duration {
    let needed = tasks.iter().map(|task| {
        let lease = if is_unreachable(view, task) { task.lease() } else { None };
        stop_time(view, task).saturating_add(lease.unwrap_or_default())
    });
    STOP_TIMEOUT.saturating_add(needed.max().unwrap_or_default())
}

/// Orders those of the tasks to stop that have no such order yet.
fn stop(running: &Running<'_>, tasks: &[&Task]) -> VolumeDecision {
    let mut decision = VolumeDecision::default();
    decision.expect_unchanged(running.first);
    for task in tasks.iter().filter(|task| task.wanted()) {
        let desired = TaskState::Shutdown;
        let reason = Reason::VolumeOperation;
        decision.expect.push(decided_task(task));
        decision.changes.push(Change::SetDesired { task: task.id, desired, reason });
    }
    decision
}

/// The fault for an unreachable task that no lease will stop.
pub(super) fn needs_force(view: &Snapshot, task: &Task) -> OperationFault {
    let service = task.template.service_annotations.name.clone();
    let node = task.node.map(|node| node_name(view, node)).unwrap_or_default();
    OperationFault::WriterUnfenced { service, node }
}
