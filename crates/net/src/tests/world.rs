//! A network namespace with its own thread for each test.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use rtnetlink::packet_core::NLM_F_ACK;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{
    AddressFamily, SocketFlags, SocketType, bind, connect, ipproto, listen, socket_with,
};
use swarm_types::spec::service::Protocol;
use testkit::{Wait, wanted};

use crate::netlink::route::{self, Link, Pair, RouteSocket};
use crate::netlink::{Message, Socket, nft};
use crate::{AttachRequest, Balancer, HostPort, Mode, Net, Options, netns, sysctl};

/// Longest wait for any condition. It is shorter than the interval of the regular comparison, so
/// that a repair must come from a notification.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const WAIT: Wait = Wait::at_most(TIMEOUT);
/// How long to wait for an answer that must not come.
const SHORT: Duration = Duration::from_millis(300);

/// The host's address on the link to the outside.
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
/// The address of a machine outside.
pub(super) const CLIENT: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);

/// Directories of a test's node.
pub(super) struct World {
    dir: tempfile::TempDir,
}

/// Runs a test on a new thread in a new network namespace.
pub(super) fn host<F: Future<Output = ()>>(test: impl FnOnce(World) -> F + Send + 'static) {
    let run = move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        // A new namespace copies settings from the machine. Set them, so that no test depends on
        // the machine.
        sysctl::write("net/ipv4/ip_forward", "0").unwrap();
        RouteSocket::open().unwrap().send([route::set_up("lo")]).unwrap();
        let world = World { dir: tempfile::tempdir().unwrap() };
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(test(world));
    };
    if let Err(panic) = std::thread::spawn(run).join() {
        std::panic::resume_unwind(panic);
    }
}

/// The load balancer to test: nftables, or with `SWARM_TEST_MESH=ipvs` IPVS, on a kernel that has it.
pub(super) fn balancer() -> Balancer {
    let is_ipvs = std::env::var("SWARM_TEST_MESH").is_ok_and(|name| name == "ipvs");
    if is_ipvs { Balancer::Ipvs } else { Balancer::Nftables }
}

impl World {
    pub(super) fn options(&self) -> Options {
        Options {
            run_dir: self.dir.path().join("run"),
            state_dir: self.dir.path().join("state"),
            bridge: "swarm0".to_owned(),
            subnet: "172.29.0.0/16".parse().unwrap(),
            manager_port: 2377,
            is_isolated: false,
            mesh: Some(balancer()),
        }
    }

    pub(super) async fn net(&self) -> Net {
        Net::open(self.options()).await.unwrap()
    }

    /// Ends a daemon's network as the end of its process would. After a mere drop, a repair may go on
    /// in its thread, and restore rules from the old leases.
    pub(super) async fn stop(&self, net: Net) {
        drop(net);
        let dir = self.options().run_dir.join(netns::DIR);
        netns::on_thread(move || netns::await_unused(&dir)).await.unwrap();
    }

    pub(super) fn netns(&self, id: &str) -> PathBuf {
        self.options().run_dir.join("netns").join(crate::names::netns(id))
    }

    /// A machine outside with a link to this host, which is its router.
    pub(super) fn outside(&self) -> PathBuf {
        let path = self.dir.path().join("outside");
        let network = |ip| ipnetwork::Ipv4Network::new(ip, 24).unwrap();
        std::thread::scope(|scope| {
            let made = scope.spawn(|| {
                let mut host = RouteSocket::open().unwrap();
                let netns = netns::make(&path).unwrap();
                let mac = [2, 66, 9, 9, 9, 9];
                let pair = Pair {
                    name: "up0",
                    alias: "",
                    master: 0,
                    netns: std::os::fd::AsFd::as_fd(&netns),
                    inside: "eth0",
                    mac,
                    mtu: None,
                };
                host.send(route::create_pair(&pair)).unwrap();
                let up0 = route::link(&mut host, "up0").unwrap().unwrap().index;
                let own = [route::add_address(up0, network(HOST)), route::set_up("up0")];
                host.send(own).unwrap();
                let mut inside = host.again().unwrap();
                let eth0 = route::link(&mut inside, "eth0").unwrap().unwrap().index;
                let address = route::add_address(eth0, network(CLIENT));
                let default = route::default_route(eth0, HOST);
                inside.send([address, route::set_up("eth0"), default]).unwrap();
            });
            made.join().unwrap();
        });
        // The kernel drops packets until both ends of the link are up. Wait for that.
        let reached = || TcpStream::connect_timeout(&(HOST, 9).into(), SHORT).err();
        let refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        within(Some(&path), || {
            WAIT.until("the link is up", || reached().as_ref().is_some_and(refused))
        });
        path
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let dir = self.options().run_dir.join("netns");
        for file in netns::list(&dir).unwrap_or_default() {
            let _ = netns::remove(&dir.join(file));
        }
        let _ = netns::unprepare(&dir);
        let _ = netns::remove(&self.dir.path().join("outside"));
    }
}

