//! Request and result of attaching a task to networks.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnetwork::Ipv4Network;

use crate::cluster::NetworkAttachment;
use crate::host_port::HostPort;
use crate::mac::MacAddress;
use crate::mesh::Balancer;

/// Paths, names and addresses of a node's network.
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory whose subdirectory `netns` holds the namespace files, named `sw-ID`. A reboot
    /// clears it.
    pub run_dir: PathBuf,
    /// Directory whose subdirectory `net` holds the chosen subnet and the leases of addresses and
    /// ports.
    pub state_dir: PathBuf,
    /// Name of the gateway bridge, at most 15 bytes. The default is `swarm0`.
    pub bridge: String,
    /// Preferred subnet of the bridge. If a route of the host overlaps it at the first start, the
    /// node uses the next free subnet and keeps it.
    pub subnet: Ipv4Network,
    /// TCP port of this node's manager. The routing mesh never publishes a service there.
    pub manager_port: u16,
    /// Whether containers can open connections only to each other.
    pub is_isolated: bool,
    /// Load balancer of the routing mesh. `None` keeps the present one; after a reboot, it
    /// chooses IPVS if the kernel has it.
    pub mesh: Option<Balancer>,
}

/// Network settings of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttachRequest {
    /// How the task reaches other hosts.
    pub mode: Mode,
    /// Ports of the host that lead to the task. None with [`Mode::None`].
    pub ports: Vec<HostPort>,
    /// Cluster networks in the order of the task's links. The first one is `eth0`. The ingress
    /// network comes last, followed by the link to the gateway bridge.
    pub networks: Vec<NetworkAttachment>,
    /// Whether the ports of the routing mesh count as taken. Managers check that for tasks, whose
    /// predecessor may still have the port in the mesh.
    pub avoids_mesh: bool,
}

/// How a task reaches other hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The task has an address on the gateway bridge. Outgoing packets get the node's address. A task
    /// whose networks are all internal gets no such address.
    #[default]
    Gateway,
    /// As [`Mode::Gateway`], also if all networks of the container are internal. Containers with this
    /// mode reach each other by their addresses on the gateway bridge.
    Bridge {
        /// Hardware address on the gateway bridge; `None` for [`MacAddress::of`] the address.
        mac: Option<MacAddress>,
    },
    /// As [`Mode::Gateway`], but the task opens no connection to this host or to another node.
    Outbound,
    /// No link to the gateway bridge.
    None,
}

impl Mode {
    /// Whether this is [`Mode::Bridge`].
    #[must_use]
    pub const fn is_bridge(self) -> bool {
        matches!(self, Self::Bridge { .. })
    }
}

/// Addresses and ports of one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// The namespace, for the container to join.
    pub netns: PathBuf,
    /// The task's address on the gateway bridge; `None` with [`Mode::None`].
    pub address: Option<IpAddr>,
    /// Its default route; `None` with [`Mode::None`].
    pub gateway: Option<IpAddr>,
    /// Whether it reaches other hosts by IPv6, and its ports take clients with IPv6.
    pub has_ipv6: bool,
    /// The ports in the order of the request, with the chosen port numbers.
    pub ports: Vec<HostPort>,
}
