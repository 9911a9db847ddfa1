//! `swarm run --like SERVICE [COMMAND]`
//!
//! Runs a job of one task with the image, networks, secrets, configs, mounts and environment of a service, on
//! any node with room. The node starts the task when this program is attached, and ends it when this program
//! is gone. This program removes the job at the end; if it cannot, the managers do so a minute later.

use std::time::{Duration, Instant};

use anyhow::Context;
use swarm_client::{Client, Consistency, TaskFilter};
use swarm_types::compose_labels::ENV_TEMPLATES;
use swarm_types::labels::Kind;
use swarm_types::spec::container::HealthConfig;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::{Placement, RestartCondition, RestartPolicy, TaskSpec};
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{IdSource, ServiceId, Task, TaskId, TaskState, container_api};
use tokio::time::sleep;

use super::options::ProcessOptions;
use crate::attached::{End, Output, Process, Sender, Session, Signals, Streams, finish};
use crate::credentials;
use crate::flags::container;
use crate::output::Printer;
use crate::terminal;

/// Time between two looks at a task that is not ready yet.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which the command prints why the task has not started.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// How long the task may wait for a node and its image.
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Most characters of the service's name in that of the job.
const MAX_NAME_PREFIX: usize = 48;

pub(super) async fn run(
    service: &str,
    command: Vec<String>,
    process: &ProcessOptions,
    streams: &Streams,
    (client, out): (&Client, &mut Printer),
) -> anyhow::Result<()> {
    let found = client.service(service, Consistency::Linearizable).await?.value;
    let id: TaskId = IdSource::system().draw();
    let mut spec = job(&found.spec, id.as_str(), command, process, streams)?;
    let container = container(&mut spec)?;
    match credentials::of_image(&container.image).await {
        Ok(login) => container.pull.registry_auth = login,
        Err(why) => out.warn(format_args!("the nodes get no login for the registry: {why:#}")),
    }
    let mut signals = Signals::to_forward()?;
    let created = client.create_service_like(&spec, Some(found.id)).await;
    let created = created.context("create the job")?;
    out.warn_once(&created.warnings);
    let created = created.service.id;
    let ready = tokio::select! {
        ready = ready(created, client, out) => ready,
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

/// The job for a command like the containers of `service`.
fn job(
    service: &ServiceSpec,
    id: &str,
    command: Vec<String>,
    process: &ProcessOptions,
    streams: &Streams,
) -> anyhow::Result<ServiceSpec> {
    let (name, labels) = (&service.annotations.name, &service.annotations.labels);
    let name: String = name.chars().take(MAX_NAME_PREFIX).collect();
    // A task finds the names of its own stack first. Other labels could bring it traffic of the service.
    // Without the label of its rights, a mounted socket would be an admin's.
    let is_kept = |key: &String| [container_api::LABEL, ENV_TEMPLATES].contains(&key.as_str());
    let mut labels = labels.clone();
    labels.retain(|key, _| key == NAMESPACE_LABEL || is_kept(key));
    let restart = RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() };
    let Placement { constraints, platforms, .. } = service.task.placement.clone();
    let placement = Placement { constraints, platforms, ..Placement::default() };
    let task =
        TaskSpec { restart, placement, log_driver: None, force_update: 0, ..service.task.clone() };
    let mut spec = ServiceSpec {
        annotations: Annotations::of(
            Kind::Service,
            format!("{name}-run-{}", id.get(..8).unwrap_or(id)),
            labels,
        ),
        mode: ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
        task,
        ..ServiceSpec::default()
    };
    for network in &mut spec.task.networks {
        network.aliases.clear();
        network.addresses.clear();
    }
    let it = container(&mut spec)?;
    it.attached = true;
    it.labels.retain(|key, _| is_kept(key));
    it.healthcheck =
        Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
    it.shutdown_delay = Duration::ZERO;
    (it.tty, it.open_stdin) = (streams.tty, streams.interactive);
    it.env.extend(process.environment()?);
    if let Some(program) = &process.entrypoint {
        it.command = vec![program.clone()];
        it.args.clear();
    }
    if !command.is_empty() {
        it.args = command;
    }
    if let Some(user) = &process.user {
        it.user.clone_from(user);
    }
    if let Some(dir) = &process.workdir {
        it.dir.clone_from(dir);
    }
    Ok(spec)
}

/// Waits until the task can start.
async fn ready(job: ServiceId, client: &Client, out: &mut Printer) -> anyhow::Result<TaskId> {
    let (since, mut last_status) = (Instant::now(), String::new());
    let filter = TaskFilter { services: vec![job], ..TaskFilter::default() };
    loop {
        let tasks = client.tasks(&filter, Consistency::Stale).await;
        let task = match tasks {
            Ok(tasks) => tasks.value.into_iter().next(),
            Err(error) if error.may_pass() => None,
            Err(error) => return Err(error.into()),
        };
        let why = task.as_ref().map(|task| task.status.err.clone()).unwrap_or_default();
        match task.map(|task: Task| (task.id, task.status.state)) {
            Some((id, state)) if (TaskState::Ready..=TaskState::Running).contains(&state) => {
                return Ok(id);
            }
            Some((_, state)) if state.is_terminal() => {
                anyhow::bail!("the task did not start: {why}")
            }
            _ => {}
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
    let size = terminal::size().filter(|_| streams.tty);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_has_no_more_rights_than_its_service() {
        let streams = Streams { interactive: false, tty: false, detach_keys: Default::default() };
        let label = || [(container_api::LABEL.to_owned(), "read".to_owned())].into();
        let [mut on_service, mut on_container]: [ServiceSpec; 2] = Default::default();
        (on_service.annotations.labels, container(&mut on_container).unwrap().labels) =
            (label(), label());
        for service in [on_service, on_container] {
            let mut job =
                job(&service, "id", Vec::new(), &ProcessOptions::default(), &streams).unwrap();

            swarm_types::labels::derive(&mut job);

            assert_eq!(container(&mut job).unwrap().api_role, Some(swarm_types::Role::Viewer));
        }
    }
}
