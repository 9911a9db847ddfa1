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
    changes.sort_by_key(|it| !matches!(it, Change::RemoveService(_)));
    let removed = Vec::from_iter(changes.iter().filter_map(|change| match change {
        Change::RemoveService(id) => view.service(id),
        _ => None,
    }));
    for change in changes {
        let Change::CreateService(new) = change else { continue };
        let renamed = removed.iter().filter(|old| succeeds(view, old, &new.spec));
        // After a failed rename, the tasks of the name before it may be the only ones that serve.
        let ids = renamed.flat_map(|old| old.predecessors.iter().copied().chain([old.id]));
        let has_tasks = |id: &ServiceId| view.tasks_of_service(id).any(|it| it.wanted());
        let predecessors = ids.filter(has_tasks).collect();
        new.predecessors = predecessors;
    }
}

/// The old tasks get the requests of all new routes. So none of these may belong to a third service, or
/// admit clients that the old routes refuse.
fn succeeds(view: &Snapshot, old: &Service, new: &ServiceSpec) -> bool {
    let mut owners = Vec::new();
    for route in new.routes() {
        let same = view.routes_of(&route.host).filter(|(_, it)| it.path == route.path);
        owners.extend(same.map(|(owner, _)| owner.id));
    }
    let is_taken_over = |port: &PortConfig| {
        let mut ports = new.endpoint.ports.iter().filter(|it| it.mode == PublishMode::Ingress);
        ports.any(|it| (it.protocol, it.published) == (port.protocol, port.published))
    };
    let takes_over = !owners.is_empty() || old.endpoint.ports.iter().any(is_taken_over);
    takes_over && owners.iter().all(|owner| *owner == old.id) && !opens_routes(&old.spec, new)
}
