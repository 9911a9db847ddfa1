//! Turns the state of a backup into that of a drill.

use std::collections::BTreeSet;

use swarm_types::object::job::JobStatus;
use swarm_types::{Cluster, ClusterTime, Node, Reason, Refusal, TaskState};

use super::cluster::NO_CLUSTER;
use super::{Txn, Writer, invalid};

impl Txn {
    pub(crate) fn begin_drill(&mut self) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        let cluster = Cluster::clone(cluster);
        let nodes: Vec<Node> =
            self.tables.nodes.into_iter().map(|(_, node)| Node::clone(node)).collect();
        let unmanaged = nodes.iter().flat_map(|node| &node.volumes).filter(|it| it.is_unmanaged);
        let names = unmanaged.map(|it| &it.name).chain(&cluster.former_unmanaged_volumes);
        let former_unmanaged_volumes = Vec::from_iter(names.cloned().collect::<BTreeSet<_>>());
        let cluster = Cluster { is_drill: true, former_unmanaged_volumes, ..cluster };
        self.update(cluster, Writer::Planner)?;
        nodes.iter().try_for_each(|node| self.forget_node(node))?;
        self.forget_scheduled_runs()
    }

    /// The node gets no entry in `removed_nodes`. It may still serve the original cluster, and would
    /// stop its tasks if a manager reported its removal.
    fn forget_node(&mut self, node: &Node) -> Result<(), Refusal> {
        for task in self.tasks_on(node.id) {
            if task.wanted() && !task.status.state.is_terminal() && task.job_iteration.is_none() {
                // With this reason, the task is replaced under every restart policy.
                self.set_desired(task.id, TaskState::Shutdown, Reason::Restarted)?;
                self.close();
            }
        }
        self.orphan_tasks(node.id)?;
        self.forget_orphaned_writers(node.id)?;
        self.mark_volumes_lost(node.id, &node.description.hostname)?;
        self.remove::<Node>(node.id)
    }

    /// Otherwise an unfinished run would continue, and a global job would run on each new node.
    fn forget_scheduled_runs(&mut self) -> Result<(), Refusal> {
        let scheduled = self.tables.services.into_iter().filter(|(_, it)| it.spec.is_scheduled());
        let jobs: Vec<_> = scheduled.filter_map(|(id, it)| Some((*id, it.job?))).collect();
        jobs.into_iter().try_for_each(|(id, job)| {
            self.set_job_status(id, JobStatus { last_execution: ClusterTime::default(), ..job })
        })
    }
}
