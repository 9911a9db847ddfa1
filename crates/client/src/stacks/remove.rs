//! Removes a stack: first its services, then the objects that their tasks used. The managers remove the
//! services in the reverse order of `depends_on`.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_types::object::node::NodeState;
use swarm_types::spec::Annotations;
use swarm_types::{Config, NetworkId, Node, Secret, ServiceId, Task};
use tokio::time::Instant;

use super::{StackError, StackStep, is_of, name};
use crate::retry::call;
use crate::services::request_id;
use crate::{Client, ClientError, Consistency, PayloadApi, TaskFilter};

/// Interval between two checks of ending tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a task may take to end after its grace period.
const STOP_MARGIN: Duration = Duration::from_secs(30);
/// Maximum number of attempts to remove the services, if a concurrent removal interferes.
const MAX_ATTEMPTS: usize = 5;
/// Maximum number of tasks in an error message.
const MAX_NAMES: usize = 5;

/// Whether the removal of a stack waits until its tasks have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StackRemoval {
    /// Waits, and then removes the networks. One that a node that is down may still use stays, with a warning.
    Wait {
        /// Maximum time to wait; `None` for as long as the tasks are allowed to take.
        limit: Option<Duration>,
    },
    /// Does not wait. Networks in use stay, with a warning.
    Detach,
}

/// A removal in progress.
struct Removal<'a> {
    how: StackRemoval,
    on_step: &'a mut dyn FnMut(StackStep),
    found: bool,
    failed: Vec<StackError>,
}

impl Removal<'_> {
    /// Removes one object. It may already have been removed by another command. If it is in use and
    /// `may_stay`, that is only a warning.
    async fn remove(
        &mut self,
        kind: &'static str,
        name: &str,
        may_stay: bool,
        removing: impl Future<Output = Result<Vec<String>, ClientError>>,
    ) {
        self.found = true;
        (self.on_step)(StackStep::Remove(kind, name.to_owned()));
        match removing.await {
            Err(error) if may_stay && error.is_in_the_way() => {
                (self.on_step)(StackStep::Warn(format!(
                    "{kind} {name} stays until the command is run again: {error}"
                )));
            }
            Err(error) if !error.is_missing() => {
                self.failed.push(StackError::at(format!("remove {kind} {name}"))(error));
            }
            Err(_) => {}
            Ok(warnings) => warnings.into_iter().map(StackStep::Warn).for_each(&mut self.on_step),
        }
    }
}

impl Client {
    /// Removes a stack: first its services, and after the end of their tasks its networks, secrets
    /// and configs. Volumes and external objects stay. Returns false if the stack did not exist.
    ///
    /// # Errors
    ///
    /// All failed steps. If a service cannot be removed, all objects stay. [`StackError::StillRunning`] if a task
    /// takes more than 30 s longer than its grace period.
    pub async fn remove_stack(
        &self,
        stack: &str,
        how: StackRemoval,
        mut on_step: impl FnMut(StackStep),
    ) -> Result<bool, Vec<StackError>> {
        let mut removal = Removal { how, on_step: &mut on_step, found: false, failed: Vec::new() };
        let ended = self.remove_objects(stack, &mut removal).await;
        removal.failed.extend(ended.err().map(StackError::at(format!("remove stack {stack}"))));
        if removal.failed.is_empty() { Ok(removal.found) } else { Err(removal.failed) }
    }

    async fn remove_objects(
        &self,
        stack: &str,
        removal: &mut Removal<'_>,
    ) -> Result<(), ClientError> {
        let services = self.stack_services(stack).await?;
        if !services.is_empty() {
            self.remove_stack_services(stack).await?;
        }
        for row in &services {
            removal.found = true;
            (removal.on_step)(StackStep::Remove("service", name(row).to_owned()));
        }
        if let StackRemoval::Wait { limit } = removal.how {
            removal.failed.extend(self.await_tasks(stack, limit).await?);
        }

        let is_detached = removal.how == StackRemoval::Detach;
        let tasks = self.tasks(&TaskFilter::default(), Consistency::Linearizable).await?.value;
        let nodes = self.nodes(Consistency::Linearizable).await?.value;
        let all = self.networks(Consistency::Linearizable).await?.value;
        for (name, id) in of(stack, all.into_iter().map(|it| (it.spec.annotations, it.id))) {
            let may_stay = is_detached || has_only_lost_tasks(id, &tasks, &nodes);
            removal.remove("network", &name, may_stay, self.remove_network(id)).await;
        }
        let all = Secret::list(self, Consistency::Linearizable).await?.value;
        for (name, id) in of(stack, all.into_iter().map(|it| (it.spec.annotations, it.id))) {
            removal.remove("secret", &name, is_detached, Secret::remove(self, id)).await;
        }
        let all = Config::list(self, Consistency::Linearizable).await?.value;
        for (name, id) in of(stack, all.into_iter().map(|it| (it.spec.annotations, it.id))) {
            removal.remove("config", &name, is_detached, Config::remove(self, id)).await;
        }
        Ok(())
    }

