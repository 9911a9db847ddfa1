//! Reads from the reports of nodes whether a service can return to an earlier image.
//!
//! For a `single` volume, the node checks again before each start. So a mistake here starts no image on
//! newer files. Other storage has no records, so only [`blocks_return`] protects it.

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::rollback_arguments;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_image::{ImageRecord, is_same_image};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Service, ServiceId, Task, TaskState, Volume};

use super::history::period;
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
    view.tasks_of_service(&service.id)
        .filter(|it| it.wanted() && it.may_run() && !it.status.has_process())
        .filter(|it| it.spec().container().is_some_and(|it| it.image == *image))
        .find_map(|it| refusal(view, service, it).map(|(volume, record)| (&**it, volume, record)))
}

/// Lets a refused task start because a user has named its image in `spec`. It must follow the other
/// changes of the service. The state notices the order of any other image by itself.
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
    // A service that already wrote beside the pruned one has not taken over its data.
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
    let last = service.revisions.iter().rfind(|it| is_same_image(it.spec.image(), earlier));
    let since = last.map_or(0, |it| it.index);
    view.tasks_of_service(&service.id).find_map(|task| {
        let image = task.spec().container()?.image.as_str();
        // A task that still pulls its image must not keep a mistyped tag from being rolled back.
        let may_have_image = task.status.state >= TaskState::Ready || is_silent(view, task);
        let is_newer = task.spec_version() > since && !is_same_image(image, earlier);
        (task.may_have_started() && may_have_image && is_newer).then_some(image)
    })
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
    let is_unrecorded = |data: &Data| match data {
        Data::Volume(name) => view.volume_by_name(name).map_or_else(
            || was_created_with_options(view, name),
            |it| it.scope == VolumeScope::PerNode,
        ),
        Data::Unmanaged(_) | Data::Path(_) => true,
    };
    let kept = written(view, id, newer);
    let found = written(view, id, earlier).into_iter().find(|(data, write)| {
        kept.contains_key(data) && is_unrecorded(data) && has_data_path(image, &write.targets)
    });
    found.map(|(data, _)| data)
}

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
    let order = if is_same_service { service.order_of(image) } else { Default::default() };
    newer_tasks(view, service, earlier).into_iter().find_map(|(task, volume)| {
        let has_changed =
            volume.images.iter().any(|it| it.service == *name && it.refuses(image, order));
        let may_have_written = task.may_have_process() || task.may_have_started();
        (may_have_written && (has_changed || is_silent(view, task))).then_some(volume)
    })
}

/// The service that took over a volume of the `earlier` spec after a rename, and has changed it with
/// another image. `present` has the name of `earlier`, and need not mount the volume.
pub(crate) fn successor<'v>(
    view: &'v Snapshot,
    present: Option<&Service>,
    earlier: &ServiceSpec,
) -> Option<&'v str> {
    let name = &earlier.annotations.name;
    let image = earlier.image();
    let order = present.map(|it| it.order_of(image)).unwrap_or_default();
    let id = present.map_or(ServiceId::MIN, |it| it.id);
    written(view, id, earlier).into_keys().find_map(|data| {
        let Data::Volume(volume) = data else { return None };
        let record = view.volume_by_name(&volume)?.images.iter().find(|it| it.service == *name)?;
        (record.writer != *name && record.refuses(image, order)).then_some(record.writer.as_str())
    })
}

/// The tasks with the service's image, each with a guarded volume to which the `earlier` spec writes
/// with another image.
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
    let earlier = Service::new(service.id, earlier.clone());
    let tasks = view.tasks_of_service(&service.id);
    for task in tasks.filter(|it| it.spec().container().is_some_and(|it| it.image == image)) {
        for volume in guarded(view, task) {
            let mounts = Mounter::of_service(&earlier).in_slot(view, task.slot);
            if mounts.iter().any(|it| it.name == volume.name() && !it.read_only) {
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
    let before = written(view, service.id, &service.spec);
    let kept = written(view, service.id, spec).into_keys().filter(|it| before.contains_key(it));
    let mut volumes = kept.filter_map(|data| match data {
        Data::Volume(name) => view.volume_by_name(&name),
        Data::Unmanaged(_) | Data::Path(_) => None,
    });
    let volume = volumes.find(|it| {
        it.scope == VolumeScope::Single && !it.policy().is_shared && it.copy.has_data()
    })?;
    Some(format!(
        "service {} cannot roll back automatically once the new image has written to volume {}",
        spec.annotations.name,
        volume.name()
    ))
}

/// Warns that a manual rollback to the `earlier` spec leaves the data as a newer image wrote it.
pub(crate) fn return_warning(
    view: &Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<String> {
    let has_returned = earlier.image() == service.spec.image();
    let refused = if has_returned { refused_task(view, service) } else { None };
    let started =
        newer_tasks(view, service, earlier).into_iter().find(|(it, _)| it.may_have_started());
    let volume = refused.map(|(_, volume, _)| volume).or(started.map(|(_, volume)| volume))?;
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

/// As [`return_warning`], for storage without image records. Swarm cannot restore that, so it has no advice.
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

fn guarded<'v>(view: &'v Snapshot, task: &Task) -> Vec<&'v Volume> {
    let written = task.volumes.iter().filter(|it| it.image_guard.is_some());
    let volumes = written.filter_map(|it| view.volume_by_name(&it.mount.name));
    volumes.map(|it| &**it).filter(|it| !it.policy().is_shared).collect()
}
