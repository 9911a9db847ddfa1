//! Whether a node can run all tasks of some services.

use swarm_state::Snapshot;
use swarm_types::fault::Filter;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Node, NodeId, Service, Template};

use super::filter::{first_refusal, given};
use super::generic::has_units;
use super::node_info::{NodeSet, Use};
use super::requirements::Requirements;
use crate::facts::{constraint, platform};

/// True if the node satisfies those requirements of a spec that do not depend on other tasks.
pub(crate) fn suits(spec: &ServiceSpec, node: &Node) -> bool {
    let placement = &spec.task.placement;
    constraint::met(&placement.constraints, node)
        && platform::supports(&placement.platforms, &node.description.platform)
        && has_units(&[(&spec.task, 1)], &node.description)
}

/// The first of these services for whose tasks the node has no room, and the reason; `None` if it can run
/// that many tasks of each. The tasks stay counted in `node_set`.
pub(crate) fn group_refusal<'s>(
    view: &Snapshot,
    node_set: &mut NodeSet,
    services: &[(&'s Service, u64)],
    node: &Node,
) -> Option<(&'s Service, Filter)> {
    let info = node_set.info_mut(node.id);
    for &(service, tasks) in services {
        let template = Template::of(service.id, service.meta.spec_version, &service.spec);
        let requirements = Requirements::of(&template, view);
        // A service without tasks is checked as if it had one.
        for _ in 0..tasks.max(1) {
            if let Some(filter) = first_refusal(&requirements, node, info) {
                return Some((service, filter));
            }
            let generic = given(&requirements, node, info).unwrap_or_default();
            info.add_task(Use { template: &template, generic: &generic, bound: &[], wanted: true });
        }
    }
    None
}

/// The candidate that can run the given number of tasks of each service, and has the fewest of their
/// members and then the fewest tasks. Members are replicas with their own volumes, as in a replicated
/// database, which should not share a node.
pub(crate) fn best_node_for(
    view: &Snapshot,
    services: &[(&Service, u64)],
    is_candidate: impl Fn(&Node) -> bool,
) -> Option<NodeId> {
    let mut node_set = NodeSet::of(view);
    let mut nodes: Vec<_> =
        view.nodes().filter(|it| it.takes_tasks() && is_candidate(it)).collect();
    nodes.sort_by_key(|node| {
        let info = node_set.info(node.id);
        let mut members = 0;
        for (service, _) in services {
            if service.spec.has_members() {
                members += info.of_service(Some(service.id));
            }
        }
        (members, info.wanted)
    });
    let best = nodes.iter().find(|it| group_refusal(view, &mut node_set, services, it).is_none());
    best.map(|node| node.id)
}
