//! Checks a node that is to receive a group of volumes.

use swarm_state::Snapshot;
use swarm_types::fault::{OperationFault, Remedy};
use swarm_types::object::node::NodeState;
use swarm_types::{Node, NodeId};

use super::folders::check_move;
use super::group::VolumeGroup;
use crate::fit::node_info::NodeSet;
use crate::fit::services::group_refusal;
use crate::node_names::{activation, hostname, node_name};

/// Checks that a node can receive the volumes and run their services.
pub(super) fn check_target(
    view: &Snapshot,
    group: &VolumeGroup<'_>,
    id: NodeId,
) -> Result<(), OperationFault> {
    let node = ready(view, id).ok_or_else(|| not_ready(view, id, ""))?;
    let host = || hostname(node).to_owned();
    if node.status.host_stops {
        return Err(OperationFault::TargetStopping { node: host() });
    }
    if !node.takes_tasks() {
        return Err(OperationFault::TargetInactive {
            node: host(),
            remedy: Remedy(activation(view, node)),
        });
    }
    if node.peer_addr().is_none() {
        return Err(OperationFault::TargetWithoutPort { node: host() });
    }
    check_move(view, &group.services, id)?;
    match group_refusal(view, &mut NodeSet::of(view), &group.services, node) {
        Some((service, filter)) => Err(OperationFault::TargetUnfit {
            node: host(),
            service: service.spec.annotations.name.clone(),
            filter: filter.explain(1),
        }),
        None => Ok(()),
    }
}

pub(super) fn ready(view: &Snapshot, id: NodeId) -> Option<&Node> {
    view.node(&id).filter(|node| node.status.state == NodeState::Ready).map(AsRef::as_ref)
}

pub(super) fn not_ready(view: &Snapshot, id: NodeId, advice: &str) -> OperationFault {
    OperationFault::NodeNotReady { node: node_name(view, id), remedy: Remedy(advice.to_owned()) }
}
