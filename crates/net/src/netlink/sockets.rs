//! Sockets of other programs, through the kernel's `sock_diag`: lists them, and aborts TCP
//! connections.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_DUMP};
use rustix::io::Errno;
use swarm_types::spec::service::Protocol;

use super::conntrack::Flow;
use super::message::{self, Message};
use super::socket::Socket;

const FIND: u16 = 20;
const DESTROY: u16 = 21;
/// Size of the kernel's identifier for a socket: ports, addresses, link and cookie.
const NAME: usize = 48;

/// Closes the TCP socket that sends this flow. Its program gets an error at once. `Ok` if there is
/// no such socket in the namespace.
pub(crate) fn destroy(socket: &mut Socket, flow: Flow) -> io::Result<()> {
    let from = flow.from;
    let to = flow.to;
    let family = if from.0.is_ipv6() { IPV6 } else { IPV4 };
    let mut name = [from.1.to_be_bytes(), to.1.to_be_bytes()].concat();
    for address in [from.0, to.0] {
        match address {
            IpAddr::V4(address) => name.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => name.extend(address.octets()),
        }
    }
    // Any link, and no cookie.
    name.extend([0; 4]);
    name.extend([0xff; 8]);
    let found = match socket.ask(request(FIND, 0, family, &name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    // An IPv6 socket can have an IPv4 connection, as in Java. The answer has the family of the socket.
    let family = found.first().and_then(|answer| answer.body.first().copied()).unwrap_or(family);
    let found = found.first().and_then(|answer| answer.body.get(4..4 + NAME));
    // Without a matching connection, the kernel returns a server that listens on the port. Only a
    // connection has a remote port.
    let Some(connection) = found.filter(|found| found[2..4] == to.1.to_be_bytes()) else {
        return Ok(());
    };
    match socket.send(vec![request(DESTROY, NLM_F_ACK, family, connection)]) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // Without CONFIG_INET_DIAG_DESTROY, the program learns of the end when it sends.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => Ok(()),
        other => other,
    }
}

/// A request for the TCP socket with this identifier, in any state.
fn request(kind: u16, flags: u16, family: u8, name: &[u8]) -> Message {
    Message::new(kind, flags, &[&[family, 6, 0, 0, 0xff, 0xff, 0xff, 0xff], name].concat())
}

/// A listening socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) protocol: Protocol,
    pub(crate) port: u16,
    pub(crate) address: IpAddr,
    /// Whether it takes no clients with IPv4.
    pub(crate) is_only_ipv6: bool,
    /// Its inode, as shown by `/proc/PID/fd`; 0 for a socket of the kernel.
    pub(crate) inode: u32,
}

/// All listening TCP and UDP sockets in the socket's namespace.
pub(crate) fn listeners(socket: &mut Socket) -> io::Result<Vec<Listener>> {
    const LISTEN: u32 = 1 << 10;
    /// State of UDP sockets that are not connected.
    const CLOSE: u32 = 1 << 7;
    let mut all = Vec::new();
    for (protocol, number, state) in [(Protocol::Tcp, 6, LISTEN), (Protocol::Udp, 17, CLOSE)] {
        for family in [IPV4, IPV6] {
            let mut wanted = vec![family, number, 0, 0];
            wanted.extend(state.to_ne_bytes());
            wanted.extend([0; NAME]);
            let answers = socket.ask(Message::new(FIND, NLM_F_DUMP, &wanted))?;
            all.extend(answers.iter().filter_map(|answer| listener(protocol, &answer.body)));
        }
    }
    Ok(all)
}

/// The flow that each TCP socket of the socket's namespace sends, without listeners and closed
/// connections.
pub(crate) fn flows(socket: &mut Socket) -> io::Result<Vec<Flow>> {
    /// All states of the kernel's `tcp_states.h` but `TIME_WAIT`, `CLOSE` and `LISTEN`.
    const OPEN: u32 = 0xfff & !(1 << 6 | 1 << 7 | 1 << 10);
    let mut all = Vec::new();
    for family in [IPV4, IPV6] {
        let wanted = [&[family, 6, 0, 0][..], &OPEN.to_ne_bytes(), &[0; NAME]].concat();
        let answers = socket.ask(Message::new(FIND, NLM_F_DUMP, &wanted))?;
        all.extend(answers.iter().filter_map(|answer| {
            Some(Flow { from: end(&answer.body, 0)?, to: end(&answer.body, 1)? })
        }));
    }
    Ok(all)
}

/// Address and port in an answer of the kernel. `side` is 0 for the local end, 1 for the remote one.
fn end(body: &[u8], side: usize) -> Option<(IpAddr, u16)> {
    let port = body.get(4 + 2 * side..)?.first_chunk::<2>()?;
    let address = body.get(8 + 16 * side..)?.first_chunk::<16>()?;
    let address = match body[0] {
        IPV4 => IpAddr::from([address[0], address[1], address[2], address[3]]),
        _ => Ipv6Addr::from(*address).to_canonical(),
    };
    Some((address, u16::from_be_bytes(*port)))
}

const IPV4: u8 = 2;
const IPV6: u8 = 10;

fn listener(protocol: Protocol, body: &[u8]) -> Option<Listener> {
    // Offsets in the kernel's answer.
    const INODE: usize = 68;
    const ATTRIBUTES: usize = 72;
    const ONLY_IPV6: u16 = 11;
    let (address, port) = end(body, 0)?;
    let only_ipv6 = message::find(body.get(ATTRIBUTES..)?, ONLY_IPV6) == [1];
    let is_only_ipv6 = address.is_ipv6() && (only_ipv6 || !address.is_unspecified());
    let inode = message::number(body, INODE);
    (port > 0).then_some(Listener { protocol, port, address, is_only_ipv6, inode })
}
