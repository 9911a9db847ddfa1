//! What a release does to data: the writers that it stops, the volumes that start empty, and the backups,
//! history and standby copies that end. Admission finds the data that services leave behind.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DataEffect, DataEffectKind, DeployAction, PlannedObject};
use swarm_types::object::volume::VolumeScope;
use swarm_types::volume_policy::{Retention, VolumePolicy};
use swarm_types::{Service, Task, TaskState, Volume};

use crate::data::copies::pool::{is_emptied, log_awaits_stop, pending_conversions};
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::members::{has_data, planned_volumes};
use crate::data::policy::protection::Protection;
use crate::data::writers::{Data, written, written_in};
use crate::facts::mounts::{Mounter, concurrency, users_of};
use crate::facts::sidecars::chain;
use crate::orchestrate::surplus_members;

/// The effects of the planned `objects`, which lead from `view` to `after`.
pub(super) fn of(view: &Snapshot, after: &Snapshot, objects: &[PlannedObject]) -> Vec<DataEffect> {
    let services = || objects.iter().filter(|object| object.kind == "service");
    let restarted: BTreeSet<&str> = services()
        .filter(|object| !object.replaced_tasks.is_empty())
        .map(|object| object.name.as_str())
        .collect();
    let mut effects = Vec::new();
    for object in services() {
        let old: Option<&Service> = view.service_by_name(&object.name).map(AsRef::as_ref);
        let new: Option<&Service> = after.service_by_name(&object.name).map(AsRef::as_ref);
        let effect = |kind, data: Data| DataEffect {
            kind,
            service: object.name.clone(),
            data: data.to_string(),
        };
        if let Some(old) = old {
            let primary_restarts = chain(after, &old.spec)
                .into_iter()
                .any(|primary| restarted.contains(primary.spec.annotations.name.as_str()));
            let interrupted_slots = match new {
                Some(new) if !primary_restarts => stopped_slots(view, old, new, object),
                // The service is removed, or is a sidecar that restarts with its primary.
                _ => running_slots(view, old, |_| true),
            };
            for data in exclusive_data(view, old, interrupted_slots) {
                effects.push(effect(DataEffectKind::Interrupted, data));
            }
        }
        for folder in new.iter().flat_map(|it| emptied_folders(view, after, it)) {
            effects.push(effect(DataEffectKind::Emptied, folder));
        }
        if let Some(new) = new
            && object.action != DeployAction::Keep
        {
            for volume in empty_volumes(view, after, old, new) {
                effects.push(effect(DataEffectKind::StartsEmpty, volume));
            }
        }
    }
    effects.extend(unprotected(view, after));
    effects
}

/// The slots in which the service's own change stops a running task.
fn stopped_slots(
    view: &Snapshot,
    old: &Service,
    new: &Service,
    object: &PlannedObject,
) -> BTreeSet<u64> {
    let is_replaced = |task: &Task| object.replaced_tasks.contains(&task.id);
    // `None` stands for a global service. An update can't change the mode, so both are `None` or neither is.
    let new_count = concurrency(&new.spec);
    let scales_down = new_count < concurrency(&old.spec);
    // Without a scale-down, only the replaced tasks stop.
    if !scales_down {
        return running_slots(view, old, is_replaced);
    }
    // Each replica has its own volume, like the members of a database cluster. It is known which of those go.
    if let Some(keep) = new_count
        && old.spec.has_members()
    {
        let surplus = surplus_members(view, old, keep);
        return running_slots(view, old, |task| surplus.contains(&task.slot) || is_replaced(task));
    }
    // The scale-down may stop any task.
    running_slots(view, old, |_| true)
}

/// The slots of the service's running tasks that are `selected`.
fn running_slots(
    view: &Snapshot,
    service: &Service,
    selected: impl Fn(&Task) -> bool,
) -> BTreeSet<u64> {
    let tasks = view.tasks_of_service(&service.id);
    tasks.filter(|task| runs(task) && selected(task)).map(|task| task.slot).collect()
}

/// The data that the tasks in `slots` write, and that exists only once in the cluster.
fn exclusive_data(view: &Snapshot, service: &Service, slots: BTreeSet<u64>) -> Vec<Data> {
    if slots.is_empty() {
        return Vec::new();
    }
    // With `{{.Task.Slot}}` in a volume's name, the other slots' volumes are not affected.
    let data = if service.spec.has_slot_volumes() {
        written_in(view, service.id, &service.spec, slots)
    } else {
        written(view, service.id, &service.spec)
    };
    data.into_keys().filter(|it| is_exclusive(view, it)).collect()
}

