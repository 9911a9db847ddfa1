//! Networks between the nodes of a cluster, as this node knows them.
//!
//! The agent passes them to [`crate::Net::apply_networks`] and writes them to files, which `swarm
//! dns` reads. An endpoint is reachable as long as it is listed. It gets new connections only while
//! [`Endpoint::serving`] is true.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};
use serde::{Deserialize, Serialize};
use swarm_types::defaults;
use swarm_types::spec::macvlan;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::Protocol;

use crate::mac::MacAddress;

/// First [`ClusterNetwork::vni`] of local networks. VXLAN identifiers have 24 bits.
pub const FIRST_LOCAL: u32 = 1 << 24;

/// One cluster network, or a local network, which exists only on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterNetwork {
    /// Id of the network; [`NetworkAttachment::network`] refers to it.
    pub id: String,
    /// Its name. In DNS it follows the name of a service or container: `NAME.NETWORK`.
    pub name: String,
    /// VXLAN network identifier, or a number from [`FIRST_LOCAL`] on for a local network. It must be
    /// unique on a host.
    pub vni: u32,
    /// Addresses of the network.
    pub subnet: Ipv4Network,
    /// Reserved in the subnet; no container has it. On a local network the host has it.
    pub gateway: Ipv4Addr,
    /// Largest packet of a container, in bytes: the MTU of the underlay minus the headers of VXLAN
    /// and encryption.
    pub mtu: u32,
    /// Whether its tasks can only reach each other, and no host outside the cluster.
    pub internal: bool,
    /// Whether packets between nodes are encrypted.
    pub encrypted: bool,
    /// Set if containers are directly on a link of the host. The network has no overlay then, and
    /// [`ClusterNetwork::gateway`] is a router on that link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub macvlan: Option<Macvlan>,
    /// Whether it is the network of the routing mesh. A cluster has at most one.
    pub ingress: bool,
    /// Whether published ports take clients with IPv6. Only the ingress network can have this.
    pub ipv6: bool,
    /// [`ClusterNetwork::gateway`] for IPv6, with the prefix length of the subnet. `None` if containers
    /// have no IPv6 addresses on this network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6_gateway: Option<Ipv6Network>,
    /// Address and port of this node for packets to other nodes.
    pub data_path: DataPath,
    /// Address of this node on the ingress network. `None` on other networks, and until the
    /// managers allocate it.
    pub own_address: Option<Ipv4Addr>,
    /// All reachable links, by their IPv4 address. Every link has one.
    pub endpoints: BTreeMap<Ipv4Addr, Endpoint>,
    /// Services attached to the network, by id.
    pub services: BTreeMap<String, NetworkService>,
}

impl ClusterNetwork {
    /// Whether the network exists only on this node. Such a network has no VXLAN device.
    #[must_use]
    pub const fn is_local(&self) -> bool {
        self.vni >= FIRST_LOCAL
    }

    /// Whether it is the network between the proxy and the routed tasks.
    #[must_use]
    pub fn is_proxy(&self) -> bool {
        !self.is_local() && swarm_types::proxy::is_name(&self.name)
    }

    /// Whether it only brings the requests of clients to tasks. Such a network has no names, and does
    /// not decide whether a task reaches other hosts.
    #[must_use]
    pub fn is_implicit(&self) -> bool {
        self.ingress || self.is_proxy()
    }

    /// The tasks of the proxy, on its network. The proxy is the only service whose spec names it.
    pub fn proxies(&self) -> impl Iterator<Item = (&Ipv4Addr, &Endpoint)> {
        let is_proxy = |service: &String| self.services.contains_key(service);
        self.endpoints.iter().filter(move |(_, it)| it.service.as_ref().is_some_and(is_proxy))
    }

