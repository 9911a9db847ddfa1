//! Ranks and checks the nodes that could receive a group of volumes.

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::node::NodeState;
use swarm_types::{Node, NodeId, Volume};

use super::folders::check_move;
use super::group::VolumeGroup;
use crate::data::copies::pool::is_pooled;
use crate::facts::node_names::{activation, hostname, node_name};
use crate::fit::node_info::NodeSet;
use crate::fit::services::group_refusal;

/// How well a node suits the next copy of a volume; the lowest is the best. No rank excludes a node, because
/// only an attempt shows that its fault has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The node that has failed longest ago is tried again first.
    failure: Option<usize>,
    has_pool_problem: bool,
    lacks_standby: bool,
    /// A node with any pooled copy probably needs only the difference.
    lacks_parent: bool,
}

impl Rank {
    pub(crate) fn of(view: &Snapshot, volume: &Volume, node: &Node) -> Self {
        let activity = &volume.activity;
        let mut marks = node.volumes.iter().filter(|it| it.is_pooled).filter_map(|it| it.mark);
        Self {
            failure: activity.failed_targets.iter().position(|it| *it == node.id),
            // The health of the node's pool counts only for a volume that is in a pool itself.
            has_pool_problem: node.pool.as_ref().is_some_and(|it| !it.is_healthy())
                && is_pooled(view, volume),
            lacks_standby: activity.standby.as_ref().is_none_or(|it| it.node != node.id),
            lacks_parent: !marks.any(|mark| mark.volume == volume.id),
        }
    }
}

/// Checks that a node can receive the volumes and run their services.
pub(crate) fn check_target(
    view: &Snapshot,
    group: &VolumeGroup<'_>,
    id: NodeId,
) -> Result<(), OperationFault> {
    // The node has no address at which other nodes could send it the data. If it takes no tasks either,
    // `check_host` gives that reason instead.
    if let Some(node) = ready(view, id)
        && node.takes_tasks()
        && node.peer_addr().is_none()
    {
        return Err(OperationFault::TargetWithoutPort { node: hostname(node).to_owned() });
    }
    check_host(view, group, id)
}

/// Checks that a node can run the services of the volumes.
pub(crate) fn check_host(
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
            remedy: activation(view, node).into(),
        });
    }
    check_move(view, group, id)?;
    match group_refusal(view, &mut NodeSet::of(view), &group.services, node) {
        Some((service, filter)) => Err(OperationFault::TargetUnfit {
            node: host(),
            service: service.spec.annotations.name.clone(),
            filter: filter.explain(1),
        }),
        None => Ok(()),
    }
}

pub(crate) fn ready(view: &Snapshot, id: NodeId) -> Option<&Node> {
    view.node(&id).filter(|node| node.status.state == NodeState::Ready).map(AsRef::as_ref)
}

pub(crate) fn not_ready(view: &Snapshot, id: NodeId, advice: &str) -> OperationFault {
    OperationFault::NodeNotReady { node: node_name(view, id), remedy: advice.into() }
}
