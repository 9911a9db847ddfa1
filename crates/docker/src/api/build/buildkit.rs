//! `/session` and `/grpc`: the node has no BuildKit. These calls say how to build without it.

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::Extension;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::api::Shared;
use crate::api::containers::exec::spawn;
use crate::http::ApiError;
use crate::http::hijack::{self, Connection, Hijack};
use crate::http::reply::Outcome;

/// With the plugin buildx, the `docker` command only sends `POST /build` if this variable is set. It reads the
/// header `Builder-Version` only from daemons on Windows.
pub(crate) const SETUP: &str =
    "the node builds without BuildKit: run `export DOCKER_BUILDKIT=0`, and build again";
/// For all calls of a client together: each of them is refused.
const DEADLINE: Duration = Duration::from_secs(30);

/// `docker build` looks for BuildKit here. It does not show why the request failed, only why a gRPC call on the
/// connection did.
pub(crate) async fn grpc(Extension(api): Shared, hijack: Hijack) -> Outcome {
    if !hijack.is_upgrade {
        return Err(ApiError::not_supported(format!("not supported yet: POST /grpc ({SETUP})")));
    }
    let connection = hijack.take("application/grpc");
    spawn(&api, async move {
        let Ok(Connection { reader, writer }) = connection.await else { return };
        let stream = TokioIo::new(tokio::io::join(reader, writer));
        let refuse = |_: hyper::Request<Incoming>| async {
            Ok::<_, Infallible>(Status::unimplemented(SETUP).into_http::<Body>())
        };
        let server = http2::Builder::new(TokioExecutor::new());
        let served = server.serve_connection(stream, service_fn(refuse));
        // The client leaves after the first refusal.
        let _ = timeout(DEADLINE, served).await;
    });
    hijack::no_answer().await
}
