//! Who decides on the rollback of a service, and when the service's data forbids one.

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{DeployAction, DeployedService, DeploymentState};
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::{Deployment, Service};

use crate::one_shot::is_migration;
use crate::stack::newest;
use crate::volumes::images::{blocks_return, data_changed, newer_tasks};

/// Whether a deployment decides on the rollback of a service whose update has failed. The update then pauses,
/// and does not roll back by itself. The update of a migration always pauses.
pub(crate) fn decides_rollback(view: &Snapshot, service: &Service) -> bool {
    let annotations = &service.spec.annotations;
    let running = newest(view, annotations.stack());
    let running = running.filter(|it| it.status.state == DeploymentState::Running);
    is_migration(view, service)
        || running.and_then(|it| it.service(&annotations.name)).is_some_and(|(entry, _)| {
            entry.action != DeployAction::Keep
                && (entry.failure_action == FailureAction::Rollback
                    || entry.is_one_shot(Some(service)))
        })
}

/// Why the rollback of a deployment leaves a service on its new image; `None` if it can go back.
pub(super) fn keeps_image(
    view: &Snapshot,
    entry: &DeployedService,
    service: &Service,
) -> Option<RolloutFault> {
    let volume = blocks_return(view, service, entry.before.as_ref()?)?;
    Some(data_changed(service, volume, service.spec.image()))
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
