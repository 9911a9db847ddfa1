//! A manager: servers and loops around the replicated state.
//!
//! [`control`] serves users, [`dispatcher`] serves nodes, [`ca`] admits nodes, and [`leader`] makes
//! decisions while this manager leads. All parts use the state only through [`swarm_raft::Raft`]:
//! they read snapshots, watch batches of events, and propose groups of changes. No part has state
//! that another part needs. State that must survive is proposed.
//!
//! Start reading at [`Manager::start`], `control/service.rs` and `leader/control_loop.rs`.

mod access;
mod audit;
mod backup_repository;
mod bind_check;
mod ca;
mod call_limits;
mod clock;
mod cluster_metrics;
mod control;
mod core;
mod dispatcher;
mod errors;
mod http_client;
mod image_lookup;
mod image_sources;
mod key_file;
mod leader;
mod leader_contact;
mod loops;
mod manager_channel;
mod managers;
mod metrics;
mod origin;
mod port;
mod problems;
#[cfg(test)]
mod refusals;
mod relay;
mod requests;
#[cfg(test)]
mod testing;
mod user_addresses;
mod users;

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use swarm_audit::AuditLog;
use swarm_crypto::tls::{Connection, Credentials};
use swarm_proto::v1::control_server::ControlServer;
use swarm_raft::Raft;
use swarm_types::NodeId;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::Channel;
use tower::Service;

use self::core::Core;
use access::Access;
pub use audit::actor;
/// Access to the backup repository.
pub use backup_repository::{backup_root, disown_repository, volume_repository};
/// The certificate authority, for the manager's own node.
pub use ca::{Authority, sign as sign_certificate};
/// A metric for the page of a node.
pub use cluster_metrics::metric_family;
use control::Control;
pub use control::page_session::{PageSessions, PageTokens};
use image_lookup::ImageLookup;
/// How a manager reads the metadata of images.
pub use image_lookup::ImageReader;
/// A node that has an image.
pub use image_sources::Holder;
/// The leader's decisions, for the simulator.
pub use leader::control_loop::Driver;
pub use leader::outcome::Outcome;
pub use manager_channel::{any_manager_channel, manager_channel};
pub use origin::{account_name, for_user, local_caller};
pub use relay::{CALL_WINDOW, Ending, FOR_NODE, MAX_CALLS, REMOVE_VOLUME_TIMEOUT};
pub use users::UserConnection;

/// The decisions of managers, without clock and I/O, for the simulator.
pub mod pure {
    pub use crate::dispatcher::assignments::Sent;
    pub use crate::dispatcher::networks::NetworkChanges;
    pub use crate::dispatcher::session_check::{is_recent, is_valid};
    pub use crate::dispatcher::sessions::ChangeSet;
    pub use crate::leader::eviction_limiter::{EvictionLimiter, Verdicts, lost};
    pub use crate::leader::heartbeat_timeout::{Liveness, MISSED_HEARTBEATS, Observation, Silent};
}

/// Largest accepted request in bytes.
const MAX_REQUEST: usize = 16 << 20;
/// How long servers and loops may take to end when the manager stops.
const STOP_DEADLINE: Duration = Duration::from_secs(8);

/// Settings of a manager.
#[derive(Debug)]
pub struct Options {
    /// The node of the manager.
    pub node: NodeId,
    /// The replicated state.
    pub raft: Raft,
    /// Certificate of the manager. It is replaced after a renewal.
    pub credentials: Credentials,
    /// Port for nodes, managers and users.
    pub listener: TcpListener,
    /// Receives the peer connections of that port. The manager closes them when it stops.
    pub peers: mpsc::Sender<Connection>,
    /// Receives the connections of authenticated users. The manager closes them when it stops.
    pub users: mpsc::Sender<UserConnection>,
    /// Reads images for admission. Without it, the manager plans without their metadata.
    pub images: Option<Arc<dyn ImageReader>>,
    /// The node's audit log, for joins, logins and other calls that do not pass the node's API.
    pub audit: AuditLog,
}

/// The control service for the node's own API. Each request needs an `Arc<swarm_access::Caller>` in its
/// extensions.
#[derive(Clone, Debug)]
pub struct LocalControl(Arc<Core>);

impl Service<Request<Body>> for LocalControl {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(caller) = request.extensions_mut().remove() else {
            let refusal = Status::unauthenticated("the call has no caller");
            return Box::pin(std::future::ready(Ok(refusal.into_http())));
        };
        let server = ControlServer::new(Control::local(self.0.clone(), caller));
        Box::pin(server.max_decoding_message_size(MAX_REQUEST).call(request))
    }
}

/// Access to a running manager. Cheap to clone; its calls fail after the manager has stopped.
#[derive(Clone, Debug)]
pub struct ManagerHandle {
    core: Arc<Core>,
    credentials: Credentials,
}