    /// The endpoints to which the virtual addresses lead from `task`, by service.
    ///
    /// These are the serving tasks. Without one, they are the running tasks that await their health. A
    /// task that awaits its health reaches only itself, so that another task cannot pass its check.
    pub(crate) fn backends(&self, task: &str) -> BTreeMap<&str, Vec<(Ipv4Addr, &Endpoint)>> {
        let rank = |it: &Endpoint| {
            if it.awaits_health && it.task.as_deref() == Some(task) {
                Some(0)
            } else if it.serving {
                Some(1)
            } else if it.awaits_health && it.running {
                Some(2)
            } else {
                None
            }
        };
        let mut best = BTreeMap::<&str, (u8, Vec<_>)>::new();
        for (address, endpoint) in &self.endpoints {
            let Some((service, rank)) = endpoint.service.as_deref().zip(rank(endpoint)) else {
                continue;
            };
            let found = best.entry(service).or_insert((rank, Vec::new()));
            if rank < found.0 {
                *found = (rank, Vec::new());
            }
            if rank == found.0 {
                found.1.push((*address, endpoint));
            }
        }
        best.into_iter().map(|(service, (_, endpoints))| (service, endpoints)).collect()
    }

    /// Whether the two networks are equal apart from their endpoints and services.
    pub(crate) fn has_settings_of(&self, other: &Self) -> bool {
        self.settings() == other.settings()
    }

    fn settings(&self) -> Self {
        Self {
            id: self.id.clone(),
            name: self.name.clone(),
            macvlan: self.macvlan.clone(),
            endpoints: BTreeMap::new(),
            services: BTreeMap::new(),
            ..*self
        }
    }

    /// Number of endpoints on other nodes. `node` is the data-path address of this one.
    #[must_use]
    pub fn remote_endpoints(&self, node: Ipv4Addr) -> usize {
        self.endpoints.values().filter(|it| !self.is_local() && it.node_addr != node).count()
    }

    /// The hardware address that belongs to an address of the network.
    #[must_use]
    pub fn mac(&self, address: Ipv4Addr) -> MacAddress {
        let chosen = self.endpoints.get(&address).and_then(|endpoint| endpoint.mac);
        chosen.unwrap_or(MacAddress::of(address))
    }
}

/// The settings of a network with the driver `macvlan`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Macvlan {
    /// Name of the host's link.
    pub parent: String,
    /// `bridge`, `private` or `vepa`; empty means `bridge`.
    pub mode: String,
}

impl Macvlan {
    /// `None` for a network with another driver.
    #[must_use]
    pub fn of(spec: &NetworkSpec) -> Option<Self> {
        let option = |key: &str| spec.driver.options.get(key).cloned().unwrap_or_default();
        spec.is_macvlan()
            .then(|| Self { parent: option(macvlan::PARENT), mode: option(macvlan::MODE) })
    }
}

/// Address and port of a node for the VXLAN packets between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataPath {
    /// Source address. If unspecified, the kernel uses the address of the link that leads to the
    /// receiver.
    pub addr: Ipv4Addr,
    /// UDP port, the same on every node of a cluster.
    pub port: u16,
}

impl Default for DataPath {
    fn default() -> Self {
        Self { addr: Ipv4Addr::UNSPECIFIED, port: defaults::DATA_PATH_PORT }
    }
}

/// One address of a cluster network.
///
/// It is listed from the assignment of its task until the end of the task is confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Data-path address of its node.
    pub node_addr: Ipv4Addr,
    /// For a node's own endpoint: its advertised and public addresses, if they differ from `node_addr`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_node_addrs: Vec<Ipv4Addr>,
    /// The IPv6 address of the same link, on a network with IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    /// Its task; `None` for a node's own address on the ingress network.
    pub task: Option<String>,
    /// The service of the task.
    pub service: Option<String>,
    /// Names that resolve only to this address: the container's name and its host name.
    pub names: Vec<String>,
    /// Whether new connections to the service's name, its virtual address or a published port may
    /// reach this task.
    pub serving: bool,
    /// Whether the container runs, healthy or not. Its own names and `tasks.SERVICE` resolve to it then:
    /// programs that form a cluster must find each other before they are healthy.
    pub running: bool,
    /// Whether the task follows Compose's rule for health checks, and is starting or unhealthy. Also true
    /// until a task has passed its port probe. See [`ClusterNetwork::backends`].
    pub awaits_health: bool,
    /// Whether the task fails its readiness check. It does not serve then, and the connections that reached
    /// it through its service are closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_ready: bool,
    /// The stack of the task; empty without one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stack: String,
    /// Ports that the routing mesh publishes for this task. On the proxy's network, the port that gets
    /// the requests. Empty on other networks.
    /// During an update, tasks of one service can have different ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<MeshPort>,
    /// On the proxy's network, whether that port speaks TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub speaks_tls: bool,
    /// The hardware address that a user chose, only on local networks. `None` means 02:42 and the
    /// four bytes of the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<MacAddress>,
}

