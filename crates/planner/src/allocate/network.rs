//! Subnet, gateway, VXLAN identifier, MTU and encryption of a network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_state::Snapshot;
use swarm_types::defaults::{INGRESS_SIZE, IPV6_MTU};
use swarm_types::object::host_facts::MIN_UNDERLAY_MTU;
use swarm_types::object::node::NodeState;
use swarm_types::spec::network::{ENCRYPTED, IpamConfig, MTU, NetworkSpec, largest_mtu};
use swarm_types::{Change, Cluster, Expect, Expected, Network, ObjectId, Reason};

use crate::plan::builder::PlanBuilder;

/// MTU of the underlay, if no node has reported one.
const DEFAULT_MTU: u32 = 1500;

/// Allocates for a network without a VXLAN identifier, and applies the cluster's encryption setting.
///
/// If the pools are exhausted, the network does not change, and the status of its tasks says so. It
/// is planned again when a network is removed.
pub(crate) fn network(builder: &mut PlanBuilder<'_>, network: &Network) {
    let Some(cluster) = builder.view.cluster().cloned() else { return };
    // The network is allocated, but the cluster's encryption setting may have changed since.
    if !network.vnis.is_empty() {
        if network.is_encrypted() != should_encrypt(builder.view, &network.spec) {
            set(builder, network, network.ipam.clone(), network.vnis.clone());
        }
        return;
    }
    let Some(mut ipam) = subnets(builder, &cluster, network) else { return };
    // IPv6 subnets don't come from the cluster's pools.
    ipam.extend(network.spec.ipv6_subnet(network.id));
    let Some(vni) = free_vni(builder, &cluster) else { return };
    builder.given.networks.insert(network.id);
    set(builder, network, ipam, vec![vni]);
}

/// Stores these subnets and identifiers in the network, with the MTU and encryption that it should have.
fn set(builder: &mut PlanBuilder<'_>, network: &Network, ipam: Vec<IpamConfig>, vnis: Vec<u32>) {
    let mut driver_options =
        BTreeMap::from([(MTU.to_owned(), mtu(builder.view, network).to_string())]);
    if should_encrypt(builder.view, &network.spec) {
        driver_options.insert(ENCRYPTED.to_owned(), String::new());
    }
    let about = ObjectId::Network(network.id);
    let unchanged = Expect { object: about, what: Expected::Version(network.meta.version) };
    let change = Change::SetNetwork { network: network.id, ipam, vnis, driver_options };
    builder.decide(Reason::Allocated, about, vec![unchanged], vec![change]);
}

/// Whether the network's option or the cluster's setting asks for encryption. A macvlan network has
/// no overlay to encrypt.
pub(crate) fn should_encrypt(view: &Snapshot, spec: &NetworkSpec) -> bool {
    let encrypts_all = view.cluster().is_some_and(|it| it.spec.encrypt_networks == Some(true));
    spec.asks_for_encryption() || (encrypts_all && !spec.is_macvlan())
}

/// The network's current MTU, or the user's, or else the default. Only the cluster's encryption setting
/// changes an MTU. It never grows, because running tasks would drop the larger packets of new ones.
fn mtu(view: &Snapshot, network: &Network) -> u32 {
    let spec = &network.spec;
    let largest_fitting = default_mtu(view, spec);
    let option = network.driver_options.get(MTU).or(spec.driver.options.get(MTU));
    let Some(current) = option.and_then(|text| text.parse::<u32>().ok()) else {
        return largest_fitting;
    };
    let is_encrypted_by_cluster = should_encrypt(view, spec) && !spec.asks_for_encryption();
    if !is_encrypted_by_cluster {
        return current;
    }
    // Encryption needs room in each packet.
    let lowered = current.min(largest_fitting);
    // Below the minimum of IPv6, tasks would lose their addresses.
    if current >= IPV6_MTU {
        return lowered.max(IPV6_MTU);
    }
    lowered
}