impl ManagerHandle {
    /// The replicated state.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.core.raft
    }

    /// A token that is cancelled when the manager stops.
    #[must_use]
    pub fn stopping(&self) -> CancellationToken {
        self.core.stopping.child_token()
    }

    /// The user as this replica has it.
    ///
    /// # Errors
    ///
    /// UNAUTHENTICATED if the user was removed or has expired.
    pub fn active_user(&self, id: swarm_types::UserId) -> Result<swarm_types::User, Status> {
        users::active(&self.core.raft.snapshot(), id, swarm_types::Timestamp::now()).cloned()
    }

    /// The node of the present leader, if this manager knows it.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.core.leader()
    }

    /// A channel for calls of `Tasks` on another node. Calls need [`FOR_NODE`] in their metadata.
    /// The channel uses the node's connection to this manager, or goes through the manager that has
    /// it.
    ///
    /// # Errors
    ///
    /// UNAVAILABLE if no manager has a connection to the node.
    pub fn reach(&self, node: NodeId) -> Result<Channel, Status> {
        relay::reach(&self.core, &self.credentials, node)
    }

    /// For each image, the nodes that have it. Nodes that do not answer within 2 s are left out.
    pub async fn image_holders(&self, images: &[String]) -> Vec<Vec<Holder>> {
        image_sources::survey(&self.core, &self.credentials, images, None).await.holders
    }

    /// The images of services that too few nodes have. Takes up to 6 s.
    pub async fn image_shortages(&self) -> Vec<swarm_proto::v1::ImageCopies> {
        match &self.core.images {
            Some(lookup) => lookup.shortages(&self.core).await,
            None => Vec::new(),
        }
    }

    /// Metrics of the cluster, and of this manager since its start, for Prometheus.
    #[must_use]
    pub fn gather(&self) -> Vec<prometheus::proto::MetricFamily> {
        let own = self.core.metrics.gather(self.core.sessions.sessions());
        [cluster_metrics::gather(&self.core), own].concat()
    }
}

/// A running manager. Stop it with [`Manager::stop`]. Dropping it also stops its loops.
#[derive(Debug)]
pub struct Manager {
    core: Arc<Core>,
    credentials: Credentials,
    address: SocketAddr,
}

impl Manager {
    /// Starts servers and loops.
    ///
    /// # Errors
    ///
    /// The listener has no local address.
    pub fn start(options: Options) -> std::io::Result<Self> {
        let address = options.listener.local_addr()?;
        let mut core = Core::new(options.node, options.raft);
        core.images = options.images.map(|it| ImageLookup::new(it, options.credentials.clone()));
        core.binds = Some(bind_check::BindCheck(options.credentials.clone()));
        core.audit = options.audit;
        let core = Arc::new(core);
        loops::start(&core, &options.credentials);
        let port = port::Port {
            core: core.clone(),
            address,
            credentials: options.credentials.clone(),
            peers: options.peers,
            users: options.users,
        };
        core.tracker.spawn(port.supervise(options.listener));
        Ok(Self { core, credentials: options.credentials, address })
    }

    /// The control service for the node's own API.
    #[must_use]
    pub fn local_control(&self) -> LocalControl {
        LocalControl(self.core.clone())
    }

    /// The certificate authority, for this manager's own key.
    #[must_use]
    pub fn authority(&self) -> Authority {
        Authority::new(self.core.node, self.core.raft.clone())
    }

    /// Receives the log index whose unlock key encrypts the node's key file.
    #[must_use]
    pub fn key_file_index(&self) -> watch::Sender<u64> {
        let index = watch::Sender::default();
        let credentials = self.credentials.clone();
        self.core
            .key_file
            .get_or_init(|| key_file::KeyFileStatus { index, credentials })
            .index
            .clone()
    }

    /// A handle through which other components use the manager without owning it.
    #[must_use]
    pub fn handle(&self) -> ManagerHandle {
        ManagerHandle { core: self.core.clone(), credentials: self.credentials.clone() }
    }

    /// Address of the manager's port.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops streams and loops, and waits for them.
    pub async fn stop(self) {
        self.core.stopping.cancel();
        self.core.tracker.close();
        if tokio::time::timeout(STOP_DEADLINE, self.core.tracker.wait()).await.is_err() {
            tracing::warn!(
                left = self.core.tracker.len(),
                "the manager's tasks did not stop in time"
            );
        }
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.core.stopping.cancel();
    }
}

fn control_server(core: &Arc<Core>, access: Access) -> ControlServer<Control> {
    ControlServer::new(Control::new(core.clone(), access)).max_decoding_message_size(MAX_REQUEST)
}
