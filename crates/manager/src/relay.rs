//! Calls to nodes through their reverse tunnels: logs, exec, stats and files. This replaces swarmkit's log broker.
//!
//! Each node keeps a connection to the manager of its session, and serves `Tasks` and `Files` on it. [`Relay`]
//! accepts that connection. [`Forward`] passes calls from other managers to it. [`reach`] finds the
//! way to any node, through at most one other manager. The relay does not decode the calls. HTTP/2
//! provides cancellation and flow control.

mod ending;

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use swarm_crypto::tls::Credentials;
use swarm_proto::{field, v1};
use swarm_types::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::NamedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};
use tower::{Service, ServiceExt};
use v1::relay_up::Part;

use crate::Core;
use crate::access::{self, Access, Caller};
use crate::dispatcher::check_epoch;
use crate::dispatcher::sessions::MAX_CONNECTIONS;
pub use ending::Ending;

/// Metadata key of calls to `Tasks` between managers. Its value is the id of the target node.
pub const FOR_NODE: &str = "swarm-node";

/// How long a node may take to send its session id on a new connection.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take until its answer starts.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to delete a volume. Its answer starts only then.
pub const REMOVE_VOLUME_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval of keep-alive pings to a node during a call, and the time for its answer.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Maximum number of bytes of one call that its caller has not read yet.
pub const CALL_WINDOW: u32 = 128 << 10;
/// Maximum number of concurrent calls to a node. The connection's window has room for all of them,
/// so a slow reader does not block other calls.
pub const MAX_CALLS: u32 = 384;
/// Maximum number of buffered bytes in one direction.
const WINDOW: usize = 64 << 10;
/// Maximum number of bytes in one message.
const PIECE: usize = 16 << 10;
/// Maximum number of messages that wait for the node.
const IN_FLIGHT: usize = 4;

/// Accepts connections from nodes.
#[derive(Debug)]
pub(crate) struct Relay {
    core: Arc<Core>,
}

impl Relay {
    pub(crate) const fn new(core: Arc<Core>) -> Self {
        Self { core }
    }
}

impl v1::relay_server::Relay for Relay {
    type ServeStream = ReceiverStream<Result<v1::RelayDown, Status>>;

