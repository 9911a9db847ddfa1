//! Serves the connections of a listener, with a limit on their number.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use axum::response::Response;
use futures::TryFutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use crate::hangup::Hangup;
use crate::takeover::Takeover;

/// How long a caller may take to send the head of a request.
const HEAD_DEADLINE: Duration = Duration::from_secs(60);
/// Size of a connection's buffers, and so the limit for the head of a request.
const MAX_BUFFER_BYTES: usize = 256 << 10;
/// The pause after a failed `accept`, as when the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What a connection above the limit does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhenFull {
    /// It waits until another one ends.
    Wait,
    /// It closes the oldest one, so that silent clients cannot block the port.
    CloseOldest,
}

/// Serves up to `limit` connections of a port without TLS. Never returns; dropping it closes them.
pub async fn serve_tcp<A, F>(listener: &TcpListener, limit: usize, when_full: WhenFull, answer: A)
where
    A: Fn(Request<Incoming>) -> F + Clone + Send + 'static,
    F: Future<Output = Result<Response, Infallible>> + Send + 'static,
{
    let room = Arc::new(Semaphore::new(limit));
    let mut open = VecDeque::<AbortOnDropHandle<()>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // A failure only makes the answers slower.
        let _ = stream.set_nodelay(true);
        open.retain(|it| !it.is_finished());
        if when_full == WhenFull::CloseOldest && open.len() >= limit {
            open.pop_front();
        }
        let permit = room.clone().acquire_owned().await;
        let answer = answer.clone();
        open.push_back(AbortOnDropHandle::new(tokio::spawn(async move {
            // These ports have no streams that wait for events.
            connection(stream, Hangup::default(), answer).await;
            drop(permit);
        })));
    }
}

/// Serves one connection until it ends, or until a handler takes it over.
///
/// A handler runs to its end even if its client leaves, unless it watches the [`Hangup`] in the request's
/// extensions. A streamed answer ends with the client.
pub async fn connection<C, A, F>(stream: C, hangup: Hangup, answer: A)
where
    C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    A: Fn(Request<Incoming>) -> F,
    F: Future<Output = Result<Response, Infallible>> + Send + 'static,
{
    let (takeovers, mut requested) = mpsc::channel::<Takeover>(1);
    let for_requests = hangup.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(takeovers.clone());
        request.extensions_mut().insert(for_requests.clone());
        let hangup = for_requests.clone();
        answer(request).map_ok(|response| response.map(|body| hangup.guard(body)))
    });
    let mut served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_DEADLINE)
        .half_close(true)
        // A vectored write takes only 16 chunks, and each line of a log is one.
        .writev(false)
        .max_buf_size(MAX_BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let takeover = tokio::select! {
        biased;
        Some(takeover) = requested.recv() => takeover,
        ended = &mut served => {
            if let Err(error) = ended {
                tracing::debug!(%error, "an HTTP connection broke");
            }
            return;
        }
    };
    let http1::Parts { io, read_buf, .. } = served.into_parts();
    takeover.complete(io.into_inner(), read_buf, hangup).await;
}
