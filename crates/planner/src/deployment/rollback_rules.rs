//! Who decides on the rollback of a service, and when the service's data forbids one.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{DeployAction, DeployedService};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Deployment, Service};

use super::service_of;
use crate::data::images::{blocks_return, newer_tasks};
use crate::facts::exposure::keep_narrower;

/// Why the rollback of a deployment leaves a service on its new image; `None` if it can go back.
pub(super) fn keeps_image(
    view: &Snapshot,
    entry: &DeployedService,
    service: &Service,
) -> Option<RolloutFault> {
    blocks_return(view, service, entry.before.as_ref()?)
}

/// Keeps the ports of the `earlier` spec as narrow as they are now. Returns a warning for each that differs.
pub(super) fn keep_addresses(view: &Snapshot, earlier: &mut ServiceSpec) -> Vec<String> {
    let published = |spec: &ServiceSpec| {
        let fixed = spec.endpoint.ports.iter().filter(|port| port.published != 0);
        BTreeSet::from_iter(fixed.map(|port| (port.protocol, port.published)))
    };
    let stack = earlier.annotations.stack();
    // After a rename, another service has the ports.
    let present = service_of(view, stack, &earlier.annotations.name).or_else(|| {
        view.services_in(stack).find(|it| !published(&it.spec).is_disjoint(&published(earlier)))
    });
    present.map(|it| keep_narrower(view, earlier, it)).unwrap_or_default()
}

/// A pruned service that cannot return, because `service` has used its volume with another image.
pub(super) fn displaced<'d>(
    view: &Snapshot,
    deployment: &'d Deployment,
    service: &Service,
) -> Option<&'d ServiceSpec> {
    let pruned = deployment.services.iter().filter(|entry| entry.action == DeployAction::Remove);
    let mut pruned_specs = pruned.filter_map(|entry| entry.before.as_ref());
    pruned_specs.find(|earlier| {
        // A running task counts even before it is known to have written: the rollback of a rename removes its
        // service, and so can't wait to find out.
        runs_on_volume_of(view, service, earlier) || blocks_return(view, service, earlier).is_some()
    })
}

/// Whether a task of `successor` runs on a volume that it has taken over from the `pruned` service.
fn runs_on_volume_of(view: &Snapshot, successor: &Service, pruned: &ServiceSpec) -> bool {
    newer_tasks(view, successor, pruned).into_iter().any(|(task, volume)| {
        task.status.has_process()
            && volume.images.iter().any(|record| {
                record.service == pruned.annotations.name
                    && record.writer == successor.spec.annotations.name
            })
    })
}
