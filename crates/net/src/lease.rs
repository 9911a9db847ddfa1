//! Addresses and host ports of this node's tasks.
//!
//! Each lease is a file. It is written before any kernel object is created, and removed after all
//! of them are gone. So no address or port ever has two owners, even if the daemon dies at any
//! point. Files are replaced atomically but not synced: a power failure that loses a file also ends
//! the task.

pub(crate) mod file;
mod ipam;

pub(crate) use ipam::Ipam;

use std::net::Ipv4Addr;

use crate::cluster::NetworkAttachment;
use crate::host_port::HostPort;
use crate::mac::MacAddress;
use crate::names;
use crate::netlink::route::Mac;

/// Addresses and ports of one task. The managers choose its addresses on cluster networks.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Lease {
    /// Address on the gateway bridge; `None` for a task without a link to it.
    pub(crate) address: Option<Ipv4Addr>,
    /// Whether it reaches the other containers with this flag on the gateway bridge.
    pub(crate) is_peer: bool,
    /// Whether it has [`crate::Mode::Outbound`].
    pub(crate) is_outbound_only: bool,
    /// The hardware address on the gateway bridge, if a user chose it.
    pub(crate) mac: Option<MacAddress>,
    /// Published ports in the order of the request, with the chosen numbers.
    pub(crate) ports: Vec<HostPort>,
    /// Its cluster networks in the order of its links.
    pub(crate) networks: Vec<NetworkAttachment>,
    /// Set for a container of another program.
    pub(crate) external: Option<External>,
}

/// A container of another program, with the properties that its links depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct External {
    /// Name of its link on the cluster network.
    pub(crate) interface: String,
    /// Whether it had its own default route. Then it gets no link to the gateway bridge.
    pub(crate) has_route: bool,
}

impl Lease {
    /// Whether a port is published at an IPv6 address. The task then has IPv6 on the gateway bridge,
    /// whatever its networks are.
    pub(crate) fn has_ipv6_port(&self) -> bool {
        self.ports.iter().any(|port| !port.takes_ipv4())
    }

    /// Its address and hardware address on the gateway bridge.
    pub(crate) fn on_bridge(&self) -> Option<(Ipv4Addr, Mac)> {
        self.address.map(|address| (address, self.mac.unwrap_or(MacAddress::of(address)).0))
    }

    /// Name of link number `place` in the task's namespace. The link to the gateway bridge comes after
    /// those on cluster networks.
    pub(crate) fn link(&self, place: usize) -> String {
        match &self.external {
            None => names::inside(place),
            Some(external) if place == 0 => external.interface.clone(),
            Some(_) => names::EXTERNAL_GATEWAY.to_owned(),
        }
    }
}
