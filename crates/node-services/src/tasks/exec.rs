//! `Exec`: runs a command in a task's container, with its streams over the call.
//!
//! Three flows run in parallel: requests to the command, output to the caller, and the wait for the
//! end of the command. On request the output also counts the requests that were carried out. The
//! end of the command ends all flows. A cancelled call drops them, which ends the command unless
//! the caller asked to leave it running.

use std::time::Duration;

use swarm_proto::v1;
use swarm_runtime::{
    ContainerInput, Error, Exec, ExecConfig, ExecControl, ExecEvent, ExecInput, Rights, Runtime,
    Signal, Stdin, Terminal, TerminalSize,
};
use swarm_types::TaskId;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Status, Streaming};
use v1::exec_request::Part as RequestPart;
use v1::exec_response::Part as ResponsePart;

use super::first_process::FirstProcess;
use super::{Callers, Sender, refused};
use crate::events::ExecEvents;

/// How long the first message may take to come.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The first message.
pub(super) async fn start(
    requests: &mut Streaming<v1::ExecRequest>,
) -> Result<v1::ExecStart, Status> {
    let first = timeout(FIRST_MESSAGE_TIMEOUT, requests.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no start came"))??;
    match first.and_then(|request| request.part) {
        Some(RequestPart::Start(start))
            if start.port != 0 && (start.attach || start.tty || !start.args.is_empty()) =>
        {
            Err(Status::invalid_argument("port cannot be combined with args, attach or tty"))
        }
        Some(RequestPart::Start(start)) => Ok(start),
        _ => Err(Status::invalid_argument("an exec must begin with a start message")),
    }
}

pub(super) fn config(start: v1::ExecStart) -> ExecConfig {
    let size = start.size.map(size);
    ExecConfig {
        args: start.args,
        env: start.env,
        dir: start.dir,
        user: start.user,
        terminal: if start.tty { Terminal::Of(size) } else { Terminal::None },
        stdin: if start.stdin { Stdin::Piped } else { Stdin::Empty },
        rights: if start.privileged { Rights::All } else { Rights::Container },
    }
}

/// The input of a process.
pub(super) enum Input {
    Command(ExecInput),
    First(ContainerInput),
}

impl Input {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match self {
            Self::Command(input) => input.write(bytes).await,
            Self::First(input) => input.write(bytes).await,
        }
    }

    async fn close(self) -> Result<(), Error> {
        match self {
            Self::Command(input) => input.close().await,
            // The input of a task that has ended need not be closed.
            Self::First(input) => input.close().await.or_else(|error| match error {
                Error::NotFound { .. } => Ok(()),
                error => Err(error),
            }),
        }
    }
}

/// Acts on a process.
#[derive(Debug)]
pub(super) enum Control {
    Command(ExecControl),
    First(FirstProcess),
}

impl Control {
    async fn resize(&self, size: TerminalSize) -> Result<(), Error> {
        match self {
            Self::Command(control) => control.resize(size).await,
            Self::First(process) => process.resize(size).await,
        }
    }

    async fn signal(&self, signal: Signal) -> Result<(), Error> {
        match self {
            Self::Command(control) => control.signal(signal).await,
            Self::First(process) => process.signal(signal).await,
        }
    }
}

/// A command that its caller left running.
#[derive(Debug)]
pub(super) struct Detached {
    exec: Exec,
    events: ExecEvents,
    /// Gets the exit code, if the caller asked for that.
    caller: Option<Sender<v1::ExecResponse>>,
}

/// Runs the command until it ends. If the caller detaches first, returns the running command.
pub(super) async fn run(
    runtime: &Runtime,
    task: TaskId,
    config: &ExecConfig,
    requests: Streaming<v1::ExecRequest>,
    sender: Sender<v1::ExecResponse>,
    callers: Callers,
    events: ExecEvents,
) -> Result<Option<Detached>, Status> {
    let mut exec = match runtime.exec(task.as_str(), config).await {
        Err(Error::NotExecuted { code, why, .. }) => {
            events.started();
            events.ended(code);
            send(&sender, ResponsePart::Exit(v1::ExecExit { code, why })).await;
            return Ok(None);
        }
        started => started.map_err(|error| refused(&error))?,
    };
    events.started();
    send(&sender, ResponsePart::Started(v1::ExecStarted { pid: exec.pid() })).await;
    let (done, count) = watch::channel(0);
    let count = (callers == Callers::Managers).then_some(count);
    let input = exec.take_input().map(Input::Command);
    let control = exec.control();
    let incoming = handle_requests(requests, input, Control::Command(control), done);
    tokio::select! {
        sent = send_output(&mut exec, count, &sender, &events) => sent.map(|()| None),
        detach = incoming => detach.map(|detach| {
            // A command without input was started in the background, and had no client attached.
            if config.stdin == Stdin::Piped {
                events.detached();
            }
            Some(Detached { exec, events, caller: detach.await_exit.then_some(sender) })
        }),
    }
}

