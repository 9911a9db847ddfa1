//! Hijacked connections: raw bytes in both directions after the head of the answer.
//!
//! Docker hijacks a connection also if the client asks for no upgrade, and hyper does not. So the handler
//! asks the server of its connection to stop hyper, and never returns an answer.

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::header::UPGRADE;
use axum::http::request::Parts;
use swarm_http::takeover::Takeover;
pub(crate) use swarm_http::takeover::{Connection, Writer, send};
use tokio::sync::{mpsc, oneshot};

use super::ApiError;
use super::reply::Outcome;
use super::stream::RAW;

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
    /// Requests the connection, which never arrives if the client is gone. The takeover drops the handler, so
    /// another task has to wait for the result, and the handler ends with [`no_answer`].
    pub(crate) fn take(self, content_type: &str) -> oneshot::Receiver<Connection> {
        let head = if self.is_upgrade {
            format!(
                "HTTP/1.1 101 UPGRADED\r\nContent-Type: {content_type}\r\nConnection: Upgrade\r\n\
                 Upgrade: tcp\r\n\r\n"
            )
        } else {
            format!("HTTP/1.1 200 OK\r\nContent-Type: {RAW}\r\n\r\n")
        };
        self.take_with(head)
    }

    /// As [`Self::take`], with the status line and the headers in `head`.
    pub(crate) fn take_with(self, head: String) -> oneshot::Receiver<Connection> {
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
