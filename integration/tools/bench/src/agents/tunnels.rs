//! Answers the manager's calls to simulated nodes.

use std::convert::Infallible;
use std::future::{Ready, ready};

use swarm_agent::Calls;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// Tunnels that wait for the server.
const BACKLOG: usize = 1024;

/// Serves the reverse tunnels that are sent to the result, until the runtime ends.
pub(super) fn serve() -> Calls {
    let (calls, tunnels): (Calls, _) = mpsc::channel(BACKLOG);
    let tunnels = ReceiverStream::new(tunnels).map(Ok::<_, Infallible>);
    tokio::spawn(Server::builder().serve_with_incoming(service_fn(answer), tunnels));
    calls
}

/// Each answer is empty: the node has no images, and its tasks use nothing.
async fn answer(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let mut grpc = Grpc::new(ProstCodec::<(), ()>::default());
    Ok(grpc.unary(service_fn(empty), request).await)
}

fn empty(_: Request<()>) -> Ready<Result<Response<()>, Status>> {
    ready(Ok(Response::new(())))
}
