//! How a call reaches the node: by the client's connection, or by a function within the daemon.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::version::Version;
use tonic::Streaming;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::{Channel, Error};
use tower::Service;

/// How long the status of a call may take after its last message.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for the status that follows a call's result. The audit log lists a call as interrupted if its client
/// leaves earlier.
pub(crate) async fn finish<M>(answers: &mut Streaming<M>) {
    // The caller has its result, whatever follows.
    let _ = tokio::time::timeout(STATUS_TIMEOUT, answers.message()).await;
}

/// Answers a gRPC request within this process.
pub type Handler = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Transport {
    Connection(Channel),
    /// No socket buffers the messages, so a call proceeds only while its caller polls it.
    Direct(Handler),
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connection(_) => "Connection",
            Self::Direct(_) => "Direct",
        })
    }
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        match self {
            Self::Connection(channel) => channel.poll_ready(context),
            Self::Direct(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        Version::own().write(request.headers_mut());
        match self {
            Self::Connection(channel) => Box::pin(channel.call(request)),
            Self::Direct(handler) => {
                let response = (**handler)(request);
                Box::pin(async move { Ok(response.await) })
            }
        }
    }
}
