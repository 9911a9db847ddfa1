//! Sockets in a task's namespace for queries to 127.0.0.11, port 53.
//!
//! They listen on another port, because the container may use port 53. The nftables table
//! `swarm-dns` redirects queries there.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::PathBuf;

use ipnetwork::Ipv4Network;
use tokio::sync::OwnedMutexGuard;

use crate::error::NetError;
use crate::netlink::conntrack::{Connection, Filter, TCP, UDP};
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{self, Family, Hook, Rule, RuleChain, Table};
use crate::netlink::{Socket, conntrack};
use crate::netns::{self, on_thread};

/// The server in a task's `resolv.conf`.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
pub(super) const PORT: u16 = 53;
/// Ports to listen on. They are above those that the kernel chooses for connections. The first port
/// is used unless the container took it while no resolver was running.
const PORTS: std::ops::Range<u16> = 61_053..61_063;

const TABLE: &str = "swarm-dns";

/// The sockets of one namespace.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
    /// Inode number of their namespace.
    pub(super) netns: u64,
}

/// Runs `work` on a new thread in the namespace at `path`.
pub(super) async fn inside<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce() -> Result<T, NetError> + Send + 'static,
) -> Result<T, NetError> {
    on_thread(move || {
        let failed = |source| NetError::file("enter the namespace", &path, source);
        let netns = netns::find(&path).map_err(failed)?;
        let netns = netns.ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?;
        netns::enter(&netns).map_err(failed)?;
        work()
    })
    .await
}

impl Sockets {
    /// Opens sockets in the namespace at `path`, or takes over the sockets of an earlier process.
    /// Then redirects queries to them.
    ///
    /// The function holds `turn` until then, so that the sockets of the latest caller get the
    /// queries. It also returns a socket that reports changes of the tables in the namespace.
    pub(super) async fn open(
        path: PathBuf,
        earlier: Option<Self>,
        turn: OwnedMutexGuard<()>,
    ) -> Result<(Self, Socket), NetError> {
        inside(path.clone(), move || {
            let _turn = turn;
            let failed = |source| NetError::file("listen in the namespace", &path, source);
            let netns =
                netns::number(&path).ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?;
            let sockets = match earlier.filter(|sockets| sockets.netns == netns) {
                Some(sockets) => sockets,
                None => Self::listen(netns).map_err(failed)?,
            };
            let tables = Socket::listen().map_err(failed)?;
            redirect(sockets.port().map_err(failed)?).map_err(failed)?;
            Ok((sockets, tables))
        })
        .await
    }

    /// Opens both sockets on one port in the namespace of the calling thread.
    fn listen(netns: u64) -> io::Result<Self> {
        let mut taken = io::Error::from(io::ErrorKind::AddrInUse);
        for port in PORTS {
            let udp = UdpSocket::bind((ADDRESS, port));
            match udp.and_then(|udp| Ok((udp, TcpListener::bind((ADDRESS, port))?))) {
                Ok((udp, tcp)) => {
                    udp.set_nonblocking(true)?;
                    tcp.set_nonblocking(true)?;
                    return Ok(Self { udp, tcp, netns });
                }
                Err(error) => taken = error,
            }
        }
        Err(taken)
    }

    /// The port of both sockets.
    pub(super) fn port(&self) -> io::Result<u16> {
        Ok(self.udp.local_addr()?.port())
    }
}

/// A table without chains, for a namespace without a resolver.
pub(crate) fn no_redirect() -> Table {
    Table { family: Family::Inet, name: TABLE, chains: Vec::new() }
}

/// Whether the socket's namespace has the rule of [`redirect`].
pub(super) fn is_redirected(socket: &mut Socket) -> io::Result<bool> {
    Ok(!nft::own_rules(socket, Family::Inet, TABLE)?.is_empty())
}

/// Redirects queries in the calling thread's namespace to `port`.
pub(super) fn redirect(port: u16) -> io::Result<()> {
    let to = |protocol| ((protocol, PORT), (ADDRESS, port));
    let ports = Expr::TranslatePorts(vec![to(UDP), to(TCP)]);
    let rule = Rule(vec![Expr::Ipv4, Expr::Destination(Ipv4Network::from(ADDRESS)), ports]);
    let chain = RuleChain::base("output", "nat", Hook::Output, -100, vec![rule]);
    let mut socket = Socket::open()?;
    let table = Table { family: Family::Inet, name: TABLE, chains: vec![chain] };
    let is_used = conntrack::count() != Some(0);
    if table.sync(&mut socket)? && is_used {
        // Conntrack applies NAT rules only to the first packet of a flow. Without this, later queries from
        // the client port of a query that came before the rule would be refused, too.
        let is_refused = |flow: &Connection| {
            flow.call.to == (ADDRESS.into(), PORT) && flow.reply.from == flow.call.to
        };
        conntrack::forget(&mut socket, Filter::AnsweredBy(ADDRESS), is_refused)?;
    }
    Ok(())
}
