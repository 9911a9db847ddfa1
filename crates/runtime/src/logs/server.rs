//! Sends a container's output to a log server, beside the files that are always written.
//!
//! The container never waits for the server: connections are made in a thread, writes do not block, and
//! messages wait in a bounded queue. Those that find it full are only in the files.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::{Deserialize, Serialize};
use swarm_types::TaskId;
use swarm_types::log::server::{self, LogAddress, LogServer};
use swarm_types::spec::Driver;

use super::frame::records;
use super::messages::{Messages, Origin};
use crate::ContainerConfig;
use crate::image::Unpacked;

/// Socket of systemd's journal.
pub const JOURNAL: &str = "/run/systemd/journal/socket";
/// While this many bytes of messages wait, further lines are dropped.
const MAX_BUFFER_BYTES: usize = 1 << 20;
/// Longest wait for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two attempts to connect.
const PAUSE: Duration = Duration::from_secs(1);
/// Time for messages that wait when the container has ended.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest waits for output while messages wait: for the first attempt to connect, and otherwise.
const SOON: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
const LATER: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The log server of a container, as the writer reads it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Target {
    /// Name of the log driver.
    pub(super) driver: String,
    pub(super) options: BTreeMap<String, String>,
    pub(super) origin: Origin,
}

impl Target {
    fn path(dir: &Path) -> PathBuf {
        dir.join("server")
    }

    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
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

/// The log server of a container; `None` if it has none, or one that this version does not know.
pub(super) fn target(config: &ContainerConfig, image: &Unpacked) -> Option<Target> {
    let driver = config.log_server.clone()?;
    let id = config.id.parse().map_or_else(|_| config.id.clone(), |id: TaskId| id.to_hex());
    let short = |id: &str| id.trim_start_matches("sha256:").chars().take(12).collect::<String>();
    let image_name = config.image.split('@').next().unwrap_or_default().to_owned();
    let tag = server::tag(&driver, |name| match name {
        "ID" => short(&id),
        "FullID" => id.clone(),
        "Name" => config.name.clone(),
        "ImageID" => short(&image.digest),
        "ImageFullID" => image.digest.clone(),
        "ImageName" => image_name.clone(),
        _ => "swarm".to_owned(),
    });
    let asked = |option: &str| {
        let keys = driver.options.get(option).map_or("", String::as_str);
        keys.split(',').map(str::trim).map(str::to_owned).collect::<Vec<_>>()
    };
    let labels = asked("labels").into_iter().filter_map(|key| {
        let value = config.labels.get(&key)?.clone();
        Some((key, value))
    });
    let env = config.env.iter().filter_map(|pair| pair.split_once('='));
    let variables = asked("env");
    let env = env.filter(|(key, _)| variables.iter().any(|asked| asked == key));
    let env = env.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let origin = Origin {
        tag: tag.ok()?,
        id,
        name: config.name.clone(),
        image: image_name,
        image_id: image.digest.clone(),
        fields: labels.chain(env).collect(),
    };
    Some(Target { driver: driver.name, options: driver.options, origin })
}

/// The connection to a log server, with the messages that wait for it.
#[derive(Debug)]
pub(super) struct ServerLink {
    messages: Messages,
    queue: VecDeque<Vec<u8>>,
    /// Bytes of `queue`.
    waiting: usize,
    /// Bytes of the first message that were sent. Only streams send a part.
    sent: usize,
    connection: Connection,
    /// Whether the last attempt to connect failed. With UDP, only a refused message shows that.
    is_missing: bool,
}

#[derive(Debug)]
enum Connection {
    /// To be made from then on.
    None(Instant),
    Begun(JoinHandle<io::Result<Socket>>),
    Open(Socket),
}

/// A connected socket that does not block.
#[derive(Debug)]
struct Socket(File);

impl ServerLink {
    pub(super) fn open(dir: &Path) -> Option<Self> {
        let (server, origin) = Target::read(dir)?;
        Some(Self {
            messages: Messages::new(server, origin),
            queue: VecDeque::new(),
            waiting: 0,
            sent: 0,
            connection: Connection::None(Instant::now()),
            is_missing: false,
        })
    }

    /// Takes the messages of these records. They are sent with [`Self::send`].
    pub(super) fn take(&mut self, frames: &[u8]) {
        for (record, _) in records(frames) {
            // If the queue is full, the line is dropped before it is compressed.
            let line = self.messages.line(&record).filter(|_| self.waiting < MAX_BUFFER_BYTES);
            for message in line.iter().flat_map(|line| self.messages.encode(&record, line)) {
                self.waiting += message.len();
                self.queue.push_back(message);
            }
        }
    }

    /// When to call [`Self::send`] again, even if the container writes nothing.
    pub(super) fn next(&self) -> Option<Timespec> {
        let is_begun = matches!(self.connection, Connection::Begun(_));
        let pause = if is_begun && !self.is_missing { SOON } else { LATER };
        (!self.queue.is_empty()).then_some(pause)
    }

    /// The socket, if it had no room for all messages: call [`Self::send`] when it has.
    pub(super) fn full_socket(&self) -> Option<BorrowedFd<'_>> {
        match &self.connection {
            Connection::Open(socket) if !self.queue.is_empty() => Some(socket.0.as_fd()),
            _ => None,
        }
    }

    /// Sends what the server takes at once.
    pub(super) fn send(&mut self) {
        while !self.queue.is_empty() {
            self.connect();
            let Connection::Open(socket) = &mut self.connection else { return };
            let rest = &self.queue[0][self.sent..];
            match socket.0.write(rest) {
                Ok(count) if count < rest.len() => self.sent += count,
                // A datagram that is too long is lost, or it would come back for ever.
                Err(error) if error.raw_os_error() == Some(Errno::EMSGSIZE as i32) => {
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
                // Looking up a name can take many seconds.
                let begun = thread::Builder::new().spawn(move || connect(&server));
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
    pub(super) fn finish(&mut self) {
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

fn connect(server: &LogServer) -> io::Result<Socket> {
    let address = match server {
        LogServer::Journald => return datagrams(JOURNAL),
        LogServer::Syslog { address, .. } | LogServer::Gelf { address, .. } => address,
    };
    match address {
        LogAddress::Udp(name) => {
            let to = first(name)?;
            let from: SocketAddr = match to {
                SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
                SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
            };
            let socket = UdpSocket::bind(from)?;
            socket.connect(to)?;
            socket.set_nonblocking(true)?;
            Ok(Socket::of(socket))
        }
        LogAddress::Tcp(name) => {
            let socket = TcpStream::connect_timeout(&first(name)?, CONNECT_TIMEOUT)?;
            socket.set_nonblocking(true)?;
            Ok(Socket::of(socket))
        }
        // Syslog daemons have either kind.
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

fn first(name: &str) -> io::Result<SocketAddr> {
    name.to_socket_addrs()?.next().ok_or_else(|| ErrorKind::NotFound.into())
}

impl Socket {
    fn of(socket: impl Into<OwnedFd>) -> Self {
        Self(File::from(socket.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;

    use super::super::frame::{Kind, Record, encode};
    use super::*;

    fn link(dir: &Path, address: &str) -> ServerLink {
        let target = Target {
            driver: "syslog".to_owned(),
            options: [("syslog-address".to_owned(), address.to_owned())].into(),
            origin: Origin::default(),
        };
        target.write(dir).unwrap();
        ServerLink::open(dir).unwrap()
    }

    fn frames(lines: &[String]) -> Vec<u8> {
        let mut frames = Vec::new();
        for line in lines {
            let (kind, data) = (Kind::Stdout, line.as_bytes());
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
