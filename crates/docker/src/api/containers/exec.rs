//! `docker exec`: clients create a command, start it, and read its exit code, in three calls.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_client::{Exec, ExecCommand, ExecInput, ExecOutput, ExecSender, TerminalSize};
use swarm_http::hangup::Hangup;
use swarm_types::{IdSource, StartFailure, TaskId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::super::{Api, Shared};
use super::detach::{Typed, in_effect, read_keys};
use super::exec_table::{Command, Stage};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::hijack::{self, Connection, Hijack, Reader, Writer};
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::http::stream::{self, Channel};
use crate::schema::decode;
use crate::schema::exec::{ExecConfig, ExecCreated, ExecInspect, ExecStart, ProcessConfig};
use crate::view::json;

/// How long the end of a call may take after the exit code of its command.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes of input that are read at a time.
pub(super) const CHUNK: usize = 16 << 10;
/// How long a client may take to close its connection after the command has ended.
pub(super) const LINGER: Duration = Duration::from_secs(5);
/// How long a command outlives its client. It may have to act on the last keys.
const ABANDONED_GRACE: Duration = Duration::from_secs(2);
/// How long a process may take to read the input of a client that has left.
pub(super) const LAST_INPUT_TIMEOUT: Duration = Duration::from_secs(30);

/// Fails unless the caller may run commands in the container.
pub(super) async fn authorize(api: &Api, task: TaskId) -> Result<(), ApiError> {
    if !api.is_admin() {
        // The node authorizes the call first, and then finds nothing to start.
        api.client.exec(without_program(task)).await?;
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
    let local = super::find_local(&api.client, &name).await?;
    if json::container_state(&local) == "paused" {
        let text = format!("Container {name} is paused, unpause the container before exec");
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    let task = super::if_running(local.task)?;
    authorize(&api, task.id).await?;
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
        await_exit(&api, command, output);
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
    api.running.spawn(api.closed.clone().run_until_cancelled_owned(work));
}

/// `ConsoleSize`: lines, then characters per line.
fn size(console_size: &[u16]) -> Option<TerminalSize> {
    match *console_size {
        [rows, columns] if rows > 0 => Some(TerminalSize { rows, columns }),
        _ => None,
    }
}

/// Records the exit of a command that goes on without its client.
fn await_exit(api: &Arc<Api>, command: Command, mut output: Exec) {
    let watched = api.clone();
    let exit = async move {
        while next(&watched, &command, &mut output).await.is_some() {}
        // The connection to its node broke: clients that wait for the exit must not wait for ever.
        watched.execs.left(&command.id);
    };
    api.running.spawn(api.stopping.clone().run_until_cancelled_owned(exit));
}

/// Passes bytes both ways until the command has ended, or its user detaches or leaves.
async fn converse(api: &Arc<Api>, command: Command, connection: Connection) {
    let Connection { mut reader, mut writer, hangup } = connection;
    let (mut output, input) = match begin(api, &command).await {
        Ok(started) => started,
        Err(error) => return refuse(writer, command.is_raw, error.message).await,
    };
    let detached = async {
        let detaches = command.command.stdin && listen(&mut reader, &command, &input).await;
        // Dropping the last sender closes the input of the command.
        drop(input);
        let _ = api.execs.with(&command.id, |it| it.input = None);
        if !detaches {
            std::future::pending::<()>().await;
        }
    };
    let is_detached = tokio::select! {
        () = speak(api, &command, &mut output, &mut writer) => false,
        () = abandoned(&command, &hangup) => false,
        () = detached => true,
    };
    let _ = writer.shutdown().await;
    if is_detached {
        return await_exit(api, command, output);
    }
    drop(output);
    api.execs.left(&command.id);
    // Unread input would reset a TCP connection, and the end of the output would be lost.
    let _ = timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
}

/// Resolves when the command has to end because its client has left.
async fn abandoned(command: &Command, hangup: &Hangup) {
    let ExecCommand { stdin, tty, .. } = command.command;
    if !(stdin || command.stdout || command.stderr) {
        // A client without streams has no reason to stay.
        return std::future::pending().await;
    }
    hangup.closed().await;
    sleep(if stdin && !tty { LAST_INPUT_TIMEOUT } else { ABANDONED_GRACE }).await;
}

/// Passes input on until it ends. Returns true if the user has detached from the command.
async fn listen(reader: &mut Reader, command: &Command, input: &ExecSender) -> bool {
    let keys = in_effect(&command.detach_keys, command.command.tty);
    let mut chunk = vec![0; CHUNK];
    let mut typed = Typed::new(keys);
    while let Ok(read @ 1..) = reader.read(&mut chunk).await {
        let (data, detaches) = typed.take(&chunk[..read]);
        if !input.send(ExecInput::Data(data)).await {
            break;
        }
        if detaches {
            return input.send(ExecInput::Background).await;
        }
    }
    false
}

async fn speak(api: &Api, command: &Command, output: &mut Exec, to: &mut Writer) {
    while let Some(frame) = next(api, command, output).await {
        if hijack::send(to, &frame).await.is_err() {
            return;
        }
    }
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
                    // Without reading its end, the audit log would list the call as interrupted.
                    let _ = timeout(END_TIMEOUT, output.next()).await;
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
    let missing = || ApiError::invalid("the terminal size needs the parameters h and w");
    let size = TerminalSize {
        rows: query.number("h")?.ok_or_else(missing)?,
        columns: query.number("w")?.ok_or_else(missing)?,
    };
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
