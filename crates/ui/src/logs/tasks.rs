//! Finds the tasks whose logs belong to a source.

use std::cmp::Reverse;

use swarm_client::{Client, ClientError, Consistency, TaskFilter};
use swarm_types::{Node, NodeId, Task, TaskId};

use crate::address::Source;

/// Maximum number of tasks read at a time. All their log positions must fit into a request URL.
pub(super) const MAX_TASKS: usize = 200;

/// A task that may have written output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Writer {
    pub(super) id: TaskId,
    /// `SERVICE.SLOT`, or `SERVICE.NODE` for a task of a global service.
    pub(super) name: String,
    pub(super) node: String,
    pub(super) has_ended: bool,
}

/// The tasks of the source in the replica of this manager, so logs need no leader. Tasks that have
/// not ended come first, then the newest. `earlier` is the last result, if there is one.
pub(super) async fn of(
    source: &Source,
    earlier: &[Task],
    client: &Client,
) -> Result<Vec<Task>, ClientError> {
    if let Source::Task(id) = source {
        // Only the first search goes through the tasks of all services.
        let services = earlier.iter().filter_map(Task::service).collect();
        let filter = TaskFilter { services, ..TaskFilter::default() };
        let mut tasks = client.tasks(&filter, Consistency::Stale).await?.value;
        tasks.retain(|task| task.id == *id);
        return Ok(tasks);
    }
    let rows = client.services(Consistency::Stale).await?.value;
    let services = rows.iter().map(|row| &row.service).filter(|service| match source {
        Source::Stack(name) => service.spec.annotations.stack() == name.as_str(),
        Source::Service(name) => service.spec.annotations.name == *name,
        Source::Task(_) => false,
    });
    let filter =
        TaskFilter { services: services.map(|it| it.id).collect(), ..TaskFilter::default() };
    // An empty filter would select the tasks of all services.
    if filter.services.is_empty() {
        return Ok(Vec::new());
    }
    let mut tasks = client.tasks(&filter, Consistency::Stale).await?.value;
    tasks.sort_by_key(|task| (task.status.state.is_terminal(), Reverse(task.status.at)));
    Ok(tasks)
}

/// The tasks that have a container, in the same order.
pub(super) async fn writers(tasks: &[Task], client: &Client) -> Result<Vec<Writer>, ClientError> {
    let nodes = client.nodes(Consistency::Stale).await?.value;
    let started = tasks.iter().filter(|task| task.status.container.is_some());
    Ok(started.map(|task| writer(task, &nodes)).collect())
}

fn writer(task: &Task, nodes: &[Node]) -> Writer {
    let service = &task.template.service_annotations.name;
    let has_ended = task.status.state.is_terminal();
    Writer { has_ended, ..Writer::ended(task.id, service, task.slot, task.node, nodes) }
}

impl Writer {
    pub(super) fn ended(
        id: TaskId,
        service: &str,
        slot: u64,
        node: Option<NodeId>,
        nodes: &[Node],
    ) -> Self {
        let node = nodes.iter().find(|it| Some(it.id) == node);
        let node = node.map_or("unknown", |node| node.description.hostname.as_str()).to_owned();
        let name = match slot {
            0 => format!("{service}.{node}"),
            slot => format!("{service}.{slot}"),
        };
        Self { id, name, node, has_ended: true }
    }
}