    /// Removes the services of the stack atomically. Retries after a concurrent removal of a service.
    fn remove_stack_services<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let mut attempts = 1;
            loop {
                let request_id = request_id();
                let stack = stack.to_owned();
                let request = v1::RemoveStackServicesRequest { request_id, stack };
                match call!(self.control().remove_stack_services(request)) {
                    Err(error) if error.is_missing() && attempts < MAX_ATTEMPTS => attempts += 1,
                    removed => return removed.map(drop),
                }
            }
        })
    }

    /// Waits until the tasks of the stack have ended. On a timeout, the error names the remaining
    /// ones. An earlier command may have removed the services already.
    async fn await_tasks(
        &self,
        stack: &str,
        limit: Option<Duration>,
    ) -> Result<Option<StackError>, ClientError> {
        let all = self.tasks(&TaskFilter::default(), Consistency::Linearizable).await?.value;
        let own = all.iter().filter(|task| is_of(&task.template.service_annotations, stack));
        let services: BTreeSet<ServiceId> = own.filter_map(Task::service).collect();
        let started = Instant::now();
        let mut pending = self.pending_removals(stack).await?;
        if services.is_empty() && pending.is_empty() {
            return Ok(None);
        }
        let services = services.into_iter().chain(pending.iter().copied()).collect();
        let filter = TaskFilter { services, ..TaskFilter::default() };
        // The grace period of a task begins when its service is removed.
        let mut last_removal = started;
        let mut idle_since = None;
        loop {
            if !pending.is_empty() {
                let left = self.pending_removals(stack).await?;
                if left != pending {
                    pending = left;
                    last_removal = Instant::now();
                    idle_since = None;
                }
            }
            let mut tasks = self.tasks(&filter, Consistency::Linearizable).await?.value;
            // These tasks have no order to stop yet.
            tasks.retain(|it| it.service().is_none_or(|service| !pending.contains(&service)));
            let nodes = self.nodes(Consistency::Linearizable).await?.value;
            let waited = if limit.is_some() { started } else { last_removal }.elapsed();
            match have_ended(&tasks, &nodes, limit, waited) {
                Ok(true) if pending.is_empty() => return Ok(None),
                // Without tasks, the leader removes the remaining services at once.
                Ok(true) if idle_since.get_or_insert_with(Instant::now).elapsed() > STOP_MARGIN => {
                    let tasks = "those of services that the leader has yet to remove".to_owned();
                    return Ok(Some(StackError::StillRunning { seconds: waited.as_secs(), tasks }));
                }
                Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(late) => return Ok(Some(late)),
            }
        }
    }

    /// Waits until the tasks of the services that were removed from a stack have ended.
    ///
    /// # Errors
    ///
    /// [`StackError::StillRunning`] if a task takes more than 30 s longer than its grace period.
    pub fn await_removed_services<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<(), StackError>> {
        Box::pin(async move {
            let failed = |error| StackError::at(format!("wait for stack {stack}"))(error);
            let removed = self.removed_services(stack).await.map_err(failed)?;
            if removed.is_empty() {
                return Ok(());
            }
            let filter =
                TaskFilter { services: removed.into_iter().collect(), ..TaskFilter::default() };
            let started = Instant::now();
            loop {
                let tasks = self.tasks(&filter, Consistency::Linearizable).await.map_err(failed)?;
                let nodes = self.nodes(Consistency::Linearizable).await.map_err(failed)?;
                if have_ended(&tasks.value, &nodes.value, None, started.elapsed())? {
                    return Ok(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// The services of the stack that no longer exist, but still have tasks.
    async fn removed_services(&self, stack: &str) -> Result<BTreeSet<ServiceId>, ClientError> {
        let all = self.tasks(&TaskFilter::default(), Consistency::Linearizable).await?.value;
        let own = all.iter().filter(|task| is_of(&task.template.service_annotations, stack));
        let mut removed: BTreeSet<ServiceId> = own.filter_map(Task::service).collect();
        for row in self.stack_services(stack).await? {
            removed.remove(&row.service.id);
        }
        Ok(removed)
    }

    /// The services of the stack that wait for their dependents to end.
    async fn pending_removals(&self, stack: &str) -> Result<Vec<ServiceId>, ClientError> {
        let services = self.stack_services(stack).await?.into_iter().map(|row| row.service);
        Ok(services.filter(|it| it.removal.is_some()).map(|it| it.id).collect())
    }
}

/// True if the node of the task is down or removed.
pub(super) fn is_lost(task: &Task, nodes: &[Node]) -> bool {
    let node = nodes.iter().find(|node| Some(node.id) == task.node);
    task.node.is_some() && node.is_none_or(|it| it.status.state == NodeState::Down)
}

/// True if tasks use the network, and all of them are lost. They may still run behind a partition, so the
/// managers give its subnet and its VXLAN identifier to no other network.
fn has_only_lost_tasks(network: NetworkId, tasks: &[Task], nodes: &[Node]) -> bool {
    let attached = tasks.iter().filter(|task| task.networks.iter().any(|it| it.network == network));
    let mut users = attached.filter(|task| !task.status.state.is_terminal()).peekable();
    users.peek().is_some() && users.all(|task| is_lost(task, nodes))
}

/// Whether all tasks have ended. Tasks on nodes that are down are ignored.
pub(super) fn have_ended(
    tasks: &[Task],
    nodes: &[Node],
    limit: Option<Duration>,
    waited: Duration,
) -> Result<bool, StackError> {
    let node = |task: &Task| nodes.iter().find(|node| Some(node.id) == task.node);
    let running =
        tasks.iter().filter(|task| !task.status.state.is_terminal() && !is_lost(task, nodes));
    let Some(longest) = running.clone().map(patience).max() else { return Ok(true) };
    if waited < limit.unwrap_or(longest) {
        return Ok(false);
    }
    let name = |task: &Task| match node(task) {
        Some(node) => format!("{} on {}", task.name(), node.description.hostname),
        None => task.name(),
    };
    let mut names: Vec<String> = running.clone().take(MAX_NAMES).map(name).collect();
    let more = running.count() - names.len();
    if more > 0 {
        names.push(format!("{more} more"));
    }
    Err(StackError::StillRunning { seconds: waited.as_secs(), tasks: names.join(", ") })
}

/// How long a task may take to end.
fn patience(task: &Task) -> Duration {
    task.spec().stop_time().saturating_add(STOP_MARGIN)
}

/// Names and ids of the objects that are removed with the stack, by name.
fn of<T>(stack: &str, all: impl Iterator<Item = (Annotations, T)>) -> Vec<(String, T)> {
    let own = all.filter(|(it, _)| is_of(it, stack) && !it.fields.outlives_stack);
    let mut own: Vec<(String, T)> = own.map(|(annotations, id)| (annotations.name, id)).collect();
    own.sort_by(|a, b| a.0.cmp(&b.0));
    own
}

#[cfg(test)]
mod tests {
    use swarm_types::TaskState;
    use swarm_types::object::task::NetworkAttachment;

    use super::*;
    use crate::fixture::{service, task};

    #[test]
    fn network_may_stay_only_for_lost_tasks() {
        let web = service(2);
        let mut ids = swarm_types::IdSource::seeded(1);
        let network: NetworkId = ids.draw();
        let mut tasks = [1, 2].map(|slot| task(&web, slot, TaskState::Running));
        tasks[0].node = Some(ids.draw());
        assert!(!has_only_lost_tasks(network, &tasks, &[]), "no task uses it");

        for task in &mut tasks {
            task.networks =
                vec![NetworkAttachment { network, addresses: Vec::new(), aliases: Vec::new() }];
        }
        assert!(!has_only_lost_tasks(network, &tasks, &[]), "the second task runs");

        tasks[1].status.state = TaskState::Shutdown;
        assert!(has_only_lost_tasks(network, &tasks, &[]));
    }

    #[test]
    fn tasks_that_do_not_end_are_named_after_their_grace_period() {
        let web = service(7);
        let mut tasks: Vec<Task> =
            (1..=7).map(|slot| task(&web, slot, TaskState::Running)).collect();
        let longest = patience(&tasks[0]);

        assert!(matches!(have_ended(&tasks, &[], None, Duration::ZERO), Ok(false)));
        let late = have_ended(&tasks, &[], None, longest).unwrap_err().to_string();
        assert!(late.contains(&tasks[4].name()) && late.contains(", 2 more"), "{late}");

        tasks[0].node = Some(swarm_types::IdSource::system().draw());
        tasks[1..].iter_mut().for_each(|task| task.status.state = TaskState::Shutdown);
        assert!(matches!(have_ended(&tasks, &[], None, longest), Ok(true)), "the node is gone");
    }
}
