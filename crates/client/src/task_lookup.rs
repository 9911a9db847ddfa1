//! Finds the task, or the service, that a user names.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::lookup::{self, Match};
use swarm_types::{Node, Service, Task, TaskId, TaskState};

use crate::retry::read;
use crate::{Client, ClientError, Consistency, TaskFilter, resolve};

const SERVICE_OR_TASK: &str = "service or task";

/// Which of several tasks with one name is meant: the newest preferred one, or else the newest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prefer {
    /// A task that runs.
    Running,
    /// A task that has not ended. It may still wait for a node.
    Live,
}

impl Prefer {
    /// Chooses among tasks with one name; `None` if there is no task.
    pub fn choose<'a>(self, tasks: impl IntoIterator<Item = &'a Task>) -> Option<&'a Task> {
        tasks.into_iter().max_by_key(|task| (self.holds(task), task.meta.created_at))
    }

    fn holds(self, task: &Task) -> bool {
        match self {
            Self::Running => task.status.state == TaskState::Running,
            Self::Live => !task.status.state.is_terminal(),
        }
    }
}

/// The object of a command that takes a service or a task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ServiceOrTask {
    /// A service.
    Service(Box<Service>),
    /// A task, and how the text has matched it.
    Task(Box<Task>, Match),
}

impl Client {
    /// Finds a task by id, `SERVICE.SLOT`, `SERVICE.NODE`, `container_name` or unique start of an id.
    /// If a slot has several tasks, returns the newest running one, or else the newest one.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::tasks`].
    pub fn task<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Task, ClientError>> {
        Box::pin(async move {
            if let Some(task) = self.task_by_id(wanted, consistency).await {
                return Ok(task);
            }
            let tasks = self.tasks(&TaskFilter::default(), consistency).await?.value;
            let nodes = self.nodes(consistency).await?.value;
            let found = lookup::find(&tasks, matcher(wanted, &tasks, &nodes, Prefer::Running));
            let found = found.map(|(task, _)| task.clone());
            found.map_err(|miss| resolve::error(miss, "task", wanted, slots(&tasks)))
        })
    }

    /// A full id needs no list of all tasks. After an error, that list explains it.
    async fn task_by_id(&self, wanted: &str, consistency: Consistency) -> Option<Task> {
        let id = field::put_id(wanted.parse::<TaskId>().ok()?);
        let request = v1::GetTaskRequest { id, stale: consistency == Consistency::Stale };
        let found = read!(self.control().get_task(request)).ok()?;
        Task::try_from(found.task?).ok().filter(|task| task.service().is_some())
    }

    /// Finds a service or a task. A name wins over the start of an id of either kind, and so does
    /// the name of a container of this node that belongs to no service.
    ///
    /// # Errors
    ///
    /// As [`Self::task`].
    pub fn service_or_task<'a>(
        &'a self,
        wanted: &'a str,
        prefer: Prefer,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<ServiceOrTask, ClientError>> {
        Box::pin(async move {
            let rows = self.services(consistency).await?.value;
            let services: Vec<Service> = rows.into_iter().map(|row| row.service).collect();
            // An exact match needs no list of all tasks.
            if let Ok((found, Match::Id | Match::Name)) = find(wanted, &services, &[], &[], prefer)
            {
                return Ok(found);
            }
            let tasks = self.tasks(&TaskFilter::default(), consistency).await?.value;
            let nodes = self.nodes(consistency).await?.value;
            let (found, how) = find(wanted, &services, &tasks, &nodes, prefer)?;
            if how == Match::IdPrefix {
                // Without the right to list containers, only tasks can match the prefix.
                let containers = match self.containers().await {
                    Err(error) if error.is_denied() => Vec::new(),
                    listed => listed?,
                };
                if containers.iter().any(|it| it.task.name() == wanted) {
                    let name = wanted.to_owned();
                    return Err(ClientError::NotFound {
                        kind: SERVICE_OR_TASK,
                        name,
                        similar: None,
                    });
                }
            }
            Ok(found)
        })
    }
}

