//! The names of nodes in messages, and the commands that advice gives for them.

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::{Node, NodeId};

/// The name by which commands find the node: its host name, or its id if it has none or another node
/// owns that name.
pub(crate) fn hostname(node: &Node) -> &str {
    // A restore marks the host names of all nodes as taken until they connect, so the mark counts only
    // for a ready node.
    let is_taken = node.status.hostname_taken && node.status.state == NodeState::Ready;
    if is_taken || node.description.hostname.is_empty() {
        return node.id.as_str();
    }
    &node.description.hostname
}

/// As [`hostname`]; the id of a removed node.
pub(crate) fn node_name(view: &Snapshot, id: NodeId) -> String {
    view.node(&id).map_or(id.as_str(), |node| hostname(node)).to_owned()
}

/// The command that removes the node. It depends on how many volumes have their data there.
pub(crate) fn removal_command(view: &Snapshot, node: &Node) -> String {
    let volumes =
        view.volumes_concerning(node.id).filter(|it| view.volume_node(it) == Some(node.id));
    let with_data = volumes.filter(|it| it.copy.has_data()).count();
    node.removal_command(view.namesakes(node), with_data)
}

/// The advice for a node that is drained or paused.
pub(crate) fn activation(view: &Snapshot, node: &Node) -> String {
    let node = node.reference(view.namesakes(node));
    format!("run `swarm node update --availability active {node}`")
}
