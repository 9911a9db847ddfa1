//! Hijacked connections: raw bytes in both directions after the head of the answer.
//!
//! Docker hijacks a connection also if the client asks for no upgrade, and hyper does not. So the handler
//! asks the server of its connection to stop hyper, and never returns an answer.

use std::io::Cursor;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::header::UPGRADE;
use axum::http::request::Parts;
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use super::ApiError;
use super::reply::Outcome;
use super::stream::RAW;

pub(crate) type Reader = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// A hijacked connection to a client.
pub(crate) struct Connection {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

/// A handler's request for its connection.
pub(super) struct Takeover {
    /// Status line and headers of the answer.
    head: String,
    handler: oneshot::Sender<Connection>,
}

impl Takeover {
    /// Sends the head, and gives the stream to the handler. `unread` are bytes that hyper has read ahead.
    pub(super) async fn complete<C>(self, stream: C, unread: Bytes)
    where
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (reader, mut writer) = tokio::io::split(stream);
        if send(&mut writer, self.head.as_bytes()).await.is_ok() {
            let reader = Box::new(Cursor::new(unread).chain(reader));
            // The handler is gone if the node stops.
            let _ = self.handler.send(Connection { reader, writer: Box::new(writer) });
        }
    }
}

/// Lets a handler take over its connection.
pub(crate) struct Hijack {
    server: mpsc::Sender<Takeover>,
    /// Whether the client asks for an upgrade.
    pub(crate) is_upgrade: bool,
}

impl<S: Sync> FromRequestParts<S> for Hijack {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let missing =
            || ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "no connection to hijack");
        let server = parts.extensions.remove().ok_or_else(missing)?;
        Ok(Self { server, is_upgrade: parts.headers.contains_key(UPGRADE) })
    }
}

impl Hijack {
    /// Asks for the connection; it does not come if the client is gone. The handler is dropped then, so
    /// another task has to wait for the result, and the handler ends with [`no_answer`].
    pub(crate) fn take(self, content_type: &str) -> oneshot::Receiver<Connection> {
        let head = match self.is_upgrade {
            true => format!(
                "HTTP/1.1 101 UPGRADED\r\nContent-Type: {content_type}\r\nConnection: Upgrade\r\n\
                 Upgrade: tcp\r\n\r\n"
            ),
            false => format!("HTTP/1.1 200 OK\r\nContent-Type: {RAW}\r\n\r\n"),
        };
        let (handler, connection) = oneshot::channel();
        // A connection is taken only once, so the channel has room.
        let _ = self.server.try_send(Takeover { head, handler });
        connection
    }
}

/// Waits until the server drops the handler.
pub(crate) async fn no_answer() -> Outcome {
    std::future::pending().await
}

/// Sends bytes at once. TLS may keep them in a buffer otherwise.
pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}
