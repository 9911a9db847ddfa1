//! Accepts connections and performs their handshakes, as a stream for tonic.
//!
//! Handshakes run concurrently inside the stream. There are no spawned tasks, so dropping the
//! stream stops all handshakes. Each has a deadline, and their number is limited. At the limit, a
//! new connection ends the oldest handshake, which most likely belongs to a client that does not
//! answer. [`serve`] also limits the open connections: those of all clients without a certificate
//! together, those of each worker, and those of peers.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{AbortHandle, abortable};
use futures::stream::{FuturesUnordered, Stream, StreamExt, unfold};
use rustls::ServerConfig;
use rustls::server::{Acceptor, ClientHello};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};
use tokio_util::sync::CancellationToken;

use super::connection_limits::Limiters;
use super::credentials::HTTP2;
use super::peer::Protocol;
use super::verify::plain;
use super::{Connection, Credentials, HANDSHAKE_DEADLINE, PEER_NAME};
use crate::ca::{MANAGER_NAME, NodeKey};

/// Handshakes in progress at once.
const MAX_CONCURRENT_HANDSHAKES: usize = 256;
/// Pause after the listener failed, such as for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Minimum age of a handshake before a new connection may abort it. If all nodes of a large cluster
/// connect at once, they would otherwise abort each other's handshakes.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(250);
/// That grace holds only for this long after a handshake has succeeded, so that a flood of silent
/// connections does not slow down the listener.
const PROGRESS_WINDOW: Duration = Duration::from_millis(50);

/// Accepts connections until `shutdown` is cancelled or the stream is dropped.
///
/// A connection that fails its handshake is logged and forgotten; the stream itself never fails.
/// Every new connection is shown the credentials of that moment. Hand the same token to
/// `serve_with_incoming_shutdown`: without it tonic lets live connections outlast the stream.
/// Peer connections are closed at once by `shutdown`.
pub fn serve(
    listener: TcpListener,
    credentials: Credentials,
    shutdown: CancellationToken,
) -> impl Stream<Item = Result<Connection, Infallible>> + Send {
    let limiters = Limiters::new(shutdown.clone());
    let of_node =
        move |stream, addr| handshake(stream, addr, credentials.server(), limiters.clone());
    handshakes(listener, of_node, shutdown).map(Ok)
}

/// Makes a server's certificate chain in PEM and its key, for these host names and IP addresses.
pub type DockerCertificate = Arc<dyn Fn(Vec<String>) -> Option<(String, NodeKey)> + Send + Sync>;

/// Like [`serve`], but also accepts the `docker` command of users. That command compares the server's
/// certificate with the host that it has dialed, so `certificate` makes one for each handshake.
pub fn serve_with_docker(
    listener: TcpListener,
    credentials: Credentials,
    certificate: DockerCertificate,
    shutdown: CancellationToken,
) -> impl Stream<Item = Result<Connection, Infallible>> + Send {
    let limiters = Limiters::new(shutdown.clone());
    let of_any = move |stream: TcpStream, addr| {
        let credentials = credentials.clone();
        let certificate = certificate.clone();
        let limiters = limiters.clone();
        async move {
            stream.set_nodelay(true)?;
            let local = stream.local_addr()?.ip().to_canonical().to_string();
            let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
            let protocol = protocol_of(&start.client_hello());
            let config = match protocol {
                Protocol::Grpc => credentials.server(),
                Protocol::Docker => {
                    // A client sends no server name for an IP address.
                    let name = start.client_hello().server_name().map_or(local, str::to_owned);
                    certificate(vec![name]).and_then(|it| credentials.docker_server(&it.0, &it.1))
                }
            };
            let config = config.ok_or_else(|| io::Error::other("no certificate to show"))?;
            let stream = start.into_stream(config).await.map_err(plain)?;
            Connection::new(stream, addr, protocol, &limiters)
        }
    };
    handshakes(listener, of_any, shutdown).map(Ok)
}

/// Clients of this program request one of two server names. Other gRPC clients offer only HTTP/2.
fn protocol_of(hello: &ClientHello<'_>) -> Protocol {
    let is_ours = matches!(hello.server_name(), Some(MANAGER_NAME | PEER_NAME));
    let is_grpc = hello.alpn().is_some_and(|mut offers| offers.all(|it| it == HTTP2));
    if is_ours || is_grpc { Protocol::Grpc } else { Protocol::Docker }
}

