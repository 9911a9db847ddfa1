//! Which nodes run a task of a global service or job.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Node, NodeId, Service};

use crate::facts::constraint::Constraints;
use crate::facts::{platform, sidecars};

/// Whether a node runs a task of the service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eligibility {
    /// It should have a task.
    Serves,
    /// It keeps its task, but gets no new one.
    Paused,
    /// It does not satisfy the requirements of the service.
    Unfit,
    /// It loses its task, because it is drained or its host shuts down.
    Out,
    /// It was removed from the cluster.
    Gone,
}

/// Whether the node runs a task with this spec. `node` is `None` if it was removed.
pub(crate) fn standing(
    constraints: &Constraints,
    spec: &TaskSpec,
    node: Option<&Node>,
) -> Eligibility {
    let Some(node) = node else { return Eligibility::Gone };
    let availability = node.spec.availability;
    // A node that is down may come back with its task, unless it has also been drained.
    if node.status.state == NodeState::Down
        && matches!(availability, Availability::Active | Availability::Pause)
    {
        return Eligibility::Paused;
    }
    if node.gives_up_tasks() {
        return Eligibility::Out;
    }
    let platforms = &spec.placement.platforms;
    if !constraints.met_by(node) || !platform::supports(platforms, &node.description.platform) {
        return Eligibility::Unfit;
    }
    // A user has paused the node, or its daemon was stopped.
    if availability != Availability::Active || node.status.state == NodeState::Disconnected {
        return Eligibility::Paused;
    }
    Eligibility::Serves
}

/// The nodes that should have a task of a global service now. `None` if no node satisfies its
/// requirements, not even one that is down or paused.
pub(crate) fn global_slots(view: &Snapshot, service: &Service) -> Option<BTreeSet<NodeId>> {
    let constraints = &constraints_of(view, service);
    let spec = &service.spec.task;
    let eligibility = |node: &Node| standing(constraints, spec, Some(node));
    let serving = view.nodes().filter(|node| eligibility(node) == Eligibility::Serves);
    let ids: BTreeSet<NodeId> = serving.map(|node| node.id).collect();
    if !ids.is_empty() {
        return Some(ids);
    }
    // A node that is down counts as paused whatever its labels are, so check the constraints too.
    let may_return = view
        .nodes()
        .any(|node| eligibility(node) == Eligibility::Paused && constraints.met_by(node));
    may_return.then(BTreeSet::new)
}

/// The constraints of the service's current spec. A global sidecar also has those of its primaries.
pub(super) fn constraints_of(view: &Snapshot, service: &Service) -> Constraints {
    Constraints::read(&sidecars::constraints(view, &service.spec))
}

/// Why a global service has no slot, for people.
pub(crate) fn no_suitable_node(service: &Service) -> String {
    let constraints = &service.spec.task.placement.constraints;
    if constraints.is_empty() {
        "no suitable node".to_owned()
    } else {
        format!("no suitable node (constraints: {})", constraints.join(", "))
    }
}
