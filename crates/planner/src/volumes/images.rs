//! Reads from the reports of nodes whether a service can return to an earlier image.
//!
//! The node checks again before each start. So a mistake here starts no image on newer files.

use swarm_state::Snapshot;
use swarm_types::image::familiar;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume_image::{ImageRecord, is_same_image};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Service, ServiceId, Task, Volume};

use super::mounts::Mounter;
use super::writers::{Data, written};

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

/// The volume that forbids an automatic return from the service's image to the `earlier` spec: its
/// files have changed, or its node cannot answer. `earlier` may belong to a pruned service.
pub(crate) fn blocks_return<'v>(
    view: &'v Snapshot,
    service: &Service,
    earlier: &ServiceSpec,
) -> Option<&'v Volume> {
    let name = &earlier.annotations.name;
    let image = earlier.image();
    let order = Some(service).filter(|it| it.spec.annotations.name == *name);
    let order = order.map(|it| it.order_of(image)).unwrap_or_default();
    newer_tasks(view, service, earlier).into_iter().find_map(|(task, volume)| {
        let node = task.node.and_then(|node| view.node(&node));
        let is_silent = node.is_none_or(|it| it.status.state != NodeState::Ready);
        let has_changed =
            volume.images.iter().any(|it| it.service == *name && it.refuses(image, order));
        let may_have_written = task.may_have_process() || task.may_have_started();
        (may_have_written && (has_changed || is_silent)).then_some(volume)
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

/// The end of the message of an update that stays on the `newer` image.
pub(crate) fn retention_message(service: &Service, volume: &Volume, newer: &str) -> String {
    let name = &service.spec.annotations.name;
    let volume = volume.name();
    let newer = familiar(newer);
    format!(
        "service {name} was not rolled back: volume {volume} may have changed since {newer} \
         started; `swarm service rollback {name}` goes back; a volume of plain files can have the \
         label swarm.volume.shared=true"
    )
}

fn guarded<'v>(view: &'v Snapshot, task: &Task) -> Vec<&'v Volume> {
    let written = task.volumes.iter().filter(|it| it.image_guard.is_some());
    let volumes = written.filter_map(|it| view.volume_by_name(&it.mount.name));
    volumes.map(|it| &**it).filter(|it| !it.policy().is_shared).collect()
}
