//! Finds the services that a release or a rollback renames.
//!
//! A compose file has no identity for a service but its name. So a new service succeeds a removed one if it
//! takes over one of its routes or published ports.

use swarm_state::Snapshot;
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceSpec};
use swarm_types::{Change, Service, ServiceId};

use crate::review::route_auth::opens_routes;

/// Records the [predecessors](Service::predecessors) of the new services. Removals come first, because they
/// release the ports.
pub(super) fn link_successors(view: &Snapshot, changes: &mut [Change]) {
    changes.sort_by_key(|change| !matches!(change, Change::RemoveService(_)));
    let removed = Vec::from_iter(changes.iter().filter_map(|change| match change {
        Change::RemoveService(id) => view.service(id),
        _ => None,
    }));
    for change in changes {
        let Change::CreateService(new) = change else { continue };
        let mut candidates = Vec::new();
        for old in removed.iter().filter(|old| succeeds(view, old, &new.spec)) {
            // After a failed rename, the tasks of the name before it may be the only ones that serve.
            candidates.extend(old.predecessors.iter().copied());
            candidates.push(old.id);
        }
        // Only a service that still has tasks can serve until the new one is ready.
        let has_tasks = |id: &ServiceId| view.tasks_of_service(id).any(|task| task.wanted());
        let predecessors = candidates.into_iter().filter(has_tasks).collect();
        new.predecessors = predecessors;
    }
}

/// Whether `new` is the removed service `old` under another name.
fn succeeds(view: &Snapshot, old: &Service, new: &ServiceSpec) -> bool {
    let mut takes_route = false;
    for route in new.routes() {
        for (owner, existing) in view.routes_of(&route.host) {
            if existing.path != route.path {
                continue;
            }
            // This route belongs to a third service. The old tasks serve all routes of their successor for a
            // while, so they would get that service's requests.
            if owner.id != old.id {
                return false;
            }
            takes_route = true;
        }
    }
    let is_taken_over = |old_port: &PortConfig| {
        new.endpoint.ports.iter().any(|port| {
            port.mode == PublishMode::Ingress
                && port.protocol == old_port.protocol
                && port.published == old_port.published
        })
    };
    let takes_over = takes_route || old.endpoint.ports.iter().any(is_taken_over);
    // If the new routes need fewer logins or admit more addresses, the old tasks must not serve them.
    takes_over && !opens_routes(&old.spec, new)
}
