//! The services without which a service cannot do its work. Problems and forecasts follow these links.

use std::collections::{BTreeSet, VecDeque};

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::spec::service::DependencyCondition;

/// The services in `depends_on` and the primary of a sidecar, then theirs, and so on; the nearest first.
/// A migration only has to complete, so it is left out. The services that it needs are included.
pub(crate) fn needed_by<'v>(view: &'v Snapshot, service: &'v Service) -> Vec<&'v Service> {
    let mut needed = Vec::new();
    let mut seen = BTreeSet::from([service.id]);
    let mut queue = VecDeque::from([service]);
    while let Some(next) = queue.pop_front() {
        let dependencies = next.spec.depends_on.iter();
        let dependencies = dependencies
            .map(|it| (it.service.as_str(), it.condition != DependencyCondition::Completed));
        let primary = next.spec.task.primary().map(|name| (name, true));
        for (name, must_run) in primary.into_iter().chain(dependencies) {
            let Some(other) = view.service_by_name(name).filter(|it| seen.insert(it.id)) else {
                continue;
            };
            queue.push_back(other);
            if must_run {
                needed.push(other.as_ref());
            }
        }
    }
    needed
}

/// The other services that a request to the service's routes passes: the proxy, and the auth service with
/// what it needs. Empty without routes.
pub(crate) fn needed_by_routes<'v>(view: &'v Snapshot, service: &Service) -> Vec<&'v Service> {
    if !service.spec.is_routed() {
        return Vec::new();
    }
    let mut needed: Vec<&Service> = view.proxy().map(AsRef::as_ref).into_iter().collect();
    let auth = view.route_auth(&service.spec).ok().and_then(|it| view.service(&it.service?));
    if let Some(auth) = auth.filter(|it| it.id != service.id) {
        needed.push(auth);
        needed.extend(needed_by(view, auth));
    }
    needed
}