/// Reads the output of a detached command until it ends. Otherwise a full pipe would block it.
pub(super) async fn drain(detached: Detached) {
    let Detached { mut exec, events, caller } = detached;
    loop {
        match exec.next().await {
            Ok(ExecEvent::Stdout(_) | ExecEvent::Stderr(_)) => {}
            Ok(ExecEvent::Exit(code)) => {
                tracing::debug!(?exec, code, "a left command exited");
                events.ended(code);
                if let Some(caller) = caller {
                    send(&caller, ResponsePart::Exit(v1::ExecExit { code, why: String::new() }))
                        .await;
                }
                return;
            }
            Err(error) => return tracing::warn!(?exec, %error, "lost track of a detached exec"),
        }
    }
}

/// Sends the command's output, and the number of requests that were carried out, until the command
/// ends.
async fn send_output(
    exec: &mut Exec,
    mut done: Option<watch::Receiver<u64>>,
    sender: &Sender<v1::ExecResponse>,
    events: &ExecEvents,
) -> Result<(), Status> {
    loop {
        let event = tokio::select! {
            event = exec.next() => event.map_err(|error| refused(&error))?,
            Some(done) = grown(&mut done) => {
                send(sender, ResponsePart::Done(done)).await;
                continue;
            }
        };
        match event {
            ExecEvent::Stdout(bytes) => send(sender, ResponsePart::Stdout(bytes.into())).await,
            ExecEvent::Stderr(bytes) => send(sender, ResponsePart::Stderr(bytes.into())).await,
            ExecEvent::Exit(code) => {
                events.ended(code);
                send(sender, ResponsePart::Exit(v1::ExecExit { code, why: String::new() })).await;
                return Ok(());
            }
        }
    }
}

/// Waits for the count to increase and returns it; `None` if requests are not counted.
pub(super) async fn grown(done: &mut Option<watch::Receiver<u64>>) -> Option<u64> {
    let done = done.as_mut()?;
    done.changed().await.ok()?;
    Some(*done.borrow_and_update())
}

/// Carries out the caller's requests. Returns when the caller detaches, or after an error.
pub(super) async fn handle_requests(
    mut requests: Streaming<v1::ExecRequest>,
    mut input: Option<Input>,
    control: Control,
    done: watch::Sender<u64>,
) -> Result<v1::ExecDetach, Status> {
    loop {
        let incoming = match requests.message().await {
            Ok(Some(request)) => request.part,
            Ok(None) => break,
            // The caller is gone.
            Err(broken) => return Err(broken),
        };
        let obeyed = match (incoming, &mut input) {
            (Some(RequestPart::Input(bytes)), Some(input)) => input.write(&bytes).await,
            (Some(RequestPart::Input(_)), None) => {
                return Err(Status::invalid_argument("input for a command without stdin"));
            }
            (Some(RequestPart::Resize(incoming)), _) => control.resize(size(incoming)).await,
            (Some(RequestPart::Signal(number)), _) => match number.to_string().parse::<Signal>() {
                Ok(signal) => control.signal(signal).await,
                Err(unknown) => return Err(Status::invalid_argument(unknown.to_string())),
            },
            (Some(RequestPart::Detach(detach)), _) => return Ok(detach),
            (Some(RequestPart::Start(_)) | None, _) => {
                return Err(Status::invalid_argument("an exec can be started only once"));
            }
        };
        if let Err(error) = obeyed {
            // The command has probably ended. Its exit code follows.
            tracing::debug!(task = ?control, %error, "passed over");
        }
        done.send_modify(|done| *done += 1);
    }
    if let Some(input) = input
        && let Err(error) = input.close().await
    {
        return Err(refused(&error));
    }
    std::future::pending().await
}

pub(super) async fn send(sender: &Sender<v1::ExecResponse>, part: ResponsePart) {
    let _ = sender.send(Ok(v1::ExecResponse { part: Some(part) })).await;
}

pub(super) fn size(size: v1::TerminalSize) -> TerminalSize {
    TerminalSize { rows: size.rows, columns: size.columns }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_request_sets_exec_config() {
        let size = Some(v1::TerminalSize { rows: 2, columns: 3 });
        let start = v1::ExecStart { tty: true, stdin: true, size, ..Default::default() };

        let plain = config(v1::ExecStart::default());
        let full = config(v1::ExecStart { privileged: true, ..start });

        assert_eq!(plain, ExecConfig::default());
        assert_eq!(full.terminal, Terminal::Of(Some(TerminalSize { rows: 2, columns: 3 })));
        assert_eq!((full.stdin, full.rights), (Stdin::Piped, Rights::All));
    }
}
