//! Turns the state of a backup into that of a drill.

use std::collections::BTreeSet;

use swarm_types::object::certificate::{CertificateSource, Issued};
use swarm_types::object::job::JobStatus;
use swarm_types::{Cluster, ClusterTime, Node, ObjectId, Reason, Refusal, TaskState, User};

use super::cluster::NO_CLUSTER;
use super::{Txn, invalid};

impl Txn {
    pub(crate) fn begin_drill(&mut self, drill: Cluster) -> Result<(), Refusal> {
        let Some(original) = self.tables.cluster.clone() else { return invalid(NO_CLUSTER) };
        let nodes: Vec<Node> =
            self.tables.nodes.into_iter().map(|(_, node)| Node::clone(node)).collect();
        let unmanaged = nodes.iter().flat_map(|node| &node.volumes).filter(|it| it.is_unmanaged);
        let names = unmanaged.map(|it| &it.name).chain(&original.former_unmanaged_volumes);
        let former_unmanaged_volumes = Vec::from_iter(names.cloned().collect::<BTreeSet<_>>());
        self.remove::<Cluster>(original.id)?;
        // Otherwise the last change of its settings would read as the removal of the cluster.
        self.tables.changelog = self.tables.changelog.without(ObjectId::Cluster(original.id));
        self.create(Cluster { is_drill: true, former_unmanaged_volumes, ..drill })?;
        nodes.iter().try_for_each(|node| self.forget_node(node))?;
        self.forget_user_credentials()?;
        self.forget_internal_certificates()?;
        self.forget_scheduled_runs()
    }

    /// A registered key or an unused token would get a certificate from the drill's root.
    fn forget_user_credentials(&mut self) -> Result<(), Refusal> {
        let users: Vec<User> =
            self.tables.users.into_iter().map(|(_, user)| User::clone(user)).collect();
        users
            .into_iter()
            .try_for_each(|user| self.set_user(&User { token: None, keys: Vec::new(), ..user }))
    }

    /// The leader issues them again with the drill's internal root. Other certificates stay, because a
    /// drill orders none.
    fn forget_internal_certificates(&mut self) -> Result<(), Refusal> {
        let is_internal = |issued: &Issued| issued.source == CertificateSource::Internal;
        let certificates = self.tables.certificates.into_iter();
        let internal = certificates.filter(|(_, it)| it.issued.as_ref().is_some_and(is_internal));
        let ids: Vec<_> = internal.map(|(id, _)| *id).collect();
        ids.into_iter().try_for_each(|id| self.remove_certificate(id))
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