/// Like [`serve`], but accepts only peer connections. Clients of managers fail in the handshake, even
/// if this node has a manager's certificate, as a locked manager does.
pub fn serve_peers(
    listener: TcpListener,
    credentials: Credentials,
    shutdown: CancellationToken,
) -> impl Stream<Item = Connection> + Send {
    let limiters = Limiters::new(shutdown.clone());
    let of_peer =
        move |stream, addr| handshake(stream, addr, credentials.peer_server(), limiters.clone());
    handshakes(listener, of_peer, shutdown)
}

/// Accepts connections and returns those whose handshake succeeds, until `shutdown` is cancelled or
/// the stream is dropped. The number of handshakes at once and the time of each are bounded.
pub(super) fn handshakes<C, H, F>(
    listener: TcpListener,
    handshake: H,
    shutdown: CancellationToken,
) -> impl Stream<Item = C> + Send
where
    C: Send + 'static,
    H: FnMut(TcpStream, SocketAddr) -> F + Send,
    F: Future<Output = io::Result<C>> + Send + 'static,
{
    let incoming = Incoming {
        listener,
        handshake,
        handshakes: FuturesUnordered::new(),
        running: BTreeMap::new(),
        accepted: 0,
        succeeded_at: None,
    };
    unfold((incoming, shutdown), async |(mut incoming, shutdown)| {
        // The end drops the listener as well, so that newcomers are turned away at once.
        let connection = shutdown.run_until_cancelled(incoming.next()).await?;
        Some((connection, (incoming, shutdown)))
    })
}

/// Ends with its number, and the connection if there is one.
type Handshake<C> = Pin<Box<dyn Future<Output = (u64, Option<C>)> + Send>>;

struct Incoming<C, H> {
    listener: TcpListener,
    handshake: H,
    handshakes: FuturesUnordered<Handshake<C>>,
    /// Handshakes in progress by number, the oldest first.
    running: BTreeMap<u64, (tokio::time::Instant, AbortHandle)>,
    accepted: u64,
    succeeded_at: Option<tokio::time::Instant>,
}

impl<C, H, F> Incoming<C, H>
where
    C: Send + 'static,
    H: FnMut(TcpStream, SocketAddr) -> F,
    F: Future<Output = io::Result<C>> + Send + 'static,
{
    /// The next connection whose handshake is done.
    async fn next(&mut self) -> C {
        loop {
            let is_full = self.running.len() >= MAX_CONCURRENT_HANDSHAKES;
            let oldest = if is_full { self.running.first_key_value() } else { None };
            let free_at = oldest.zip(self.succeeded_at).map(|((_, (began, _)), succeeded_at)| {
                (*began + HANDSHAKE_GRACE).min(succeeded_at + PROGRESS_WINDOW)
            });
            let listener = &self.listener;
            let accepted = async move {
                if let Some(free_at) = free_at {
                    tokio::time::sleep_until(free_at).await;
                }
                accept(listener).await
            };
            tokio::select! {
                Some((number, finished)) = self.handshakes.next() => {
                    self.running.remove(&number);
                    if let Some(connection) = finished {
                        self.succeeded_at = Some(tokio::time::Instant::now());
                        return connection;
                    }
                }
                (stream, addr) = accepted => self.begin(stream, addr),
            }
        }
    }

    fn begin(&mut self, stream: TcpStream, addr: SocketAddr) {
        if self.running.len() >= MAX_CONCURRENT_HANDSHAKES
            && let Some((_, (_, oldest))) = self.running.pop_first()
        {
            oldest.abort();
        }
        let number = self.accepted;
        self.accepted += 1;
        let (made, abort) = abortable(attend(addr, (self.handshake)(stream, addr)));
        self.running.insert(number, (tokio::time::Instant::now(), abort));
        self.handshakes.push(Box::pin(async move { (number, made.await.ok().flatten()) }));
    }
}

/// Safe to drop at any point: at worst a pause is cut short.
async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn attend<C>(addr: SocketAddr, handshake: impl Future<Output = io::Result<C>>) -> Option<C> {
    let made = timeout(HANDSHAKE_DEADLINE, handshake).await;
    match made.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(connection) => Some(connection),
        Err(error) => {
            tracing::debug!(peer = %addr, %error, "a connection failed its handshake");
            None
        }
    }
}

async fn handshake(
    stream: TcpStream,
    addr: SocketAddr,
    config: Option<Arc<ServerConfig>>,
    limiters: Arc<Limiters>,
) -> io::Result<Connection> {
    let config = config.ok_or_else(|| io::Error::other("no certificate to show"))?;
    stream.set_nodelay(true)?;
    let stream = TlsAcceptor::from(config).accept(stream).await.map_err(plain)?;
    Connection::new(stream, addr, Protocol::Grpc, &limiters)
}