fn find(
    wanted: &str,
    services: &[Service],
    tasks: &[Task],
    nodes: &[Node],
    prefer: Prefer,
) -> Result<(ServiceOrTask, Match), ClientError> {
    enum Candidate<'a> {
        Service(&'a Service),
        Task(&'a Task),
    }
    let of_task = matcher(wanted, tasks, nodes, prefer);
    let matches = |candidate: &Candidate<'_>| match candidate {
        Candidate::Service(service) => {
            let is_name = service.spec.annotations.name.eq_ignore_ascii_case(wanted);
            Match::of(wanted, service.id.as_str(), is_name)
        }
        Candidate::Task(task) => of_task(task),
    };
    let all = services.iter().map(Candidate::Service).chain(tasks.iter().map(Candidate::Task));
    match lookup::find(all, matches) {
        Ok((Candidate::Service(it), how)) => Ok((ServiceOrTask::Service(it.clone().into()), how)),
        Ok((Candidate::Task(it), how)) => Ok((ServiceOrTask::Task(it.clone().into(), how), how)),
        Err(miss) => {
            let names = services.iter().map(|it| it.spec.annotations.name.clone());
            Err(resolve::error(miss, SERVICE_OR_TASK, wanted, names.chain(slots(tasks))))
        }
    }
}

/// Returns a function that says how `wanted` matches a task. A name selects one task of a service.
fn matcher<'a>(
    wanted: &'a str,
    tasks: &[Task],
    nodes: &[Node],
    prefer: Prefer,
) -> impl Fn(&&Task) -> Option<Match> + use<'a> {
    let named = tasks.iter().filter(|task| is_named(task, wanted, nodes));
    let named = match prefer.choose(named) {
        Some(task) => vec![task.id],
        None => with_container_name(tasks, wanted, prefer),
    };
    move |task| Match::of(wanted, task.id.as_str(), named.contains(&task.id))
}

/// One task of each service with this `container_name`. Two services make the name ambiguous.
pub(crate) fn with_container_name<'a>(
    tasks: impl IntoIterator<Item = &'a Task>,
    wanted: &str,
    prefer: Prefer,
) -> Vec<TaskId> {
    let named = tasks.into_iter().filter(|task| task.container_name() == Some(wanted));
    one_of_each_service(named.collect(), prefer)
}

/// One task of each service with this [`Task::data_hostname`]. A fork has the host names of its source,
/// which keeps them here.
#[must_use]
pub fn with_data_hostname<'a>(
    tasks: impl IntoIterator<Item = &'a Task>,
    wanted: &str,
) -> Vec<TaskId> {
    let mut named: Vec<&Task> = tasks.into_iter().collect();
    named.retain(|it| it.data_hostname == wanted);
    named.retain(|it| it.template.service_annotations.fields.fork.is_none());
    // The stopped task of a service that was renamed since must not make the name ambiguous.
    if named.iter().any(|it| it.status.has_process()) {
        named.retain(|it| it.status.has_process());
    }
    one_of_each_service(named, Prefer::Running)
}

fn one_of_each_service(mut named: Vec<&Task>, prefer: Prefer) -> Vec<TaskId> {
    named.sort_by_key(|task| (prefer.holds(task), task.meta.created_at));
    let last_of_service: BTreeMap<_, _> =
        named.into_iter().map(|task| (&task.template.service_annotations.name, task.id)).collect();
    last_of_service.into_values().collect()
}

/// `SERVICE.SLOT` of all tasks that have a slot and have not ended.
fn slots(tasks: &[Task]) -> impl Iterator<Item = String> {
    let live = tasks.iter().filter(|task| Prefer::Live.holds(task) && !task.template.global);
    live.map(|task| format!("{}.{}", task.template.service_annotations.name, task.slot))
}

fn is_named(task: &Task, wanted: &str, nodes: &[Node]) -> bool {
    let service = &task.template.service_annotations.name;
    let Some(place) = wanted.strip_prefix(service.as_str()).and_then(|it| it.strip_prefix('.'))
    else {
        return false;
    };
    let on = |node: &Node| {
        Some(node.id) == task.node && (node.id.as_str() == place || node.has_name(place))
    };
    (!task.template.global && place.parse() == Ok(task.slot)) || nodes.iter().any(on)
}

#[cfg(test)]
mod tests;
