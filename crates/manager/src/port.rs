//! The managers' port: one listener, and a server for each kind of caller.
//!
//! A caller is checked by its certificate before the body of its request is read, because a decoded
//! message can take a hundred times its encoded size. The limits also depend on the certificate. So
//! neither workers nor containers and other hosts that can reach the port are able to exhaust the
//! manager's memory. `swarm-crypto` limits the number of connections.
//!
//! Peer connections go to the node, which serves them in the same way on workers and managers.
//! Connections of users go to the node too, by way of [`crate::users`].

use std::convert::Infallible;
use std::future::{Future, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join4;
use futures::{Stream, StreamExt};
use swarm_crypto::Credentials;
use swarm_crypto::tls::{self, Connection};
use swarm_proto::v1::ca_server::CaServer;
use swarm_proto::v1::dispatcher_server::DispatcherServer;
use swarm_proto::v1::managers_server::ManagersServer;
use swarm_proto::v1::relay_server::RelayServer;
use swarm_supervisor::{Part, supervise};
use swarm_types::spec::node::NodeRole;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::LayerExt;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, Routes};
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tonic::{Request, Status};
use tower::util::MapRequestLayer;
use tower::util::MapResponseLayer;

use crate::access::{self, Access};
use crate::audit::RecordedControl;
use crate::ca::{Ca, docker_certificate};
use crate::call_limits::CallLimits;
use crate::dispatcher::{Dispatcher, message_body};
use crate::managers::Managers;
use crate::relay::{ForwardFiles, ForwardTasks, Relay};
use crate::{Core, UserConnection};

/// Largest request of a manager outside of Raft: the heartbeats of all nodes.
const MAX_HEARTBEATS: usize = 1 << 20;
/// Largest report of a node. Agents send their reports in much smaller batches.
const MAX_REPORT: usize = 1 << 20;
/// Largest message on a reverse tunnel. Nodes send 16 KiB at a time.
const MAX_PIECE: usize = 64 << 10;
/// Largest request for a certificate.
const MAX_CSR: usize = 64 << 10;
/// Interval of keep-alive pings on idle connections.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How long the answer to a ping may take.
const KEEP_ALIVE_DEADLINE: Duration = Duration::from_secs(5);
/// How long a call of a worker or a stranger may take until its answer starts, including waits for
/// a quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long requests may take to end when the manager stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Limits for one kind of caller.
#[derive(Clone, Copy)]
struct CallerLimits {
    /// Maximum number of calls of one caller without an answer, over all of its connections.
    in_progress: usize,
    /// How long a call may wait for the start of its answer.
    deadline: Duration,
    /// Maximum number of calls on one connection, including running streams.
    calls: u32,
    /// Maximum number of received bytes that no call has read.
    window: u32,
}

/// Callers without a certificate. A node that joins makes one or two calls.
const STRANGER: CallerLimits =
    CallerLimits { in_progress: 64, deadline: RESPONSE_TIMEOUT, calls: 4, window: 64 << 10 };
/// A worker has one session, with its reports and its reverse tunnels. It has up to 8 connections, and
/// may leave a full window in each.
const WORKER: CallerLimits =
    CallerLimits { in_progress: 6, deadline: RESPONSE_TIMEOUT, calls: 32, window: 256 << 10 };
/// A manager may receive a snapshot in one call, which can take long.
const MANAGER: CallerLimits = CallerLimits {
    in_progress: 4096,
    deadline: Duration::from_secs(86_400),
    calls: 1024,
    window: 1 << 20,
};

impl CallerLimits {
    /// A server for these connections, until `stopping`.
    fn serve(
        self,
        routes: Routes,
        connections: mpsc::Receiver<Connection>,
        stopping: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), tonic::transport::Error>> + Send>> {
        let connections = ReceiverStream::new(connections).map(Ok::<_, Infallible>);
        let server = Server::builder()
            // Without this option, thousands of small answers per second would wait for ACKs.
            .tcp_nodelay(true)
            .http2_keepalive_interval(Some(KEEP_ALIVE))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_DEADLINE))
            .max_concurrent_streams(self.calls)
            .initial_stream_window_size(self.window)
            .initial_connection_window_size(self.window)
            .layer(CallLimits::new(self.in_progress, self.deadline))
            .layer(MapResponseLayer::new(message_body::install))
            .add_routes(routes);
        Box::pin(server.serve_with_incoming_shutdown(connections, stopping.cancelled_owned()))
    }
}

/// The managers' port, and where its connections go.
pub(crate) struct Port {
    pub(crate) core: Arc<Core>,
    pub(crate) address: SocketAddr,
    pub(crate) credentials: Credentials,
    pub(crate) peers: mpsc::Sender<Connection>,
    pub(crate) users: mpsc::Sender<UserConnection>,
}

