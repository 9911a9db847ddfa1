//! Notices that a client has left, without reading or writing.
//!
//! hyper does not read while it answers, so it would only notice at its next write, and a quiet stream has none.
//! The end of the input proves little: clients of `exec` and `attach` close their sending side, and still read.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use futures::{StreamExt, stream};
use rustix::net::sockopt;
use tokio::io::unix::AsyncFd;
use tokio::io::{Interest, Ready};
use tokio::time::sleep;

/// How long a streamed answer may be quiet after its client has stopped sending. Docker ends it at once.
const QUIET_LIMIT: Duration = Duration::from_secs(2);
/// Idle time before the first TCP keepalive, and the interval of the following ones.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Watches the socket of a connection, and keeps it open until the last clone is dropped. The default watches
/// nothing.
#[derive(Clone, Debug, Default)]
pub struct Hangup(Option<Arc<AsyncFd<OwnedFd>>>);

impl Hangup {
    /// Watches a Unix socket. If the process is out of descriptors, only a write shows that the client has left.
    pub fn of(socket: impl AsFd) -> Self {
        let Ok(copy) = socket.as_fd().try_clone_to_owned() else { return Self::default() };
        // SAFETY: an `OwnedFd` keeps its descriptor open and unchanged until it is dropped.
        let watched = unsafe { AsyncFd::register(copy) };
        Self(watched.ok().map(Arc::new))
    }

    /// Watches a TCP socket. A FIN may close one direction or both, and a host that is gone sends nothing, so this
    /// turns on keepalives.
    pub fn of_tcp(socket: impl AsFd) -> Self {
        let probing = sockopt::set_tcp_keepidle(&socket, KEEP_ALIVE)
            .and_then(|()| sockopt::set_tcp_keepintvl(&socket, KEEP_ALIVE))
            .and_then(|()| sockopt::set_socket_keepalive(&socket, true));
        if let Err(error) = probing {
            tracing::debug!(%error, "cannot turn on TCP keepalives");
        }
        Self::of(socket)
    }

    /// Resolves when the client has closed both directions. Its last input may still be unread.
    pub async fn closed(&self) {
        self.until(Interest::WRITABLE, Ready::is_write_closed).await;
    }

    async fn until(&self, interest: Interest, is_reached: fn(Ready) -> bool) {
        let Some(socket) = &self.0 else { return std::future::pending().await };
        // An error means that the runtime stops, which ends the connection too.
        while let Ok(mut event) = socket.ready(interest).await {
            if is_reached(event.ready()) {
                return;
            }
            event.clear_ready();
        }
    }

    /// Makes a streamed body fail when it is quiet and the client has stopped sending. That closes the connection.
    pub(crate) fn guard(self, body: Body) -> Body {
        if body.size_hint().exact().is_some() {
            return body;
        }
        let pieces = stream::unfold((body.into_data_stream(), self), |state| async move {
            let (mut pieces, hangup) = state;
            let abandoned = async {
                hangup.until(Interest::READABLE, Ready::is_read_closed).await;
                sleep(QUIET_LIMIT).await;
            };
            let piece = tokio::select! {
                biased;
                piece = pieces.next() => piece?,
                () = abandoned => Err(axum::Error::new(io::Error::other("the client has left"))),
            };
            Some((piece, (pieces, hangup)))
        });
        Body::from_stream(pieces.fuse())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::response::Response;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;
    use tokio::time::timeout;

    use super::*;
    use crate::connections::connection;
    use crate::stream::answer;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: test\r\n\r\n";
    const DEADLINE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn connection_is_closed_only_when_both_directions_are() {
        let (server, mut client) = UnixStream::pair().unwrap();
        let hangup = Hangup::of(&server);

        client.shutdown().await.unwrap();
        assert!(timeout(Duration::from_millis(100), hangup.closed()).await.is_err());

        drop(client);
        timeout(DEADLINE, hangup.closed()).await.unwrap();
    }

    #[tokio::test]
    async fn quiet_stream_ends_with_its_client() {
        let (server, mut client) = UnixStream::pair().unwrap();
        let hangup = Hangup::of(&server);
        let quiet = |_| async {
            Ok::<_, Infallible>(answer("text/plain", |_| std::future::pending::<()>()))
        };
        let leave = async move {
            client.write_all(REQUEST).await.unwrap();
            assert!(client.read(&mut [0; 1024]).await.unwrap() > 0);
        };

        let both = async { tokio::join!(connection(server, hangup, quiet), leave) };

        timeout(DEADLINE, both).await.unwrap();
    }

    #[tokio::test]
    async fn client_that_stops_sending_gets_a_slow_answer() {
        let (server, mut client) = UnixStream::pair().unwrap();
        let hangup = Hangup::of(&server);
        let slow = |_| async {
            sleep(QUIET_LIMIT + Duration::from_millis(200)).await;
            let response: Response = answer("text/plain", |sender| async move {
                sleep(Duration::from_millis(10)).await;
                sender.send("late".into()).await;
            });
            Ok::<_, Infallible>(response)
        };
        client.write_all(REQUEST).await.unwrap();
        client.shutdown().await.unwrap();

        timeout(DEADLINE, connection(server, hangup, slow)).await.unwrap();

        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        assert!(received.ends_with("late\r\n0\r\n\r\n"), "{received}");
    }
}
