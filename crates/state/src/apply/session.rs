//! Sessions of nodes. Only the newest session of a node counts.

use swarm_types::fault::NodeFault;
use swarm_types::object::node::{NodeSession, NodeState, NodeStatus, StopNotice};
use swarm_types::spec::node::Membership;
use swarm_types::{Node, NodeId, OpenSession, Refusal, SessionId};

use super::{Txn, Writer, invalid};

/// Whether a node that opens a session comes back after it was down, or after a reboot of its host.
fn is_return(node: &Node, open: &OpenSession) -> bool {
    // The managers had given the node up.
    if node.status.state == NodeState::Down {
        return true;
    }
    // The node announced the shutdown of its host, and this is not the session in which it did so.
    let is_new_session = node.session.as_ref().is_none_or(|present| present.id != open.session);
    if node.status.host_stops && is_new_session {
        return true;
    }
    // The host has rebooted before the managers noticed.
    node.session.as_ref().is_some_and(|present| present.boot_id != open.boot_id)
}

impl Txn {
    /// A repeated request for the present session updates only the node's description. It does not
    /// cancel the notice that the node will stop.
    pub(super) fn open_session(&mut self, open: &OpenSession) -> Result<(), Refusal> {
        let node = Node::clone(self.need::<Node>(open.node)?);
        if node.spec.membership == Membership::Pending {
            return invalid(format!("node {} is not accepted into the cluster yet", open.node));
        }
        let opened_at = match &node.session {
            Some(present) if present.id == open.session => present.opened_at,
            _ => self.at,
        };
        let session = NodeSession {
            id: open.session,
            manager: open.manager,
            boot_id: open.boot_id.clone(),
            opened_at,
        };
        let is_present = node.session.as_ref().is_some_and(|present| present.id == open.session);
        let kept = match node.status.state {
            NodeState::Ready | NodeState::Disconnected if is_present => node.status.clone(),
            _ => NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
        };
        let returned_at = if self.level > 1 && is_return(&node, open) {
            Some(self.at)
        } else {
            node.status.returned_at
        };
        let status = NodeStatus {
            returned_at,
            activated_at: node.status.activated_at,
            addr: open.addr.clone(),
            hostname_taken: self.is_hostname_taken(&node, open)?,
            ..kept
        };
        let old_hostname = node.description.hostname;
        let description = (*open.description).clone();
        let is_renamed = !old_hostname.eq_ignore_ascii_case(&description.hostname);
        let node = Node { session: Some(session), status, description, ..node };
        self.update_and_activate(node, Writer::Report)?;
        if is_renamed { self.pass_on_hostname(&old_hostname) } else { Ok(()) }
    }

    /// Host names go to whichever machine reports them next.
    pub(crate) fn forget_sessions(&mut self) -> Result<(), Refusal> {
        let nodes = self.tables.nodes.into_iter().map(|(_, node)| Node::clone(node));
        for node in nodes.collect::<Vec<_>>() {
            let status = NodeStatus {
                addr: node.status.addr.clone(),
                hostname_taken: true,
                activated_at: node.status.activated_at,
                ..NodeStatus::default()
            };
            let node = Node { session: None, status, unreported_since: self.index, ..node };
            self.update(node, Writer::Planner)?;
        }
        // The backup may have sessions of the web page that have ended since.
        self.tables.edit_side(|side| side.page_sessions.clear());
        self.forget_volume_operations()
    }

    pub(super) fn node_down(
        &mut self,
        id: NodeId,
        judged: Option<SessionId>,
        fault: &NodeFault,
    ) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        let present = node.session.as_ref().map(|session| session.id);
        if present != judged {
            return match judged {
                Some(session) => Err(Refusal::Superseded(session)),
                None => invalid(format!("node {id} has opened a session meanwhile")),
            };
        }
        if node.status.state == NodeState::Down {
            return Ok(());
        }
        let mut node = Node::clone(node);
        node.status.state = NodeState::Down;
        node.status.down_at = (self.level > 1).then_some(self.at);
        node.status.fault = Some(fault.clone());
        self.update(node, Writer::Planner)?;
        // A former primary must get no traffic when its node returns.
        self.revoke_readiness(self.tasks_on(id))
    }

    /// A node that is down stays down: its tasks may have been replaced.
    pub(super) fn stop_node(
        &mut self,
        id: NodeId,
        session: SessionId,
        notice: StopNotice,
    ) -> Result<(), Refusal> {
        let mut node = Node::clone(self.need::<Node>(id)?);
        let is_present = node.session.as_ref().is_some_and(|present| present.id == session);
        if !is_present || node.status.state == NodeState::Down {
            return Err(Refusal::Superseded(session));
        }
        let before = node.status.clone();
        let has_leases = self.tasks_on(id).iter().any(|it| it.may_run() && it.lease().is_some());
        let status = &mut node.status;
        match notice {
            StopNotice::Host => status.host_stops = true,
            StopNotice::Daemon => {
                status.state = NodeState::Disconnected;
                status.stopped_at.get_or_insert(self.at);
            }
        }
        status.fault = Some(match (status.host_stops, status.state) {
            (false, _) => NodeFault::DaemonStopped { has_leases },
            (true, NodeState::Disconnected) => NodeFault::HostStopped,
            (true, _) => NodeFault::HostStopping,
        });
        if *status == before { Ok(()) } else { self.update(node, Writer::Planner) }
    }
}
