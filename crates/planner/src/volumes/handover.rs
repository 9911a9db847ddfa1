//! Delays a service that takes over a volume, until the former writer's tasks are stopping.
//!
//! Admission compares specs, but a slow or paused update keeps tasks of the old spec. Once these are
//! stopping, their node delays the new task until they have ended.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::service::UpdateState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{ClusterTime, Service, ServiceId, Task, TaskState};

use super::writers::{Data, written};
use crate::mounts::{Mounter, concurrency};
use crate::plan_builder::UnmetDependency;

/// The service whose old tasks still write to a volume that is new to `service`.
pub(crate) fn former_writer(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    Mounter::of_service(service).volume_mounts().next()?;
    let assigned = view.tasks_of_service(&service.id).filter(|it| it.node.is_some());
    let newest = assigned.max_by_key(|it| it.meta.spec_version);
    if newest.is_some_and(|it| it.is_up_to_date(service) && it.may_run()) {
        return None;
    }
    written(view, service.id, &service.spec).into_keys().find_map(|data| {
        let Data::Volume(name) = data else { return None };
        view.volume_by_name(&name).filter(|it| it.scope == VolumeScope::Single)?;
        if newest.is_some_and(|it| writes(view, Mounter::of_template(&it.template), &name, it.slot))
        {
            return None;
        }
        let other = candidates(view, service, &name).into_iter().find_map(|id| {
            let task = view.tasks_of_service(&id).find(|it| is_former_writer(view, it, &name))?;
            Some(task.template.service_annotations.name.clone())
        })?;
        let fault = TaskFault::AwaitsHandover { service: other.clone(), volume: name };
        Some(UnmetDependency { service: other, fault, is_of_release: false })
    })
}

/// Whether an old task of `service` writes to a volume that has passed to another service.
pub(crate) fn is_handed_over(view: &Snapshot, service: &Service, task: &Task) -> bool {
    any_successor(view, service, task, |_, _| true)
}

/// Whether another service has begun to use such a volume since the task ended. One that wrote beside the task
/// doesn't count.
pub(crate) fn is_taken_over(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let Some(end) = ended_at(task) else { return false };
    let start = started_at(task).unwrap_or(end);
    let ran_beside = |other: &Task| {
        started_at(other).is_some_and(|it| it < end) && ended_at(other).is_none_or(|it| it > start)
    };
    let came_after = |other: &Task| {
        let has_begun =
            other.may_have_started() || other.wanted() && other.status.state > TaskState::New;
        has_begun && ended_at(other).is_none_or(|it| it > end)
    };
    any_successor(view, service, task, |other, volume| {
        let mut tasks = Vec::from_iter(view.tasks_of_service(&other.id));
        tasks.retain(|it| writes(view, Mounter::of_template(&it.template), volume, it.slot));
        tasks.iter().any(|it| came_after(it)) && !tasks.iter().any(|it| ran_beside(it))
    })
}

fn started_at(task: &Task) -> Option<ClusterTime> {
    (task.ran_at != ClusterTime::default()).then_some(task.ran_at)
}

/// When the task ended or was told to stop. A lost node reports the end late, or never.
fn ended_at(task: &Task) -> Option<ClusterTime> {
    let ended = task.status.state.is_terminal().then_some(task.status.applied_at);
    ended.into_iter().chain((!task.wanted()).then_some(task.desired_since)).min()
}

/// Asks `accepts` about each service, and the name of the volume, to which a volume of the task has passed.
fn any_successor(
    view: &Snapshot,
    service: &Service,
    task: &Task,
    accepts: impl Fn(&Service, &str) -> bool,
) -> bool {
    let Some(old) = Mounter::of_template(&task.template) else { return false };
    old.in_slot(view, task.slot).into_iter().filter(|it| !it.read_only).any(|mount| {
        let name = &mount.name;
        let data = Data::Volume(name.clone());
        let is_writer = |it: &Service| written(view, it.id, &it.spec).contains_key(&data);
        view.volume_by_name(name).is_some_and(|it| it.scope == VolumeScope::Single)
            && !is_writer(service)
            && view.possible_users(name).into_iter().any(|it| is_writer(it) && accepts(it, name))
    })
}

/// Between a crash and the next assignment, no task mounts the volume. So the whole stack counts too.
fn candidates(view: &Snapshot, service: &Service, volume: &str) -> BTreeSet<ServiceId> {
    let deployment = view.deployments_of(service.spec.annotations.stack()).last();
    let entries = deployment.into_iter().flat_map(|it| &it.services);
    let of_stack = entries.filter_map(|it| view.service_by_name(&it.name)).map(|it| it.id);
    let mounting = view.tasks_mounting(volume).filter_map(|it| it.service());
    of_stack.chain(mounting).filter(|id| *id != service.id).collect()
}

fn is_former_writer(view: &Snapshot, task: &Task, volume: &str) -> bool {
    let restart = &task.spec().restart;
    let restarts = restart.condition == RestartCondition::Any && restart.max_attempts == 0;
    // The tasks of a removed service stop at once.
    let Some(service) = task.service().and_then(|id| view.service(&id)) else { return false };
    let present = (concurrency(&service.spec) != Some(0)).then(|| Mounter::of_service(service));
    // A paused update replaces a task with its old spec, whenever a user restarts the slot.
    let previous = service.rollback_target().map(|it| Mounter::of_spec(service.id, &it.spec));
    let may_return = service.update_state() == Some(UpdateState::Paused)
        && present.is_some()
        && writes(view, previous, volume, task.slot);
    (may_return || task.wanted() && (restarts || !task.status.state.is_terminal()))
        && writes(view, Mounter::of_template(&task.template), volume, task.slot)
        && !writes(view, present, volume, task.slot)
}

fn writes(view: &Snapshot, mounter: Option<Mounter<'_>>, volume: &str, slot: u64) -> bool {
    mounter.is_some_and(|it| {
        it.in_slot(view, slot).iter().any(|it| it.name == volume && !it.read_only)
    })
}
