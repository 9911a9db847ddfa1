//! The kernel's table of connections (conntrack).
//!
//! All namespaces share one hash table. For [`connections`] and [`forget`] the kernel walks all of it,
//! whatever the filter: 75 ms with 200,000 entries. [`lookup`] and [`delete`] take constant time.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_DUMP};

use super::message::{Message, find};
use super::socket::Socket;
use crate::sysctl;

const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;

const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const PROTOCOL_INFO: u16 = 4;
const ID: u16 = 12;
const ZONE: u16 = 18;
const FILTER: u16 = 25;

/// The parts of a tuple.
const IP: u16 = 1;
const PROTO: u16 = 2;

/// The header of a message about connections of one family.
const ANY: [u8; 4] = [0; 4];
const IPV4: [u8; 4] = [2, 0, 0, 0];
const IPV6: [u8; 4] = [10, 0, 0, 0];

/// Numbers of protocols.
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Flow {
    pub(crate) from: (IpAddr, u16),
    pub(crate) to: (IpAddr, u16),
}

impl Flow {
    /// The other direction.
    pub(crate) const fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

/// A connection in both directions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Connection {
    /// Number of its protocol.
    pub(crate) protocol: u8,
    /// Addresses and ports of packets from the caller.
    pub(crate) call: Flow,
    /// Addresses and ports of the answers, after all translations.
    pub(crate) reply: Flow,
    /// Whether both ends have closed it. The kernel keeps the entry for up to 30 s more.
    pub(crate) closed: bool,
    /// The attributes that identify the entry in the kernel.
    key: Vec<(u16, Vec<u8>)>,
}

impl Connection {
    /// An open connection that conntrack does not know.
    pub(crate) const fn new(protocol: u8, call: Flow, reply: Flow) -> Self {
        Self { protocol, call, reply, closed: false, key: Vec::new() }
    }
}

/// The connections to read. The kernel selects them, because a busy host has hundreds of thousands.
///
/// The filters by address select only IPv4 connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    /// All connections over IPv4 and IPv6.
    All,
    /// Datagram flows over IPv4.
    Udp,
    AllIpv6,
    UdpIpv6,
    /// Connections that this address has opened.
    CalledBy(Ipv4Addr),
    /// Connections whose replies come from this address.
    AnsweredBy(Ipv4Addr),
}

impl Filter {
    /// The request for a dump. The flags are `CTA_FILTER_F_*` of the kernel's `nf_internals.h`.
    fn request(self) -> Message {
        const SOURCE: u32 = 1 << 0;
        const PROTOCOL: u32 = 1 << 3;
        let family = match self {
            Self::All => ANY,
            Self::AllIpv6 | Self::UdpIpv6 => IPV6,
            Self::Udp | Self::CalledBy(_) | Self::AnsweredBy(_) => IPV4,
        };
        let dump = Message::new(GET, NLM_F_DUMP, &family);
        let only = |tuple, flag: u32, part, value: &[u8]| {
            // The flags for a direction have the same number as its tuple.
            let dump = dump.clone().nest(FILTER, |flags| flags.attr(tuple, &flag.to_ne_bytes()));
            dump.nest(tuple, |tuple| tuple.nest(part, |part| part.attr(1, value)))
        };
        match self {
            Self::All | Self::AllIpv6 => dump,
            Self::Udp | Self::UdpIpv6 => only(TUPLE_ORIG, PROTOCOL, PROTO, &[UDP]),
            Self::CalledBy(address) => only(TUPLE_ORIG, SOURCE, IP, &address.octets()),
            Self::AnsweredBy(address) => only(TUPLE_REPLY, SOURCE, IP, &address.octets()),
        }
    }

    fn matches(self, connection: &Connection) -> bool {
        match self {
            Self::All | Self::AllIpv6 => true,
            Self::Udp | Self::UdpIpv6 => connection.protocol == UDP,
            Self::CalledBy(address) => connection.call.from.0 == address,
            Self::AnsweredBy(address) => connection.reply.from.0 == address,
        }
    }
}

