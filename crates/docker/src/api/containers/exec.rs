//! `docker exec`: clients create a command, start it, and read its exit code, in three calls.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_client::{Exec, ExecCommand, ExecInput, ExecOutput, ExecSender, TerminalSize};
use swarm_types::{IdSource, StartFailure, TaskId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::super::{Api, Shared};
use super::detach::{Typed, in_effect, read_keys};
use super::exec_table::{Command, Stage};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::hijack::{self, Connection, Hijack, Writer};
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::http::stream::{self, Channel};
use crate::schema::decode;
use crate::schema::exec::{ExecConfig, ExecCreated, ExecInspect, ExecStart, ProcessConfig};
use crate::view::json;

/// Bytes of input that are read at a time.
pub(super) const CHUNK: usize = 16 << 10;
/// How long a client may take to close its connection after the command has ended.
pub(super) const LINGER: Duration = Duration::from_secs(5);
/// Bytes of input that are kept after a client has left. A socket's buffer is smaller by default.
const MAX_LAST_INPUT: u64 = 32 << 20;

/// Fails unless the caller may run such a command, which must have no program.
pub(super) async fn authorize(api: &Api, command: ExecCommand) -> Result<(), ApiError> {
    if !api.is_admin() {
        // The node authorizes the call first, and then finds nothing to start.
        api.client.exec(command).await?;
    }
    Ok(())
}

pub(super) const fn without_program(task: TaskId) -> ExecCommand {
    ExecCommand {
        task,
        args: Vec::new(),
        env: Vec::new(),
        dir: String::new(),
        user: String::new(),
        tty: false,
        size: None,
        stdin: false,
        privileged: false,
    }
}

pub(crate) async fn create(
    Extension(api): Shared,
    Path(name): Path<String>,
    body: Json,
) -> Outcome {
    let body: ExecConfig = decode(&body.0)?;
    if body.cmd.is_empty() {
        return Err(ApiError::invalid("No exec command specified"));
    }
    let local = super::find_local(&api, &name).await?;
    if json::container_state(&local) == "paused" {
        let text = format!("Container {name} is paused, unpause the container before exec");
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    let task = super::if_running(local.task)?;
    authorize(&api, without_program(task.id)).await?;
    let command = ExecCommand {
        task: task.id,
        args: body.cmd,
        env: body.env,
        dir: body.working_dir,
        user: body.user,
        tty: body.tty,
        size: size(&body.console_size),
        stdin: body.attach_stdin,
        privileged: body.privileged,
    };
    let detach_keys = read_keys(&body.detach_keys)?;
    let id = IdSource::system().draw::<TaskId>().to_hex();
    api.execs.add(Command {
        id: id.clone(),
        command,
        stdout: body.attach_stdout,
        stderr: body.attach_stderr,
        is_raw: false,
        detach_keys,
        pid: 0,
        stage: Stage::Created,
        input: None,
    })?;
    reply::created(&ExecCreated { id })
}

pub(crate) async fn start(
    Extension(api): Shared,
    Path(id): Path<String>,
    version: Version,
    hijack: Hijack,
    body: Json,
) -> Outcome {
    let ExecStart { detach, tty, console_size } = decode(&body.0)?;
    let mut command = api.execs.with(&id, |it| {
        let before = it.clone();
        if it.stage == Stage::Created {
            it.stage = Stage::Running;
        }
        before
    })?;
    if command.stage != Stage::Created {
        let state =
            if command.stage == Stage::Running { "is already running" } else { "has already run" };
        let text = format!("Error: Exec command {id} {state}");
        if detach {
            return Err(ApiError::new(StatusCode::CONFLICT, text));
        }
        let connection = hijack.take(stream::content_type(tty, version));
        spawn(&api, async move {
            if let Ok(connection) = connection.await {
                refuse(connection.writer, tty, text).await;
            }
        });
        return hijack::no_answer().await;
    }
    command.command.size = size(&console_size).or(command.command.size);
    command.is_raw = tty;
    command.command.stdin &= !detach;
    if detach {
        let (output, input) = begin(&api, &command).await?;
        input.send(ExecInput::Background).await;
        await_exit(&api, command, output, None, Vec::new());
        return reply::done();
    }
    let connection = hijack.take(stream::content_type(tty, version));
    // Clients lose output that comes together with the head of the answer, so the command starts
    // after that.
    let session = api.clone();
    spawn(&api, async move {
        match connection.await {
            Ok(connection) => converse(&session, command, connection).await,
            Err(_) => session.execs.left(&command.id),
        }
    });
    hijack::no_answer().await
}

/// Tells an attached client why its command does not start. As in Docker, it reads that as output.
async fn refuse(mut writer: Writer, tty: bool, why: String) {
    // The caller may be gone.
    let _ = writer.write_all(&stream::frame(tty, Channel::Stdout, (why + "\r\n").as_bytes())).await;
    let _ = writer.shutdown().await;
}

/// Starts the command, and lets the size of its terminal be changed.
async fn begin(api: &Api, command: &Command) -> Result<(Exec, Arc<ExecSender>), ApiError> {
    let id = &command.id;
    let (output, input) = match api.client.exec_with_id(id.clone(), command.command.clone()).await {
        Ok(started) => started,
        Err(error) => {
            api.execs.ended(id, StartFailure::NotExecutable.exit_code().into());
            return Err(error.into());
        }
    };
    let input = Arc::new(input);
    if command.command.tty {
        let shared = input.clone();
        let size = api.execs.with(id, |it| {
            it.input = Some(shared);
            it.command.size
        })?;
        // The client may have resized the terminal meanwhile.
        if let Some(size) = size.filter(|size| Some(*size) != command.command.size) {
            input.send(ExecInput::Resize(size)).await;
        }
    }
    Ok((output, input))
}

/// Serves a connection that was taken over, until `work` ends or the connection has to.
pub(crate) fn spawn(api: &Arc<Api>, work: impl Future<Output = ()> + Send + 'static) {
    // The task holds the client, without which the calls of `work` would end.
    let held = api.clone();
    api.running.spawn(async move { held.closed.run_until_cancelled(work).await });
}

/// `ConsoleSize`: lines, then characters per line.
fn size(console_size: &[u16]) -> Option<TerminalSize> {
    match *console_size {
        [rows, columns] if rows > 0 => Some(TerminalSize { rows, columns }),
        _ => None,
    }
}

/// Records the exit of a command that continues without its client. Its input ends after `last_input`.
fn await_exit(
    api: &Arc<Api>,
    command: Command,
    mut output: Exec,
    input: Option<Arc<ExecSender>>,
    last_input: Vec<u8>,
) {
    let watched = api.clone();
    let exit = async move {
        let feed = async {
            let _ = watched.execs.with(&command.id, |it| it.input = None);
            if let Some(input) = input {
                listen(&mut last_input.as_slice(), &mut Vec::new(), &command, &input).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = feed => {}
            () = async { while next(&watched, &command, &mut output).await.is_some() {} } => {}
        }
        // The connection to its node broke: clients that wait for the exit must not wait for ever.
        watched.execs.left(&command.id);
    };
    api.running.spawn(api.stopping.clone().run_until_cancelled_owned(exit));
}

/// Why a client is no longer attached to its command.
enum End {
    Exited,
    Detached,
    ClientLeft,
}

/// Passes bytes both ways until the command has ended, or its user detaches or leaves.
async fn converse(api: &Arc<Api>, command: Command, connection: Connection) {
    let Connection { mut reader, mut writer, hangup } = connection;
    let (mut output, input) = match begin(api, &command).await {
        Ok(started) => started,
        Err(error) => return refuse(writer, command.is_raw, error.message).await,
    };
    let mut input = command.command.stdin.then_some(input);
    let mut unsent = Vec::new();
    let detached = async {
        let detaches = match &input {
            Some(input) => listen(&mut reader, &mut unsent, &command, input).await,
            None => false,
        };
        // Dropping the last sender closes the input of the command.
        input = None;
        let _ = api.execs.with(&command.id, |it| it.input = None);
        if !detaches {
            std::future::pending::<()>().await;
        }
    };
    let end = tokio::select! {
        end = speak(api, &command, &mut output, &mut writer) => end,
        () = hangup.closed() => End::ClientLeft,
        () = detached => End::Detached,
    };
    let _ = writer.shutdown().await;
    match end {
        End::Exited => {
            drop((output, input));
            api.execs.left(&command.id);
            // Unread input would reset a TCP connection, and the end of the output would be lost.
            let _ = timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
        }
        End::Detached => await_exit(api, command, output, None, Vec::new()),
        End::ClientLeft => {
            // The socket is released now, although the command may read this input much later.
            let _ = timeout(LINGER, reader.take(MAX_LAST_INPUT).read_to_end(&mut unsent)).await;
            await_exit(api, command, output, input, unsent);
        }
    }
}

/// Passes input on until it ends. Returns true if the user has detached from the command.
///
/// If this is cancelled, `unsent` has the bytes that were read but not passed on.
async fn listen(
    reader: &mut (impl AsyncRead + Unpin),
    unsent: &mut Vec<u8>,
    command: &Command,
    input: &ExecSender,
) -> bool {
    let keys = in_effect(&command.detach_keys, command.command.tty);
    let mut typed = Typed::new(keys);
    unsent.reserve(CHUNK);
    while let Ok(1..) = reader.read_buf(unsent).await {
        let (data, detaches) = typed.take(unsent);
        if !input.send(ExecInput::Data(data)).await {
            break;
        }
        unsent.clear();
        if detaches {
            return input.send(ExecInput::Background).await;
        }
    }
    false
}

async fn speak(api: &Api, command: &Command, output: &mut Exec, to: &mut Writer) -> End {
    while let Some(frame) = next(api, command, output).await {
        if hijack::send(to, &frame).await.is_err() {
            return End::ClientLeft;
        }
    }
    End::Exited
}

/// The next output that the caller asked for; `None` when the command has ended.
async fn next(api: &Api, command: &Command, output: &mut Exec) -> Option<bytes::Bytes> {
    let is_raw = command.is_raw;
    loop {
        match output.next().await {
            Ok(Some(ExecOutput::Started)) => {
                let _ = api.execs.with(&command.id, |it| it.pid = output.pid());
            }
            Ok(Some(ExecOutput::Stdout(data))) if command.stdout || command.command.tty => {
                return Some(stream::frame(is_raw, Channel::Stdout, &data));
            }
            Ok(Some(ExecOutput::Stderr(data))) if command.stderr => {
                return Some(stream::frame(is_raw, Channel::Stderr, &data));
            }
            Ok(Some(ExecOutput::Stdout(_) | ExecOutput::Stderr(_))) => {}
            Ok(Some(ExecOutput::Exit { code, why })) => {
                // Docker has one code for all commands that do not start, also for a missing one.
                let code = if why.is_empty() {
                    code
                } else {
                    StartFailure::NotExecutable.exit_code().into()
                };
                api.execs.ended(&command.id, code);
                if why.is_empty() {
                    return None;
                }
                return Some(stream::frame(is_raw, Channel::Stdout, (why + "\r\n").as_bytes()));
            }
            Ok(None) => return None,
            Err(error) => {
                api.execs.ended(&command.id, 1);
                let text = format!("{error}\r\n");
                return Some(stream::frame(is_raw, Channel::Stderr, text.as_bytes()));
            }
        }
    }
}

pub(crate) async fn resize(
    Extension(api): Shared,
    Path(id): Path<String>,
    query: Query,
) -> Outcome {
    let size = query.terminal_size()?;
    let input = api.execs.with(&id, |it| {
        it.command.size = Some(size);
        it.input.clone()
    })?;
    if let Some(input) = input {
        input.send(ExecInput::Resize(size)).await;
    }
    reply::done()
}

pub(crate) async fn inspect(Extension(api): Shared, Path(id): Path<String>) -> Outcome {
    let it = api.execs.with(&id, |it| it.clone())?;
    let command = it.command;
    let mut args = command.args.into_iter();
    reply::json(&ExecInspect {
        id: it.id,
        running: it.stage == Stage::Running,
        exit_code: if let Stage::Exited(code) = it.stage { Some(code) } else { None },
        process_config: ProcessConfig {
            tty: command.tty,
            entrypoint: args.next().unwrap_or_default(),
            arguments: args.collect(),
            privileged: command.privileged,
            user: command.user,
        },
        open_stdin: command.stdin,
        open_stderr: it.stderr,
        open_stdout: it.stdout,
        can_remove: false,
        container_id: command.task.to_hex(),
        detach_keys: STANDARD.encode(&it.detach_keys),
        pid: it.pid,
    })
}
