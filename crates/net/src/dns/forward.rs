//! Forwards a query to other servers. Only the query's id changes.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::{Instant, sleep, timeout};

use super::answer::Transport;
use super::sockets::inside;
use crate::error::NetError;

const PORT: u16 = 53;
/// Maximum number of servers to query.
const MAX_UPSTREAM_SERVERS: usize = 3;
/// Time until the next server is queried in parallel. Earlier servers may still answer.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(1500);
/// Time after which the query has failed. Clients repeat a query after 5 s.
const UPSTREAM_TIMEOUT: Duration = Duration::from_millis(4500);
/// Largest message.
const MESSAGE: usize = 65_535;
const HEADER: usize = 12;

/// The servers for names outside the cluster networks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Upstream {
    pub(super) servers: Vec<IpAddr>,
    /// Namespace to send queries from; `None` for the namespace of this process.
    pub(super) netns: Option<PathBuf>,
}

impl Upstream {
    /// Queries the servers in order, the next one after a failure or after [`NEXT_SERVER_DELAY`]. Returns
    /// the first successful answer; `None` without one within [`UPSTREAM_TIMEOUT`].
    pub(super) async fn ask(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let ask = |server: &IpAddr| {
            let server = SocketAddr::new(*server, PORT);
            async move {
                match transport {
                    Transport::Udp => self.ask_by_udp(server, query).await,
                    Transport::Tcp => self.ask_by_tcp(server, query).await,
                }
            }
        };
        first_success(self.servers.iter().take(MAX_UPSTREAM_SERVERS).map(ask)).await
    }

    async fn ask_by_udp(&self, server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, NetError> {
        let failed = |source| NetError::kernel(format!("ask {server}"), source);
        let socket = self.open(move || open_udp(server)).await?;
        let socket = UdpSocket::from_std(socket).map_err(failed)?;
        socket.connect(server).await.map_err(failed)?;
        let mut sent = query.to_vec();
        sent.splice(..2, rand::random::<[u8; 2]>());
        // A datagram may be lost, so this may wait forever. The caller has a deadline.
        loop {
            socket.send(&sent).await.map_err(failed)?;
            if let Ok(received) = timeout(NEXT_SERVER_DELAY, receive(&socket, &sent)).await {
                return received.and_then(|answer| accepted(answer, query)).map_err(failed);
            }
        }
    }

    async fn ask_by_tcp(&self, server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, NetError> {
        let failed = |source| NetError::kernel(format!("ask {server} over TCP"), source);
        let open = move || if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        let socket = self.open(open).await?;
        let mut stream = socket.connect(server).await.map_err(failed)?;
        write_message(&mut stream, query).await.map_err(failed)?;
        let answer = read_message(&mut stream).await.map_err(failed)?;
        if !is_answer(&answer, query) {
            return Err(failed(io::ErrorKind::InvalidData.into()));
        }
        accepted(answer, query).map_err(failed)
    }

    /// Opens a socket in the namespace for queries.
    async fn open<T: Send + 'static>(
        &self,
        open: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, NetError> {
        let failed = |source| NetError::kernel("open a socket", source);
        match self.netns.clone() {
            None => open().map_err(failed),
            Some(path) => inside(path, move || open().map_err(failed)).await,
        }
    }
}

/// Returns the first success. Each attempt starts after the previous one has failed or has taken
/// too long.
async fn first_success<T, E>(
    attempts: impl ExactSizeIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Option<T> {
    let deadline = Instant::now() + UPSTREAM_TIMEOUT;
    let mut attempts = attempts;
    let mut running = FuturesUnordered::new();
    loop {
        running.extend(attempts.next());
        if running.is_empty() {
            return None;
        }
        let wait = if attempts.len() > 0 { NEXT_SERVER_DELAY } else { UPSTREAM_TIMEOUT };
        tokio::select! {
            done = running.next() => if let Some(Ok(answer)) = done { return Some(answer) },
            () = sleep(wait) => {}
            () = tokio::time::sleep_until(deadline) => return None,
        }
    }
}

fn open_udp(server: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let any = match server.ip() {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Waits for the answer to `sent`. Ignores all other datagrams, which are forged or late.
async fn receive(socket: &UdpSocket, sent: &[u8]) -> io::Result<Vec<u8>> {
    loop {
        socket.readable().await?;
        match take_datagram(socket) {
            Ok((answer, _)) if is_answer(&answer, sent) => return Ok(answer),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
}

/// Receives one datagram if there is one. Does not wait.
pub(super) fn take_datagram(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    let mut buffer = [0; MESSAGE];
    let (length, from) = socket.try_recv_from(&mut buffer)?;
    Ok((buffer[..length].to_vec(), from))
}

/// Reads a message with its length before it.
pub(super) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a message with its length before it.
pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend(message);
    stream.write_all(&bytes).await
}

/// Whether `answer` belongs to `query`: it has the same id and the same question. A server that
/// cannot read the query may omit the question.
fn is_answer(answer: &[u8], query: &[u8]) -> bool {
    const RESPONSE: u8 = 0x80;
    let (Some(header), Some(asked)) = (answer.get(..HEADER), question(query)) else {
        return false;
    };
    let without = header[4..6] == [0, 0] && code(answer) != 0;
    let same = || question(answer).is_some_and(|question| question.eq_ignore_ascii_case(asked));
    header[2] & RESPONSE != 0 && query.starts_with(&header[..2]) && (without || same())
}

/// The first question in its encoded form: labels, type and class.
fn question(message: &[u8]) -> Option<&[u8]> {
    let mut end = HEADER;
    while *message.get(end)? != 0 {
        end += 1 + usize::from(message[end]);
    }
    message.get(HEADER..end + 5)
}

fn code(answer: &[u8]) -> u8 {
    answer.get(3).map_or(0, |byte| byte & 0x0f)
}

/// Gives an answer the id of the client's query. Returns an error if the server failed or refused
/// to answer.
fn accepted(mut answer: Vec<u8>, query: &[u8]) -> io::Result<Vec<u8>> {
    const SERVER_FAILURE: u8 = 2;
    const REFUSED: u8 = 5;
    if matches!(code(&answer), SERVER_FAILURE | REFUSED) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    answer.splice(..2, query.iter().take(2).copied());
    Ok(answer)
}
