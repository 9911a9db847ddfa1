//! A node's own address on the ingress network.

use swarm_types::object::node::NodeAttachment;
use swarm_types::{Change, Expect, Expected, Node, ObjectId, Reason};

use super::address::take;
use crate::plan::builder::PlanBuilder;

/// Gives the node an address on the ingress network, unless it has one or none is available.
pub(crate) fn node(builder: &mut PlanBuilder<'_>, node: &Node) {
    let Some(ingress) = builder.view.ingress().cloned() else { return };
    // The ingress network has no subnet yet.
    if ingress.vnis.is_empty() {
        return;
    }
    if node.attachments.iter().any(|attachment| attachment.network == ingress.id) {
        return;
    }
    let address = match take(builder, &ingress) {
        Ok(address) => address,
        // The subnet has room for 4,094 nodes. Further nodes do not take part in the routing mesh.
        Err(_) => return,
    };
    let about = ObjectId::Node(node.id);
    let expect = Expect { object: about, what: Expected::Decided(node.meta.decided_version) };
    // This also releases the address on a previous ingress network.
    let attachments = vec![NodeAttachment { network: ingress.id, address }];
    let change = Change::SetNodeAddresses(node.id, attachments);
    builder.decide(Reason::Allocated, about, vec![expect], vec![change]);
}
