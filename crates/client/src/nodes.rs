//! Nodes: find, update and remove them, and explain why a task can or cannot run on each.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_proto::{DecodeError, field};
use swarm_types::disruption::Disruption;
use swarm_types::lookup::{self, Match};
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::{Node, NodeId, TaskId};

use crate::resolve;
use crate::retry::{call, read};
use crate::services::{self, request_id};
use crate::{Answer, Client, ClientError, Consistency};

/// Whether a node can run a task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeVerdict {
    /// The node.
    pub node: NodeId,
    /// Its host's name.
    pub hostname: String,
    /// Whether it can run the task.
    pub verdict: Verdict,
    /// The filter that excludes the node; empty otherwise.
    pub filter: String,
    /// The missing resource, or the node's rank. For the user.
    pub detail: String,
}

/// Whether a node can run a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The node can run the task.
    Fits,
    /// The node cannot run the task.
    Refused,
    /// The task is assigned to this node.
    Assigned,
}

/// State of the managers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Managers {
    /// The node of the leader.
    pub leader: Option<NodeId>,
    /// The nodes of all reachable managers.
    pub reachable: BTreeSet<NodeId>,
    /// Address of each manager, `HOST:PORT`.
    pub addrs: BTreeMap<NodeId, String>,
    /// READY nodes that have not applied a change of their networks for 10 s, including workers.
    pub behind: BTreeSet<NodeId>,
}

/// State of the manager on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// It leads.
    Leader,
    /// It is reachable.
    Reachable,
    /// It is unreachable.
    Unreachable,
}

impl Managers {
    /// State of the manager on the node; `None` for a worker.
    #[must_use]
    pub fn standing(&self, node: &Node) -> Option<Standing> {
        let is_reachable = self.reachable.contains(&node.id);
        match node.role {
            NodeRole::Worker => None,
            NodeRole::Manager if self.leader == Some(node.id) => Some(Standing::Leader),
            NodeRole::Manager if is_reachable => Some(Standing::Reachable),
            NodeRole::Manager => Some(Standing::Unreachable),
        }
    }

    /// Address of the manager on the node, `HOST:PORT`; empty for a worker.
    #[must_use]
    pub fn addr(&self, node: &Node) -> &str {
        self.addrs.get(&node.id).map_or("", String::as_str)
    }
}

/// The tasks that would move to make the numbers of tasks on the nodes equal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Moves {
    /// The moves in their order.
    pub moves: Vec<TaskMove>,
    /// How many the managers make at the same time; 0 if they make none.
    pub at_once: u32,
    /// Whether there are more moves.
    pub is_cut: bool,
}

/// A task, and the node that should run it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskMove {
    /// `SERVICE.SLOT`
    pub task: String,
    /// Host name of its node.
    pub from: String,
    /// Host name of the other node.
    pub to: String,
    /// Why, for the user.
    pub reason: String,
}

/// Nodes that may be removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// Only nodes that are down.
    OfDown,
    /// Any node.
    Forced,
}

impl Client {
    /// Finds a node by id, name, host name or unique start of an id. `self` means the node behind
    /// the socket.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::nodes`].
    pub fn node<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Node>, ClientError>> {
        Box::pin(async move {
            let nodes = self.nodes(consistency).await?;
            let own = if wanted == "self" { self.info().await?.node } else { None };
            let wanted = own.as_ref().map_or(wanted, NodeId::as_str);
            let value = meant(&nodes.value, wanted)?.clone();
            Ok(Answer { value, applied_index: nodes.applied_index, age: nodes.age })
        })
    }

    /// State of all managers, as the called manager sees it. Also works without a leader.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn managers(&self) -> BoxFuture<'_, Result<Managers, ClientError>> {
        Box::pin(async move {
            let answer = read!(self.control().list_nodes(v1::ListNodesRequest { stale: true }))?;
            managers(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// Replaces the spec of a node, unless it has changed since `node` was read. Returns the
    /// warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid or has changed, or if a drain exceeds a disruption budget.
    pub fn update_node<'a>(
        &'a self,
        node: &'a Node,
        spec: &'a NodeSpec,
        disruption: Disruption,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::UpdateNodeRequest {
                request_id: request_id(),
                id: field::put_id(node.id),
                spec_version: node.meta.spec_version,
                spec: Some(spec.into()),
                force: disruption == Disruption::Forced,
            };
            Ok(call!(self.control().update_node(request))?.warnings)
        })
    }