impl Port {
    /// Serves the port until the manager stops.
    pub(crate) async fn supervise(self, listener: TcpListener) {
        let mut first = Some(listener);
        let served = supervise(Part::main_loop("manager port"), || serve(&self, first.take()));
        let drained = async {
            self.core.stopping.cancelled().await;
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            () = served => {}
            // A client that does not read its answers must not delay the stop.
            () = drained => {}
        }
    }
}

/// Opens the port again if a failure has closed `listener`.
async fn serve(port: &Port, listener: Option<TcpListener>) -> io::Result<()> {
    let Port { core, address, credentials, peers, users } = port;
    let listener = match listener {
        Some(listener) => listener,
        None => TcpListener::bind(*address).await?,
    };
    let stopping = core.stopping.clone();
    let docker = docker_certificate(core.clone());
    let incoming = tls::serve_with_docker(listener, credentials.clone(), docker, stopping.clone());
    let incoming = incoming.filter_map(|Ok(connection)| {
        let Some((certificate, closed)) = connection.user() else { return ready(Some(connection)) };
        crate::users::accept(core, connection, certificate, closed, users);
        ready(None)
    });
    let routes = routes(core, credentials);
    let server = |limits: CallerLimits| {
        let (sender, connections) = mpsc::channel(1);
        (sender, limits.serve(routes.clone(), connections, stopping.clone()))
    };
    let [(strangers, first), (workers, second), (managers, third)] =
        [STRANGER, WORKER, MANAGER].map(server);
    let sorted = async {
        sort(incoming, &strangers, &workers, &managers, peers).await;
        Ok::<_, tonic::transport::Error>(())
    };
    try_join4(sorted, first, second, third).await.map(drop).map_err(io::Error::other)
}

/// Passes each connection to the server for its kind of caller.
async fn sort(
    incoming: impl Stream<Item = Connection>,
    strangers: &mpsc::Sender<Connection>,
    workers: &mpsc::Sender<Connection>,
    managers: &mpsc::Sender<Connection>,
    peers: &mpsc::Sender<Connection>,
) {
    let mut incoming = pin!(incoming);
    while let Some(connection) = incoming.next().await {
        if connection.is_peer() {
            // Drop the connection if the queue is full: peers must not delay managers and agents.
            let _ = peers.try_send(connection);
            continue;
        }
        let server = match connection.connect_info().certificate.map(|it| it.identity.role) {
            None => strangers,
            Some(NodeRole::Worker) => workers,
            Some(NodeRole::Manager) => managers,
        };
        // A server only ends before the port when the manager stops.
        let _ = server.send(connection).await;
    }
}

/// All services behind their access checks. `Ca` checks its callers itself, and only accepts small
/// messages. `Forward` does not decode the body.
fn routes(core: &Arc<Core>, credentials: &Credentials) -> Routes {
    let users = guard(core, |core, request| {
        access::user(Access::Certificate, request, &core.raft.snapshot()).map(drop)
    });
    let nodes = guard(core, |core, request| access::node(request, &core.raft.snapshot()).map(drop));
    let managers = guard(core, |core, request| {
        access::manager(request, &core.raft.snapshot(), core.freshness()).map(drop)
    });
    // This replica may not know a new manager yet. `Managers` checks the caller after a quorum
    // round.
    let newcomers =
        guard(core, |core, request| access::newcomer(request, &core.raft.snapshot()).map(drop));
    let dispatcher = DispatcherServer::new(Dispatcher::new(core.clone(), credentials.clone()));
    let heartbeats = ManagersServer::new(Managers::new(core.clone(), credentials.clone()));
    let heartbeats = heartbeats.max_decoding_message_size(MAX_HEARTBEATS);
    let ca = CaServer::new(Ca::new(core.clone()));
    let relay = RelayServer::new(Relay::new(core.clone()));
    let relay = relay.max_decoding_message_size(MAX_PIECE);
    let control = MapRequestLayer::new(swarm_proto::version::strict);
    let control = control.named_layer(RecordedControl::new(core));
    Routes::new(ca.max_decoding_message_size(MAX_CSR))
        .add_service(InterceptedService::new(control, users))
        .add_service(InterceptedService::new(
            dispatcher.max_decoding_message_size(MAX_REPORT),
            nodes.clone(),
        ))
        .add_service(InterceptedService::new(relay, nodes))
        .add_service(InterceptedService::new(heartbeats, newcomers))
        .add_service(InterceptedService::new(core.raft.service(), managers))
        .add_service(ForwardTasks::new(core.clone()))
        .add_service(ForwardFiles::new(core.clone()))
}

/// Rejects a caller before the body of its request is read.
fn guard(
    core: &Arc<Core>,
    admit: fn(&Core, &Request<()>) -> Result<(), Status>,
) -> impl Interceptor + Clone + Send + Sync + 'static {
    let core = core.clone();
    move |request: Request<()>| {
        admit(&core, &request)?;
        Ok(request)
    }
}
