//! Sends a container's output to a log server, beside the files that are always written.
//!
//! The container never waits for the server: connections are made in a thread, writes do not block, and
//! messages wait in a bounded queue. If the queue is full, new messages go only to the files.
//!
//! No error shows that a server has moved: UDP has no answers, and TCP retransmits for 15 minutes. So the
//! server's name is looked up again while there are messages.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use swarm_types::log::server::{self, LogAddress, LogServer};
use swarm_types::spec::Driver;

use crate::frame::records;
use crate::messages::{Messages, Origin};

/// Socket of systemd's journal.
pub const JOURNAL: &str = "/run/systemd/journal/socket";
/// While this many bytes of messages wait, further lines are dropped.
const MAX_BUFFER_BYTES: usize = 1 << 20;
/// Longest wait for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two attempts to connect.
const PAUSE: Duration = Duration::from_secs(1);
/// Age at which the addresses of the server's name are looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// How long the first messages after a silence wait for that lookup.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);
/// Time allowed for sending queued messages after the container has ended.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Poll timeouts while messages are queued: during the first connection attempt, and at other times.
const SOON: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
const LATER: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The log server of a container, as the writer reads it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Target {
    /// Name of the log driver.
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub origin: Origin,
}

impl Target {
    fn path(dir: &Path) -> PathBuf {
        dir.join("server")
    }

    /// Saves the target for the writer.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        fs::write(Self::path(dir), serde_json::to_vec(self)?)
    }

    /// `None` if the container has no log server.
    fn read(dir: &Path) -> Option<(LogServer, Origin)> {
        let Self { driver, options, origin } =
            serde_json::from_slice(&fs::read(Self::path(dir)).ok()?).ok()?;
        let server = server::of(&Driver { name: driver, options }).ok()??;
        Some((server, origin))
    }
}

/// The connection to a log server, with the messages that wait for it.
#[derive(Debug)]
pub(crate) struct ServerLink {
    messages: Messages,
    queue: VecDeque<Vec<u8>>,
    /// Bytes of `queue`.
    waiting: usize,
    /// Bytes of the first message that were sent. Only streams send a part.
    sent: usize,
    connection: Connection,
    /// Whether the last attempt to connect failed. With UDP, only a refused message shows that.
    is_missing: bool,
    resolve: Resolve,
}

/// Looks up the addresses of `HOST:PORT`.
type Resolve = fn(&str) -> io::Result<Vec<SocketAddr>>;

#[derive(Debug)]
enum Connection {
    /// Not connected. Holds the earliest time of the next attempt.
    None(Instant),
    Begun(JoinHandle<io::Result<Socket>>),
    Open(Socket),
}

/// A connected socket that does not block.
#[derive(Debug)]
struct Socket {
    file: File,
    /// `None` unless the user has given the server by a host name.
    peer: Option<NamedPeer>,
}

/// The address of a connection, and the name that had this address.
#[derive(Debug)]
struct NamedPeer {
    name: String,
    address: SocketAddr,
    /// The start of the last lookup.
    asked_at: Instant,
    lookup: Option<JoinHandle<io::Result<Vec<SocketAddr>>>>,
    /// Whether messages wait for `lookup`. Steady output does not, because it could fill the queue.
    is_awaited: bool,
}

impl NamedPeer {
    /// Starts a lookup if one is due. True once the name has only other addresses. A failed lookup keeps
    /// the connection, so an outage of DNS loses no message.
    fn has_moved(&mut self, resolve: Resolve) -> bool {
        let found = self.lookup.take_if(|it| it.is_finished()).and_then(|it| it.join().ok()?.ok());
        let age = self.asked_at.elapsed();
        if self.lookup.is_none() && age >= LOOKUP_INTERVAL {
            let name = self.name.clone();
            self.lookup = thread::Builder::new().spawn(move || resolve(&name)).ok();
            self.asked_at = Instant::now();
            self.is_awaited = age >= LOOKUP_INTERVAL + LOOKUP_WAIT;
        }
        self.is_awaited &= self.lookup.is_some() && self.asked_at.elapsed() < LOOKUP_WAIT;
        found.is_some_and(|addresses| !addresses.contains(&self.address))
    }
}