/// The volumes that the service mounts for the first time, and that neither have data nor get a copy.
fn empty_volumes(
    view: &Snapshot,
    after: &Snapshot,
    old: Option<&Service>,
    new: &Service,
) -> Vec<Data> {
    let mounted_before =
        old.map(|service| planned_volumes(view, service.id, &service.spec)).unwrap_or_default();
    let mut empty = Vec::new();
    for name in planned_volumes(view, new.id, &new.spec) {
        if mounted_before.contains(&name) || has_data(view, &name) {
            continue;
        }
        // An operation fills the volume before a task mounts it, as in a new fork.
        let gets_copy =
            after.volume_by_name(&name).is_some_and(|volume| volume.blocking_operation().is_some());
        if !gets_copy {
            empty.push(Data::Volume(name));
        }
    }
    empty
}

/// The service's host folders whose data the release gives up, because a user has deleted it.
fn emptied_folders(view: &Snapshot, after: &Snapshot, service: &Service) -> Vec<Data> {
    let mut volumes = Mounter::of_service(service).folder_volumes(after);
    volumes.retain(|it| view.volume(&it.id).is_some_and(|old| is_emptied(view, old)));
    volumes
        .iter()
        .filter_map(|it| Some(Data::Path(it.folder.as_ref()?.path.as_str().into())))
        .collect()
}

/// The services that a release interrupts because it moves their volumes into or out of the node's storage pool
/// (a conversion). `after` must know who has made the release, because only an admin's release takes a volume
/// out of the pool.
pub(crate) fn of_conversions(view: &Snapshot, after: &Snapshot) -> Vec<DataEffect> {
    conversions(after).difference(&conversions(view)).cloned().collect()
}

/// The running services that will be stopped while their volumes or logs move into or out of the pool.
fn conversions(view: &Snapshot) -> BTreeSet<DataEffect> {
    let mut effects = BTreeSet::new();
    let mut volumes = pending_conversions(view);
    for volume in view.volumes().filter(|volume| log_awaits_stop(view, volume)) {
        volumes.insert(volume.id, volume);
    }
    for volume in volumes.into_values() {
        let tasks = view.tasks_mounting(volume.name()).filter(|it| runs(it));
        effects.extend(tasks.map(|task| DataEffect {
            kind: DataEffectKind::Interrupted,
            service: task.template.service_annotations.name.clone(),
            data: Data::Volume(volume.name().to_owned()).to_string(),
        }));
    }
    effects
}

/// The options that protect a volume in `view`, and no longer in `after`.
fn unprotected(view: &Snapshot, after: &Snapshot) -> Vec<DataEffect> {
    let mut effects = Vec::new();
    for old in view.volumes() {
        let Some(new) = after.volume_by_name(old.name()) else { continue };
        let policy = old.policy();
        let uses_retention = policy.retention.is_some()
            || policy.schedule.is_some()
            || old.activity.last_backup.is_some();
        let mut new_policy = VolumePolicy::clone(new.policy());
        // Without its label, the volume follows the rules of its group, which may keep less than the default.
        if policy.retention.is_some() && new_policy.retention.is_none() {
            new_policy.retention = group_retention(after, new);
        }
        for protection in Protection::dropped(policy, &new_policy) {
            // The default retention protects nothing on a volume without backups.
            if protection == Protection::Retention && !uses_retention {
                continue;
            }
            // The effect names one of the services that mount the volume, or none if it is unused.
            let user = users_of(after, old.name(), old.slot).into_iter().next();
            effects.push(DataEffect {
                kind: DataEffectKind::Unprotected,
                service: user.map(|it| it.spec.annotations.name.clone()).unwrap_or_default(),
                data: format!("{} of volume {}", protection.name(), old.name()),
            });
        }
    }
    effects
}

/// The retention that the labels in the volume's group set; `None` if no member has that label.
fn group_retention(view: &Snapshot, volume: &Volume) -> Option<Retention> {
    let members = VolumeGroup::of(view, volume).volumes;
    members.iter().filter_map(|member| member.policy().retention).reduce(Retention::union)
}

/// Whether the task's process runs and should keep running. A task is in state STARTING until its first
/// health check passes.
fn runs(task: &Task) -> bool {
    task.wanted() && matches!(task.status.state, TaskState::Starting | TaskState::Running)
}

/// Whether the data exists only once in the cluster. False for a volume that each node has for itself.
fn is_exclusive(view: &Snapshot, data: &Data) -> bool {
    match data {
        Data::Volume(name) => {
            view.volume_by_name(name).is_none_or(|it| it.scope == VolumeScope::Single)
        }
        Data::Unmanaged(_) | Data::Path(_) => true,
    }
}
