//! Finds the members that a group of changes disrupts voluntarily.

use std::iter::successors;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume_operation::{Operation, OperationKind};
use swarm_types::spec::sidecar::MAX_CHAIN;
use swarm_types::{Change, Reason, Service, Task, TaskState, Volume};

use super::members::{freezes, has_budget, runs, volumes_of};
use crate::facts::mounts::Mounter;
use crate::facts::sidecars;

/// What happens to a member, from the mildest to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Impact {
    /// A task that is not healthy is replaced by one on the same data.
    Repair,
    /// A backup or a standby round freezes the task.
    Freeze,
    /// Any other stop.
    Stop,
}

/// An interrupted member.
pub(super) struct Target<'v> {
    pub(super) service: &'v Service,
    pub(super) slot: u64,
    pub(super) impact: Impact,
}

/// The members that the changes stop or freeze. A scale-down and the removal of a service order the state
/// REMOVE, and so have no targets.
pub(super) fn targets<'v>(view: &'v Snapshot, changes: &[Change]) -> Vec<Target<'v>> {
    let mut targets = Vec::new();
    for change in changes {
        match change {
            // A drain also counts for a task without a process, because no next one can start on that
            // node.
            Change::SetDesired { task: id, reason: Reason::Drained, .. } => {
                let Some(task) = view.task(id) else { continue };
                targets.extend(drained(view, task));
            }
            Change::SetDesired { task: id, desired: TaskState::Shutdown, reason } => {
                let Some(task) = view.task(id) else { continue };
                if is_voluntary(view, task, *reason) {
                    targets.extend(stopped(view, task, *reason));
                }
            }
            Change::SetVolumeActivity(id, activity) => {
                let Some(volume) = view.volume(id) else { continue };
                // The change also repeats the operations that already run. Only a new one interrupts
                // members.
                let starts_freeze = |operation: &Operation| {
                    let is_new = volume.operations().all(|running| running.id != operation.id);
                    is_new && freezes(view, volume, operation.kind, group_size(changes, operation))
                };
                let mut operations = activity.operation.iter().chain(&activity.standby_round);
                if operations.any(starts_freeze) {
                    targets.extend(frozen(view, volume));
                }
            }
            _ => {}
        }
    }
    targets
}

/// The number of volumes in which the changes start the operation.
fn group_size(changes: &[Change], operation: &Operation) -> usize {
    let mut size = 0;
    for change in changes {
        let Change::SetVolumeActivity(_, activity) = change else { continue };
        let operations = activity.operation.iter().chain(&activity.standby_round);
        size += operations.filter(|other| other.id == operation.id).count();
    }
    size
}

/// The services whose members end with the tasks of `service`: itself and its sidecars, if they have a budget.
pub(super) fn affected<'v>(view: &'v Snapshot, service: &'v Service) -> Vec<&'v Service> {
    let ends_with_service = |relative: &Service| {
        relative.id == service.id
            || sidecars::chain(view, &relative.spec).iter().any(|primary| primary.id == service.id)
    };
    let mut family = sidecars::family(view, service);
    family.retain(|relative| has_budget(relative) && ends_with_service(relative));
    family
}

/// The members that a drain interrupts with this task. It also counts for a member between two processes,
/// because the next one could not start.
fn drained<'v>(view: &'v Snapshot, task: &Task) -> Vec<Target<'v>> {
    let Some(node) = task.node.and_then(|id| view.node(&id)) else { return Vec::new() };
    // The task ends with or without the drain.
    if !task.wanted() || view.is_down(node.id) || node.status.host_stops {
        return Vec::new();
    }
    let Some(own) = task.service().and_then(|id| view.service(&id)) else { return Vec::new() };
    let services = affected(view, own).into_iter();
    services.map(|service| Target { service, slot: task.slot, impact: Impact::Stop }).collect()
}

/// Whether the order stops a running task by choice, so that it can wait for the budget.
fn is_voluntary(view: &Snapshot, task: &Task, reason: Reason) -> bool {
    if !runs(view, task) {
        return false;
    }
    let Some(node) = task.node.and_then(|id| view.node(&id)) else { return false };
    // The host shuts down, so the task ends in any case.
    if node.status.host_stops {
        return false;
    }
    // Updates, restarts and all other orders can wait. Only a volume operation may be urgent.
    if reason != Reason::VolumeOperation {
        return true;
    }
    let is_silent = node.status.state != NodeState::Ready;
    for operation in volumes_of(view, task).filter_map(Volume::blocking_operation) {
        // The user has accepted the outage.
        if operation.force {
            return false;
        }
        // A failover gives up a task whose node does not answer.
        if is_silent && operation.kind == OperationKind::Failover {
            return false;
        }
    }
    true
}

/// The members that end with a task: its own member and its sidecars' members.
fn stopped<'v>(view: &'v Snapshot, task: &Task, reason: Reason) -> Vec<Target<'v>> {
    let Some(own) = task.service().and_then(|id| view.service(&id)) else { return Vec::new() };
    // True for the task itself, and for those that have joined it directly or through another sidecar.
    let ends_with_task = |other: &Task| {
        let chain = successors(Some(other.id), |id| view.task(id)?.primary);
        chain.take(MAX_CHAIN + 1).any(|id| id == task.id)
    };
    let mut targets = Vec::new();
    for service in affected(view, own) {
        let running =
            || view.tasks_in_slot(&service.id, task.slot).filter(|other| runs(view, other));
        let Some(ending) = running().find(|other| ends_with_task(other)) else { continue };
        // With the order start-first, the successor may serve already.
        if running().any(|other| !ends_with_task(other) && other.status.is_healthy()) {
            continue;
        }
        let impact = impact_of(view, service, ending, reason);
        targets.push(Target { service, slot: task.slot, impact });
    }
    targets
}

/// What it means for a member of `service` that its `task` is stopped.
fn impact_of(view: &Snapshot, service: &Service, task: &Task, reason: Reason) -> Impact {
    use Reason::{Paused, Restarted, Superseded, Updated};
    let is_replaced = matches!(reason, Paused | Restarted | Superseded | Updated);
    // Only the replacement of an unhealthy task is a repair.
    if task.status.is_healthy() || !is_replaced {
        return Impact::Stop;
    }
    // The task has run with a volume that its successor would not mount. The member would lose that
    // data, so this is no repair.
    let mounter = Mounter::of_service(service);
    let is_dropped = |name: &str| !mounter.has_volume(view, name, task.slot);
    if task.has_run() && task.volumes.iter().any(|volume| is_dropped(&volume.mount.name)) {
        return Impact::Stop;
    }
    Impact::Repair
}

/// The running members that mount the volume, and would be frozen while it is copied.
pub(super) fn frozen<'v>(view: &'v Snapshot, volume: &Volume) -> Vec<Target<'v>> {
    let mut targets = Vec::new();
    for task in view.tasks_mounting(volume.name()) {
        let Some(service) = task.service().and_then(|id| view.service(&id)) else { continue };
        if runs(view, task) && has_budget(service) {
            targets.push(Target { service, slot: task.slot, impact: Impact::Freeze });
        }
    }
    targets
}