impl ServerLink {
    pub(crate) fn open(dir: &Path) -> Option<Self> {
        let (server, origin) = Target::read(dir)?;
        Some(Self {
            messages: Messages::new(server, origin),
            queue: VecDeque::new(),
            waiting: 0,
            sent: 0,
            connection: Connection::None(Instant::now()),
            is_missing: false,
            resolve: |name| Ok(name.to_socket_addrs()?.collect()),
        })
    }

    /// Takes the messages of these records. They are sent with [`Self::send`].
    pub(crate) fn take(&mut self, frames: &[u8]) {
        for (record, _) in records(frames) {
            let Some(line) = self.messages.line(&record) else { continue };
            // If the queue is full, the line is dropped before it is compressed.
            if self.waiting >= MAX_BUFFER_BYTES {
                continue;
            }
            for message in self.messages.encode(&record, &line) {
                self.waiting += message.len();
                self.queue.push_back(message);
            }
        }
    }

    /// When to call [`Self::send`] again, even if the container writes nothing.
    pub(crate) fn next(&self) -> Option<Timespec> {
        let pause = match &self.connection {
            Connection::Begun(_) if !self.is_missing => SOON,
            Connection::Open(socket) if socket.awaits_lookup() => SOON,
            _ => LATER,
        };
        (!self.queue.is_empty()).then_some(pause)
    }

    /// The socket, if it had no room for all messages: call [`Self::send`] when it has.
    pub(crate) fn full_socket(&self) -> Option<BorrowedFd<'_>> {
        match &self.connection {
            Connection::Open(socket) if !self.queue.is_empty() && !socket.awaits_lookup() => {
                Some(socket.file.as_fd())
            }
            _ => None,
        }
    }

    /// Sends as much as possible without blocking.
    pub(crate) fn send(&mut self) {
        if !self.queue.is_empty()
            && let Connection::Open(Socket { peer: Some(peer), .. }) = &mut self.connection
            && peer.has_moved(self.resolve)
        {
            self.sent = 0;
            self.connection = Connection::None(Instant::now());
        }
        while !self.queue.is_empty() {
            self.connect();
            let Connection::Open(socket) = &mut self.connection else { return };
            if socket.awaits_lookup() {
                return;
            }
            let rest = &self.queue[0][self.sent..];
            match socket.file.write(rest) {
                Ok(count) if count < rest.len() => self.sent += count,
                // Drop an oversized datagram, or it would be retried forever.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::MSGSIZE) => {
                    self.drop_first()
                }
                Ok(_) => self.drop_first(),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    self.sent = 0;
                    self.is_missing = error.kind() == ErrorKind::ConnectionRefused;
                    self.connection = Connection::None(Instant::now() + PAUSE);
                }
            }
        }
    }

    /// Begins to connect when it is time, and takes over the socket of a connection that is made.
    fn connect(&mut self) {
        let later = Instant::now() + PAUSE;
        self.connection = match std::mem::replace(&mut self.connection, Connection::None(later)) {
            Connection::None(from) if from <= Instant::now() => {
                let server = self.messages.server().clone();
                let resolve = self.resolve;
                // Looking up a name can take many seconds.
                let begun = thread::Builder::new().spawn(move || connect(&server, resolve));
                begun.map_or(Connection::None(later), Connection::Begun)
            }
            Connection::Begun(thread) if thread.is_finished() => {
                let socket = thread.join().ok().and_then(Result::ok);
                self.is_missing = socket.is_none();
                socket.map_or(Connection::None(later), Connection::Open)
            }
            unchanged => unchanged,
        };
    }

    fn drop_first(&mut self) {
        self.sent = 0;
        self.waiting -= self.queue.pop_front().map_or(0, |message| message.len());
    }

    /// Sends what is left when the container has ended, for a limited time. Does not wait for a server that
    /// is missing.
    pub(crate) fn finish(&mut self) {
        let end = Instant::now() + FLUSH_TIMEOUT;
        self.send();
        while !self.queue.is_empty() && !self.is_missing && Instant::now() < end {
            let socket = self.full_socket();
            let mut socket = socket.map(|it| PollFd::from_borrowed_fd(it, PollFlags::OUT));
            // Without a socket, this waits for `SOON`.
            let _ = poll(socket.as_mut_slice(), Some(&SOON));
            self.send();
        }
    }
}

