//! Passes a volume or host folder from one service to another.
//!
//! Admission compares specs, but a slow or paused update keeps tasks of the old spec. So each service records
//! the storage that it [holds](Service::holds). A successor becomes a holder once the former one has no task
//! there and no paused update. The same group ends the former holding, after which the old spec gets no task.
//!
//! The record goes with a removed service. Its tasks stop at once, and their node delays the successor. Only on a
//! file server does the successor wait for them here.

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::service::UpdateState;
use swarm_types::object::storage::Storage;
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::Annotations;
use swarm_types::{Change, ObjectId, Reason, Service, Task};

use super::{may_write, storage_of_service, storage_of_task, written};
use crate::data::placement::folders::may_run_on;
use crate::facts::mounts::{Mounter, concurrency, was_created_with_options};
use crate::plan::builder::{PlanBuilder, UnmetDependency};

/// Updates the record of the storage that the service holds. Call it before the service's tasks are planned,
/// because a plan's changes apply in order.
pub(crate) fn record(builder: &mut PlanBuilder<'_>, service: &Service) {
    let view = builder.view;
    let is_held_back = builder.held_back(service.id).is_some();
    if is_held_back {
        // A service that only waits in a release still replaces a task that crashes.
        let may_get_task =
            builder.waits_in_release(service.id) && awaited_holder(view, service).is_none();
        if !may_get_task {
            return;
        }
    }
    let wanted = wanted(view, service);
    let mut changes = take_over(view, service, &wanted);
    // An update that waits or pauses replaces tasks with their old spec.
    let may_use_old_spec = is_held_back || service.is_updating() || service.is_paused();
    if !may_use_old_spec {
        changes.extend(release_unused(view, service, &wanted));
    }
    if !changes.is_empty() {
        builder.decide(Reason::VolumeMounted, ObjectId::Service(service.id), Vec::new(), changes);
    }
}

/// The changes that pass the `wanted` storage from its former holders to the service.
fn take_over(view: &Snapshot, service: &Service, wanted: &[Storage]) -> Vec<Change> {
    let new = Vec::from_iter(wanted.iter().filter(|it| !service.holds.contains(it)).cloned());
    let mut changes = Vec::new();
    for storage in &new {
        for former in former_holders(view, service, storage) {
            let lost = former.service.holds.iter().filter(|it| it.overlaps(storage)).cloned();
            changes.push(Change::ReleaseStorage(former.service.id, lost.collect()));
        }
    }
    if !new.is_empty() {
        changes.push(Change::HoldStorage(service.id, new));
    }
    changes
}

/// Releases the storage that is no longer `wanted`, once no task of the service writes there.
fn release_unused(view: &Snapshot, service: &Service, wanted: &[Storage]) -> Option<Change> {
    let is_unused = |storage: &&Storage| {
        !wanted.contains(storage)
            && !tasks_on(view, service, storage).any(|task| may_write(view, task))
    };
    let unused = Vec::from_iter(service.holds.iter().filter(is_unused).cloned());
    if unused.is_empty() {
        return None;
    }
    Some(Change::ReleaseStorage(service.id, unused))
}

/// The former holder for which `service` must wait before it takes new storage.
pub(crate) fn awaited_holder(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    for storage in lacking(view, service) {
        let holders = former_holders(view, service, &storage);
        let awaited = match holders.iter().find(|holder| holder.stays(view)) {
            Some(holder) => Some(&holder.service.spec.annotations),
            None => removed_writer(view, &storage),
        };
        let Some(Annotations { name, .. }) = awaited else { continue };
        let fault = TaskFault::AwaitsHandover { service: name.clone(), data: storage.to_string() };
        return Some(UnmetDependency { service: name.clone(), fault, is_of_release: false });
    }
    None
}

