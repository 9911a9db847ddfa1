//! The services without which a service cannot do its work. Problems and forecasts follow these links.

use std::collections::{BTreeSet, VecDeque};

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::spec::service::DependencyCondition;

/// The services in `depends_on` and the primary of a sidecar, then theirs, and so on; the nearest first.
/// A service is listed for each link that leads to it, with the condition of that link.
pub(crate) fn links<'v>(
    view: &'v Snapshot,
    service: &'v Service,
) -> Vec<(&'v Service, DependencyCondition)> {
    let mut links = Vec::new();
    let mut seen = BTreeSet::from([service.id]);
    let mut queue = VecDeque::from([service]);
    while let Some(next) = queue.pop_front() {
        let dependencies =
            next.spec.depends_on.iter().map(|link| (link.service.as_str(), link.condition));
        // A sidecar needs its primary to have started.
        let primary = next.spec.task.primary().map(|name| (name, DependencyCondition::Started));
        for (name, condition) in primary.into_iter().chain(dependencies) {
            let Some(other) = view.service_by_name(name) else { continue };
            links.push((other.as_ref(), condition));
            if seen.insert(other.id) {
                queue.push_back(other);
            }
        }
    }
    links
}

/// The other services that its [`links`] lead to. A migration only has to complete, so it is left out. The
/// services that it needs are included.
pub(crate) fn needed_by<'v>(view: &'v Snapshot, service: &'v Service) -> Vec<&'v Service> {
    let mut needed = Vec::new();
    let mut seen = BTreeSet::from([service.id]);
    for (other, condition) in links(view, service) {
        // Only the nearest link to a service says whether it is a migration.
        let is_nearest = seen.insert(other.id);
        if is_nearest && condition != DependencyCondition::Completed {
            needed.push(other);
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
    // Routes may have another service authenticate their requests.
    let auth_id = view.route_auth(&service.spec).ok().and_then(|auth| auth.service);
    if let Some(auth) = auth_id.and_then(|id| view.service(&id))
        && auth.id != service.id
    {
        needed.push(auth);
        needed.extend(needed_by(view, auth));
    }
    needed
}
