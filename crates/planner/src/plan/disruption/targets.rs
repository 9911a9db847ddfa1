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

/// A scale-down and the removal of a service order the state REMOVE, and so have no targets.
pub(super) fn targets<'v>(view: &'v Snapshot, changes: &[Change]) -> Vec<Target<'v>> {
    let mut all = Vec::new();
    for change in changes {
        match change {
            Change::SetDesired { task, reason: Reason::Drained, .. } => {
                all.extend(view.task(task).into_iter().flat_map(|task| drained(view, task)));
            }
            Change::SetDesired { task, desired: TaskState::Shutdown, reason } => {
                let task = view.task(task).filter(|task| is_voluntary(view, task, *reason));
                all.extend(task.into_iter().flat_map(|task| stopped(view, task, *reason)));
            }
            Change::SetVolumeActivity(id, activity) => {
                let Some(volume) = view.volume(id) else { continue };
                let is_new = |new: &Operation| volume.operations().all(|old| old.id != new.id);
                let mut operations = activity.operation.iter().chain(&activity.standby_round);
                if operations
                    .any(|it| is_new(it) && freezes(view, volume, it.kind, group_size(changes, it)))
                {
                    all.extend(frozen(view, volume));
                }
            }
            _ => {}
        }
    }
    all
}

/// The number of volumes in which the changes start the operation.
fn group_size(changes: &[Change], operation: &Operation) -> usize {
    let activities = changes.iter().filter_map(|change| match change {
        Change::SetVolumeActivity(_, activity) => Some(activity),
        _ => None,
    });
    let all = activities.flat_map(|it| it.operation.iter().chain(&it.standby_round));
    all.filter(|it| it.id == operation.id).count()
}

/// The services whose members end with the tasks of `service`: itself and its sidecars, if they have a budget.
pub(super) fn affected<'v>(view: &'v Snapshot, service: &'v Service) -> Vec<&'v Service> {
    let follows =
        |it: &Service| sidecars::chain(view, &it.spec).iter().any(|it| it.id == service.id);
    let mut family = sidecars::family(view, service);
    family.retain(|it| has_budget(it) && (it.id == service.id || follows(it)));
    family
}

/// A drain also counts for a member between two processes, because the next one could not start.
fn drained<'v>(view: &'v Snapshot, task: &Task) -> Vec<Target<'v>> {
    let Some(node) = task.node.and_then(|id| view.node(&id)) else { return Vec::new() };
    // The task ends with or without the drain.
    if !task.wanted() || view.is_down(node.id) || node.status.host_stops {
        return Vec::new();
    }
    let own = task.service().and_then(|id| view.service(&id));
    let services = own.into_iter().flat_map(|own| affected(view, own));
    services.map(|service| Target { service, slot: task.slot, impact: Impact::Stop }).collect()
}

fn is_voluntary(view: &Snapshot, task: &Task, reason: Reason) -> bool {
    if !runs(view, task) {
        return false;
    }
    let Some(node) = task.node.and_then(|id| view.node(&id)) else { return false };
    // The host shuts down, so the task ends in any case.
    if node.status.host_stops {
        return false;
    }
    if reason != Reason::VolumeOperation {
        return true;
    }
    // A failover gives up a task whose node does not answer.
    let is_silent = node.status.state != NodeState::Ready;
    let overrides = |operation: &Operation| {
        operation.force || is_silent && operation.kind == OperationKind::Failover
    };
    !volumes_of(view, task).filter_map(Volume::blocking_operation).any(overrides)
}

/// The members that end with a task: its own member and its sidecars' members.
fn stopped<'v>(view: &'v Snapshot, task: &Task, reason: Reason) -> Vec<Target<'v>> {
    let Some(own) = task.service().and_then(|id| view.service(&id)) else { return Vec::new() };
    let ends = |other: &Task| {
        let chain = successors(Some(other.id), |id| view.task(id)?.primary);
        chain.take(MAX_CHAIN + 1).any(|id| id == task.id)
    };
    let target = |service: &'v Service| {
        let running = || view.tasks_in_slot(&service.id, task.slot).filter(|it| runs(view, it));
        let ended = running().find(|it| ends(it))?;
        // With the order start-first, the successor may serve already.
        if running().any(|it| !ends(it) && it.status.is_healthy()) {
            return None;
        }
        let impact = impact_of(view, service, ended, reason);
        Some(Target { service, slot: task.slot, impact })
    };
    affected(view, own).into_iter().filter_map(target).collect()
}

/// What it means for a member of `service` that its `task` is stopped.
fn impact_of(view: &Snapshot, service: &Service, task: &Task, reason: Reason) -> Impact {
    use Reason::{Paused, Restarted, Superseded, Updated};
    let is_replaced = matches!(reason, Paused | Restarted | Superseded | Updated);
    if task.status.is_healthy() || !is_replaced {
        return Impact::Stop;
    }
    // The task has run with data that its successor would not mount.
    let mounter = Mounter::of_service(service);
    let mut volumes = task.volumes.iter();
    if task.has_run() && !volumes.all(|it| mounter.has_volume(view, &it.mount.name, task.slot)) {
        return Impact::Stop;
    }
    Impact::Repair
}

pub(super) fn frozen<'v>(view: &'v Snapshot, volume: &Volume) -> Vec<Target<'v>> {
    let tasks = view.tasks_mounting(volume.name()).filter(|task| runs(view, task));
    let targets = tasks.filter_map(|task| {
        let service = view.service(&task.service()?).filter(|it| has_budget(it))?;
        Some(Target { service, slot: task.slot, impact: Impact::Freeze })
    });
    targets.collect()
}