    /// Removes a node from the cluster. Its tasks become orphaned, and its certificate is no longer
    /// accepted. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for a manager, and without force also for a node that is not down
    /// or has the data of volumes.
    pub fn remove_node(
        &self,
        node: NodeId,
        removal: Removal,
    ) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let force = removal == Removal::Forced;
            let request =
                v1::RemoveNodeRequest { request_id: request_id(), id: field::put_id(node), force };
            Ok(call!(self.control().remove_node(request))?.warnings)
        })
    }

    /// Makes a manager the leader.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for a worker, and for a manager that does not answer.
    pub fn transfer_leadership(&self, to: NodeId) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request =
                v1::TransferLeadershipRequest { request_id: request_id(), id: field::put_id(to) };
            call!(self.control().transfer_leadership(request))?;
            Ok(())
        })
    }

    /// The tasks that would move to make the nodes even, whether the cluster moves tasks or not.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn moves(&self, consistency: Consistency) -> BoxFuture<'_, Result<Moves, ClientError>> {
        Box::pin(async move {
            let request = v1::ListMovesRequest { stale: consistency == Consistency::Stale };
            let answer = read!(self.control().list_moves(request))?;
            let read = |it: v1::TaskMove| TaskMove {
                task: it.name,
                from: it.from,
                to: it.to,
                reason: it.reason,
            };
            Ok(Moves {
                moves: answer.moves.into_iter().map(read).collect(),
                at_once: answer.rebalance,
                is_cut: answer.is_cut,
            })
        })
    }

    /// Explains why a task can or cannot run on each node.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the task does not exist.
    pub fn explain(
        &self,
        task: TaskId,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<NodeVerdict>>, ClientError>> {
        Box::pin(async move {
            let stale = consistency == Consistency::Stale;
            let request = v1::ExplainTaskRequest { id: field::put_id(task), stale };
            let answer = read!(self.control().explain_task(request))?;
            let verdicts: Result<Vec<_>, _> = answer.nodes.into_iter().map(verdict).collect();
            let verdicts = verdicts.map_err(|error| self.unreadable(error))?;
            Ok(services::answer(verdicts, answer.applied_index, answer.age_ms))
        })
    }
}

/// Finds the node. The host name also works for a node with a name of its own. Several hosts can
/// have the same host name.
fn meant<'a>(nodes: &'a [Node], wanted: &str) -> Result<&'a Node, ClientError> {
    let matches = |node: &&Node| Match::of(wanted, node.id.as_str(), node.has_name(wanted));
    let hosts = nodes.iter().map(|node| &node.description.hostname);
    let found = lookup::find(nodes, matches).map(|(node, _)| node);
    found.map_err(|miss| resolve::error(miss, "node", wanted, hosts))
}

fn managers(answer: v1::ListNodesResponse) -> Result<Managers, DecodeError> {
    let leader = answer.leader.iter().map(|id| field::id(id, "leader")).next().transpose()?;
    let reachable = answer.reachable.iter().map(|id| field::id(id, "reachable"));
    let listens = |it: v1::ManagerAddress| Ok((field::id(&it.node, "managers.node")?, it.addr));
    let addrs = answer.managers.into_iter().map(listens);
    let behind = answer.behind.iter().map(|id| field::id(id, "behind"));
    Ok(Managers {
        leader,
        reachable: reachable.collect::<Result<_, _>>()?,
        addrs: addrs.collect::<Result<_, DecodeError>>()?,
        behind: behind.collect::<Result<_, _>>()?,
    })
}

fn verdict(listed: v1::NodeVerdict) -> Result<NodeVerdict, DecodeError> {
    use v1::node_verdict::Verdict as Wire;
    let verdict = match listed.verdict() {
        Wire::Fits => Verdict::Fits,
        Wire::Assigned => Verdict::Assigned,
        // Treat a verdict that this version does not know as a refusal.
        Wire::Refused | Wire::Unspecified => Verdict::Refused,
    };
    Ok(NodeVerdict {
        node: field::id(&listed.node, "node")?,
        hostname: listed.hostname,
        verdict,
        filter: listed.filter,
        detail: listed.detail,
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;
    use swarm_types::object::node::NodeDescription;
    use testkit::objects;

    use super::*;

    fn node(name: &str, hostname: &str) -> Node {
        let mut spec = NodeSpec::default();
        spec.annotations.name = name.to_owned();
        let description =
            NodeDescription { hostname: hostname.to_owned(), ..NodeDescription::default() };
        Node { spec, description, ..objects::node(IdSource::system().draw(), NodeRole::Worker) }
    }

    #[test]
    fn a_node_is_meant_by_id_name_or_host() {
        let nodes = [node("front", "w1"), node("", "w2"), node("", "W2"), node("", "")];
        let found = |wanted: &str| meant(&nodes, wanted).map(|node| node.id);
        let id = |at: usize| nodes[at].id;

        assert_eq!(found("Front").ok(), Some(id(0)));
        assert_eq!(found("w1").ok(), Some(id(0)));
        assert_eq!(found(id(2).as_str()).ok(), Some(id(2)));
        assert_eq!(found(&id(3).as_str()[..20]).ok(), Some(id(3)));
        assert!(matches!(found("w2"), Err(ClientError::Ambiguous { count: 2, .. })));
        for nothing in ["", "w-"] {
            assert!(matches!(found(nothing), Err(ClientError::NotFound { .. })), "{nothing:?}");
        }
    }

    #[test]
    fn an_id_wins_over_the_names_of_others() {
        let first = node("", "w1");
        let nodes = [node("", first.id.as_str()), node(first.id.as_str(), ""), first.clone()];

        assert_eq!(meant(&nodes, first.id.as_str()).ok(), Some(&first));
    }
}