fn connect(server: &LogServer, resolve: Resolve) -> io::Result<Socket> {
    let address = match server {
        LogServer::Journald => return datagrams(JOURNAL),
        LogServer::Syslog { address, .. } | LogServer::Gelf { address, .. } => address,
    };
    match address {
        LogAddress::Udp(name) => connect_any(name, resolve, |to| {
            let from: SocketAddr = match to {
                SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
                SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
            };
            let socket = UdpSocket::bind(from)?;
            socket.connect(to)?;
            socket.set_nonblocking(true)?;
            Ok(Socket::of(socket))
        }),
        LogAddress::Tcp(name) => connect_any(name, resolve, |to| {
            let socket = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)?;
            socket.set_nonblocking(true)?;
            Ok(Socket::of(socket))
        }),
        // A syslog daemon may use a datagram or a stream socket.
        LogAddress::Unix(path) => datagrams(path).or_else(|_| {
            let socket = UnixStream::connect(path)?;
            socket.set_nonblocking(true)?;
            Ok(Socket::of(socket))
        }),
    }
}

fn datagrams(path: &str) -> io::Result<Socket> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    socket.set_nonblocking(true)?;
    Ok(Socket::of(socket))
}

/// Connects to the first address of `HOST:PORT` for which `open` succeeds.
fn connect_any(
    name: &str,
    resolve: Resolve,
    open: fn(SocketAddr) -> io::Result<Socket>,
) -> io::Result<Socket> {
    let opened = resolve(name)?.into_iter().find_map(|it| Some((it, open(it).ok()?)));
    let (address, socket) = opened.ok_or(ErrorKind::NotConnected)?;
    let peer = name.parse::<SocketAddr>().is_err().then(|| NamedPeer {
        name: name.to_owned(),
        address,
        asked_at: Instant::now(),
        lookup: None,
        is_awaited: false,
    });
    Ok(Socket { peer, ..socket })
}

impl Socket {
    fn of(socket: impl Into<OwnedFd>) -> Self {
        Self { file: File::from(socket.into()), peer: None }
    }

