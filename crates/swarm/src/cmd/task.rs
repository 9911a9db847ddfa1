//! `swarm task`, and the lookup of tasks by name or id for all commands.

mod restart;

use std::collections::BTreeSet;

use anyhow::Context;
use swarm_client::{
    Client, ClientError, Consistency, LocalTask, Prefer, ServiceOrTask, TaskFilter, pick_container,
};
use swarm_types::fault::TaskFault;
use swarm_types::{Service, Task, Timestamp};

use crate::output::Printer;
use crate::view::{ago, task_table};

/// Length of a container's id in the output of `docker ps`.
pub(super) const SHORT_ID: usize = 12;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Stop tasks; their services then start new ones
    Restart(restart::Restart),
}

pub(super) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Restart(args) => restart::run(args, client, out).await,
    }
}

/// Finds a task by name or id. The name of a service works too if the service has a single task.
/// `instead` is the command that the error suggests for services with several tasks.
pub(super) async fn find(wanted: &str, instead: &str, client: &Client) -> anyhow::Result<Task> {
    let found = client.service_or_task(wanted, Prefer::Running, Consistency::Linearizable).await?;
    only_task(found, Prefer::Running, instead, client).await
}

/// Finds a task by name or id, or all tasks of a service that have not ended. The list is not empty.
pub(super) async fn find_all(wanted: &str, client: &Client) -> anyhow::Result<Vec<Task>> {
    match client.service_or_task(wanted, Prefer::Running, Consistency::Linearizable).await? {
        ServiceOrTask::Task(task, _) => Ok(vec![*task]),
        ServiceOrTask::Service(service) => live_tasks(&service, client).await,
    }
}

/// Finds a task by name or id. For a service, returns its tasks that have a process: healthy ones first,
/// and then by slot. The list is not empty.
pub(super) async fn running(wanted: &str, client: &Client) -> anyhow::Result<Vec<Task>> {
    let service =
        match client.service_or_task(wanted, Prefer::Running, Consistency::Linearizable).await? {
            ServiceOrTask::Task(task, _) => return Ok(vec![*task]),
            ServiceOrTask::Service(service) => service,
        };
    let mut tasks = live_tasks(&service, client).await?;
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let is_lost =
        |task: &Task| !nodes.iter().any(|node| Some(node.id) == task.node && node.may_run_tasks());
    let first = tasks
        .first()
        .map(|it| format!("task {} is not running: {}", named(it), standing(it, Timestamp::now())));
    tasks.retain(|task| task.status.has_process());
    anyhow::ensure!(!tasks.is_empty(), first.unwrap_or_default());
    // A global service keeps its task on a node that is down.
    if !tasks.iter().all(is_lost) {
        tasks.retain(|task| !is_lost(task));
    }
    tasks.sort_by_key(|task| (!task.status.is_healthy(), task.slot));
    Ok(tasks)
}

/// The first task of [`running`].
pub(super) async fn first_running(wanted: &str, client: &Client) -> anyhow::Result<Task> {
    running(wanted, client).await?.into_iter().next().context("no task is running")
}

/// Returns the task, or the single task of the service, as [`find`] does.
pub(super) async fn only_task(
    found: ServiceOrTask,
    prefer: Prefer,
    instead: &str,
    client: &Client,
) -> anyhow::Result<Task> {
    let service = match found {
        ServiceOrTask::Task(task, _) => return Ok(*task),
        ServiceOrTask::Service(service) => service,
    };
    let name = &service.spec.annotations.name;
    let tasks = live_tasks(&service, client).await?;
    // A task and its replacement have the same name, and count as one.
    let names: BTreeSet<String> = tasks.iter().map(task_table::name).collect();
    if names.len() == 1
        && let Some(task) = prefer.choose(&tasks)
    {
        return Ok(task.clone());
    }
    anyhow::bail!(
        "{name} is a service with {} tasks: name one, such as {}, or use `{instead} {name}`",
        names.len(),
        task_table::name(&tasks[0])
    )
}

/// Returns the tasks of the service that have not ended. Fails if there is none.
async fn live_tasks(service: &Service, client: &Client) -> anyhow::Result<Vec<Task>> {
    let name = &service.spec.annotations.name;
    let filter = TaskFilter { services: vec![service.id], ..TaskFilter::default() };
    let mut tasks = client.tasks(&filter, Consistency::Linearizable).await?.value;
    tasks.retain(|task| task.wanted() && !task.status.state.is_terminal());
    anyhow::ensure!(
        !tasks.is_empty(),
        "the service {name} has no task now: see `swarm service ps {name}`"
    );
    Ok(tasks)
}

/// Falls back to a container of this node that belongs to no service. `wrap` gets it as a task.
pub(super) async fn or_container<T>(
    found: anyhow::Result<T>,
    wanted: &str,
    wrap: impl FnOnce(Task) -> T,
    client: &Client,
) -> anyhow::Result<T> {
    let error = found.as_ref().err().and_then(anyhow::Error::downcast_ref::<ClientError>);
    // A node that is not a manager refuses the lookup, and may still have the container.
    if !error.is_some_and(|it| it.is_missing() || it.is_in_the_way()) {
        return found;
    }
    let containers = client.containers().await.unwrap_or_default();
    // A mistyped short name must not select the container whose id happens to start with it.
    let is_meant = |it: &&LocalTask| it.task.name() == wanted || wanted.len() >= SHORT_ID;
    pick_container(&containers, wanted)
        .ok()
        .filter(is_meant)
        .map_or(found, |it| Ok(wrap(it.task.clone())))
}

/// Returns name and short id: `web.1 (3kq9x8d5mzb1)`.
pub(super) fn named(task: &Task) -> String {
    format!("{} ({})", task_table::name(task), task_table::short_id_of(task))
}

/// Returns state, age and reason: `pending 2 minutes ago: no suitable node`.
pub(super) fn standing(task: &Task, now: Timestamp) -> String {
    let status = &task.status;
    let why = status.fault.as_ref().map_or_else(|| status.message.clone(), TaskFault::message);
    let why = if why.is_empty() { String::new() } else { format!(": {why}") };
    format!("{} {}{why}", status.state.as_str(), ago(status.at, now))
}

#[cfg(test)]
mod tests {
    use swarm_types::TaskState;

    use super::*;
    use crate::view::fixture;

    #[test]
    fn task_summary_has_name_and_state() {
        let mut task = fixture::task(&fixture::service("web", 1), 1, 1);
        task.status.state = TaskState::Failed;
        task.status.message = "started".into();
        task.status.fault = Some(TaskFault::NonZeroExit { exit_code: 1, access: None });

        let short = fixture::short_id::<swarm_types::TaskId>(1);
        assert_eq!(named(&task), format!("web.1 ({short})"));
        let summary = standing(&task, fixture::at(120));
        assert_eq!(summary, "failed 2 minutes ago: task: non-zero exit (1)");
        task.status.fault = None;
        assert_eq!(standing(&task, fixture::at(120)), "failed 2 minutes ago: started");
    }
}
