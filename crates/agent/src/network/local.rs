//! The networks that exist only on this node, as `docker network create` makes them.
//!
//! Each network has a record on the disk. The addresses of containers are only in the files of the
//! resolver, because a reboot ends both.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ipnetwork::{IpNetwork, Ipv4Network, Ipv6Network};
use swarm_net::{ClusterNetwork, DataPath, Endpoint, FIRST_LOCAL, MacAddress, Macvlan, NetError};
use swarm_proto::v1;
use swarm_types::lookup::{self, Match};
use swarm_types::object::task::NetworkAttachment;
use swarm_types::spec::network::{
    FIXED_BRIDGE_OPTIONS, HOST_BINDING, IpamConfig, MTU, NetworkSpec,
};
use swarm_types::{ClusterTime, IdSource, Meta, Network, NetworkId, TaskId, Timestamp};

use super::addresses::{
    check_ipv6, check_subnet, choose_subnet, free_address, free_ipv6_address, ipv4, is_mac_taken,
};
use super::join::mac_of;
use super::model::ClusterNetworks;
use crate::record_files::RecordFiles;

/// Driver of these networks, as Docker names it.
const DRIVER: &str = "bridge";
/// MTU of a network without that option.
const DEFAULT_MTU: u32 = 1500;

/// Why a local network is not created, removed or joined. Most texts are Docker's: scripts search for
/// them.
#[derive(Debug, thiserror::Error)]
pub enum LocalNetworkError {
    /// There is no such network.
    #[error("network {0} not found")]
    Missing(String),
    /// Another network of the node has the name.
    #[error("network with name {0} already exists")]
    NameTaken(String),
    /// The spec has a value that no local network can have.
    #[error("{field}: {why}")]
    Spec {
        /// The field.
        field: &'static str,
        /// The reason.
        why: String,
    },
    /// The gateway or the range is not part of the subnet.
    #[error(
        "invalid network config:\ninvalid {what}: parent subnet {subnet} doesn't contain this address"
    )]
    Outside {
        /// The setting and its value.
        what: String,
        /// The subnet.
        subnet: IpNetwork,
    },
    /// The subnet is in use.
    #[error("Pool overlaps with other one on this address space: {0} is in use")]
    Overlap(IpNetwork),
    /// All subnets for such networks are in use.
    #[error("no subnet is free for the network: name one with --subnet")]
    NoSubnet,
    /// A container that runs is on the network.
    #[error(
        "error while removing network: network {0} id {1} has active endpoints: stop or disconnect \
         its containers first"
    )]
    InUse(String, NetworkId),
    /// Another container has the address, or no container can have it.
    #[error("Address already in use: network {network} has no free address {address}")]
    Address {
        /// Name of the network.
        network: String,
        /// The address that the container asks for.
        address: String,
    },
    /// The network has no free address.
    #[error("no available IPv{1} addresses on network {0}: create it again with a larger --subnet")]
    Full(String, u8),
    /// Another container has the hardware address, or no link can have it.
    #[error("{0}")]
    Mac(String),
    /// The record cannot be written or removed.
    #[error("write the record of the network")]
    Record(#[source] io::Error),
}

/// The local networks of a node.
pub(super) struct LocalNetworks {
    records: RecordFiles<v1::Network>,
    all: Mutex<BTreeMap<NetworkId, LocalNetwork>>,
}

/// A network, and the containers that run on it.
struct LocalNetwork {
    network: Network,
    endpoints: BTreeMap<Ipv4Addr, Endpoint>,
}

