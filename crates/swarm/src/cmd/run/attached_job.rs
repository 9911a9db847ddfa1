//! Runs a job of one task that lives as long as this program: that of `swarm run --like` or `swarm debug`.
//!
//! The node starts the task when this program is attached, and ends it when this program is gone. This
//! program removes the job at the end; if it cannot, the managers do so a minute later.

use std::time::{Duration, Instant};

use anyhow::Context;
use swarm_client::{Client, Consistency, TaskFilter};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ServiceId, Task, TaskId, TaskState};
use tokio::time::sleep;

use crate::attached::{End, Output, Process, Sender, Session, Signals, Streams, finish};
use crate::credentials;
use crate::flags::container;
use crate::output::Printer;
use crate::terminal;

/// Interval at which a task is polled until it is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which the command prints why the task has not started.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// How long the task may wait for a node and its image.
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Maximum number of characters that the job's name takes from the service's name.
const MAX_NAME_PREFIX: usize = 48;

/// The name of a job: `SERVICE-VERB-ID`, with the start of a random id. Only the names of `swarm up` may have dots.
pub(crate) fn name(service: &str, verb: &str, id: &str) -> String {
    let prefix: String = service.replace('.', "-").chars().take(MAX_NAME_PREFIX).collect();
    format!("{prefix}-{verb}-{}", id.get(..8).unwrap_or(id))
}

/// Gives the job the user's login for the registry of its image.
pub(crate) async fn log_in(spec: &mut ServiceSpec, out: &mut Printer) -> anyhow::Result<()> {
    let container = container(spec)?;
    match credentials::of_image(&container.image).await {
        Ok(login) => container.pull.registry_auth = login,
        Err(why) => {
            out.warn(format_args!("cannot send the registry credentials to the nodes: {why:#}"))
        }
    }
    Ok(())
}

/// Creates the job, connects the user with its task, and removes it. The job has settings of the service `like`.
pub(crate) async fn run(
    spec: &ServiceSpec,
    like: ServiceId,
    streams: &Streams,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut signals = Signals::to_forward()?;
    let created = client.create_service_like(spec, Some(like)).await;
    let created = created.context("create the job")?;
    out.warn_once(&created.warnings);
    let created = created.service.id;
    let target = spec.task.container().and_then(|it| it.target_task);
    let ready = tokio::select! {
        ready = ready(created, target, client, out) => ready,
        number = signals.next() => {
            client.remove_service(created).await?;
            return finish(End::Signal(number));
        }
    };
    let ended = match ready {
        Ok(task) => attend(task, streams, signals, client, out).await,
        Err(error) => Err(error),
    };
    if let Err(error) = client.remove_service(created).await
        && !error.is_missing()
    {
        let name = &spec.annotations.name;
        out.warn(format_args!("the managers remove the job {name} in a minute: {error}"));
    }
    finish(ended?)
}

/// Waits until the task can start. `target` is the task that it joins.
async fn ready(
    job: ServiceId,
    target: Option<TaskId>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<TaskId> {
    let since = Instant::now();
    let mut last_status = String::new();
    let filter = TaskFilter { services: vec![job], ..TaskFilter::default() };
    loop {
        let tasks = client.tasks(&filter, Consistency::Stale).await;
        let task = match tasks {
            Ok(tasks) => tasks.value.into_iter().next(),
            Err(error) if error.may_pass() => None,
            Err(error) => return Err(error.into()),
        };
        let why = task.as_ref().map(|task| task.status.error()).unwrap_or_default();
        match task.map(|task: Task| (task.id, task.status.state)) {
            Some((id, state)) if (TaskState::Ready..=TaskState::Running).contains(&state) => {
                return Ok(id);
            }
            Some((_, state)) if state.is_terminal() => {
                anyhow::bail!("the task did not start: {why}")
            }
            _ => {}
        }
        if !why.is_empty()
            && let Some(target) = target
        {
            let target = client.task(target.as_str(), Consistency::Stale).await?;
            anyhow::ensure!(target.wanted() && target.may_run(), "the task did not start: {why}");
        }
        anyhow::ensure!(
            since.elapsed() < START_TIMEOUT,
            "no node could start the task within {} min: {why}",
            START_TIMEOUT.as_secs() / 60
        );
        if since.elapsed() > NOTICE_DELAY && !why.is_empty() && why != last_status {
            out.note(format_args!("the task waits: {why}"));
            last_status = why;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Connects the user with the task, which starts then.
async fn attend(
    task: TaskId,
    streams: &Streams,
    signals: Signals,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<End> {
    let size = if streams.tty { terminal::size() } else { None };
    let attached = client.attach_to_task(task, streams.interactive, streams.tty, size).await;
    let (output, sender) = attached.context("connect to the task")?;
    let mut session = Session {
        client,
        process: Process::Task(task),
        output: Output::Command(Box::new(output)),
        sender: Some(Sender::Command(sender)),
        signals,
    };
    session.converse(streams, "follow the task", out).await
}
