//! The releases that the graphs of a stack or a service mark.

use swarm_client::SpecChange;
use swarm_types::image::familiar;
use swarm_types::{Object, Timestamp};

use crate::cluster::Cluster;

#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) at: Timestamp,
    pub(crate) name: String,
}

/// The deployments of the page's stack, or the changes of the page's service that replaced its tasks.
pub(super) fn of(cluster: &Cluster) -> Vec<Release> {
    let deployments = cluster.deployments.iter();
    let deployments = deployments
        .map(|it| Release { at: it.created_at, name: format!("Revision {}", it.revision) });
    let changes = cluster.changes.iter().filter_map(|change| {
        Some(Release { at: change.at, name: change.specs.iter().find_map(new_image)? })
    });
    deployments.chain(changes).collect()
}

/// The image of the new tasks; `None` if the change keeps the tasks, as scaling does.
fn new_image(change: &SpecChange) -> Option<String> {
    let Some(Object::Service(after)) = &change.after else { return None };
    let is_kept =
        matches!(&change.before, Some(Object::Service(it)) if it.spec.task == after.spec.task);
    if is_kept {
        return None;
    }
    after.spec.task.container().map(|it| familiar(&it.image))
}