impl LocalNetworks {
    /// Reads the networks in `dir`. `known` are the networks in the files of the resolver.
    pub(super) fn open(dir: &Path, known: &ClusterNetworks) -> io::Result<Self> {
        let records = RecordFiles::open(dir)?;
        let mut all = BTreeMap::new();
        for record in records.all()? {
            match Network::try_from(record) {
                Ok(network) => {
                    let known = known.get(network.id.as_str());
                    let endpoints = known.map(|it| it.endpoints.clone()).unwrap_or_default();
                    all.insert(network.id, LocalNetwork { network, endpoints });
                }
                Err(error) => tracing::error!(%error, "cannot read the record of a network"),
            }
        }
        Ok(Self { records, all: Mutex::new(all) })
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<NetworkId, LocalNetwork>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn list(&self) -> Vec<Network> {
        self.all().values().map(|it| it.network.clone()).collect()
    }

    /// The network with that name, id or unique start of an id, and how the text has matched it.
    pub(super) fn find(&self, wanted: &str) -> Option<(Network, Match)> {
        let all = self.all();
        let matches = |it: &&Network| Match::of(wanted, it.id.as_str(), name(it) == wanted);
        let found = lookup::find(all.values().map(|it| &it.network), matches);
        found.ok().map(|(network, how)| (network.clone(), how))
    }

    /// Creates a network. `used` are subnets of the host and of other networks.
    pub(super) fn create(
        &self,
        mut spec: NetworkSpec,
        used: &[Ipv4Network],
    ) -> Result<Network, LocalNetworkError> {
        check(&spec)?;
        if spec.driver.name.is_empty() {
            DRIVER.clone_into(&mut spec.driver.name);
        }
        let mut all = self.all();
        let wanted = &spec.annotations.name;
        if all.values().any(|it| name(&it.network) == wanted) {
            return Err(LocalNetworkError::NameTaken(wanted.clone()));
        }
        let subnets: Vec<Ipv4Network> = all.values().filter_map(|it| subnet(&it.network)).collect();
        let ipam = choose_subnet(&spec, &[&subnets[..], used].concat())?;
        let id = IdSource::system().draw();
        let ipv6 = spec.ipv6_subnet(id);
        let mut others = all.values().flat_map(|it| &it.network.ipam);
        if let Some(own) = ipv6.as_ref().filter(|own| others.any(|it| it.overlaps(own))) {
            return Err(LocalNetworkError::Overlap(own.subnet));
        }
        let taken = |vni: &u32| all.values().any(|it| it.network.vnis.contains(vni));
        let vni = (FIRST_LOCAL..).find(|vni| !taken(vni)).unwrap_or(FIRST_LOCAL);
        let now = ClusterTime::from_wall(Timestamp::now());
        // All links of a network need the same MTU, so the network keeps its initial MTU.
        let is_default = !spec.is_macvlan() && !spec.driver.options.contains_key(MTU);
        let mtu = is_default.then(swarm_net::small_uplink_mtu).flatten();
        let network = Network {
            id,
            meta: Meta { created_at: now, updated_at: now, ..Meta::default() },
            spec,
            ipam: [ipam].into_iter().chain(ipv6).collect(),
            vnis: vec![vni],
            driver_options: mtu.map(|mtu| (MTU.to_owned(), mtu.to_string())).into_iter().collect(),
        };
        let retained = self.records.keep(network.id.as_str(), &(&network).into());
        retained.map_err(LocalNetworkError::Record)?;
        let endpoints = BTreeMap::new();
        all.insert(network.id, LocalNetwork { network: network.clone(), endpoints });
        Ok(network)
    }

    pub(super) fn remove(&self, id: NetworkId) -> Result<(), LocalNetworkError> {
        let mut all = self.all();
        let found = all.get(&id).ok_or_else(|| LocalNetworkError::Missing(id.to_string()))?;
        if !found.endpoints.is_empty() {
            return Err(LocalNetworkError::InUse(name(&found.network).to_owned(), id));
        }
        self.records.remove(id.as_str()).map_err(LocalNetworkError::Record)?;
        all.remove(&id);
        Ok(())
    }

    /// Assigns a container an address, or returns its existing address. `names` resolve to that
    /// address. A container gets an address in `reserved` only by asking for it.
    pub(super) fn join(
        &self,
        id: NetworkId,
        container: TaskId,
        wanted: &v1::ContainerNetwork,
        names: Vec<String>,
        reserved: &[IpAddr],
    ) -> Result<NetworkAttachment, LocalNetworkError> {
        let mut all = self.all();
        let missing = || LocalNetworkError::Missing(wanted.network.clone());
        let LocalNetwork { network, endpoints } = all.get_mut(&id).ok_or_else(missing)?;
        let refused = || match (name(network).to_owned(), wanted.address.clone()) {
            (network, address) if address.is_empty() => LocalNetworkError::Full(network, 4),
            (network, address) => LocalNetworkError::Address { network, address },
        };
        let fixed = match wanted.address.as_str() {
            "" => None,
            address => Some(address.parse::<Ipv4Addr>().map_err(|_| refused())?),
        };
        let is_own = |endpoint: &Endpoint| endpoint.task.as_deref() == Some(container.as_str());
        let own = endpoints.iter().find(|(_, endpoint)| is_own(endpoint)).map(|(own, _)| *own);
        let own = own.filter(|own| fixed.is_none_or(|fixed| fixed == *own));
        let config = network.ipam.first().ok_or_else(refused)?;
        let mut others = endpoints.clone();
        others.retain(|_, endpoint| !is_own(endpoint));
        let address = own.or_else(|| free_address(config, fixed, &others, reserved));
        let address = address.ok_or_else(refused)?;
        let mac = mac_of(wanted).map_err(|error| LocalNetworkError::Mac(error.to_string()))?;
        let used = mac.unwrap_or(MacAddress::of(address));
        if is_mac_taken(config, &others, used) {
            return Err(LocalNetworkError::Mac(NetError::MacTaken(used).to_string()));
        }
        let had = endpoints.values().find(|it| is_own(it)).and_then(|it| it.ipv6);
        let ipv6 = ipv6_address(network, &wanted.ipv6_address, had, &others, reserved)?;
        *endpoints = others;
        let endpoint = Endpoint {
            node_addr: Ipv4Addr::UNSPECIFIED,
            other_node_addrs: Vec::new(),
            ipv6: ipv6.map(|it| it.ip()),
            mac,
            task: Some(container.to_string()),
            service: None,
            names,
            serving: true,
            running: true,
            awaits_health: false,
            not_ready: false,
            speaks_tls: false,
            stack: String::new(),
            ports: Vec::new(),
        };
        endpoints.insert(address, endpoint);
        let address = IpNetwork::new(address.into(), config.subnet.prefix());
        let mut addresses = vec![address.map_err(|_| refused())?];
        addresses.extend(ipv6.map(IpNetwork::V6));
        Ok(NetworkAttachment { network: id, addresses, aliases: wanted.aliases.clone() })
    }

    /// Releases the addresses of a container on all networks but `retained`. Returns whether it had any.
    pub(super) fn leave(&self, container: TaskId, retained: &[NetworkAttachment]) -> bool {
        self.release(|id, endpoint| {
            endpoint.task.as_deref() == Some(container.as_str())
                && retained.iter().all(|it| it.network != id)
        })
    }

    /// Releases the addresses of all containers but `running`.
    pub(super) fn keep_only(&self, running: &[TaskId]) {
        self.release(|_, endpoint| {
            running.iter().all(|id| endpoint.task.as_deref() != Some(id.as_str()))
        });
    }

    fn release(&self, is_over: impl Fn(NetworkId, &Endpoint) -> bool) -> bool {
        let mut any = false;
        for (id, network) in self.all().iter_mut() {
            network.endpoints.retain(|_, endpoint| {
                let ends = is_over(*id, endpoint);
                any |= ends;
                !ends
            });
        }
        any
    }

    /// The networks that containers are on, as the kernel and the resolver need them.
    pub(super) fn used(&self) -> ClusterNetworks {
        let all = self.all();
        let used = all.values().filter(|it| !it.endpoints.is_empty());
        used.filter_map(|it| Some((it.network.id.to_string(), Arc::new(for_kernel(it)?)))).collect()
    }
}

fn name(network: &Network) -> &str {
    &network.spec.annotations.name
}

fn subnet(network: &Network) -> Option<Ipv4Network> {
    network.ipam.iter().find_map(ipv4)
}

/// The IPv6 address of a container: the one that it asks for, the one that it `had`, or a free one.
fn ipv6_address(
    network: &Network,
    wanted: &str,
    had: Option<Ipv6Addr>,
    others: &BTreeMap<Ipv4Addr, Endpoint>,
    reserved: &[IpAddr],
) -> Result<Option<Ipv6Network>, LocalNetworkError> {
    let refused = || match (name(network).to_owned(), wanted.to_owned()) {
        (network, address) if address.is_empty() => LocalNetworkError::Full(network, 6),
        (network, address) => LocalNetworkError::Address { network, address },
    };
    let Some(config) = network.ipam.iter().find(|it| it.subnet.is_ipv6()) else {
        return if wanted.is_empty() { Ok(None) } else { Err(refused()) };
    };
    let fixed = match wanted {
        "" => had,
        address => Some(address.parse::<Ipv6Addr>().map_err(|_| refused())?),
    };
    let address = free_ipv6_address(config, fixed, others, reserved).ok_or_else(refused)?;
    Ok(Ipv6Network::new(address, config.subnet.prefix()).ok())
}

fn for_kernel(local: &LocalNetwork) -> Option<ClusterNetwork> {
    let network = &local.network;
    let subnet = subnet(network)?;
    let gateway = match network.ipam.first()?.gateway {
        Some(IpAddr::V4(gateway)) => gateway,
        _ => subnet.nth(1)?,
    };
    let mtu = network.spec.driver.options.get(MTU).or(network.driver_options.get(MTU));
    let mtu = mtu.and_then(|mtu| mtu.parse().ok());
    Some(ClusterNetwork {
        id: network.id.to_string(),
        name: name(network).to_owned(),
        vni: *network.vnis.first()?,
        subnet,
        gateway,
        mtu: mtu.unwrap_or(DEFAULT_MTU),
        internal: network.spec.internal,
        macvlan: Macvlan::of(&network.spec),
        encrypted: false,
        ingress: false,
        ipv6: false,
        ipv6_gateway: network.ipam.iter().find_map(IpamConfig::ipv6_gateway),
        data_path: DataPath::default(),
        own_address: None,
        endpoints: local.endpoints.clone(),
        services: BTreeMap::new(),
    })
}

/// Refuses settings that local networks do not support.
fn check(spec: &NetworkSpec) -> Result<(), LocalNetworkError> {
    let refused = |field, why: &str| Err(LocalNetworkError::Spec { field, why: why.to_owned() });
    let name = &spec.annotations.name;
    let is_plain =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-' | b' ');
    let begins = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    if !begins || name.len() > 128 || !name.bytes().all(is_plain) {
        return refused(
            "Name",
            "use 1 to 128 of a-z, A-Z, 0-9, _, ., - and space, first a letter or digit",
        );
    }
    if let Some(macvlan) = Macvlan::of(spec) {
        swarm_types::spec::macvlan::check(spec).or_else(|why| refused("Driver", &why))?;
        let found = swarm_net::check_parent(name, &macvlan.parent);
        found.or_else(|why| refused("Options", &why.to_string()))?;
    } else if !matches!(spec.driver.name.as_str(), "" | DRIVER) {
        return refused("Driver", "networks of one node have the driver bridge or macvlan");
    }
    if spec.ingress || spec.config_from.is_some() {
        return refused("Ingress", "only networks of the cluster have this option");
    }
    let options = &spec.driver.options;
    let other = |(key, only): &&(&str, &str)| options.get(*key).is_some_and(|value| value != only);
    if options.get(HOST_BINDING).is_some_and(|it| it.parse::<Ipv4Addr>().is_err()) {
        return refused("Options", &format!("{HOST_BINDING} must be an IPv4 address"));
    }
    if let Some((key, only)) = FIXED_BRIDGE_OPTIONS.iter().find(other) {
        return refused("Options", &format!("{key} can only be {only}"));
    }
    if options
        .get(MTU)
        .is_some_and(|mtu| !mtu.parse::<u32>().is_ok_and(|mtu| (68..=65_535).contains(&mtu)))
    {
        return refused("Options", &format!("{MTU} must be a number from 68 to 65535"));
    }
    if spec.has_several_subnets() {
        return refused("IPAM.Config", "a network may have at most one IPv4 and one IPv6 subnet");
    }
    check_ipv6(spec)?;
    spec.subnets().iter().try_for_each(check_subnet)
}

#[cfg(test)]
mod tests;