/// A removed service whose task still writes to this storage on a file server, perhaps from another node.
fn removed_writer<'v>(view: &'v Snapshot, storage: &Storage) -> Option<&'v Annotations> {
    // The options of an external volume are known only to its node, and may name a server.
    let may_be_remote = storage.server.is_some() || was_created_with_options(view, &storage.volume);
    if !may_be_remote {
        return None;
    }
    // Tasks outlive their service until they have stopped.
    let task = view.tasks().find(|task| {
        task.service().is_some_and(|id| view.service(&id).is_none())
            && may_write(view, task)
            && storage_of_task(view, task).iter().any(|it| it.overlaps(storage))
    })?;
    Some(&task.template.service_annotations)
}

/// Whether the service may start another task with the spec of this old one, as far as its storage is concerned.
pub(crate) fn allows_old_spec(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let old_storage = given_up(view, service, task);
    // The service has released some of it, or a successor has taken it.
    if !old_storage.iter().all(|storage| service.holds.contains(storage)) {
        return false;
    }
    // While the update is paused, the service keeps the storage, and any successor waits.
    if has_paused_update(service) {
        return true;
    }
    // Otherwise a service that wants the storage comes first, or the two could wait for each other forever.
    !has_successor(view, service, task)
}

/// Whether another service is waiting to take the storage of an old task.
pub(crate) fn has_successor(view: &Snapshot, service: &Service, task: &Task) -> bool {
    for old in given_up(view, service, task) {
        // Only a volume's name is indexed. Any service may mount a path.
        let candidates = if old.path.is_empty() {
            view.possible_users(&old.volume)
        } else {
            view.services().map(AsRef::as_ref).collect()
        };
        for other in candidates.into_iter().filter(|other| other.id != service.id) {
            if lacking(view, other).iter().any(|new| is_in_the_way(view, task, &old, other, new)) {
                return true;
            }
        }
    }
    false
}

/// A service that holds some storage only for an earlier spec, or for slots that it no longer has.
struct FormerHolder<'v> {
    service: &'v Service,
    /// Its tasks on that storage, also those that have ended.
    tasks: Vec<&'v Task>,
}

impl FormerHolder<'_> {
    /// Whether it has a task there, or may get one: a paused update replaces tasks with their old spec.
    fn stays(&self, view: &Snapshot) -> bool {
        // A service that is scaled to 0 replaces no task.
        let may_return = has_paused_update(self.service)
            && concurrency(&self.service.spec) != Some(0)
            && self.tasks.iter().any(|it| has_previous_spec(self.service, it));
        may_return || self.tasks.iter().any(|it| may_write(view, it))
    }
}

/// The services from which `successor` must take the storage. The state has no index of holders, but only a
/// service that lacks some storage reads them all.
fn former_holders<'v>(
    view: &'v Snapshot,
    successor: &Service,
    storage: &Storage,
) -> Vec<FormerHolder<'v>> {
    let mut found = Vec::new();
    for service in view.services().filter(|it| it.id != successor.id) {
        if !service.holds.iter().any(|held| held.overlaps(storage)) {
            continue;
        }
        // Services whose current specs both have the storage write side by side, as admission has allowed.
        if wanted(view, service).iter().any(|own| own.overlaps(storage)) {
            continue;
        }
        let mut tasks = Vec::from_iter(tasks_on(view, service, storage));
        if !tasks.is_empty() {
            tasks.retain(|task| {
                let written = storage_of_task(view, task);
                written.iter().any(|old| is_in_the_way(view, task, old, successor, storage))
            });
            // Its tasks show that it had other data, such as the same path on another host.
            if tasks.is_empty() {
                continue;
            }
        }
        found.push(FormerHolder { service, tasks });
    }
    found
}

/// The tasks of the service that mount the storage, also those that have ended.
fn tasks_on<'v>(
    view: &'v Snapshot,
    service: &Service,
    storage: &Storage,
) -> impl Iterator<Item = &'v Task> {
    let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref);
    tasks.filter(move |task: &&Task| {
        storage_of_task(view, task).iter().any(|it| it.overlaps(storage))
    })
}

