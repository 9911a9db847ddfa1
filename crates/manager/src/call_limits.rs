//! Limits for the managers' port: calls in progress of each caller, over all of its connections,
//! and the size of their requests.
//!
//! A decoded request can take a hundred times its encoded size. So a call needs a permit before its request
//! is read, and it has a deadline until its answer starts. Streams that have started no longer count.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use http_body::Frame;
use swarm_crypto::tls::Peer;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{Bytes, Service};
use tower::Layer;

use crate::access::Caller;

/// Number of tracked callers above which idle ones are pruned.
const PRUNE_THRESHOLD: usize = 1024;
/// Maximum request size in bytes, for calls where the decoder would allow more.
const BYTES: [(&str, usize); 3] = [
    ("/swarm.v1.Dispatcher/Session", 128 << 10),
    ("/swarm.v1.Dispatcher/Heartbeat", 4 << 10),
    ("/swarm.v1.Dispatcher/Assignments", 8 << 10),
];

/// Limits for one kind of caller.
#[derive(Clone, Debug)]
pub(crate) struct CallLimits {
    max_calls: usize,
    deadline: Duration,
    semaphores: Arc<Mutex<HashMap<Caller, Arc<Semaphore>>>>,
}

impl CallLimits {
    /// Each caller may have `max_calls` calls in progress, and each call must start its answer within
    /// `deadline`.
    pub(crate) fn new(max_calls: usize, deadline: Duration) -> Self {
        Self { max_calls, deadline, semaphores: Arc::default() }
    }

    fn semaphore_of(&self, caller: Caller) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock().unwrap_or_else(PoisonError::into_inner);
        if semaphores.len() >= PRUNE_THRESHOLD.max(semaphores.capacity()) {
            semaphores.retain(|_, semaphores| Arc::strong_count(semaphores) > 1);
            // Prune again once the number of callers has doubled.
            let left = semaphores.len();
            semaphores.reserve(left);
        }
        semaphores.entry(caller).or_insert_with(|| Arc::new(Semaphore::new(self.max_calls))).clone()
    }
}

impl<S> Layer<S> for CallLimits {
    type Service = Limited<S>;

    fn layer(&self, inner: S) -> Limited<S> {
        Limited { inner, limits: self.clone() }
    }
}

/// A service behind the limits.
#[derive(Clone, Debug)]
pub(crate) struct Limited<S> {
    inner: S,
    limits: CallLimits,
}

impl<S> Service<Request<Body>> for Limited<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // `self.inner` is ready, but its clone is not. So use the original, and leave the clone.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let semaphores = self.limits.semaphore_of(caller(&request));
        let deadline = self.limits.deadline;
        Box::pin(async move {
            let answer = async {
                // An error is impossible: the semaphore is never closed.
                let _permit = semaphores.acquire_owned().await;
                inner.call(bounded(request)).await
            };
            match timeout(deadline, answer).await {
                Ok(answer) => answer,
                Err(_) => Ok(late(deadline).into_http()),
            }
        })
    }
}

fn late(deadline: Duration) -> Status {
    let seconds = deadline.as_secs();
    Status::deadline_exceeded(format!(
        "the call took more than {seconds} s: its request did not arrive, or this node has too many \
         calls in progress"
    ))
}

fn caller(request: &Request<Body>) -> Caller {
    match request.extensions().get::<Peer>() {
        Some(Peer { certificate: Some(certificate), .. }) => {
            Caller::Node(certificate.identity.node)
        }
        Some(peer) => Caller::Stranger(peer.addr.ip()),
        None => Caller::Local,
    }
}

/// Limits the size of the request's body.
fn bounded(request: Request<Body>) -> Request<Body> {
    let path = request.uri().path();
    match BYTES.iter().find(|(of, _)| *of == path) {
        Some((_, left)) => request.map(|body| Body::new(Bounded { body, left: *left })),
        None => request,
    }
}

/// A body that fails after a number of bytes.
struct Bounded {
    body: Body,
    left: usize,
}

impl http_body::Body for Bounded {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let size = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        Poll::Ready(match self.left.checked_sub(size) {
            Some(left) => {
                self.left = left;
                frame
            }
            None => Some(Err(Status::out_of_range("the request is too large"))),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;

    use futures::FutureExt as _;
    use http_body::Body as _;
    use tokio::time::Instant;
    use tower::service_fn;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(30);

    fn request(last: u8) -> Request<Body> {
        let mut request = Request::new(Body::empty());
        let addr = ([10, 0, 0, last], 4000).into();
        request.extensions_mut().insert(Peer { addr, certificate: None, vouchers: Arc::default() });
        request
    }

    #[tokio::test(start_paused = true)]
    async fn a_party_has_so_many_calls_on_all_of_its_connections() {
        let limits = CallLimits::new(2, DEADLINE);
        let hangs = service_fn(|_: Request<Body>| pending::<Result<Response<Body>, Infallible>>());
        let answers = service_fn(|_: Request<Body>| async {
            Ok::<_, Infallible>(Response::new(Body::empty()))
        });
        let mut first = limits.layer(hangs);
        let mut second = limits.layer(answers);
        let mut held = [1, 1].map(|from| first.call(request(from)));
        assert!(held.iter_mut().all(|call| call.now_or_never().is_none()));

        assert!(second.call(request(2)).now_or_never().is_some(), "another party");
        let began = Instant::now();
        let ended = second.call(request(1)).await;
        drop(held);

        assert_eq!(began.elapsed(), DEADLINE);
        assert!(ended.unwrap().headers().contains_key("grpc-status"));
        assert!(second.call(request(1)).now_or_never().is_some(), "the places are free again");
    }

    #[tokio::test]
    async fn a_request_that_is_too_large_is_not_read_to_its_end() {
        let mut body = Bounded { body: Body::new("12345".to_owned()), left: 4 };

        let read = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;

        assert!(read.is_some_and(|frame| frame.is_err()));
    }
}
