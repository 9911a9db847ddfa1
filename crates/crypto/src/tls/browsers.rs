//! Accepts the TLS connections of browsers. They show no certificate.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::Stream;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use rustls::sign::SingleCertAndKey;
use swarm_types::object::certificate::KeyPair;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::connection_limits::{ClientKey, ConnectionLimiter, ConnectionPermit};
use super::credentials::{HTTP2, provider};
use super::server::handshakes;
use crate::https::certified_key;

/// Maximum number of connections of all browsers.
const MAX_CONNECTIONS: usize = 512;
/// Maximum number of connections from one address, such as an office behind NAT. One more closes the oldest.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 64;

/// A certificate with its key, ready for handshakes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BrowserIdentity(Arc<ServerConfig>);

impl BrowserIdentity {
    /// `None` if the pair is unusable.
    #[must_use]
    pub fn new(pair: &KeyPair) -> Option<Self> {
        let resolver = Arc::new(SingleCertAndKey::from(certified_key(pair).ok()?));
        let config = ServerConfig::builder_with_provider(provider());
        let config = config.with_safe_default_protocol_versions().ok()?.with_no_client_auth();
        let mut config = config.with_cert_resolver(resolver);
        config.alpn_protocols = vec![HTTP2.to_vec(), b"http/1.1".to_vec()];
        Some(Self(Arc::new(config)))
    }
}

/// The connection of a browser.
#[derive(Debug)]
pub struct BrowserConnection {
    /// The decrypted stream.
    pub stream: TlsStream<TcpStream>,
    /// Whether the browser speaks HTTP/2 instead of HTTP/1.1.
    pub is_http2: bool,
    /// Counts the connection until it is dropped.
    pub permit: BrowserPermit,
}

/// A connection's slot in the connection limiter.
#[derive(Debug)]
pub struct BrowserPermit(ConnectionPermit);

impl BrowserPermit {
    /// Cancelled when the connection has to end: the server stops, or a newer one has evicted it.
    #[must_use]
    pub fn revocation(&self) -> CancellationToken {
        self.0.revocation()
    }
}

/// Accepts connections until `shutdown` is cancelled. `identity` chooses the certificate by the server
/// name of the handshake and the local address.
pub fn serve_browsers(
    listener: TcpListener,
    identity: impl Fn(Option<&str>, IpAddr) -> Option<BrowserIdentity> + Send + Sync + 'static,
    shutdown: CancellationToken,
) -> impl Stream<Item = BrowserConnection> + Send {
    let limiter =
        ConnectionLimiter::until(shutdown.clone(), MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS);
    let identity = Arc::new(identity);
    let handshake = move |stream: TcpStream, addr: SocketAddr| {
        let identity = identity.clone();
        let limiter = limiter.clone();
        async move {
            stream.set_nodelay(true)?;
            let local = stream.local_addr()?.ip().to_canonical();
            let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
            let found = identity(start.client_hello().server_name(), local);
            let config = found.ok_or_else(|| io::Error::other("no certificate to show"))?.0;
            let stream = start.into_stream(config).await?;
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP2);
            let permit = BrowserPermit(limiter.enter(ClientKey::stranger(addr.ip())));
            Ok::<_, io::Error>(BrowserConnection { stream, is_http2, permit })
        }
    };
    handshakes(listener, handshake, shutdown)
}