/// Whether a task that writes to `old` keeps `successor` from taking `new`. A folder and a part of it count only
/// if the outer one is at a `VOLUME`, so that `.:/app` doesn't tie an application to the database in `./pg`.
fn is_in_the_way(
    view: &Snapshot,
    task: &Task,
    old: &Storage,
    successor: &Service,
    new: &Storage,
) -> bool {
    let is_same_data = match (old.contains(new), new.contains(old)) {
        (true, true) => true,
        // The task has the outer folder.
        (true, false) => Mounter::of_template(&task.template)
            .is_none_or(|mounter| mounter.may_keep_data_in(view, old, task.slot)),
        // The successor has the outer folder.
        (false, true) => written(view, successor.id, &successor.spec)
            .values()
            .any(|write| Mounter::of_service(successor).may_keep_data_in(view, new, write.slot)),
        (false, false) => false,
    };
    is_same_data && can_reach(view, successor, new, task)
}

/// False if the storage is a path of a host, and the task is on a node that `service` cannot use.
fn can_reach(view: &Snapshot, service: &Service, storage: &Storage, task: &Task) -> bool {
    if !storage.is_on_host() {
        return true;
    }
    let Some(node) = task.node.and_then(|id| view.node(&id)) else { return true };
    may_run_on(view, service)(node)
}

/// The storage of a task that the current spec of its service doesn't have.
fn given_up(view: &Snapshot, service: &Service, task: &Task) -> Vec<Storage> {
    let mut all = storage_of_task(view, task);
    all.retain(|it| has_one_copy(view, it));
    if !all.is_empty() {
        let wanted = wanted(view, service);
        all.retain(|old| !wanted.iter().any(|it| it.overlaps(old)));
    }
    all
}

/// The storage of the current spec that the service doesn't hold yet.
fn lacking(view: &Snapshot, service: &Service) -> Vec<Storage> {
    let mut all = wanted(view, service);
    all.retain(|it| !service.holds.contains(it));
    all
}

/// The storage that the current spec needs.
fn wanted(view: &Snapshot, service: &Service) -> Vec<Storage> {
    let has_mounts = service.spec.task.container().is_some_and(|it| !it.mounts.is_empty());
    if !has_mounts && !Mounter::of_service(service).may_have_volumes(view) {
        return Vec::new();
    }
    let mut all = storage_of_service(view, service);
    all.retain(|it| has_one_copy(view, it));
    all
}

/// Whether the storage needs a holder. A `per-node` volume is usually a cache and doesn't: each node delays a new
/// task itself while an old one writes to its copy.
fn has_one_copy(view: &Snapshot, storage: &Storage) -> bool {
    // A host folder, or a volume whose options name a device.
    if !storage.path.is_empty() {
        return true;
    }
    let volume = view.volume_by_name(&storage.volume);
    let is_per_node = volume.is_some_and(|volume| volume.scope == VolumeScope::PerNode);
    // A volume with options may be shared storage, whatever its scope.
    !is_per_node || was_created_with_options(view, &storage.volume)
}

/// Whether the task has the spec to which its service would roll back. Only that old spec can get new tasks.
pub(crate) fn has_previous_spec(service: &Service, task: &Task) -> bool {
    let Some(previous) = service.rollback_target() else { return false };
    // The task has that spec, or differs from it only in the versions of its secrets and configs.
    if previous.spec_version == task.spec_version() || task.template.is_rotated_in(&previous.spec) {
        return true;
    }
    // A task keeps its version through a change that doesn't replace it, such as scaling.
    *previous.spec.task_spec() == task.template.spec
        && previous.spec.endpoint == task.template.endpoint
}

fn has_paused_update(service: &Service) -> bool {
    service.update_state() == Some(UpdateState::Paused)
}
