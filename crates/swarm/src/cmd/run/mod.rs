//! `swarm run [OPTIONS] IMAGE [COMMAND]`, `swarm run --like SERVICE [COMMAND]`
//!
//! `docker run` without the command line of Docker. The container belongs to no service. Exits with
//! the exit code of the container, with 125 if it cannot be made, with 126 if its command cannot be
//! executed, and with 127 if the command does not exist.

pub(super) mod attached_job;
mod like;
mod options;
mod request;

use std::io::IsTerminal;

use anyhow::Context;
use swarm_client::{Attaching, Client, ContainerChange, WaitCondition};
use swarm_proto::RefusalCode;
use swarm_proto::v1::ContainerSettings;
use swarm_types::{StartFailure, TaskId};

use crate::attached::{self, Keys, Output, Process, Sender, Session, Signals, Streams};
use crate::cmd::image::pull::pull;
use crate::output::{Exit, Printer};
use crate::remote::binds;
use crate::terminal;
use options::{Attach, ContainerOptions, ProcessOptions, of_container};
use request::request;

/// Exit code of `docker run` for a container that cannot be made.
const NOT_MADE: u8 = 125;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm run --rm -it alpine sh
  swarm run -d --name db -p 127.0.0.1:5432:5432 -v data:/var/lib/postgresql/data --restart \
unless-stopped postgres:16
  swarm run --like shop_web -it python manage.py shell
  swarm run --like shop_web -- --version

`docker ps`, `docker logs` and `docker rm` look after containers in the background.")]
pub(crate) struct Run {
    /// Pass input to the container
    #[arg(long, short)]
    interactive: bool,
    /// Give the container a terminal
    #[arg(long, short)]
    tty: bool,
    /// Remove the container when it has exited; --like always does
    #[arg(long)]
    rm: bool,
    /// Run a command as this service would, on any node: with its image, networks, secrets, configs, mounts and
    /// environment, but without its ports
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach_keys", conflicts_with_all = of_container())]
    like: Option<String>,
    /// Keys that exit this program and leave the container running
    #[arg(long, default_value = "ctrl-p,ctrl-q", value_name = "KEYS", value_parser = attached::keys)]
    detach_keys: Keys,
    #[command(flatten)]
    process: ProcessOptions,
    #[command(flatten)]
    container: ContainerOptions,
    /// Image, and the command that replaces its own; with --like, only the command. Options end here
    #[arg(
        required_unless_present = "like",
        trailing_var_arg = true,
        num_args = 1..,
        value_names = ["IMAGE", "COMMAND"]
    )]
    words: Vec<String>,
}

pub(crate) async fn run(args: Run, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let Run { interactive, tty, detach_keys, process, container, .. } = args;
    let detach = container.detach;
    anyhow::ensure!(
        !(tty && interactive) || detach || std::io::stdin().is_terminal(),
        "the input device is not a TTY: leave --tty out"
    );
    let attach = Attach { input: interactive, tty, remove: args.rm };
    if let Some(service) = args.like {
        let streams = Streams { interactive, tty, detach_keys: Keys::default() };
        return like::run(&service, args.words, &process, &streams, client, out).await;
    }
    binds::check(client, container.bind_sources(), &[])?;
    let (image, command) = args.words.split_first().context("the container needs an image")?;
    let id = async {
        let request = request(&process, &container, attach, image, command)?;
        create(client, request, image, &container, out).await
    };
    let id = id.await;
    let id = id.map_err(|error| Exit { code: NOT_MADE, why: format!("{error:#}") })?;
    if detach {
        start(client, id).await?;
        return Ok(out.line(id.to_hex())?);
    }
    // Handle signals before the container starts, so that it gets all of them.
    let signals = Signals::to_forward()?;
    let attaching = Attaching { input: interactive, log: false, follow: true };
    let (output, sender) = client.connect_to_container(id, attaching).await?;
    let condition = if args.rm { WaitCondition::Removed } else { WaitCondition::NextExit };
    let end = client.watch_container(id, condition).await?;
    start(client, id).await?;
    if tty && let Some(size) = terminal::size() {
        // Ignore errors: the container may have ended already.
        let _ = client.change_container(id, ContainerChange::Resize(size)).await;
    }
    let mut session = Session {
        client,
        process: Process::Container(id),
        output: Output::Container(Box::new(output), Box::new(end)),
        sender: Some(Sender::Container(sender)),
        signals,
    };
    let streams = Streams { interactive, tty, detach_keys };
    attached::finish(session.converse(&streams, "follow the container", out).await?)
}

/// Makes the container. Pulls its image if this node does not have it.
async fn create(
    client: &Client,
    mut request: ContainerSettings,
    image: &str,
    options: &ContainerOptions,
    out: &mut Printer,
) -> anyhow::Result<TaskId> {
    if client.image_document(image).await.is_err_and(|error| error.is_missing()) {
        out.note(format_args!("Unable to find image '{image}' locally"));
        pull(image, client, out).await?;
    }
    let [network, pid, ipc] =
        [&options.network, &options.pid, &options.ipc].map(|it| it.as_deref().unwrap_or_default());
    client.share_namespaces(&mut request, network, pid, ipc).await?;
    let (id, warnings) = client.create_container(request).await.context("create container")?;
    for warning in warnings {
        out.warn(warning);
    }
    Ok(id)
}

async fn start(client: &Client, id: TaskId) -> anyhow::Result<()> {
    let started = client.change_container(id, ContainerChange::Start).await;
    started.map(drop).map_err(|error| {
        Exit { code: code_of(error.refusal_code()), why: error.to_string() }.into()
    })
}

/// The exit code for a container that did not start.
fn code_of(cause: Option<RefusalCode>) -> u8 {
    cause.and_then(RefusalCode::start_failure).map_or(NOT_MADE, StartFailure::exit_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_does_not_start_has_the_exit_code_of_a_shell() {
        assert_eq!(code_of(Some(RefusalCode::CommandNotFound)), 127);
        assert_eq!(code_of(Some(RefusalCode::CommandNotExecutable)), 126);
        assert_eq!(code_of(Some(RefusalCode::DiskFull)), 125);
        assert_eq!(code_of(None), 125);
    }
}
