//! Who decides on the rollback of a service, and when the service's data forbids one.

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{DeployAction, DeployedService};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Deployment, Service};

use crate::volumes::images::{blocks_return, newer_tasks};

/// Why the rollback of a deployment leaves a service on its new image; `None` if it can go back.
pub(super) fn keeps_image(
    view: &Snapshot,
    entry: &DeployedService,
    service: &Service,
) -> Option<RolloutFault> {
    blocks_return(view, service, entry.before.as_ref()?)
}

/// A pruned service that cannot return, because `service` has used its volume with another image.
pub(super) fn displaced<'d>(
    view: &Snapshot,
    deployment: &'d Deployment,
    service: &Service,
) -> Option<&'d ServiceSpec> {
    let name = &service.spec.annotations.name;
    let pruned = deployment.services.iter().filter(|it| it.action == DeployAction::Remove);
    pruned.filter_map(|it| it.before.as_ref()).find(|earlier| {
        // The rollback of a rename removes the service, so a later answer could not keep its task.
        let is_unanswered = newer_tasks(view, service, earlier).iter().any(|(task, volume)| {
            let mut records = volume.images.iter();
            task.status.has_process()
                && records.any(|it| it.service == earlier.annotations.name && it.writer == *name)
        });
        is_unanswered || blocks_return(view, service, earlier).is_some()
    })
}
