//! `POST /containers/{id}/attach`: the streams of a container's first process.

use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use swarm_client::{Attaching, ContainerOutput, ContainerSender, LocalTask};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::super::{Api, Shared};
use super::detach::{Typed, in_effect, read_keys};
use super::exec::{CHUNK, LINGER, spawn};
use super::{find_local, of_service};
use crate::http::hijack::{self, Connection, Hijack};
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Channel};
use crate::http::{ApiError, websocket};

/// How long a container may take to read the input of a client that has left.
const LAST_INPUT_TIMEOUT: Duration = Duration::from_secs(30);

/// How the client is attached.
struct AttachOptions {
    tty: bool,
    /// The output has no headers that name its stream.
    is_raw: bool,
    stdout: bool,
    stderr: bool,
    /// Keys that end the connection; empty when none do.
    keys: Vec<u8>,
}

pub(crate) async fn attach(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
    hijack: Hijack,
) -> Outcome {
    let local = match find_local(&api, &name).await {
        // Docker answers in the type of the stream, and clients show this body as it is.
        Err(error) if error.status == StatusCode::NOT_FOUND => {
            let kind = [(CONTENT_TYPE, "application/vnd.docker.raw-stream")];
            return Ok((error.status, kind, error.message + "\r\n").into_response());
        }
        found => found?,
    };
    let (wanted, output, input) = connect(&api, &local, &query).await?;
    let connection = hijack.take(stream::content_type(wanted.tty, version));
    spawn(&api, async move {
        if let Ok(connection) = connection.await {
            converse(&wanted, connection, output, input).await;
        }
    });
    hijack::no_answer().await
}

/// `GET /containers/{id}/attach/ws`. As in Docker, the client cannot tell stdout from stderr.
pub(crate) async fn by_websocket(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    headers: HeaderMap,
    hijack: Hijack,
) -> Outcome {
    let local = find_local(&api, &name).await?;
    let head = websocket::accept(&headers)?;
    let (wanted, output, input) = connect(&api, &local, &query).await?;
    let wanted = AttachOptions { is_raw: true, ..wanted };
    let connection = hijack.take_with(head);
    spawn(&api, async move {
        if let Ok(connection) = connection.await {
            let handler = move |inner| async move { converse(&wanted, inner, output, input).await };
            websocket::carry(connection, handler).await;
        }
    });
    hijack::no_answer().await
}

/// Call it before the head of the answer is sent: clients start the container then.
async fn connect(
    api: &Api,
    local: &LocalTask,
    query: &Query,
) -> Result<(AttachOptions, ContainerOutput, ContainerSender), ApiError> {
    if local.container.is_none() {
        return Err(of_service(&local.task));
    }
    let tty = local.task.spec().container().is_some_and(|it| it.tty);
    let keys = read_keys(query.text("detachKeys"))?;
    let wanted = AttachOptions {
        tty,
        is_raw: tty,
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        keys: in_effect(&keys, tty).to_vec(),
    };
    let attaching = Attaching {
        input: query.flag("stdin"),
        log: query.flag("logs"),
        follow: query.flag("stream"),
    };
    let (output, input) = api.client.connect_to_container(local.task.id, attaching).await?;
    Ok((wanted, output, input))
}

/// Passes bytes both ways until the container has ended or the client detaches or leaves.
async fn converse(
    wanted: &AttachOptions,
    connection: Connection,
    mut output: ContainerOutput,
    input: ContainerSender,
) {
    let Connection { mut reader, mut writer, hangup } = connection;
    let typed = async {
        let mut typed = Typed::new(&wanted.keys);
        let mut chunk = vec![0; CHUNK];
        while let Ok(read @ 1..) = reader.read(&mut chunk).await {
            let (data, detaches) = typed.take(&chunk[..read]);
            let is_open = input.send(data).await;
            if detaches {
                return;
            }
            if !is_open {
                // A container that has closed its input can still write.
                break;
            }
        }
        // A client that only closed its input still reads.
        // With a terminal, the container goes on when its client is gone.
        if !wanted.tty {
            input.end().await;
        }
        hangup.closed().await;
        // This ends the output, after the container has got all input.
        input.leave().await;
        std::future::pending().await
    };
    let forward_output = async {
        while let Ok(Some((data, is_error))) = output.next().await {
            let (is_wanted, channel) = if is_error {
                (wanted.stderr, Channel::Stderr)
            } else {
                (wanted.stdout, Channel::Stdout)
            };
            let frame = stream::frame(wanted.is_raw, channel, &data);
            let is_sent = (is_wanted || wanted.tty) && !data.is_empty();
            if is_sent && hijack::send(&mut writer, &frame).await.is_err() {
                return;
            }
        }
        // The client may be gone.
        let _ = writer.shutdown().await;
    };
    let unread = async {
        hangup.closed().await;
        sleep(LAST_INPUT_TIMEOUT).await;
    };
    tokio::select! {
        () = forward_output => {}
        () = unread => return,
        () = typed => return,
    }
    // Unread input would reset a TCP connection, and the end of the output would be lost.
    let _ = timeout(LINGER, tokio::io::copy(&mut reader, &mut tokio::io::sink())).await;
}
