//! Reads from the reports of nodes whether a service can return to an earlier image.
//!
//! For a `single` volume, the node checks again before each start. So a mistake here starts no image on
//! newer files. Other storage has no records, so only [`blocks_return`] protects it.

pub(crate) mod automatic;
pub(crate) mod downgrade;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::rollback_arguments;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_image::{ImageRecord, is_same_image};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Service, ServiceId, Task, TaskState, Volume};

use super::policy::history::period;
use super::writers::{Data, written};
use crate::facts::known_image::{has_data_path, known_image};
use crate::facts::mounts::{Mounter, was_created_with_options};
use crate::facts::stack::revision_with_image;

/// The volume that refuses the image of a task, with its record of the newer image.
pub(crate) fn refusal<'v>(
    view: &'v Snapshot,
    service: &Service,
    task: &Task,
) -> Option<(&'v Volume, &'v ImageRecord)> {
    let name = &service.spec.annotations.name;
    let image = &task.spec().container()?.image;
    guarded(view, task).into_iter().find_map(|volume| {
        let record = volume.images.iter().find(|it| it.service == *name)?;
        record.refuses(image, service.order_of(image)).then_some((volume, record))
    })
}

/// A task that waits because a volume refuses the image of the service's present spec.
pub(crate) fn refused_task<'v>(
    view: &'v Snapshot,
    service: &Service,
) -> Option<(&'v Task, &'v Volume, &'v ImageRecord)> {
    let image = &service.spec.task.container()?.image;
    for task in view.tasks_of_service(&service.id) {
        let is_waiting = task.wanted() && task.may_run() && !task.status.has_process();
        if is_waiting
            && has_image(task, image)
            && let Some((volume, record)) = refusal(view, service, task)
        {
            return Some((&**task, volume, record));
        }
    }
    None
}

fn has_image(task: &Task, image: &str) -> bool {
    task.spec().container().is_some_and(|container| container.image == image)
}

/// The change that lets a task start although a volume refuses its image, because a user has explicitly asked
/// for that same image again in `spec`. It must follow the service's other changes. A different image needs
/// no such change, because the state records that request itself.
pub(crate) fn order_again(
    view: &Snapshot,
    service: &Service,
    spec: &ServiceSpec,
) -> Option<Change> {
    (spec.image() == service.spec.image() && refused_task(view, service).is_some())
        .then_some(Change::OrderImage(service.id))
}

/// Why the service's data forbids an automatic return to the `earlier` spec, which may belong to a pruned
/// service.
pub(crate) fn blocks_return(
    view: &Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<RolloutFault> {
    if let Some(volume) = changed_volume(view, service, earlier) {
        return Some(data_changed(service, volume.name(), service.spec.image()));
    }
    let (data, image) = started_on_unrecorded(view, service, earlier)?;
    let name = match data {
        Data::Volume(name) | Data::Unmanaged(name) => name,
        Data::Path(path) => path.display().to_string(),
    };
    Some(data_changed(service, &name, image))
}

/// The [`unrecorded_data`] of the `earlier` spec, with another image that may have started on it since.
fn started_on_unrecorded<'v>(
    view: &'v Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<(Data, &'v str)> {
    let data = unrecorded_data(view, service.id, earlier, &service.spec)?;
    // `earlier` has another name if it belongs to a service that a deploy has pruned. If `service` wrote to the
    // data before that deploy too, it has not taken the data over.
    let is_pruned = earlier.annotations.name != service.spec.annotations.name;
    let writes = |spec: &ServiceSpec| written(view, service.id, spec).contains_key(&data);
    if is_pruned && service.previous_spec().is_some_and(writes) {
        return None;
    }
    let image = started_since(view, service, earlier.image())?;
    Some((data, image))
}

/// Another image that may have started since the service last had the `earlier` one. It may belong to a
/// release that the current one has superseded.
fn started_since<'v>(view: &'v Snapshot, service: &Service, earlier: &str) -> Option<&'v str> {
    let last = service.revisions.iter().rfind(|past| is_same_image(past.spec.image(), earlier));
    // Without a revision that has the earlier image, the tasks of all versions count.
    let since = last.map_or(0, |revision| revision.index);
    view.tasks_of_service(&service.id).find_map(|task| {
        let image = task.spec().container()?.image.as_str();
        // The task's spec came after that revision, and has another image.
        let is_newer = task.spec_version() > since && !is_same_image(image, earlier);
        (may_have_opened_data(view, task) && is_newer).then_some(image)
    })
}