/// Connections in the socket's namespace. Empty if the table changes too fast to be read.
///
/// Entries in TIME_WAIT are left out. They are most of a busy table, and the kernel replaces one as
/// soon as a client uses its port again.
pub(crate) fn connections(socket: &mut Socket, filter: Filter) -> io::Result<Vec<Connection>> {
    let all = match socket.ask(filter.request()) {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(Vec::new()),
        other => other?,
    };
    let all = all.iter().filter_map(|answer| parse(answer.body.get(4..)?));
    // Linux before 5.8 ignores the filter.
    Ok(all.filter(|connection| filter.matches(connection)).collect())
}

/// Frees the expired entries of all namespaces, with one walk. The kernel does that during any dump,
/// and else only within a minute.
pub(crate) fn reap(socket: &mut Socket) -> io::Result<()> {
    connections(socket, Filter::CalledBy(Ipv4Addr::BROADCAST)).map(drop)
}

/// Number of entries in the calling thread's namespace; `None` if the kernel does not tell.
pub(crate) fn count() -> Option<usize> {
    sysctl::read("net/netfilter/nf_conntrack_count")?.parse().ok()
}

/// The connection that has this flow as one of its directions, unless it is in TIME_WAIT.
pub(crate) fn lookup(
    socket: &mut Socket,
    protocol: u8,
    flow: Flow,
) -> io::Result<Option<Connection>> {
    let address = |ip: Message, kind: u16, address: IpAddr| match address {
        IpAddr::V4(address) => ip.attr(kind, &address.octets()),
        IpAddr::V6(address) => ip.attr(kind + 2, &address.octets()),
    };
    let family = if flow.to.0.is_ipv6() { IPV6 } else { IPV4 };
    let request = Message::new(GET, 0, &family).nest(TUPLE_ORIG, |tuple| {
        let tuple = tuple.nest(IP, |ip| address(address(ip, 1, flow.from.0), 2, flow.to.0));
        tuple.nest(PROTO, |proto| {
            let proto = proto.attr(1, &[protocol]).attr(2, &flow.from.1.to_be_bytes());
            proto.attr(3, &flow.to.1.to_be_bytes())
        })
    });
    match socket.ask(request) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        answers => Ok(answers?.iter().find_map(|answer| parse(answer.body.get(4..)?))),
    }
}

fn parse(attributes: &[u8]) -> Option<Connection> {
    // From the kernel's `enum tcp_conntrack`.
    const LAST_ACK: u8 = 6;
    const TIME_WAIT: u8 = 7;
    const CLOSE: u8 = 8;
    let tcp = find(find(attributes, PROTOCOL_INFO), 1);
    let closed = match find(tcp, 1).first() {
        Some(&TIME_WAIT) => return None,
        state => matches!(state, Some(&LAST_ACK | &CLOSE)),
    };
    let (protocol, call) = flow(find(attributes, TUPLE_ORIG))?;
    let (_, reply) = flow(find(attributes, TUPLE_REPLY))?;
    // The next connection from the same client port has the same original tuple, and often the same id, which
    // is a hash of the entry's memory address. Only the reply shows that it goes to another task.
    let key = [TUPLE_REPLY, ID, ZONE].map(|kind| (kind, find(attributes, kind).to_vec()));
    let key = key.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    Some(Connection { protocol, call, reply, closed, key })
}

/// Ports are 0 for a protocol without them.
fn flow(tuple: &[u8]) -> Option<(u8, Flow)> {
    let ip = find(tuple, IP);
    let proto = find(tuple, PROTO);
    // The attributes of IPv6 follow the two of IPv4.
    let address = |kind| {
        let ipv4 = <[u8; 4]>::try_from(find(ip, kind)).map(IpAddr::from);
        ipv4.or_else(|_| <[u8; 16]>::try_from(find(ip, kind + 2)).map(IpAddr::from)).ok()
    };
    let port = |kind| find(proto, kind).try_into().map_or(0, u16::from_be_bytes);
    let protocol = *find(proto, 1).first()?;
    Some((protocol, Flow { from: (address(1)?, port(2)), to: (address(2)?, port(3)) }))
}

