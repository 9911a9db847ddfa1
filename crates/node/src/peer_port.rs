//! The port on which other nodes call this node.
//!
//! A running manager owns the port, and passes on the peer connections. Every other member of a
//! cluster listens on the same address itself. A node that cannot open the port still runs its tasks.

use std::io;
use std::net::SocketAddr;

use futures::StreamExt;
use futures::stream::poll_fn;
use swarm_crypto::tls::{self, Connection, Credentials};
use swarm_node_services::LocalNode;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::daemon::Daemon;
use crate::node_config::NodeConfig;

/// Peer connections that a manager has accepted, and that the server has not taken yet.
pub(crate) const BACKLOG: usize = 64;
/// What to do about a port that cannot be opened.
pub(crate) const FIX: &str = "free the port and restart the daemon, or set another port with \
    --listen-addr; open that TCP port to the other nodes only";

/// The source of a node's peer connections.
#[derive(Debug)]
pub(crate) enum PeerPort {
    /// The port of this node's manager.
    Manager(mpsc::Receiver<Connection>),
    /// The port of a node that runs no manager, and its listener until a server takes it.
    Own(SocketAddr, Option<TcpListener>),
    /// The port could not be opened.
    Closed,
}

impl PeerPort {
    /// Opens the port of a node that runs no manager. Keeps a failure for `swarm doctor`.
    pub(crate) async fn open(daemon: &Daemon, address: SocketAddr) -> Self {
        match TcpListener::bind(address).await {
            Ok(listener) => Self::Own(address, Some(listener)),
            Err(error) => {
                let problem = format!(
                    "cannot open the port for other nodes: {address}: {error}, so volumes cannot be \
                     copied between this node and others"
                );
                tracing::warn!("{problem}; {FIX}");
                daemon.peer_port_error.send_replace(Some(problem));
                Self::Closed
            }
        }
    }

    /// The port that other nodes connect to; 0 for none. Behind NAT, the advertised port differs from
    /// the local one.
    pub(crate) fn number(&self, daemon: &Daemon, config: &NodeConfig) -> u16 {
        match self {
            Self::Manager(_) | Self::Own(..) => {
                config.part.advertise().unwrap_or_else(|| config.listened(&daemon.options)).port()
            }
            Self::Closed => 0,
        }
    }

    /// Serves other nodes. Dropping the future closes the node's own listener, and `stop` closes the
    /// connections of that listener.
    pub(crate) async fn serve(
        &mut self,
        local: LocalNode,
        credentials: Credentials,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let connections = match self {
            Self::Manager(accepted) => poll_fn(|context| accepted.poll_recv(context)).boxed(),
            Self::Own(address, listener) => {
                let listener = match listener.take() {
                    Some(listener) => listener,
                    None => TcpListener::bind(*address).await?,
                };
                tls::serve_peers(listener, credentials, stop).boxed()
            }
            Self::Closed => return Ok(()),
        };
        local.serve_peers(connections).await.map_err(io::Error::other)
    }
}