/// Whether the task's image may have started. A task that still pulls its image must not keep a mistyped tag
/// from being rolled back.
pub(super) fn may_have_opened_data(view: &Snapshot, task: &Task) -> bool {
    let may_have_image = task.status.state >= TaskState::Ready || is_silent(view, task);
    task.may_have_started() && may_have_image
}

/// Storage without image records that holds the data path of the `earlier` image, and to which `newer` writes
/// with another image. Nothing tells whether its files have changed.
fn unrecorded_data(
    view: &Snapshot,
    id: ServiceId,
    earlier: &ServiceSpec,
    newer: &ServiceSpec,
) -> Option<Data> {
    if is_same_image(earlier.image(), newer.image()) {
        return None;
    }
    let image = known_image(view, id, &earlier.task)?;
    let newer_writes = written(view, id, newer);
    for (data, write) in written(view, id, earlier) {
        let is_data = has_data_path(image, &write.targets);
        if newer_writes.contains_key(&data) && lacks_image_records(view, &data) && is_data {
            return Some(data);
        }
    }
    None
}

/// Only a `single` volume records which images have written to it.
fn lacks_image_records(view: &Snapshot, data: &Data) -> bool {
    let Data::Volume(name) = data else { return true };
    match view.volume_by_name(name) {
        Some(volume) => volume.scope == VolumeScope::PerNode,
        None => was_created_with_options(view, name),
    }
}

/// Whether the task has no ready node that could report what it has done.
fn is_silent(view: &Snapshot, task: &Task) -> bool {
    let node = task.node.and_then(|node| view.node(&node));
    node.is_none_or(|it| it.status.state != NodeState::Ready)
}

/// A `single` volume whose files have changed under the service's image, or whose node cannot answer.
fn changed_volume<'v>(
    view: &'v Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<&'v Volume> {
    let name = &earlier.annotations.name;
    let image = earlier.image();
    let is_same_service = service.spec.annotations.name == *name;
    // A pruned service has no revisions that could show a user's request for its image.
    let order = if is_same_service { service.order_of(image) } else { Default::default() };
    newer_tasks(view, service, earlier).into_iter().find_map(|(task, volume)| {
        let has_changed =
            volume.images.iter().any(|it| it.service == *name && it.refuses(image, order));
        let may_have_written = task.may_have_process() || task.may_have_started();
        // A node that isn't ready can't report a change, so one is assumed.
        (may_have_written && (has_changed || is_silent(view, task))).then_some(volume)
    })
}

/// The service that took over a volume of the `earlier` spec after a rename, and has changed it with
/// another image. `present` is the service that now has the name of `earlier`, if there is one. It need not
/// mount the volume.
pub(crate) fn successor<'v>(
    view: &'v Snapshot,
    present: Option<&Service>,
    earlier: &ServiceSpec,
) -> Option<&'v str> {
    let name = &earlier.annotations.name;
    let image = earlier.image();
    // If no service has that name now, no user has asked for the image, and the id is a placeholder.
    let order = present.map(|it| it.order_of(image)).unwrap_or_default();
    let id = present.map_or(ServiceId::MIN, |it| it.id);
    for data in written(view, id, earlier).into_keys() {
        let Data::Volume(volume_name) = data else { continue };
        let Some(volume) = view.volume_by_name(&volume_name) else { continue };
        let Some(record) = volume.images.iter().find(|record| record.service == *name) else {
            continue;
        };
        let is_taken_over = record.writer != *name;
        if is_taken_over && record.refuses(image, order) {
            return Some(record.writer.as_str());
        }
    }
    None
}

/// The tasks with the service's current image, each paired with those of its [`guarded`] volumes to which the
/// `earlier` spec writes too. Empty if both specs have the same image.
pub(crate) fn newer_tasks<'v>(
    view: &'v Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Vec<(&'v Task, &'v Volume)> {
    let image = service.spec.image();
    let mut found = Vec::new();
    if is_same_image(image, earlier.image()) {
        return found;
    }
    let earlier_service = Service::new(service.id, earlier.clone());
    for task in view.tasks_of_service(&service.id).filter(|task| has_image(task, image)) {
        for volume in guarded(view, task) {
            let earlier_mounts = Mounter::of_service(&earlier_service).in_slot(view, task.slot);
            if earlier_mounts.iter().any(|mount| mount.name == volume.name() && !mount.read_only) {
                found.push((&**task, volume));
            }
        }
    }
    found
}