/// The IPv4 subnets in the spec, or else one from the cluster's pools. `None` if the pools are
/// exhausted.
fn subnets(
    builder: &mut PlanBuilder<'_>,
    cluster: &Cluster,
    network: &Network,
) -> Option<Vec<IpamConfig>> {
    let mut requested = network.spec.subnets().to_vec();
    requested.retain(|config| config.subnet.is_ipv4());
    if !requested.is_empty() {
        return Some(requested.into_iter().map(with_gateway).collect());
    }
    let subnet = free_subnet(builder, cluster, &network.spec)?;
    builder.given.subnets.push(subnet);
    let config = IpamConfig {
        subnet: IpNetwork::V4(subnet),
        range: None,
        gateway: None,
        reserved: BTreeMap::new(),
    };
    Some(vec![with_gateway(config)])
}

/// The first free subnet in the cluster's pools, if possible one that no host uses.
fn free_subnet(
    builder: &PlanBuilder<'_>,
    cluster: &Cluster,
    spec: &NetworkSpec,
) -> Option<Ipv4Network> {
    // The ingress network is at most a /16, because the routing mesh identifies nodes by 16 bits of
    // their address.
    let prefix = if spec.ingress { cluster.subnet_size.max(16) } else { cluster.subnet_size };
    let pools = cluster.ipv4_pools();
    // The ingress network needs an address for each node, and the proxy's network one for each
    // routed task. So a larger subnet is tried first, in the pools that have room for several.
    let large_candidates = pools
        .iter()
        .filter(|pool| spec.is_implicit() && pool.prefix() < INGRESS_SIZE)
        .flat_map(|pool| cut(*pool, prefix.min(INGRESS_SIZE)));
    let usual_candidates = pools.iter().flat_map(|pool| cut(*pool, prefix));

    let taken = taken_subnets(builder);
    let used_by_hosts = subnets_of_hosts(builder, &pools);
    let mut first_free = None;
    for subnet in large_candidates.chain(usual_candidates) {
        if taken.overlaps(subnet) {
            continue;
        }
        if !used_by_hosts.overlaps(subnet) {
            return Some(subnet);
        }
        first_free = first_free.or(Some(subnet));
    }
    // Every free subnet overlaps one that some host uses. Take one anyway, or a few nodes could prevent
    // all new networks.
    first_free
}

/// Subnets in use, for checks in O(log n). They are sorted by their first address, and each entry also holds
/// the highest address seen so far.
struct Subnets(Vec<(Ipv4Addr, Ipv4Addr)>);

impl Subnets {
    /// Whether any of the subnets shares an address with this one.
    fn overlaps(&self, subnet: Ipv4Network) -> bool {
        // Only subnets that start before the end of this one can overlap it. One of them does if their
        // highest address reaches its start.
        let count = self.0.partition_point(|(first, _)| *first <= subnet.broadcast());
        self.0[..count].last().is_some_and(|(_, highest)| *highest >= subnet.network())
    }
}

impl FromIterator<Ipv4Network> for Subnets {
    fn from_iter<I: IntoIterator<Item = Ipv4Network>>(subnets: I) -> Self {
        let mut all: Vec<_> =
            subnets.into_iter().map(|it| (it.network(), it.broadcast())).collect();
        all.sort_unstable();
        // Replace each subnet's last address with the highest one so far.
        let mut highest = Ipv4Addr::UNSPECIFIED;
        for (_, last) in &mut all {
            highest = highest.max(*last);
            *last = highest;
        }
        Self(all)
    }
}

