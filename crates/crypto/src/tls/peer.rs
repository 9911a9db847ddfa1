//! An accepted connection, and who is at its other end.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::pki_types::CertificateDer;
use swarm_types::spec::node::NodeRole;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::connection_limits::{ClientKey, ConnectionPermit, Limiters};
use super::{ANONYMOUS_CONNECTION_TIMEOUT, FIRST_BYTE_TIMEOUT, PEER_NAME};
use crate::ca::{Certificate, Identity, UserCertificate, Voucher};

/// Maximum number of extra certificates read from a manager's chain. It exceeds the voucher limit.
const MAX_INTERMEDIATES: usize = 20;

/// The other end of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The address it connects from.
    pub addr: SocketAddr,
    /// Its certificate, checked when the connection was made; `None` for an anonymous client and for a user.
    pub certificate: Option<Certificate>,
    /// Vouchers that a manager showed for its key.
    pub vouchers: Arc<[Voucher]>,
}

impl Peer {
    /// Reads the certificates of the other side.
    pub(super) fn of(
        addr: SocketAddr,
        presented: Option<&[CertificateDer<'_>]>,
    ) -> io::Result<Self> {
        let presented = presented.unwrap_or_default();
        let certificate = presented.first().map(|leaf| Certificate::from_der(leaf)).transpose();
        let certificate = certificate.map_err(io::Error::other)?;
        let is_manager = certificate.is_some_and(|it| it.identity.role == NodeRole::Manager);
        let others = presented.iter().skip(1).take(if is_manager { MAX_INTERMEDIATES } else { 0 });
        let vouchers = others.filter_map(|der| Voucher::from_der(der)).collect();
        Ok(Self { addr, certificate, vouchers })
    }
}

/// Sender of a request; `None` when it did not come through [`super::serve`], such as over the
/// local socket.
#[must_use]
pub fn peer(extensions: &tonic::Extensions) -> Option<&Peer> {
    extensions.get()
}

/// An accepted connection whose handshake is done.
#[derive(Debug)]
pub struct Connection {
    stream: TlsStream<TcpStream>,
    peer: Peer,
    user: Option<UserCertificate>,
    protocol: Protocol,
    /// The limiter slot of an anonymous client, worker, user or peer. Closing the connection frees it.
    permit: Option<ConnectionPermit>,
    /// Limits of a connection without a certificate.
    visit: Option<AnonymousDeadline>,
}

/// The protocol that a client has requested in its handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    Grpc,
    Docker,
}

/// Deadline of a connection without a certificate.
#[derive(Debug)]
struct AnonymousDeadline {
    /// The deadline of the first byte, then that of the whole connection.
    over: Pin<Box<Sleep>>,
    begun: Instant,
    spoke: bool,
}

impl AnonymousDeadline {
    fn new() -> Self {
        let begun = Instant::now();
        let over = Box::pin(sleep_until(begun + FIRST_BYTE_TIMEOUT));
        Self { over, begun, spoke: false }
    }

    fn note_first_byte(&mut self) {
        if !self.spoke {
            self.spoke = true;
            self.over.as_mut().reset(self.begun + ANONYMOUS_CONNECTION_TIMEOUT);
        }
    }
}

impl Connection {
    pub(super) fn new(
        stream: TlsStream<TcpStream>,
        addr: SocketAddr,
        protocol: Protocol,
        Limiters { strangers, workers, peers, users }: &Limiters,
    ) -> io::Result<Self> {
        let presented = stream.get_ref().1.peer_certificates();
        let user = presented.and_then(<[_]>::first).and_then(|it| UserCertificate::from_der(it));
        let peer = Peer::of(addr, if user.is_some() { None } else { presented })?;
        if protocol == Protocol::Docker && user.is_none() {
            return Err(io::Error::other("the Docker API needs the certificate of a user"));
        }
        let is_peer = is_peer(&stream);
        let permit = match peer.certificate.map(|certificate| certificate.identity) {
            None if is_peer => return Err(io::Error::other("a peer needs a node's certificate")),
            Some(Identity { node, .. }) if is_peer => Some(peers.enter(ClientKey::Node(node))),
            None => Some(match user {
                Some(user) => users.enter(ClientKey::User(user.user, user.fingerprint)),
                None => strangers.enter(ClientKey::stranger(addr.ip())),
            }),
            Some(Identity { node, role: NodeRole::Worker, .. }) => {
                Some(workers.enter(ClientKey::Node(node)))
            }
            Some(_) => None,
        };
        let visit = (peer.certificate.is_none() && user.is_none()).then(AnonymousDeadline::new);
        Ok(Self { stream, peer, user, protocol, permit, visit })
    }

    /// The certificate of a user, and a token that is cancelled when the connection ends. Cancelling the
    /// token ends the connection. `None` for nodes and anonymous clients.
    #[must_use]
    pub fn user(&self) -> Option<(UserCertificate, CancellationToken)> {
        Some((self.user?, self.permit.as_ref()?.revocation()))
    }

    /// True if the client speaks Docker's API. Only users do.
    #[must_use]
    pub fn is_docker(&self) -> bool {
        self.protocol == Protocol::Docker
    }

    /// A server may stop reading while it writes, so writes check a user's permit too.
    fn writer(self: Pin<&mut Self>) -> io::Result<Pin<&mut TlsStream<TcpStream>>> {
        let this = self.get_mut();
        if this.user.is_some() && this.permit.as_ref().is_some_and(ConnectionPermit::is_lost) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut this.stream))
    }

    /// True if a node has opened this connection with [`super::channel_to_node`]. Only the service
    /// `Peers` may be served on it.
    #[must_use]
    pub fn is_peer(&self) -> bool {
        is_peer(&self.stream)
    }
}

fn is_peer(stream: &TlsStream<TcpStream>) -> bool {
    stream.get_ref().1.server_name() == Some(PEER_NAME)
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.get_ref().0.as_fd()
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // A served connection is always read, so this check runs in time.
        let is_over = this.visit.as_mut().is_some_and(|it| it.over.as_mut().poll(cx).is_ready());
        if is_over || this.permit.as_mut().is_some_and(|permit| permit.poll_lost(cx).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(cx, buf);
        if buf.filled().len() > before
            && let Some(visit) = &mut this.visit
        {
            visit.note_first_byte();
            // The deadline was moved: have it wake this task.
            let _ = visit.over.as_mut().poll(cx);
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writer()?.poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer()?.poll_write_vectored(cx, bufs)
    }

    /// With vectored writes, HTTP/2 sends a gRPC answer of over 256 bytes and its trailers in two
    /// packets. Without them, it does so from 1 KiB on. Peers and Docker clients read long streams.
    fn is_write_vectored(&self) -> bool {
        self.is_peer() || self.is_docker()
    }
}
