//! `swarm debug [--image IMAGE] SERVICE|TASK [COMMAND]`
//!
//! Runs a shell from another image in the process and network namespaces of a task. The shell is an attached
//! job and a sidecar of that task, so it passes admission and ends with this program.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Context;
use swarm_client::{Client, ResolveImage};
use swarm_types::labels::Kind;
use swarm_types::spec::container::{ContainerSpec, HealthConfig};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::sidecar::SERVICE_MODE;
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::spec::{Annotations, Driver, NAMESPACE_LABEL};
use swarm_types::{IdSource, Task, TaskId};

use super::run::attached_job;
use super::{exec, folder, task};
use crate::attached::{Keys, Streams};
use crate::flags::container;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm debug web
  swarm debug --image nicolaka/netshoot web.2 ss -tnp

The files of the task are in /proc/1/root.")]
pub(crate) struct DebugTask {
    /// Image with the tools
    #[arg(long, default_value = "busybox:latest")]
    image: String,
    /// Pass input to the command [default without a command]
    #[arg(long, short)]
    interactive: bool,
    /// Give the command a terminal [default without a command, on a terminal]
    #[arg(long, short)]
    tty: bool,
    /// User and group, by name or number [default: those of the task]
    #[arg(long, short, default_value = "", hide_default_value = true, value_name = "USER[:GROUP]")]
    user: String,
    /// Service, for one of its running tasks; or task by id, SERVICE.SLOT or SERVICE.NODE
    #[arg(value_name = "SERVICE|TASK")]
    task: String,
    /// Command and arguments [default: sh]
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

pub(crate) async fn run(args: DebugTask, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let is_shell = args.command.is_empty();
    let has_terminal = std::io::stdin().is_terminal();
    let interactive = args.interactive || is_shell;
    let tty = args.tty || is_shell && has_terminal && std::io::stdout().is_terminal();
    anyhow::ensure!(
        !(tty && interactive) || has_terminal,
        "the input device is not a TTY: leave --tty out"
    );
    let target = task::first_running(&folder::full_name(&args.task, client).await?, client).await?;
    exec::can_take(&target)?;
    let service = target.service().context("only the task of a service can be debugged")?;
    let streams = Streams { interactive, tty, detach_keys: Keys::default() };
    let mut spec = job(args, &target, &streams, IdSource::system().draw())?;
    attached_job::log_in(&mut spec, out).await?;
    let login = container(&mut spec)?.pull.registry_auth.clone();
    let unpinned = client.pin_image(&mut spec, None, ResolveImage::Always, &login).await?;
    unpinned.iter().for_each(|warning| out.warn(warning));
    out.note(format_args!("Debugging task {}.", task::named(&target)));
    attached_job::run(&spec, service, &streams, client, out).await
}

/// The job beside a task. It has the task's privileges and limits, but none of its mounts, devices and secrets.
/// With fewer capabilities, the kernel would hide the task's files and memory.
fn job(
    args: DebugTask,
    target: &Task,
    streams: &Streams,
    id: TaskId,
) -> anyhow::Result<ServiceSpec> {
    let of = target.spec().container().context("the task has no container")?;
    let service = &target.template.service_annotations;
    let mode = format!("{SERVICE_MODE}{}", service.name);
    let container = ContainerSpec {
        image: args.image,
        command: if args.command.is_empty() { vec!["sh".to_owned()] } else { args.command },
        user: args.user,
        tty: streams.tty,
        open_stdin: streams.interactive,
        network_mode: mode.clone(),
        pid: mode,
        target_task: Some(target.id),
        attached: true,
        healthcheck: Some(HealthConfig {
            test: vec!["NONE".to_owned()],
            ..HealthConfig::default()
        }),
        // A shell ignores SIGTERM, and the stop of the task waits for its sidecars.
        stop_grace_period: Duration::ZERO,
        privileged: of.privileged,
        privileges: of.privileges.clone(),
        capability_add: of.capability_add.clone(),
        capability_drop: of.capability_drop.clone(),
        ..ContainerSpec::default()
    };
    let mut labels = service.labels.clone();
    labels.retain(|key, _| key == NAMESPACE_LABEL);
    let name = attached_job::name(&service.name, "debug", id.as_str());
    let mut spec = ServiceSpec {
        annotations: Annotations::of(Kind::Service, name, labels),
        mode: ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
        ..ServiceSpec::default()
    };
    spec.task.runtime = TaskRuntime::Container(Box::new(container));
    // The session may show the task's secrets, so it must not go to the cluster's log server.
    spec.task.log_driver = Some(Driver { name: "json-file".to_owned(), ..Driver::default() });
    spec.task.restart.condition = RestartCondition::None;
    spec.task.resources.limits = target.spec().resources.limits.clone();
    Ok(spec)
}