    async fn serve(
        &self,
        request: Request<Streaming<v1::RelayUp>>,
    ) -> Result<Response<Self::ServeStream>, Status> {
        let node = access::node(&request, &self.core.raft.snapshot())?;
        let mut up = request.into_inner();
        let first = timeout(OPEN_TIMEOUT, up.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no open came"))??;
        let Some(Part::Open(open)) = first.and_then(|first| first.part) else {
            return Err(Status::invalid_argument("a connection must begin with an open message"));
        };
        check_epoch(&self.core.raft.snapshot(), open.epoch)?;
        let live = self.core.sessions.session(&node);
        let live = live.filter(|live| field::put_id(live.id) == open.session_id);
        let live = live.ok_or_else(|| Status::aborted("the session is not on this manager"))?;
        let permit = live.connect().ok_or_else(|| {
            Status::resource_exhausted(format!(
                "this session has {MAX_CONNECTIONS} connections already: end one of them first"
            ))
        })?;
        let (ours, theirs) = duplex(WINDOW);
        live.reached_by(channel(ours));
        let (sender, down) = mpsc::channel(IN_FLIGHT);
        self.core.tracker.spawn(async move {
            let _permit = permit;
            live.closed.run_until_cancelled(carry(theirs, up, sender)).await;
        });
        Ok(Response::new(ReceiverStream::new(down)))
    }
}

/// Copies bytes in both directions until one side closes.
async fn carry(
    io: DuplexStream,
    mut up: Streaming<v1::RelayUp>,
    down: mpsc::Sender<Result<v1::RelayDown, Status>>,
) {
    let (mut reader, mut writer) = split(io);
    let upward = async {
        while let Ok(Some(v1::RelayUp { part: Some(Part::Data(data)) })) = up.message().await {
            if writer.write_all(&data).await.is_err() {
                return;
            }
        }
    };
    let downward = async {
        let mut piece = vec![0; PIECE];
        while let Ok(read @ 1..) = reader.read(&mut piece).await {
            let data = piece[..read].to_vec();
            if down.send(Ok(v1::RelayDown { data })).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = upward => {}
        () = downward => {}
        () = down.closed() => {}
    }
}

/// A channel over one existing connection. It never reconnects.
fn channel(io: DuplexStream) -> Channel {
    let once = Arc::new(Mutex::new(Some(io)));
    let connect = tower::service_fn(move |_: http::Uri| {
        let io = once.lock().unwrap_or_else(PoisonError::into_inner).take();
        let gone = || io::Error::new(io::ErrorKind::NotConnected, "the node's connection ended");
        std::future::ready(io.map(TokioIo::new).ok_or_else(gone))
    });
    Endpoint::from_static("http://node")
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .initial_stream_window_size(CALL_WINDOW)
        .initial_connection_window_size(CALL_WINDOW * MAX_CALLS)
        .connect_with_connector_lazy(connect)
}

/// A channel to a node: its connection here, or the manager that has its session.
pub(crate) fn reach(
    core: &Core,
    credentials: &Credentials,
    node: NodeId,
) -> Result<Channel, Status> {
    if let Ok(channel) = here(core, node) {
        return Ok(channel);
    }
    let snapshot = core.raft.snapshot();
    let session = snapshot.node(&node).and_then(|node| node.session.as_ref());
    let manager = session.map(|session| session.manager).filter(|it| *it != core.node);
    let channel = manager.and_then(|manager| core.manager_channel(manager, credentials));
    channel.ok_or_else(|| away(node))?.map_err(|error| Status::unavailable(error.to_string()))
}

fn here(core: &Core, node: NodeId) -> Result<Channel, Status> {
    core.sessions.session(&node).and_then(|live| live.reached()).ok_or_else(|| away(node))
}

fn away(node: NodeId) -> Status {
    Status::unavailable(format!("node {node} has no connection to a manager"))
}

/// Forwards calls from other managers to nodes with a session here: those of `Files`, or else of `Tasks`.
#[derive(Clone, Debug)]
pub(crate) struct Forward<const IS_FILES: bool> {
    core: Arc<Core>,
}

/// Forwards the calls of `Files`.
pub(crate) type ForwardFiles = Forward<true>;
/// Forwards the calls of `Tasks`.
pub(crate) type ForwardTasks = Forward<false>;

impl<const IS_FILES: bool> Forward<IS_FILES> {
    pub(crate) const fn new(core: Arc<Core>) -> Self {
        Self { core }
    }

    async fn forward(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        let (caller, node) = self.admit(&request)?;
        let (mut parts, body) = request.into_parts();
        // Remove the data of the caller's connection.
        parts.extensions.clear();
        let mut channel = here(&self.core, node)?;
        // End the request as well as the answer when the caller loses access. Otherwise it could
        // continue to send.
        let until = || access::dismissed(self.core.clone(), caller);
        let is_removal =
            ["/RemoveVolume", "/PurgeHistory"].iter().any(|it| parts.uri.path().ends_with(it));
        let limit = if is_removal { REMOVE_VOLUME_TIMEOUT } else { RESPONSE_TIMEOUT };
        let asked = http::Request::from_parts(parts, Ending::request(body, until()));
        let call = async { channel.ready().await?.call(asked).await };
        let answer = timeout(limit, call).await.map_err(|_| silent(node, limit))?;
        let answer =
            answer.map_err(|error| Status::unavailable(format!("node {node}: {error}")))?;
        Ok(answer.map(|body| Ending::response(body, until())))
    }

    /// Checks that the caller is a manager, and returns the target node.
    fn admit(&self, request: &http::Request<Body>) -> Result<(Caller, NodeId), Status> {
        let mut caller = Request::new(());
        *caller.extensions_mut() = request.extensions().clone();
        let caller = access::user(Access::Certificate, &caller, &self.core.raft.snapshot())?;
        let named = request.headers().get(FOR_NODE).and_then(|it| it.to_str().ok());
        let node = named.and_then(|it| it.parse().ok());
        let node =
            node.ok_or_else(|| Status::invalid_argument(format!("{FOR_NODE} names no node")))?;
        Ok((caller, node))
    }
}

fn silent(node: NodeId, limit: Duration) -> Status {
    let waited = limit.as_secs();
    Status::deadline_exceeded(format!("node {node} does not answer within {waited} s"))
}

impl NamedService for ForwardFiles {
    const NAME: &'static str = v1::files_server::SERVICE_NAME;
}

impl NamedService for ForwardTasks {
    const NAME: &'static str = v1::tasks_server::SERVICE_NAME;
}

impl<const IS_FILES: bool> Service<http::Request<Body>> for Forward<IS_FILES> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let forward = self.clone().forward(request);
        Box::pin(async { Ok(forward.await.unwrap_or_else(Status::into_http)) })
    }
}

#[cfg(test)]
mod tests;
