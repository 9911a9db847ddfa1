//! Finds free ports of this host.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use rand::RngExt;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, ipproto, socket_with, sockopt};
use swarm_types::spec::service::Protocol;

/// First port of the dynamic port range, the same as in Docker.
pub(crate) const DYNAMIC_PORT_START: u16 = 32768;
/// Last port of the dynamic port range.
pub(crate) const DYNAMIC_PORT_END: u16 = 60999;

/// All ports of the range, from a random start. So a port is not reused right after its release.
pub(crate) fn candidates() -> impl Iterator<Item = u16> {
    let start = rand::rng().random_range(DYNAMIC_PORT_START..=DYNAMIC_PORT_END);
    let reserved = crate::sysctl::read("net/ipv4/ip_local_reserved_ports").unwrap_or_default();
    let reserved = ranges(&reserved);
    (start..=DYNAMIC_PORT_END)
        .chain(DYNAMIC_PORT_START..start)
        .filter(move |port| !reserved.iter().any(|(first, last)| (*first..=*last).contains(port)))
}

/// Ports that the kernel assigns to sockets without a fixed port.
pub(crate) fn chosen_by_kernel() -> RangeInclusive<u16> {
    let range = crate::sysctl::read("net/ipv4/ip_local_port_range").unwrap_or_default();
    let mut ends = range.split_whitespace().map(str::parse);
    match (ends.next(), ends.next()) {
        (Some(Ok(first)), Some(Ok(last))) => first..=last,
        _ => DYNAMIC_PORT_START..=DYNAMIC_PORT_END,
    }
}

/// Parses `8080,9000-9010`. Ignores invalid parts.
fn ranges(text: &str) -> Vec<(u16, u16)> {
    let range = |word: &str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        Some((first.trim().parse().ok()?, last.trim().parse().ok()?))
    };
    text.split(',').filter_map(range).collect()
}

/// Whether no process of this host uses the port at that address; an unspecified one means all.
///
/// Checks this by binding the port for a moment. That fails if a process listens there, but not
/// because of old connections. If the kernel lacks the protocol, the port counts as free.
pub(crate) fn is_free(protocol: Protocol, at: SocketAddr) -> bool {
    let (kind, number) = match protocol {
        Protocol::Tcp => (SocketType::STREAM, ipproto::TCP),
        Protocol::Udp => (SocketType::DGRAM, ipproto::UDP),
        Protocol::Sctp => (SocketType::STREAM, ipproto::SCTP),
    };
    let flags = SocketFlags::CLOEXEC;
    let family = if at.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let Ok(probe) = socket_with(family, kind, flags, Some(number)) else { return true };
    if at.is_ipv6() && sockopt::set_ipv6_v6only(&probe, true).is_err() {
        return false;
    }
    if protocol == Protocol::Tcp && sockopt::set_socket_reuseaddr(&probe, true).is_err() {
        return false;
    }
    bind(&probe, &at) != Err(Errno::ADDRINUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_are_read() {
        assert_eq!(ranges("8080,9000-9010\n"), [(8080, 8080), (9000, 9010)]);
        assert_eq!(ranges("\n"), []);
    }

    #[test]
    fn a_listener_is_seen() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let is_free = |at: [u8; 4]| is_free(Protocol::Tcp, SocketAddr::from((at, port)));

        assert!(!is_free([0; 4]) && !is_free([127, 0, 0, 1]) && is_free([127, 0, 0, 2]));
    }
}