impl Endpoint {
    /// All addresses of the link. `key` is its IPv4 address.
    pub(crate) fn addresses(&self, key: Ipv4Addr) -> Vec<IpAddr> {
        [IpAddr::V4(key)].into_iter().chain(self.ipv6.map(IpAddr::V6)).collect()
    }
}

/// One service on a cluster network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkService {
    /// Its name.
    pub name: String,
    /// Virtual address for all serving tasks; `None` in mode `dnsrr`.
    pub virtual_ip: Option<Ipv4Addr>,
    /// The same for IPv6, on a network with IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_ipv6: Option<Ipv6Addr>,
    /// Additional names of the service.
    pub aliases: Vec<String>,
    /// The stack whose tasks resolve the aliases; empty if all tasks do.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stack: String,
}

impl NetworkService {
    /// Its virtual addresses of both IP versions.
    pub(crate) fn virtual_ips(&self) -> Vec<IpAddr> {
        let ipv6 = self.virtual_ipv6.map(IpAddr::V6);
        self.virtual_ip.map(IpAddr::V4).into_iter().chain(ipv6).collect()
    }
}

/// One port published on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MeshPort {
    /// Protocol of both ports.
    #[serde(with = "protocol")]
    pub protocol: Protocol,
    /// Port the tasks listen on.
    pub target: u16,
    /// Port of every node.
    pub published: u16,
}

/// One cluster network of one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    /// Id of the network.
    pub network: String,
    /// The task's address in its subnet.
    pub address: Ipv4Addr,
}

/// Stores a protocol as the word that the API shows.
mod protocol {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use swarm_types::spec::service::Protocol;

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "the form that serde calls")]
    pub(super) fn serialize<S: Serializer>(
        protocol: &Protocol,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(protocol.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Protocol, D::Error> {
        let word = String::deserialize(from)?;
        let all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let found = all.into_iter().find(|one| one.as_str() == word);
        found.ok_or_else(|| D::Error::custom(format_args!("unknown protocol {word:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_survives_its_file() {
        let endpoint = Endpoint {
            node_addr: Ipv4Addr::new(192, 0, 2, 1),
            other_node_addrs: Vec::new(),
            ipv6: None,
            mac: None,
            task: Some("t".to_owned()),
            service: Some("s".to_owned()),
            names: vec!["web.1.t".to_owned()],
            serving: true,
            running: true,
            awaits_health: false,
            not_ready: false,
            speaks_tls: false,
            stack: "shop".to_owned(),
            ports: vec![MeshPort { protocol: Protocol::Udp, target: 53, published: 5353 }],
        };
        let service = NetworkService {
            name: "web".to_owned(),
            virtual_ip: Some(Ipv4Addr::new(10, 0, 1, 2)),
            virtual_ipv6: None,
            aliases: vec!["www".to_owned()],
            stack: "shop".to_owned(),
        };
        let network = ClusterNetwork {
            id: "n".to_owned(),
            name: "back".to_owned(),
            vni: 70_000,
            subnet: "10.0.1.0/24".parse().unwrap(),
            gateway: Ipv4Addr::new(10, 0, 1, 1),
            mtu: 1450,
            internal: false,
            encrypted: true,
            ingress: false,
            ipv6: false,
            ipv6_gateway: None,
            macvlan: None,
            data_path: DataPath { addr: Ipv4Addr::new(198, 51, 100, 1), port: 7789 },
            own_address: None,
            endpoints: BTreeMap::from([(Ipv4Addr::new(10, 0, 1, 3), endpoint)]),
            services: BTreeMap::from([("s".to_owned(), service)]),
        };

        let text = serde_json::to_string(&network).unwrap();

        assert_eq!(serde_json::from_str::<ClusterNetwork>(&text).unwrap(), network);
        assert!(text.contains(r#""protocol":"udp""#), "{text}");
    }
}