pub(super) fn gateway(ports: &[HostPort]) -> AttachRequest {
    AttachRequest {
        mode: Mode::Gateway,
        ports: ports.to_vec(),
        networks: Vec::new(),
        avoids_mesh: false,
    }
}

pub(super) fn port(protocol: Protocol, target: u16, published: u16) -> HostPort {
    HostPort { protocol, target, published, ..HostPort::default() }
}

/// Runs `work` on a new thread, in the namespace at `path` or in this one.
pub(super) fn within<T: Send>(path: Option<&Path>, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let run = move || {
            if let Some(path) = path {
                netns::enter(&netns::find(path).unwrap().unwrap()).unwrap();
            }
            work()
        };
        scope.spawn(run).join().unwrap()
    })
}

/// The links in the namespace at `path`, or in this one.
pub(super) fn links(path: Option<&Path>) -> Vec<Link> {
    within(path, || route::links(&mut RouteSocket::open().unwrap()).unwrap())
}

/// Runs a server on all addresses of a namespace. It answers each request with the address of the
/// client.
pub(super) fn serve(path: Option<&Path>, protocol: Protocol, port: u16) {
    answer_at(path, protocol, ([0; 4], port).into(), |peer| peer.ip().to_string());
}

/// Runs a server on all addresses of a namespace. It answers each request with `name`.
pub(super) fn serve_as(name: &'static str, path: &Path, protocol: Protocol, port: u16) {
    answer_at(Some(path), protocol, ([0; 4], port).into(), |_| name.to_owned());
}

/// Runs a server at an address of a namespace. `answer` gets the address of the client.
pub(super) fn answer_at(
    path: Option<&Path>,
    protocol: Protocol,
    at: SocketAddr,
    answer: impl Fn(SocketAddr) -> String + Send + Copy + 'static,
) {
    if protocol == Protocol::Udp {
        let socket = within(path, || UdpSocket::bind(at).unwrap());
        std::thread::spawn(move || {
            let mut question = [0; 16];
            while let Ok((_, peer)) = socket.recv_from(&mut question) {
                let _ = socket.send_to(answer(peer).as_bytes(), peer);
            }
        });
    } else {
        let listener = within(path, || match protocol {
            Protocol::Sctp => listen_sctp(at),
            _ => TcpListener::bind(at).unwrap(),
        });
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::spawn(move || converse(stream, answer));
            }
        });
    }
}

/// For SCTP, the standard library's TCP types work with this socket.
fn sctp(at: SocketAddr) -> OwnedFd {
    let family = if at.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let protocol = Some(ipproto::SCTP);
    socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, protocol).unwrap()
}

fn listen_sctp(at: SocketAddr) -> TcpListener {
    let socket = sctp(at);
    bind(&socket, &at).unwrap();
    listen(&socket, 8).unwrap();
    socket.into()
}

fn connect_sctp(to: SocketAddr, max_wait: Duration) -> io::Result<TcpStream> {
    let socket = sctp(to);
    sockopt::set_socket_timeout(&socket, Timeout::Send, Some(max_wait))?;
    connect(&socket, &to)?;
    Ok(socket.into())
}