/// Why the service stays on the `newer` image. `volume` is a name, or the path of a host folder.
pub(crate) fn data_changed(service: &Service, volume: &str, newer: &str) -> RolloutFault {
    RolloutFault::DataChanged {
        service: service.spec.annotations.name.clone(),
        volume: volume.to_owned(),
        image: newer.to_owned(),
    }
}

/// Warns that a release to `spec` will not roll back automatically once its image has written to a volume.
pub(crate) fn release_warning(
    view: &Snapshot,
    service: &Service,
    spec: &ServiceSpec,
) -> Option<String> {
    if is_same_image(service.spec.image(), spec.image()) {
        return None;
    }
    if let Some(data) = unrecorded_data(view, service.id, &service.spec, spec) {
        return Some(format!(
            "service {} cannot roll back automatically once the new image has started on {data}; {}",
            spec.annotations.name,
            data.how_to_share(view, service.id, spec)
        ));
    }
    let old_writes = written(view, service.id, &service.spec);
    let new_writes = written(view, service.id, spec);
    for data in new_writes.keys().filter(|data| old_writes.contains_key(*data)) {
        let Data::Volume(name) = data else { continue };
        let Some(volume) = view.volume_by_name(name) else { continue };
        let is_guarded = volume.scope == VolumeScope::Single && !volume.policy().is_shared;
        if is_guarded && volume.copy.has_data() {
            return Some(format!(
                "service {} cannot roll back automatically once the new image has written to volume {}",
                spec.annotations.name,
                volume.name()
            ));
        }
    }
    None
}

/// Warns that a manual rollback to the `earlier` spec leaves the data as a newer image wrote it.
pub(crate) fn return_warning(
    view: &Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<String> {
    let volume = volume_of_newer_image(view, service, earlier)?;
    let name = volume.name();
    let stack = &volume.stack;
    let advice = if !stack.is_empty() && period(view, volume).is_some() {
        let target = rollback_arguments(stack, revision_with_image(view, stack, earlier));
        format!(
            ": if the service cannot read that, `swarm stack rollback --data {target}` returns the data \
             too, and sets aside all later writes"
        )
    } else if volume.activity.last_backup.is_some() {
        format!(
            ": if the service cannot read that, restore a backup with `swarm volume restore \
             --snapshot ID {name}`"
        )
    } else {
        String::new()
    };
    Some(format!(
        "service {} returns to an earlier image, but volume {name} keeps what the newer one \
         wrote{advice}",
        service.spec.annotations.name
    ))
}

/// A guarded volume to which a newer image than that of the `earlier` spec may have written.
fn volume_of_newer_image<'v>(
    view: &'v Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<&'v Volume> {
    // The service is already back on the earlier image, but a volume refuses it.
    if earlier.image() == service.spec.image()
        && let Some((_, volume, _)) = refused_task(view, service)
    {
        return Some(volume);
    }
    let mut newer = newer_tasks(view, service, earlier).into_iter();
    let (_, volume) = newer.find(|(task, _)| task.may_have_started())?;
    Some(volume)
}

/// Warns that a manual rollback leaves storage without image records, such as a host folder, as a newer image
/// wrote it. Swarm cannot restore such storage, so the warning has no advice.
pub(crate) fn unrecorded_return_warning(
    view: &Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<String> {
    let (data, _) = started_on_unrecorded(view, service, earlier)?;
    Some(format!(
        "service {} returns to an earlier image, but {data} keeps what the newer one wrote",
        service.spec.annotations.name
    ))
}

/// The task's volumes whose image records its node checks before a start. Shared volumes are left out.
fn guarded<'v>(view: &'v Snapshot, task: &Task) -> Vec<&'v Volume> {
    let written = task.volumes.iter().filter(|it| it.image_guard.is_some());
    let volumes = written.filter_map(|it| view.volume_by_name(&it.mount.name));
    volumes.map(|it| &**it).filter(|it| !it.policy().is_shared).collect()
}
