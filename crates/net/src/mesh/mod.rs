//! The routing mesh: every node answers on a published port, and the container sees the client's
//! address.
//!
//! The host distributes new connections to the tasks in turn. For a task on this node, the packet
//! goes over the gateway bridge, as with a port in host mode. For a task on another node, the
//! packet first goes to the node's ingress namespace. That namespace chooses the task and keeps the
//! client's address and the published port. In the task's namespace, rules record through which
//! node the connection came, translate the port, and send the replies back through the same node.
//!
//! `rules` has the tables for the host, the ingress namespace and the tasks. `ipvs` has the virtual
//! services that can replace the rules of the ingress namespace, and `balancer` chooses between the
//! two. `ingress` creates the namespace, and `task` the routes for replies.
//!
//! Clients with IPv6 always go through the ingress namespace, where nftables chooses the task. `ipv6` has the
//! settings that they need.

mod balancer;
mod choice;
mod ingress;
pub(crate) mod ipv6;
mod ipvs;
mod rules;
mod task;
mod task_side;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnetwork::Ipv4Network;
use swarm_types::fault::HostFault;
use swarm_types::spec::service::Protocol;

use crate::cluster::{ClusterNetwork, Endpoint};
use crate::lease::Lease;
use crate::mac;
use crate::netlink::nft::expr::Port;
use crate::netlink::route::Mac;

pub use balancer::Balancer;
pub(crate) use ingress::{move_datagrams, remove, sync, sync_host, update};
#[cfg(test)]
pub(crate) use rules::beside_ipvs;
pub(crate) use rules::sample;
pub(crate) use task::{concerns_task, sync_routes, table as task_table};
pub(crate) use task_side::{GatewayLink, TaskSide};

/// The host's address on its link to the ingress namespace.
const OUTER: Ipv4Addr = Ipv4Addr::new(192, 168, 247, 217);
/// The address of the ingress namespace on that link. It is private (RFC 1918), because common rules
/// in `DOCKER-USER` recognize containers by these ranges.
pub(crate) const INNER: Ipv4Addr = Ipv4Addr::new(192, 168, 247, 218);
/// Prefix length of these two addresses.
const PREFIX: u8 = 30;

/// Warns if an address of the host is in the subnet of that link. Every node routes it to its own link.
pub(crate) fn address_clash(address: Ipv4Addr) -> Option<HostFault> {
    let link = Ipv4Network::new(OUTER, PREFIX).ok().filter(|link| link.contains(address))?;
    let subnet = format!("{}/{PREFIX}", link.network());
    Some(HostFault::MeshOverlap { address: address.to_string(), subnet })
}

/// Upper half of all marks and routing tables of Swarm. The lower half is the number of a node.
const MARK: u32 = 0x5357_0000;

/// The host's gateway bridge.
#[derive(Clone, Copy)]
pub(crate) struct GatewayBridge<'a> {
    /// Name of the link.
    pub(crate) name: &'a str,
    /// Subnet of the containers behind it.
    pub(crate) subnet: Ipv4Network,
}

/// Desired state of this node's part of the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mesh {
    /// Address of this node on the ingress network.
    pub(crate) own: Ipv4Network,
    /// Data-path address of this node.
    node: Ipv4Addr,
    /// Every task behind each published port.
    ports: BTreeMap<Port, Vec<Backend>>,
    /// Ports that tasks of this node publish in host mode.
    host_ports: BTreeSet<Port>,
    balancer: Balancer,
    /// Whether clients with IPv6 are served, see [`ipv6::is_on`].
    pub(crate) ipv6: bool,
}

/// The facts about this host that determine its part of the mesh.
#[derive(Debug)]
pub(crate) struct HostSide<'a> {
    pub(crate) manager_port: u16,
    /// The leases of its tasks.
    pub(crate) leases: &'a BTreeMap<String, Lease>,
    pub(crate) balancer: Balancer,
    /// Whether connections to its own tasks use the ingress network too, instead of the gateway bridge.
    pub(crate) isolated: bool,
    /// See [`ipv6::is_on`].
    pub(crate) ipv6: bool,
}

/// A task behind a published port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Backend {
    /// Its address on the ingress network.
    address: Ipv4Addr,
    /// Its address on this host's gateway bridge, and its port. `None` for tasks on other nodes,
    /// and for tasks without a link to the bridge.
    local: Option<(Ipv4Addr, u16)>,
    /// Whether it gets new connections.
    serving: bool,
}

impl Mesh {
    /// `None` until this node has an address on the ingress network.
    ///
    /// The ports of VXLAN and of this node's manager are excluded. Managers refuse services that
    /// publish them, but a service may be older than that rule, or the manager's port may have
    /// changed.
    pub(crate) fn of(network: &ClusterNetwork, host: &HostSide<'_>) -> Option<Self> {
        let HostSide { manager_port, leases, balancer, isolated, ipv6 } = *host;
        let reserved = [
            (number(Protocol::Tcp), manager_port),
            (number(Protocol::Udp), network.data_path.port),
        ];
        let own = network.own_address?;
        let node = network.endpoints.get(&own)?.node_addr;
        let mut ports = BTreeMap::<Port, Vec<Backend>>::new();
        // IPVS ends the connections of a task that is missing here.
        for (address, endpoint) in network.endpoints.iter().filter(|(_, it)| !it.not_ready) {
            let lease = endpoint.task.as_ref().and_then(|task| leases.get(task));
            let gateway = if isolated { None } else { lease.and_then(|lease| lease.address) };
            for (port, target) in published(endpoint).filter(|(port, _)| !reserved.contains(port)) {
                let local = gateway.map(|gateway| (gateway, target));
                let backend = Backend { address: *address, local, serving: endpoint.serving };
                ports.entry(port).or_default().push(backend);
            }
        }
        let own = Ipv4Network::new(own, network.subnet.prefix()).ok()?;
        let host_ports = leases.values().flat_map(|lease| &lease.ports);
        let host_ports = host_ports.map(|port| (number(port.protocol), port.published)).collect();
        Some(Self { own, node, ports, host_ports, balancer, ipv6 })
    }

