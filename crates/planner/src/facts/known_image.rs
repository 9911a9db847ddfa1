//! What the cluster knows about the image of a service.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::database::Server;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Service, ServiceId, Task};

/// The metadata of the image in a current, earlier or planned spec of a service. If no manager could
/// read the image, this is what a node has reported for a task with that image.
pub(crate) fn known_image<'a>(
    view: &'a Snapshot,
    service: ServiceId,
    spec: &'a TaskSpec,
) -> Option<&'a ImageMetadata> {
    let container = spec.container()?;
    if let Some(metadata) = container.image_metadata() {
        return Some(metadata);
    }
    view.tasks_of_service(&service)
        .filter(|task| has_image(task, &container.image))
        .find_map(|task| task.image_metadata())
}

/// Whether the image may have a `VOLUME` at this path; false only if it certainly has none.
pub(crate) fn may_declare(
    view: &Snapshot,
    service: ServiceId,
    spec: &TaskSpec,
    path: &str,
) -> bool {
    // A tag without a digest may point to another image at any time.
    let Some(container) = spec.container().filter(|it| it.is_pinned()) else { return true };
    let Some(image) = known_image(view, service, spec) else { return true };
    // The stored list of paths has a size limit, so a path may be missing only because it didn't fit.
    if lists(image, path) || would_be_truncated(image, path) {
        return true;
    }
    // The manager has read the image for its own platform. A node of another platform may see other paths.
    view.tasks_of_service(&service)
        .filter(|task| has_image(task, &container.image))
        .any(|task| task.image_metadata().is_some_and(|reported| lists(reported, path)))
}

/// The database server that a spec of a service runs; `None` for any other program, and for an unknown image.
pub(crate) fn known_server(view: &Snapshot, service: ServiceId, spec: &TaskSpec) -> Option<Server> {
    Server::of_spec(known_image(view, service, spec)?, spec.container()?)
}

/// Whether one of these mount targets is a [data path](ImageMetadata::is_data_path) of the image.
pub(crate) fn has_data_path(image: &ImageMetadata, targets: &BTreeSet<String>) -> bool {
    targets.iter().any(|it| image.is_data_path(it))
}

/// Whether the update to an image that nobody has read is paused. No plan has checked its data path yet.
pub(crate) fn is_paused_unread(view: &Snapshot, service: &Service) -> bool {
    service.update_state() == Some(UpdateState::Paused)
        && known_image(view, service.id, &service.spec.task).is_none()
}

fn has_image(task: &Task, image: &str) -> bool {
    task.spec().container().is_some_and(|container| container.image == image)
}

/// Whether the record has a `VOLUME` at this path.
fn lists(image: &ImageMetadata, path: &str) -> bool {
    image.volumes.iter().any(|it| Path::new(it) == Path::new(path))
}

/// Whether the size limits would have removed this path from the record.
fn would_be_truncated(image: &ImageMetadata, path: &str) -> bool {
    let mut extended = image.clone();
    extended.volumes.push(path.to_owned());
    !lists(&extended.normalized(), path)
}
