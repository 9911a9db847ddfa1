//! Deployments. A stack exists while it has a service, and its deployments end with it.

use std::collections::BTreeSet;

use swarm_types::object::deployment::DeploymentStatus;
use swarm_types::{Deployment, DeploymentId, Object, ObjectId, Refusal};

use super::{Txn, Writer, invalid};
use crate::event::Event;
use crate::index::Stored;
use crate::kind::deployment_references;

impl Txn {
    /// Refuses a revision that does not follow the newest one, so that of two deploys that were planned
    /// from the same state only one is written.
    pub(super) fn create_deployment(&mut self, deployment: &Deployment) -> Result<(), Refusal> {
        let newest = self.tables.deployments_of(deployment.stack()).last();
        let found = newest.map_or(0, |it| it.revision);
        let expected = deployment.revision.saturating_sub(1);
        if found != expected {
            let object = ObjectId::Deployment(newest.map_or(deployment.id, |it| it.id));
            return Err(Refusal::Stale { object, expected, found });
        }
        self.need_valid(deployment)?;
        self.create(deployment.clone())
    }

    pub(super) fn set_deployment_status(
        &mut self,
        id: DeploymentId,
        status: &DeploymentStatus,
    ) -> Result<(), Refusal> {
        let old = self.need::<Deployment>(id)?;
        if !old.status.state.is_active() {
            return invalid(format!("deployment {id} has ended"));
        }
        let deployment = Deployment { status: status.clone(), ..Deployment::clone(old) };
        self.need_valid(&deployment)?;
        self.update(deployment, Writer::Planner)
    }

    pub(super) fn remove_deployment(&mut self, id: DeploymentId) -> Result<(), Refusal> {
        self.need::<Deployment>(id)?;
        self.remove::<Deployment>(id)
    }

    /// Refuses while a task of the service may have a process.
    pub(super) fn need_idle(&self, object: ObjectId) -> Result<(), Refusal> {
        let ObjectId::Service(id) = object else { return invalid("only a service can be idle") };
        let rows = self.tables.in_slots(id, 0, u64::MAX);
        let mut tasks = self.tables.tasks.at_rows(rows);
        match tasks.find(|task| task.may_have_process()) {
            Some(task) => {
                Err(Refusal::InUse { object, user: format!("task {}", task.name()), by_task: true })
            }
            None => Ok(()),
        }
    }

    fn need_valid(&self, deployment: &Deployment) -> Result<(), Refusal> {
        if deployment.services.len() != deployment.status.services.len() {
            return invalid("a deployment needs one status for each service");
        }
        self.need_all(&deployment_references(deployment))
    }

    /// Removes the deployments of stacks that lost their last service in the events from `first` on.
    /// Otherwise they would hold the networks and secrets that `stack rm` removes next.
    pub(super) fn remove_empty_stacks(&mut self, first: usize) -> Result<(), Refusal> {
        let removed = self.events.iter().skip(first).filter_map(|event| match event {
            Event::Removed(Object::Service(service)) => Some(service.spec.annotations.stack()),
            _ => None,
        });
        let stacks: BTreeSet<&str> = removed.filter(|stack| !stack.is_empty()).collect();
        let is_empty = |stack: &&str| {
            let mut services = self.tables.services.into_iter();
            !services.any(|(_, service)| service.spec.annotations.stack() == *stack)
        };
        let empty: Vec<String> = stacks.into_iter().filter(is_empty).map(str::to_owned).collect();
        let deployments = empty.iter().flat_map(|stack| self.tables.deployments_of(stack));
        let ids: Vec<DeploymentId> = deployments.map(|it| it.id).collect();
        empty.iter().for_each(|stack| self.forget_rehearsals(stack));
        ids.into_iter().try_for_each(|id| self.remove::<Deployment>(id))
    }

    /// Checks the ports of the services in the events from `first` on. A deployment is checked as a
    /// whole, so that its services can exchange their ports.
    pub(super) fn check_deferred_ports(&self, first: usize) -> Result<(), Refusal> {
        let written = self.events.iter().skip(first).filter_map(|event| match event.object() {
            ObjectId::Service(id) => self.tables.services.get(&id),
            _ => None,
        });
        let mut ports = written.flat_map(|service| service.holdings().ports);
        ports.try_for_each(|port| self.tables.check_port(&port))
    }
}
