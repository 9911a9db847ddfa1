//! What the cluster knows about the image of a service.

use swarm_state::Snapshot;
use swarm_types::ServiceId;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::spec::task::TaskSpec;

/// The metadata of the image in a current, earlier or planned spec of a service. If no manager could
/// read the image, this is what a node has reported for a task with that image.
pub(crate) fn known_image<'a>(
    view: &'a Snapshot,
    service: ServiceId,
    spec: &'a TaskSpec,
) -> Option<&'a ImageMetadata> {
    let container = spec.container()?;
    container.image_metadata().or_else(|| {
        view.tasks_of_service(&service)
            .filter(|task| task.spec().container().is_some_and(|it| it.image == container.image))
            .find_map(|task| task.image_metadata())
    })
}
