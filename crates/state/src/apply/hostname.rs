//! Assigns host names. Each belongs to one node, and constraints on `node.hostname` select only
//! that node.
//!
//! Nodes report their own host names, so a hostile node could report another node's name to get its
//! tasks. A name therefore belongs to the first node that reports it, until that node is removed or
//! reports another name. Further nodes with this name, such as cloned machines, work as usual, but
//! are marked.

use std::sync::Arc;

use swarm_types::object::node::NodeState;
use swarm_types::{Node, ObjectId, OpenSession, Refusal};

use super::{Txn, Writer};
use crate::claims::{Claim, NameOf};

impl Txn {
    /// Whether another node keeps the host name that `node` reports. Takes the name from the entry
    /// that a machine left behind when it joined again.
    pub(super) fn is_hostname_taken(
        &mut self,
        node: &Node,
        open: &OpenSession,
    ) -> Result<bool, Refusal> {
        let holder = self.hostname_holder(&open.description.hostname).cloned();
        let Some(holder) = holder.filter(|holder| holder.id != node.id) else { return Ok(false) };
        if !is_replaced(&holder, node, open) {
            return Ok(true);
        }
        let mut holder = Node::clone(&holder);
        holder.status.hostname_taken = true;
        self.update(holder, Writer::Report)?;
        Ok(false)
    }

    /// Gives a host name that became free to the oldest node that reports it; a ready one first.
    pub(super) fn pass_on_hostname(&mut self, hostname: &str) -> Result<(), Refusal> {
        if hostname.is_empty() || self.hostname_holder(hostname).is_some() {
            return Ok(());
        }
        let nodes = self.tables.nodes.into_iter().map(|(_, node)| node);
        let waiting = nodes.filter(|node| {
            node.status.hostname_taken && node.description.hostname.eq_ignore_ascii_case(hostname)
        });
        let next = waiting.min_by_key(|node| {
            (node.status.state != NodeState::Ready, node.meta.created_at, node.id)
        });
        let Some(mut next) = next.map(|node| Node::clone(node)) else { return Ok(()) };
        next.status.hostname_taken = false;
        self.update(next, Writer::Report)
    }

    fn hostname_holder(&self, hostname: &str) -> Option<&Arc<Node>> {
        match self.tables.claims.get(&Claim::name(NameOf::Node, hostname))? {
            ObjectId::Node(id) => self.tables.nodes.get(id),
            _ => None,
        }
    }
}

/// Whether `node` replaces `holder`: the same machine joined again, or `holder` is down. This
/// applies only to a node that has just joined, because joining takes a token that a hostile worker
/// does not have.
fn is_replaced(holder: &Node, node: &Node, open: &OpenSession) -> bool {
    // A machine that joins again at once is not known to be down yet.
    let boot_id = holder.session.as_ref().map_or("", |session| &session.boot_id);
    let is_same_machine = !boot_id.is_empty() && boot_id == open.boot_id;
    node.session.is_none() && (holder.status.state == NodeState::Down || is_same_machine)
}