    fn awaits_lookup(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.is_awaited)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read};
    use std::net::TcpListener;
    use std::sync::Mutex;

    use super::*;
    use crate::frame::{Kind, Record, encode};

    fn link(dir: &Path, address: &str) -> ServerLink {
        link_of("syslog", dir, address)
    }

    fn link_of(driver: &str, dir: &Path, address: &str) -> ServerLink {
        let target = Target {
            driver: driver.to_owned(),
            options: [(format!("{driver}-address"), address.to_owned())].into(),
            origin: Origin::default(),
        };
        target.write(dir).unwrap();
        ServerLink::open(dir).unwrap()
    }

    fn frames(lines: &[String]) -> Vec<u8> {
        let mut frames = Vec::new();
        for line in lines {
            let kind = Kind::Stdout;
            let data = line.as_bytes();
            encode(&mut frames, &Record { kind, partial: false, continues: false, at: 0, data });
        }
        frames
    }

    #[test]
    fn a_server_gets_every_line_once() {
        let dir = tempfile::tempdir().unwrap();
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("tcp://{}", server.local_addr().unwrap());
        // More than the socket takes at once.
        let lines: Vec<String> = (0..60).map(|n| format!("{n} {}", "x".repeat(15_000))).collect();
        let mut link = link(dir.path(), &address);

        link.take(&frames(&lines));
        let reader = thread::spawn(move || {
            let from = BufReader::new(server.accept().unwrap().0);
            from.lines().take(60).map(Result::unwrap).collect::<Vec<_>>()
        });
        let end = Instant::now() + Duration::from_secs(60);
        while link.next().is_some() && Instant::now() < end {
            link.send();
            thread::sleep(Duration::from_millis(20));
        }

        let read = reader.join().unwrap();
        assert!(read.iter().zip(&lines).all(|(read, line)| read.ends_with(line.as_str())));
    }

    /// The address of a server, and a function that counts its messages once the link is closed.
    fn counting_server(protocol: &str) -> (SocketAddr, Box<dyn Fn() -> usize>) {
        if protocol == "udp" {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.set_nonblocking(true).unwrap();
            let address = socket.local_addr().unwrap();
            let count = move || std::iter::from_fn(|| socket.recv(&mut [0; 1]).ok()).count();
            return (address, Box::new(count));
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let count = move || {
            let mut text = String::new();
            listener.accept().unwrap().0.read_to_string(&mut text).unwrap();
            text.matches("hello").count()
        };
        (address, Box::new(count))
    }

    #[test]
    fn link_moves_only_when_the_name_has_lost_its_address() {
        static ADDRESSES: Mutex<Option<Vec<SocketAddr>>> = Mutex::new(None);
        for (driver, protocol) in
            [("gelf", "udp"), ("gelf", "tcp"), ("syslog", "udp"), ("syslog", "tcp")]
        {
            let dir = tempfile::tempdir().unwrap();
            let [(old, at_old), (new, at_new)] = [protocol; 2].map(counting_server);
            let mut link = link_of(driver, dir.path(), &format!("{protocol}://logs.test:514"));
            link.resolve = |_| Ok(ADDRESSES.lock().unwrap().clone().ok_or(ErrorKind::TimedOut)?);

            for answer in [Some(vec![old]), None, Some(vec![new, old]), Some(vec![new])] {
                *ADDRESSES.lock().unwrap() = answer;
                if let Connection::Open(socket) = &mut link.connection {
                    socket.peer.as_mut().unwrap().asked_at -= LOOKUP_INTERVAL * 2;
                }
                link.take(&frames(&["hello".to_owned()]));
                link.finish();
            }
            drop(link);

            assert_eq!((at_old(), at_new()), (3, 1), "{driver} over {protocol}");
        }
    }

    #[test]
    fn burst_waits_for_socket_capacity() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let daemon = UnixDatagram::bind(&path).unwrap();
        let mut link = link(dir.path(), &format!("unix://{}", path.display()));
        // More than the socket takes at once.
        let lines: Vec<String> = (0..3000).map(|n| n.to_string()).collect();

        link.take(&frames(&lines));
        let reader = thread::spawn(move || {
            let mut message = [0; 256];
            for _ in 0..3000 {
                daemon.recv(&mut message).unwrap();
            }
        });
        link.finish();

        assert!(link.queue.is_empty(), "{} messages are left", link.queue.len());
        reader.join().unwrap();
    }

    #[test]
    fn a_missing_server_costs_a_bounded_queue_and_no_time_at_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let mut link = link(dir.path(), &format!("unix://{}/none", dir.path().display()));
        let line = vec!["x".repeat(10_000)];

        for _ in 0..200 {
            link.take(&frames(&line));
            link.send();
        }

        assert!(link.waiting < MAX_BUFFER_BYTES + 11_000 && link.queue.len() >= 100);
        link.finish();
        assert!(link.is_missing && link.next() == Some(LATER));
        assert!(ServerLink::open(&dir.path().join("other")).is_none());
    }
}