/// Subnets of all networks, including those that are only requested, and the addresses of nodes. A
/// network that contains a node's address would cut that node off.
fn taken_subnets(builder: &PlanBuilder<'_>) -> Subnets {
    let mut taken = builder.given.subnets.clone();
    for network in builder.view.networks() {
        for config in network.ipam.iter().chain(network.spec.subnets()) {
            if let IpNetwork::V4(subnet) = config.subnet {
                taken.push(subnet);
            }
        }
    }
    for node in builder.view.nodes() {
        for address in [node.status.addr.parse().ok(), node.description.data_path_addr] {
            if let Some(IpAddr::V4(address)) = address {
                taken.push(Ipv4Network::from(address));
            }
        }
    }
    Subnets::from_iter(taken)
}

/// Subnets that hosts use. From a network that overlaps one of them, tasks could not reach other
/// hosts there.
fn subnets_of_hosts(builder: &PlanBuilder<'_>, pools: &[Ipv4Network]) -> Subnets {
    let nodes = builder.view.nodes();
    nodes.flat_map(|node| node.description.host.subnets_beside(pools).avoided).collect()
}

/// All subnets of that prefix length in a pool, in order.
fn cut(pool: Ipv4Network, prefix: u8) -> impl Iterator<Item = Ipv4Network> {
    // A subnet is no larger than its pool, and a /30 is the smallest with a gateway and one more host.
    let prefix = prefix.clamp(pool.prefix(), 30);
    let first = u32::from(pool.network());
    let count = 1_u64 << (prefix - pool.prefix());
    (0..count).filter_map(move |index| {
        let offset = u32::try_from(index << (32 - prefix)).ok()?;
        Ipv4Network::new(first.checked_add(offset)?.into(), prefix).ok()
    })
}

/// Sets the gateway to the first address, unless the user has chosen another.
fn with_gateway(config: IpamConfig) -> IpamConfig {
    let first = match config.subnet {
        IpNetwork::V4(subnet) => IpAddr::V4((u32::from(subnet.network()) + 1).into()),
        IpNetwork::V6(subnet) => IpAddr::V6((u128::from(subnet.network()) + 1).into()),
    };
    IpamConfig { gateway: Some(config.gateway.unwrap_or(first)), ..config }
}

/// Takes the lowest unused VXLAN identifier, starting at the cluster's base. Identifiers have 24 bits.
fn free_vni(builder: &mut PlanBuilder<'_>, cluster: &Cluster) -> Option<u32> {
    let taken: BTreeSet<u32> =
        builder.view.networks().flat_map(|network| network.vnis.iter().copied()).collect();
    let mut candidates = cluster.vni_base..1 << 24;
    let vni = candidates.find(|vni| !taken.contains(vni) && !builder.given.vnis.contains(vni))?;
    builder.given.vnis.insert(vni);
    Some(vni)
}

/// The largest MTU that all nodes support. The ingress network is created while there is only one
/// node, so it gets at most the default MTU, which later nodes will support.
#[must_use]
pub fn default_mtu(view: &Snapshot, spec: &NetworkSpec) -> u32 {
    let nodes = view.nodes().filter(|node| node.status.state != NodeState::Down);
    let reported = nodes.map(|node| node.description.underlay_mtu);
    // A node reports 0 if it doesn't know its MTU. Values below the minimum of IPv6 are ignored too.
    let lowest = reported.filter(|mtu| *mtu >= MIN_UNDERLAY_MTU).min().unwrap_or(DEFAULT_MTU);
    let underlay = if spec.ingress { lowest.min(DEFAULT_MTU) } else { lowest };
    largest_mtu(underlay, should_encrypt(view, spec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subnets_overlap_if_any_of_them_does() {
        let subnet = |text: &str| text.parse::<Ipv4Network>().unwrap();
        let used = ["10.0.9.0/24", "10.0.0.0/22", "10.0.1.7/32", "10.0.6.9/32"].map(subnet);
        let all = Subnets::from_iter(used);

        for new in [21, 23, 24].into_iter().flat_map(|size| cut(subnet("10.0.0.0/19"), size)) {
            assert_eq!(all.overlaps(new), used.iter().any(|it| it.overlaps(new)), "{new}");
        }
    }
}
