//! Nodes as users and managers write them. Sessions are in `session.rs`.

use swarm_types::object::cluster::RemovedNode;
use swarm_types::object::node::NodeAttachment;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::{Cluster, Node, NodeId, ObjectId, Refusal, Task, TaskState, Timestamp};

use super::{Txn, Writer, invalid};

impl Txn {
    pub(super) fn create_node(&mut self, node: &Node) -> Result<(), Refusal> {
        let removed = self.tables.cluster.iter().flat_map(|it| &it.removed_nodes);
        if removed.into_iter().any(|it| it.node == node.id) {
            return invalid(format!(
                "node {} was removed from the cluster: join it again under a new identity",
                node.id
            ));
        }
        self.create(node.clone())
    }

    pub(super) fn update_node(&mut self, id: NodeId, spec: &NodeSpec) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        let demoted = node.spec.role == NodeRole::Manager && spec.role == NodeRole::Worker;
        if demoted && !self.another(id, |node| node.spec.role) {
            return invalid("attempting to demote the last manager of the swarm");
        }
        let node = Node { spec: spec.clone(), ..(**node).clone() };
        self.update_and_activate(node, Writer::User)
    }

    /// Stores a node, and records when it first takes tasks. The second such node starts the leases
    /// of volumes.
    pub(super) fn update_and_activate(
        &mut self,
        mut node: Node,
        writer: Writer,
    ) -> Result<(), Refusal> {
        if node.status.activated_at.is_some() || !node.takes_tasks() {
            return self.update(node, writer);
        }
        let was_single_host = self.tables.is_single_host();
        node.status.activated_at = Some(self.at);
        self.update(node, writer)?;
        if was_single_host { self.start_or_end_leases() } else { Ok(()) }
    }

    pub(super) fn set_node_role(&mut self, id: NodeId, role: NodeRole) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        let demoted = node.role == NodeRole::Manager && role == NodeRole::Worker;
        if demoted && !self.another(id, |node| node.role) {
            return invalid(format!("node {id} is the last manager of the cluster"));
        }
        let is_new = node.role != role;
        let mut node = Node { role, ..(**node).clone() };
        if is_new {
            // Demotion clears the manager key. A node that is promoted again starts with its node key.
            node.manager_key.clear();
        }
        if demoted {
            node.revoked_at = Some(self.revocation_time());
        }
        self.update(node, Writer::Planner)
    }

    /// Certificates have wall times. If the wall clock was set back, the cluster's clock still covers them.
    fn revocation_time(&self) -> Timestamp {
        self.wall.max(self.at.latest_wall())
    }

    pub(super) fn set_manager_key(&mut self, id: NodeId, key: &[u8]) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        if node.role != NodeRole::Manager {
            return invalid(format!("node {id} is not a manager"));
        }
        let manager_key = key.to_vec();
        let revoked_at = Some(self.revocation_time());
        let node = Node { manager_key, revoked_at, ..(**node).clone() };
        self.update(node, Writer::Planner)
    }

    pub(super) fn set_node_addresses(
        &mut self,
        id: NodeId,
        attachments: &[NodeAttachment],
    ) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        let networks: Vec<_> = attachments.iter().map(|it| ObjectId::Network(it.network)).collect();
        self.need_all(&networks)?;
        let node = Node { attachments: attachments.to_vec(), ..(**node).clone() };
        // No placement depends on it, so decisions on the node stay valid.
        self.update(node, Writer::Report)
    }

    /// True when there is a manager besides that node.
    fn another(&self, id: NodeId, role: fn(&Node) -> NodeRole) -> bool {
        let mut nodes = self.tables.nodes.into_iter();
        nodes.any(|(other, node)| *other != id && role(node) == NodeRole::Manager)
    }

    pub(super) fn remove_node(&mut self, id: NodeId, until: Timestamp) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        if node.spec.role == NodeRole::Manager || node.role == NodeRole::Manager {
            return invalid(format!(
                "node {id} is a cluster manager: demote it to worker before removal"
            ));
        }
        let hostname = node.description.hostname.clone();
        self.refuse_certificate(id, until)?;
        self.orphan_tasks(id)?;
        self.mark_volumes_lost(id, &hostname)?;
        self.remove::<Node>(id)?;
        if self.tables.is_single_host() {
            self.start_or_end_leases()?;
        }
        self.pass_on_hostname(&hostname)
    }

    fn refuse_certificate(&mut self, node: NodeId, until: Timestamp) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return Ok(()) };
        let mut cluster = Cluster::clone(cluster);
        // Certificates expire by the wall clock.
        let now = self.wall;
        cluster.removed_nodes.retain(|removed| removed.until > now);
        cluster.removed_nodes.push(RemovedNode { node, until });
        self.update(cluster, Writer::Report)
    }

    /// No node will report on these tasks again, so their addresses are free now.
    pub(super) fn orphan_tasks(&mut self, node: NodeId) -> Result<(), Refusal> {
        for mut task in self.tasks_on(node) {
            if !task.status.state.is_terminal() {
                self.record_orphaned_writer(&task)?;
                task.status.state = TaskState::Orphaned;
                task.status.message = "the node was removed".to_owned();
                task.status.at = self.wall;
                task.status.applied_at = self.at;
                self.update(task, Writer::Planner)?;
            }
        }
        Ok(())
    }

    pub(super) fn tasks_on(&self, node: NodeId) -> Vec<Task> {
        let rows = self.tables.on_node(node, None);
        self.tables.tasks.at_rows(rows).map(|it| (**it).clone()).collect()
    }
}