/// Removes an entry. Later packets of the connection count as new. Returns false if the entry was
/// gone.
pub(crate) fn delete(socket: &mut Socket, connection: &Connection) -> io::Result<bool> {
    let family = if connection.call.to.0.is_ipv6() { IPV6 } else { IPV4 };
    let message = Message::new(DELETE, NLM_F_ACK, &family);
    let message = connection.key.iter().fold(message, |message, (kind, value)| {
        let nested = if *kind == TUPLE_REPLY { 0x8000 } else { 0 };
        message.attr(kind | nested, value)
    });
    match socket.send(vec![message]) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        other => other.map(|()| true),
    }
}

/// Removes every connection that `filter` and `is_outdated` select.
///
/// Otherwise a client that keeps sending to a published UDP port would stay bound to the previous
/// task of that port.
pub(crate) fn forget(
    socket: &mut Socket,
    filter: Filter,
    is_outdated: impl Fn(&Connection) -> bool,
) -> io::Result<()> {
    let all = connections(socket, filter)?;
    let mut outdated = all.iter().filter(|connection| is_outdated(connection));
    outdated.try_for_each(|connection| delete(socket, connection).map(drop))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::time::{Duration, Instant};

    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use crate::netlink::nft::expr::Expr;
    use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
    use crate::netlink::route::{self, RouteSocket};

    const SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
    const OTHER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);
    const CLIENT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 4);

    /// Runs a test in a new namespace in which all packets go to `SERVER`.
    fn in_namespace(test: fn()) {
        let run = move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            RouteSocket::open().unwrap().send([route::set_up("lo")]).unwrap();
            lead_to(SERVER);
            test();
        };
        std::thread::spawn(run).join().unwrap();
    }

    fn lead_to(address: Ipv4Addr) {
        let rules = vec![Rule(vec![Expr::Ipv4, Expr::TranslateTo(address.into())])];
        let chains = vec![RuleChain::base("output", "nat", Hook::Output, -100, rules)];
        let table = Table { family: Family::Inet, name: "test", chains };
        table.sync(&mut Socket::open().unwrap()).unwrap();
    }

    fn all() -> Vec<Connection> {
        connections(&mut Socket::open().unwrap(), Filter::All).unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn the_kernel_sends_only_the_selected_connections() {
        in_namespace(|| {
            let _listener = TcpListener::bind((SERVER, 80)).unwrap();
            let _stream = TcpStream::connect("127.0.0.9:80").unwrap();
            lead_to(OTHER);
            UdpSocket::bind((CLIENT, 0)).unwrap().send_to(b"x", "127.0.0.9:53").unwrap();
            let sent = |filter: Filter| -> Vec<u8> {
                let answers = Socket::open().unwrap().ask(filter.request()).unwrap();
                answers.iter().map(|answer| parse(&answer.body[4..]).unwrap().protocol).collect()
            };

            assert_eq!(sent(Filter::All).len(), 2);
            assert_eq!(sent(Filter::Udp), [UDP]);
            assert_eq!(sent(Filter::CalledBy(CLIENT)), [UDP]);
            assert_eq!(sent(Filter::AnsweredBy(SERVER)), [TCP]);
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_connection_that_both_ends_have_finished_is_left_out() {
        in_namespace(|| {
            let listener = TcpListener::bind((SERVER, 80)).unwrap();
            let client = TcpStream::connect("127.0.0.9:80").unwrap();
            let (mut server, _) = listener.accept().unwrap();
            assert_eq!(all().len(), 1);

            drop(client);
            assert_eq!(server.read(&mut [0]).unwrap(), 0);
            drop(server);

            // The client may delay its last ACK. An entry in LAST_ACK would stay for 30 s.
            let begun = Instant::now();
            while !all().is_empty() {
                assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", all());
            }
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn a_late_delete_spares_the_next_connection_from_the_same_port() {
        in_namespace(|| {
            let mut nft = Socket::open().unwrap();
            let client = UdpSocket::bind("127.0.0.1:0").unwrap();
            client.send_to(b"x", "127.0.0.9:53").unwrap();
            let mut old = all().remove(0);
            assert!(delete(&mut nft, &old).unwrap());
            lead_to(OTHER);
            client.send_to(b"x", "127.0.0.9:53").unwrap();
            // As if the kernel had used the same memory again.
            old.key.retain(|(kind, _)| *kind != ID);

            assert!(!delete(&mut nft, &old).unwrap());
            assert_eq!(all()[0].reply.from.0, OTHER);
        });
    }
}
