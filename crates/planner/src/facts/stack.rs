//! What the recorded deployments of a stack say about its services.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DeployAction, DeployedService, DeploymentState};
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::{Deployment, Service};

/// The stack's latest deployment, in any state.
pub(crate) fn newest<'v>(view: &'v Snapshot, stack: &str) -> Option<&'v Deployment> {
    view.deployments_of(stack).last().map(Arc::as_ref)
}

/// The last completed revision in which a service had the image of `spec`.
pub(crate) fn revision_with_image(view: &Snapshot, stack: &str, spec: &ServiceSpec) -> Option<u64> {
    let mut latest: Option<u64> = None;
    for deployment in view.deployments_of(stack) {
        if deployment.status.state != DeploymentState::Completed {
            continue;
        }
        let Some((entry, _)) = deployment.service(&spec.annotations.name) else { continue };
        if entry.spec.as_ref().is_some_and(|deployed| deployed.image() == spec.image()) {
            latest = latest.max(Some(deployment.revision));
        }
    }
    latest
}

/// Whether the tasks of the service are those of `spec`, apart from forced restarts and from rotated
/// secrets and configs.
pub(crate) fn is_same_release(service: &Service, spec: &ServiceSpec) -> bool {
    service.is_same_release(spec, &service.spec)
}

/// The services of a stack by name.
pub(crate) fn services_of<'v>(view: &'v Snapshot, stack: &str) -> BTreeMap<&'v str, &'v Service> {
    view.services_in(stack)
        .map(|service| (service.spec.annotations.name.as_str(), service))
        .collect()
}

/// True for a deployment that may have left some of its specs in place without completing.
pub(crate) const fn is_unfinished(deployment: &Deployment) -> bool {
    !deployment.status.state.is_settled()
}

/// The deployments whose declarations count: the newest completed one, and a later one that may have
/// left its specs in place.
pub(crate) fn in_force<'v>(view: &'v Snapshot, stack: &str) -> Vec<&'v Deployment> {
    let all: Vec<&Deployment> = view.deployments_of(stack).map(AsRef::as_ref).collect();
    let completed = all.iter().rfind(|it| it.status.state == DeploymentState::Completed);
    let unfinished = all.last().filter(|it| is_unfinished(it));
    completed.into_iter().chain(unfinished).copied().collect()
}

/// Whether the service was broken before the deployment, which has only waited for it without changing
/// it. Neither a dependent service nor the rollback waits for such a service.
pub(crate) fn was_only_awaited(entry: &DeployedService, present: &Service) -> bool {
    // A service that the release hasn't broken gets `Continue`, so that its failure rolls nothing back.
    let is_tolerated =
        entry.action == DeployAction::Await && entry.failure_action == FailureAction::Continue;
    // A sidecar is also awaited because its primary gets new tasks.
    let is_sidecar = present.spec.task.primary().is_some();
    // If the service still has the spec that a rollback would restore, no release has changed it.
    is_tolerated && !is_sidecar && entry.before.as_ref() == Some(&present.spec)
}
