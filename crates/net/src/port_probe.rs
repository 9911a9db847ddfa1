//! Probes a TCP port of a task from within its network namespace.
//!
//! The host has no address on the networks of the cluster. So the probe connects inside the namespace, to the
//! address that clients use. A program that listens only on 127.0.0.1 or only for IPv6 refuses that connection.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use swarm_types::spec::service::Protocol;

use crate::error::NetError;
use crate::netlink::{Socket, sockets};
use crate::{dns, netns};

/// Only a full backlog or a firewall in the namespace delays a local connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of a probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PortState {
    /// The port has accepted a connection.
    Open,
    /// It has not. The programs in the namespace listen on these TCP addresses.
    Closed(BTreeSet<SocketAddr>),
}

/// Connects to `address` in the namespace at `path`, and closes the connection.
///
/// # Errors
///
/// The namespace cannot be entered, or its sockets cannot be listed.
pub async fn probe(path: PathBuf, address: SocketAddr) -> Result<PortState, NetError> {
    let work = move || {
        netns::enter(&File::open(path)?)?;
        probe_here(address)
    };
    netns::on_thread(|| work().map_err(|source| NetError::kernel("probe a port", source))).await
}

fn probe_here(address: SocketAddr) -> io::Result<PortState> {
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    // A socket connects to itself if the kernel chooses the probed port as its source.
    if stream.and_then(|it| it.local_addr()).is_ok_and(|source| source != address) {
        return Ok(PortState::Open);
    }
    let mut listeners = sockets::listeners(&mut Socket::open_diag()?)?;
    listeners.retain(|it| it.protocol == Protocol::Tcp && it.address != dns::ADDRESS);
    Ok(PortState::Closed(listeners.iter().map(|it| SocketAddr::new(it.address, it.port)).collect()))
}