fn converse(mut stream: TcpStream, answer: impl Fn(SocketAddr) -> String) {
    let Ok(peer) = stream.peer_addr() else { return };
    let mut question = [0; 16];
    while stream.read(&mut question).is_ok_and(|length| length > 0) {
        if stream.write_all(answer(peer).as_bytes()).is_err() {
            return;
        }
    }
}

/// Returns the client address that a server of [`serve`] sees.
pub(super) fn ask(path: Option<&Path>, protocol: Protocol, to: SocketAddr) -> io::Result<String> {
    ask_for(TIMEOUT, path, protocol, to)
}

/// The same with a short wait, if no answer is expected, or not yet.
pub(super) fn ask_briefly(path: Option<&Path>, to: SocketAddr) -> io::Result<String> {
    ask_for(SHORT, path, Protocol::Tcp, to)
}

fn ask_for(
    max_wait: Duration,
    path: Option<&Path>,
    protocol: Protocol,
    to: SocketAddr,
) -> io::Result<String> {
    within(path, || {
        if protocol == Protocol::Udp {
            let socket = UdpSocket::bind(if to.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" })?;
            socket.set_read_timeout(Some(max_wait))?;
            socket.connect(to)?;
            socket.send(b"who")?;
            let mut answer = [0; 64];
            let length = socket.recv(&mut answer)?;
            return Ok(String::from_utf8_lossy(&answer[..length]).into_owned());
        }
        let mut stream = match protocol {
            Protocol::Sctp => connect_sctp(to, max_wait)?,
            _ => TcpStream::connect_timeout(&to, max_wait)?,
        };
        question(&mut stream)
    })
}

/// Connects from a port that other connections of the namespace may also use.
pub(super) fn connect_from(port: u16, to: SocketAddr) -> io::Result<TcpStream> {
    let SocketAddr::V4(to) = to else { return Err(io::ErrorKind::InvalidInput.into()) };
    let flags = SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    // Closing with a reset keeps the port free for the same destination.
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    bind(&socket, &SocketAddr::from(([0, 0, 0, 0], port)))?;
    connect(&socket, &to)?;
    Ok(socket.into())
}

/// Number of connections in a namespace that are waiting for the first answer.
pub(super) fn connecting(netns: &Path) -> usize {
    const SYN_SENT: &str = "02";
    let sockets = within(Some(netns), || std::fs::read_to_string("/proc/thread-self/net/tcp"));
    let sockets = sockets.unwrap();
    sockets.lines().filter(|line| line.split_whitespace().nth(3) == Some(SYN_SENT)).count()
}

/// Runs the equivalent of `nft flush ruleset` in the namespace at `path`, or in this one.
pub(super) fn flush_ruleset(path: Option<&Path>) {
    const DELTABLE: u16 = 10 << 8 | 2;
    within(path, || {
        let mut socket = Socket::open().unwrap();
        nft::batch(&mut socket, vec![Message::new(DELTABLE, NLM_F_ACK, &[0; 4])]).unwrap();
    });
}

/// Runs `nft` with this text in the calling thread's namespace.
pub(super) fn nft_command(text: &str) {
    assert!(Command::new("nft").arg(text).status().unwrap().success(), "{text}");
}

/// Creates the chain of `iptables -P FORWARD DROP` with one rule, in the calling thread's
/// namespace.
pub(super) fn forward_drop() {
    nft_command(
        "table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; \
         counter; }; }",
    );
}

/// Sends a request over an open connection.
pub(super) fn question(stream: &mut TcpStream) -> io::Result<String> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"who")?;
    let mut answer = [0; 64];
    let length = stream.read(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}

/// Waits until `done` returns true, and returns how long that took.
pub(super) async fn eventually<T: std::fmt::Debug>(
    saw: impl Fn() -> T,
    done: impl Fn(&T) -> bool,
) -> Duration {
    let start = Instant::now();
    WAIT.eventually("the wanted state", || wanted(saw(), &done)).await;
    start.elapsed()
}
