//! `swarm exec [-i] [-t] [-e KEY=VALUE] [-u USER] [-w DIR] SERVICE|TASK COMMAND [ARG...]`
//!
//! Exits with the command's exit code, with 126 if the command cannot be executed, and with 127 if
//! it does not exist. The terminal's settings are restored in every case.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Context;
use swarm_client::{Client, ExecCommand, ExecInput, ExecOutput, ExecSender};
use swarm_types::{Task, TaskState, Timestamp};

use crate::attached::{self, End, Keys, Output, Process, Sender, Session, Signals, Streams};
use crate::cmd::{folder, task};
use crate::flags::grammar;
use crate::output::Printer;
use crate::terminal;

/// How long the daemon may take to confirm that the command keeps running.
const DETACH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub(crate) struct Exec {
    /// Pass input to the command
    #[arg(long, short)]
    interactive: bool,
    /// Give the command a terminal
    #[arg(long, short)]
    tty: bool,
    /// Environment variable
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::variable)]
    env: Vec<String>,
    /// User and group, by name or number
    #[arg(long, short, default_value = "", hide_default_value = true, value_name = "USER[:GROUP]")]
    user: String,
    /// Working directory
    #[arg(long, short, default_value = "", hide_default_value = true)]
    workdir: String,
    /// Give the command all capabilities
    #[arg(long)]
    privileged: bool,
    /// Keys that exit this program and leave the command running
    #[arg(long, default_value = "ctrl-p,ctrl-q", value_name = "KEYS", value_parser = attached::keys)]
    detach_keys: Keys,
    /// Run in the background
    #[arg(long, short)]
    detach: bool,
    /// Service, for one of its running tasks; task by id, start of an id, SERVICE.SLOT or SERVICE.NODE; or a
    /// container of this node
    #[arg(value_name = "SERVICE|TASK")]
    task: String,
    /// Command and arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    args: Vec<String>,
}

pub(crate) async fn run(args: Exec, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let has_terminal = std::io::stdin().is_terminal();
    anyhow::ensure!(
        !(args.tty && args.interactive) || has_terminal,
        "the input device is not a TTY: leave --tty out"
    );
    let name = folder::full_name(&args.task, client).await?;
    let found = task::first_running(&name, client).await;
    let task = task::or_container(found, &name, |task| task, client).await?;
    can_take(&task)?;
    let command = ExecCommand {
        task: task.id,
        args: args.args,
        env: args.env.into_iter().map(grammar::from_environment).collect(),
        dir: args.workdir,
        user: args.user,
        tty: args.tty,
        size: if args.tty { terminal::size() } else { None },
        stdin: args.interactive && !args.detach,
        privileged: args.privileged,
    };
    let about = format!("run a command in task {}", task::named(&task));
    // Handle signals before the command starts, so that none of them ends this process alone.
    let mut signals = Signals::that_end()?;
    let (mut output, sender) = tokio::select! {
        begun = client.exec(command) => begun.with_context(|| about.clone())?,
        number = signals.next() => return attached::finish(End::Signal(number)),
    };
    if args.detach {
        return attached::finish(leave(&mut output, &sender, &mut signals).await?);
    }
    let interactive = args.interactive;
    let tty = args.tty;
    let detach_keys = args.detach_keys;
    let streams = Streams { interactive, tty, detach_keys };
    let output = Output::Command(Box::new(output));
    let sender = Some(Sender::Command(sender));
    let mut session = Session { client, process: Process::Command, output, sender, signals };
    let end = session.converse(&streams, &about, out).await?;
    let Session { output, sender, mut signals, .. } = session;
    let end = match (end, output, sender) {
        (End::Detached, Output::Command(mut output), Some(Sender::Command(sender))) => {
            leave(&mut output, &sender, &mut signals).await?
        }
        (end, ..) => end,
    };
    attached::finish(end)
}

/// Fails if the task has no running process. A starting task has one while its health check is
/// pending.
pub(super) fn can_take(task: &Task) -> anyhow::Result<()> {
    let state = task.status.state;
    anyhow::ensure!(
        state >= TaskState::Starting && !state.is_terminal(),
        "task {} is not running: {}",
        task::named(task),
        task::standing(task, Timestamp::now())
    );
    Ok(())
}

/// Leaves the command running. Waits until the daemon confirms this. If a signal ends this process
/// earlier, the command may end too.
async fn leave(
    output: &mut swarm_client::Exec,
    sender: &ExecSender,
    signals: &mut Signals,
) -> anyhow::Result<End> {
    let left = async {
        sender.send(ExecInput::Detach).await;
        loop {
            match output.next().await? {
                Some(ExecOutput::Exit { code, why }) => return Ok(End::Exit(code, why)),
                Some(_) => {}
                None => return Ok(End::Detached),
            }
        }
    };
    let late =
        "cannot detach, because the command is not reading its input: the command is being stopped";
    tokio::select! {
        left = tokio::time::timeout(DETACH_TIMEOUT, left) => {
            left.unwrap_or_else(|_| Err(anyhow::anyhow!(late)))
        }
        number = signals.next() => Ok(End::Signal(number)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixture;

    #[test]
    fn a_task_without_a_process_is_refused_by_name_state_and_reason() {
        let mut it = fixture::task(&fixture::service("web", 1), 1, 1);
        for (state, takes) in [
            (TaskState::Pending, false),
            (TaskState::Ready, false),
            (TaskState::Starting, true),
            (TaskState::Running, true),
            (TaskState::Complete, false),
            (TaskState::Failed, false),
        ] {
            it.status.state = state;
            it.status.fault =
                Some(swarm_types::fault::TaskFault::NoSuitableNode { refused: Default::default() });
            let refusal = can_take(&it).map_err(|error| error.to_string());
            assert_eq!(refusal.is_ok(), takes, "{state:?}");
            for part in ["web.1 (", "is not running", state.as_str(), "no suitable node"] {
                assert!(takes || refusal.as_ref().unwrap_err().contains(part), "{refusal:?}");
            }
        }
    }
}
