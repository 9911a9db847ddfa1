//! Ends connections to tasks that are gone.
//!
//! A task that stops normally closes its own connections. But if its node died, clients that only
//! read would wait forever, because the kernel detects the loss only when they send.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with, sockopt};

use crate::netlink::conntrack::{Connection, Filter, Flow, TCP};
use crate::netlink::{Socket, conntrack, sockets};
use crate::scope::{Fate, Named, Stale};
use crate::sysctl;

/// Ends or redirects connections in the calling thread's namespace that use a stale address.
/// Returns the ended ones. `named` returns the present networks. IPv6 connections are
/// included if `with_ipv6` is true.
///
/// The kernel searches the connections of all namespaces for this, which takes milliseconds. Reading
/// them can take seconds on a busy host.
pub(crate) fn clear(
    stale: &mut Stale,
    with_ipv6: bool,
    named: impl Fn() -> Named,
) -> io::Result<Vec<Connection>> {
    let count = sysctl::read("net/netfilter/nf_conntrack_count").and_then(|it| it.parse().ok());
    if count == Some(0) {
        return Ok(Vec::new());
    }
    let mut nft = Socket::open()?;
    let mut connections = Vec::new();
    let filters = stale.filters(count.unwrap_or_default());
    for filter in filters.into_iter().chain(with_ipv6.then_some(Filter::AllIpv6)) {
        connections.extend(conntrack::connections(&mut nft, filter)?);
    }
    // A new task may have got a stale address while the connections were read.
    stale.update(&named());
    let mut diag = None;
    let mut ended = Vec::new();
    for connection in connections {
        let fate = stale.fate(&connection);
        // If the entry is gone, its ports may belong to a new connection by now.
        if fate == Fate::Stays || !conntrack::delete(&mut nft, &connection)? {
            continue;
        }
        if fate == Fate::Ends && connection.protocol == TCP && !connection.closed {
            let diag = match &mut diag {
                Some(diag) => diag,
                None => diag.insert(Socket::open_diag()?),
            };
            // Either end of the connection may be in this namespace.
            sockets::destroy(diag, connection.call)?;
            sockets::destroy(diag, connection.reply)?;
        }
        ended.extend((fate == Fate::Ends).then_some(connection));
    }
    Ok(ended)
}

/// Resets the clients of published ports whose connections `ended` in the ingress namespace. The
/// calling thread is in the host's namespace.
///
/// A reset needs sequence numbers that this host does not know, and the clients may be on other
/// hosts. So the host opens a connection from the published port to each client and closes it at
/// once. The client answers with the numbers of its existing connection, and the kernel resets that
/// connection.
pub(crate) fn reset_clients(nft: &mut Socket, ended: &[Connection]) -> io::Result<()> {
    let is_open = |it: &&Connection| it.protocol == TCP && !it.closed;
    let ended = ended.iter().filter(is_open).map(|it| it.call.reversed());
    let ended: HashSet<Flow> = ended.collect();
    if ended.is_empty() {
        return Ok(());
    }
    let mut all = conntrack::connections(nft, Filter::All)?;
    if ended.iter().any(|flow| flow.to.0.is_ipv6()) {
        all.extend(conntrack::connections(nft, Filter::AllIpv6)?);
    }
    for client in all.iter().filter(is_open).filter(|it| ended.contains(&it.reply)) {
        // If the entry is gone, the client has opened a new connection from the same port.
        if !conntrack::delete(nft, client)? {
            continue;
        }
        match begin(client.call.reversed()) {
            // A process of the host listens on the port. The client gets a reset when it sends.
            Ok(()) | Err(Errno::ADDRINUSE) => {}
            Err(error) => tracing::debug!(%error, ?client, "a client of a lost task is not reset"),
        }
    }
    Ok(())
}

/// Sends the first packet of a connection, then drops the connection. If the client was still
/// connecting and has answered in the meantime, it gets a reset.
fn begin(flow: Flow) -> rustix::io::Result<()> {
    let family = if flow.from.0.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(family, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    bind(&socket, &SocketAddr::from(flow.from))?;
    match connect(&socket, &SocketAddr::from(flow.to)) {
        Err(Errno::INPROGRESS) => Ok(()),
        other => other,
    }
}
