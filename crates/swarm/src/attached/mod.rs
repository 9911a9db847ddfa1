//! Connects the user with a process in a container: input, output, window size, signals, exit code.
//!
//! The terminal's settings are restored in every case.

mod detach;
mod input;
mod signals;

use anyhow::Context;
use swarm_client::{
    Client, ClientError, ContainerEnd, ContainerOutput, ContainerSender, Exec, ExecOutput,
    ExecSender,
};
use swarm_types::TaskId;

use crate::output::{Exit, Printer};
use crate::terminal;
pub(crate) use detach::{Keys, keys};
use input::Input;
pub(crate) use signals::Signals;

/// The options for streams from the command line.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Passes input to the process.
    pub(crate) interactive: bool,
    /// The process has a terminal.
    pub(crate) tty: bool,
    /// Keys that end this program and leave the process running.
    pub(crate) detach_keys: Keys,
}

/// A process, and who gets the signals that this program receives.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Process {
    /// A command of `swarm exec`. A signal ends this program, and the command ends with it.
    Command,
    /// The main process of a container without a service. Signals are forwarded to it.
    Container(TaskId),
    /// The main process of a task. Signals are forwarded to it.
    Task(TaskId),
}

/// Output of a process, then its exit code.
pub(crate) enum Output {
    Command(Box<Exec>),
    Container(Box<ContainerOutput>, Box<ContainerEnd>),
}

/// Sends input to a process.
pub(crate) enum Sender {
    Command(ExecSender),
    Container(ContainerSender),
}

/// How a session ended.
#[derive(Debug)]
pub(crate) enum End {
    /// The process ended with this exit code. The text is the reason if it could not start.
    Exit(u32, String),
    /// The user detached. The process keeps running.
    Detached,
    /// The connection broke before the process ended.
    Lost,
    /// This program received the signal of that number.
    Signal(u8),
}

/// A process that the user is connected with.
pub(crate) struct Session<'c> {
    pub(crate) client: &'c Client,
    pub(crate) process: Process,
    pub(crate) output: Output,
    /// `None` after the end of the user's input.
    pub(crate) sender: Option<Sender>,
    pub(crate) signals: Signals,
}

impl Session<'_> {
    /// Passes input and output until the process ends, the user detaches, or a signal ends this
    /// program. `about` names the process in errors.
    pub(crate) async fn converse(
        &mut self,
        streams: &Streams,
        about: &str,
        out: &mut Printer,
    ) -> anyhow::Result<End> {
        // Entered after everything else that can fail: error messages would look broken in raw mode.
        let _raw =
            if streams.tty && streams.interactive { Some(terminal::Raw::enter()?) } else { None };
        let Self { client, process, output, sender, signals } = self;
        let mut input = Input::new(client, *process, sender, signals, streams)?;
        let forward_output = async {
            loop {
                match output.next().await.with_context(|| about.to_owned())? {
                    Some(ExecOutput::Started) => {}
                    Some(ExecOutput::Stdout(bytes)) => out.bytes(&bytes)?,
                    Some(ExecOutput::Stderr(bytes)) => out.error_bytes(&bytes)?,
                    Some(ExecOutput::Exit { code, why }) => return Ok(End::Exit(code, why)),
                    None => return Ok(End::Lost),
                }
            }
        };
        tokio::select! {
            ended = forward_output => ended,
            ended = input.pass() => Ok(ended),
        }
    }
}

impl Output {
    /// The next part; `None` if the connection ended first.
    async fn next(&mut self) -> Result<Option<ExecOutput>, ClientError> {
        match self {
            Self::Command(output) => output.next().await,
            Self::Container(output, end) => Ok(Some(match output.next().await? {
                Some((bytes, false)) => ExecOutput::Stdout(bytes),
                Some((bytes, true)) => ExecOutput::Stderr(bytes),
                None => {
                    let (code, why) = end.reached().await?;
                    ExecOutput::Exit { code: code.unsigned_abs(), why }
                }
            })),
        }
    }
}

/// Makes this program exit with the process's exit code.
pub(crate) fn finish(end: End) -> anyhow::Result<()> {
    let (code, why) = match end {
        End::Exit(0, _) => return Ok(()),
        End::Exit(code, why) => (u8::try_from(code & 0xff).unwrap_or(u8::MAX), why),
        End::Detached => return Ok(()),
        End::Lost => anyhow::bail!("the connection ended before the command did"),
        End::Signal(number) => (128 + number, String::new()),
    };
    Err(Exit { code, why }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(end: End) -> Option<u8> {
        finish(end).err().and_then(|error| error.downcast_ref::<Exit>().map(|exit| exit.code))
    }

    #[test]
    fn the_exit_code_is_the_commands() {
        assert_eq!(code(End::Exit(0, String::new())), None);
        assert_eq!(code(End::Exit(3, String::new())), Some(3));
        assert_eq!(code(End::Exit(127, "no such command".into())), Some(127));
        assert_eq!(code(End::Signal(15)), Some(143));
        assert_eq!(code(End::Detached), None);
        assert!(finish(End::Lost).is_err());
    }
}