    /// The tasks that get new connections, by published port. Ports without such a task are
    /// missing.
    fn serving(&self) -> BTreeMap<Port, Vec<Backend>> {
        let serving = |tasks: &[Backend]| -> Vec<Backend> {
            tasks.iter().filter(|task| task.serving).copied().collect()
        };
        let ports = self.ports.iter().map(|(port, tasks)| (*port, serving(tasks)));
        ports.filter(|(_, tasks)| !tasks.is_empty()).collect()
    }

    /// The tasks to which the ingress namespace sends connections. This node's own tasks are only
    /// used while no other task serves, because the host may still send connections there for a
    /// moment.
    fn behind_ingress(&self) -> BTreeMap<Port, Vec<Backend>> {
        let tasks = |tasks: &Vec<Backend>| -> Vec<Backend> {
            let has_others = tasks.iter().any(|task| task.serving && task.local.is_none());
            let serves = |task: &Backend| task.serving && !(has_others && task.local.is_some());
            tasks.iter().map(|task| Backend { serving: serves(task), ..*task }).collect()
        };
        self.ports.iter().map(|(port, all)| (*port, tasks(all))).collect()
    }
}

/// The published ports of an endpoint, each with the port of the container.
fn published(endpoint: &Endpoint) -> impl Iterator<Item = (Port, u16)> {
    endpoint.ports.iter().map(|port| ((number(port.protocol), port.published), port.target))
}

pub(crate) fn number(protocol: Protocol) -> u8 {
    let number = match protocol {
        Protocol::Tcp => libc::IPPROTO_TCP,
        Protocol::Udp => libc::IPPROTO_UDP,
        Protocol::Sctp => libc::IPPROTO_SCTP,
    };
    number.to_le_bytes()[0]
}

/// Hardware address, number and address of each node on the ingress network. The number is the
/// position of the address in the subnet. It must fit into 16 bits like the kernel's conntrack
/// zones, so managers refuse an ingress network larger than a /16.
fn nodes(network: &ClusterNetwork) -> Vec<(Mac, u32, Ipv4Addr)> {
    let first = network.subnet.network().to_bits();
    let nodes = network.endpoints.iter().filter(|(_, endpoint)| endpoint.task.is_none());
    nodes.map(|(ip, _)| (mac::of(*ip), ip.to_bits().wrapping_sub(first), *ip)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_four_addresses_of_the_link_clash() {
        let clashes = |last: u8| address_clash(Ipv4Addr::new(192, 168, 247, last)).is_some();

        assert_eq!([215, 216, 219, 220].map(clashes), [false, true, true, false]);
    }

    #[test]
    fn only_a_change_of_a_udp_port_costs_a_walk_of_conntrack() {
        let walks = |port: Port, local| {
            let task = Backend { address: Ipv4Addr::new(10, 255, 0, 1), local, serving: true };
            let mut mesh = Mesh {
                own: Ipv4Network::from(Ipv4Addr::new(10, 255, 0, 3)),
                node: Ipv4Addr::new(192, 0, 2, 1),
                ports: [((6, 80), vec![task]), ((17, 53), vec![task])].into(),
                host_ports: BTreeSet::new(),
                balancer: Balancer::Nftables,
                ipv6: true,
            };
            let bridge = GatewayBridge { name: "swarm0", subnet: mesh.own };
            let chains = |mesh: &Mesh| rules::host(mesh, bridge).chains;
            let before = chains(&mesh);
            mesh.ports.insert(port, vec![task]);
            let changed = chains(&mesh).into_iter().filter(|it| !before.contains(it));
            let changed = Vec::from_iter(changed.map(|it| it.name));
            rules::leads_datagrams(&changed, &mesh, bridge)
        };

        for local in [None, Some((Ipv4Addr::new(172, 29, 0, 2), 80))] {
            assert!(!walks((6, 8080), local));
            assert!(walks((17, 8080), local));
        }
    }

    #[test]
    fn the_ingress_namespace_always_leads_to_a_task_that_serves() {
        let one = Backend { address: Ipv4Addr::new(10, 255, 0, 1), local: None, serving: true };
        let local = Some((Ipv4Addr::new(172, 29, 0, 2), 80));
        let own = Backend { address: Ipv4Addr::new(10, 255, 0, 2), local, serving: true };
        let leaving = |task| Backend { serving: false, ..task };
        let behind = |tasks: [Backend; 2]| {
            let mesh = Mesh {
                own: Ipv4Network::from(Ipv4Addr::new(10, 255, 0, 3)),
                node: Ipv4Addr::new(192, 0, 2, 1),
                ports: [((6, 8080), tasks.to_vec())].into(),
                host_ports: BTreeSet::new(),
                balancer: Balancer::Nftables,
                ipv6: false,
            };
            mesh.behind_ingress()[&(6, 8080)].clone()
        };

        assert_eq!(behind([one, own]), [one, leaving(own)]);
        assert_eq!(behind([leaving(one), own]), [leaving(one), own]);
        assert_eq!(behind([one, leaving(own)]), [one, leaving(own)]);
    }
}
