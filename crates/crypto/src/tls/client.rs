//! Connects to a manager, or to a peer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use swarm_types::NodeId;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{Service, service_fn};

use super::verify::plain;
use super::{
    Credentials, HANDSHAKE_DEADLINE, MAX_PEER_CALLS, PEER_CALL_WINDOW, PEER_NAME,
    PEER_PING_TIMEOUT, Peer,
};
use crate::ca::{MANAGER_NAME, from_pem};

/// Interval between keep-alive pings.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Timeout for the answer to a keep-alive ping.
const KEEP_ALIVE_DEADLINE: Duration = Duration::from_secs(5);

/// The text is not an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an address: expected HOST:PORT")]
pub struct InvalidAddress {
    /// The invalid text.
    pub text: String,
}

/// Decides whether a server is the wanted one; the error says why not.
type Accept = Arc<dyn Fn(&Peer) -> Result<(), String> + Send + Sync>;

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum Unconnected {
    /// The address is invalid, so no connection was tried.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// No server answers there, or its certificate is not trusted.
    #[error(transparent)]
    Unanswered(#[from] tonic::transport::Error),
}

/// Opens connections of all clients.
trait Connector:
    Service<Uri, Response = TokioIo<TlsStream<TcpStream>>, Error = io::Error, Future: Send>
    + Send
    + 'static
{
}

impl<C> Connector for C where
    C: Service<Uri, Response = TokioIo<TlsStream<TcpStream>>, Error = io::Error, Future: Send>
        + Send
        + 'static
{
}

/// Returns a channel to the manager at `addr` (`host:port`).
///
/// It connects on first use, and again after each lost connection, with the credentials that are
/// valid then. It accepts only managers of the cluster. Callers set the deadlines of their calls.
///
/// # Errors
///
/// [`InvalidAddress`]. A failed connection appears as an error of the calls.
pub fn channel(addr: &str, credentials: &Credentials) -> Result<Channel, InvalidAddress> {
    let (endpoint, connector) = prepared(addr, credentials, MANAGER_NAME, None)?;
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// Like [`channel`], but `accept` also checks the server at each connection. Calls fail with its
/// error.
///
/// # Errors
///
/// [`InvalidAddress`].
pub fn channel_to(
    addr: &str,
    credentials: &Credentials,
    accept: impl Fn(&Peer) -> Result<(), String> + Send + Sync + 'static,
) -> Result<Channel, InvalidAddress> {
    let (endpoint, connector) = prepared(addr, credentials, MANAGER_NAME, Some(Arc::new(accept)))?;
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// Returns a channel for the service `Peers` of `node` at `addr` (`host:port`).
///
/// It connects as [`channel`] does, but accepts only a certificate of that node, with either role.
/// `keys` has the SHA-256 of each public key that the node may show.
///
/// # Errors
///
/// [`InvalidAddress`]. A failed connection appears as an error of the calls.
pub fn channel_to_node(
    addr: &str,
    credentials: &Credentials,
    node: NodeId,
    keys: Vec<Vec<u8>>,
) -> Result<Channel, InvalidAddress> {
    let accept = move |server: &Peer| match server
        .certificate
        .map(|it| (it.identity.node, it.fingerprint))
    {
        Some((found, key)) if found == node && keys.iter().any(|it| *it == key.0) => Ok(()),
        Some((found, _)) if found == node => Err(format!("node {node} shows an unknown key")),
        Some((found, _)) => Err(format!("node {found} answers instead of node {node}")),
        None => Err("the server has no certificate".to_owned()),
    };
    let (endpoint, connector) = prepared(addr, credentials, PEER_NAME, Some(Arc::new(accept)))?;
    let endpoint = endpoint
        .keep_alive_timeout(PEER_PING_TIMEOUT)
        .initial_stream_window_size(PEER_CALL_WINDOW)
        .initial_connection_window_size(PEER_CALL_WINDOW * MAX_PEER_CALLS)
        // With the default of 16 KiB, each piece of an image would take four frames and writes.
        .max_frame_size(PEER_CALL_WINDOW / 4);
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// Like [`channel`], but waits for the connection. So callers notice a server that does not answer
/// before they send a request.
///
/// # Errors
///
/// [`InvalidAddress`], or the reason why the connection failed.
pub async fn connected(addr: &str, credentials: &Credentials) -> Result<Channel, Unconnected> {
    let (endpoint, connector) = prepared(addr, credentials, MANAGER_NAME, None)?;
    Ok(endpoint.connect_with_connector(connector).await?)
}

/// A connection to a manager whose handshake is done.
#[derive(Debug)]
pub struct ManagerStream(pub TlsStream<TcpStream>);

impl ManagerStream {
    /// Connects to the manager at `addr` (`host:port`).
    ///
    /// # Errors
    ///
    /// The server does not answer within 5 s, or is not a manager that `credentials` trust.
    pub async fn connect(addr: &str, credentials: &Credentials) -> io::Result<Self> {
        timeout(HANDSHAKE_DEADLINE, connect(addr, credentials, MANAGER_NAME)).await?.map(Self)
    }

    /// Whether the manager's present root is this one. After a rotation it is not.
    #[must_use]
    pub fn has_root(&self, root_pem: &str) -> bool {
        let presented = self.0.get_ref().1.peer_certificates().unwrap_or_default();
        let roots = from_pem(root_pem).unwrap_or_default();
        presented.iter().any(|it| roots.iter().any(|root| root.as_slice() == it.as_ref()))
    }
}

fn prepared(
    addr: &str,
    credentials: &Credentials,
    name: &'static str,
    accept: Option<Accept>,
) -> Result<(Endpoint, impl Connector), InvalidAddress> {
    let invalid = || InvalidAddress { text: addr.to_owned() };
    // The scheme keeps tonic from adding TLS of its own.
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).map_err(|_| invalid())?;
    let complete = endpoint.uri().port_u16().is_some() && endpoint.uri().path() == "/";
    if !complete || endpoint.uri().authority().is_none_or(|found| found.as_str() != addr) {
        return Err(invalid());
    }
    let addr = addr.to_owned();
    let credentials = credentials.clone();
    let connector = service_fn(move |_| {
        let addr = addr.clone();
        let credentials = credentials.clone();
        let accept = accept.clone();
        async move {
            let connected = timeout(HANDSHAKE_DEADLINE, connect(&addr, &credentials, name)).await;
            let stream = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
            if let Some(accept) = accept {
                let (socket, session) = stream.get_ref();
                let server = Peer::of(socket.peer_addr()?, session.peer_certificates())?;
                let refused = |why| io::Error::new(io::ErrorKind::PermissionDenied, why);
                accept(&server).map_err(refused)?;
            }
            Ok(TokioIo::new(stream))
        }
    });
    let endpoint = endpoint
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_DEADLINE)
        .keep_alive_while_idle(true);
    Ok((endpoint, connector))
}

async fn connect(
    addr: &str,
    credentials: &Credentials,
    name: &'static str,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    TlsConnector::from(credentials.client()).connect(name, stream).await.map_err(handshake_error)
}

/// A node without a manager refuses clients of managers with the alert `access_denied`. Callers
/// must treat that like a closed port, and try another manager.
fn handshake_error(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::AlertReceived(AlertDescription::AccessDenied)) => io::Error::new(
            io::ErrorKind::ConnectionRefused,
            "the node at this address is a worker or a locked manager",
        ),
        _ => plain(error),
    }
}
