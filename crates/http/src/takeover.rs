//! Gives a handler the raw bytes of its connection, in both directions.
//!
//! Each request has an `mpsc::Sender<Takeover>` among its extensions. A handler that sends on it never returns
//! an answer.

use std::io::Cursor;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;

use crate::hangup::Hangup;

/// The bytes from the client.
pub type Reader = Box<dyn AsyncRead + Send + Unpin>;
/// The bytes to the client.
pub type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// A connection that a handler has taken over.
pub struct Connection {
    /// Starts after the request.
    pub reader: Reader,
    /// Starts after the head of the answer.
    pub writer: Writer,
    /// Tells when the client has left. The end of `reader` does not.
    pub hangup: Hangup,
}

/// A handler's request for its connection.
pub struct Takeover {
    /// Status line and headers of the answer.
    pub head: String,
    /// Gets the connection.
    pub handler: oneshot::Sender<Connection>,
}

impl Takeover {
    /// Sends the head, and gives the stream to the handler. `unread` are bytes that hyper has read ahead.
    pub(crate) async fn complete<C>(self, stream: C, unread: Bytes, hangup: Hangup)
    where
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (reader, mut writer) = tokio::io::split(stream);
        if send(&mut writer, self.head.as_bytes()).await.is_ok() {
            let reader = Box::new(Cursor::new(unread).chain(reader));
            // The handler is gone if the node stops.
            let _ = self.handler.send(Connection { reader, writer: Box::new(writer), hangup });
        }
    }
}

/// Sends bytes at once. TLS may keep them in a buffer otherwise.
///
/// # Errors
///
/// The client is gone.
pub async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}
