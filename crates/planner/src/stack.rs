//! What the recorded deployments of a stack say about its services.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Deployment, Service};

pub(crate) fn newest<'v>(view: &'v Snapshot, stack: &str) -> Option<&'v Deployment> {
    view.deployments_of(stack).last().map(Arc::as_ref)
}

/// Whether the tasks of the service are those of `spec`, apart from forced restarts and from rotated
/// secrets and configs.
pub(crate) fn is_same_release(service: &Service, spec: &ServiceSpec) -> bool {
    service.is_same_release(spec, &service.spec)
}
