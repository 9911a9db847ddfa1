//! Chooses the subnets of local networks and the addresses of their containers. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_net::{Endpoint, MacAddress};
use swarm_types::spec::network::{IpamConfig, MTU, NetworkSpec};

use super::local::LocalNetworkError;

/// Size of the subnets that are chosen.
const LOCAL_SUBNET_SIZE: u8 = 20;

/// The subnet of the spec, or the next free one, with a gateway.
pub(super) fn choose_subnet(
    spec: &NetworkSpec,
    used: &[Ipv4Network],
) -> Result<IpamConfig, LocalNetworkError> {
    let is_free = |subnet: &Ipv4Network| used.iter().all(|used| !used.overlaps(*subnet));
    let wanted = spec.subnets().iter().find(|it| it.subnet.is_ipv4());
    let subnet = match wanted.and_then(ipv4) {
        Some(subnet) if is_free(&subnet) => subnet,
        Some(subnet) => return Err(LocalNetworkError::Overlap(subnet.into())),
        None => pool().find(is_free).ok_or(LocalNetworkError::NoSubnet)?,
    };
    let first = subnet.nth(1).map(IpAddr::V4);
    let config = wanted.cloned().unwrap_or(IpamConfig {
        subnet: subnet.into(),
        range: None,
        gateway: None,
        reserved: BTreeMap::new(),
    });
    let network = Ipv4Network::new(subnet.network(), subnet.prefix()).unwrap_or(subnet);
    Ok(IpamConfig { subnet: network.into(), gateway: config.gateway.or(first), ..config })
}

/// Refuses a gateway or a range outside of the subnet. The host takes the gateway's address.
pub(super) fn check_subnet(config: &IpamConfig) -> Result<(), LocalNetworkError> {
    let subnet = config.subnet;
    let is_host = |ip| subnet.contains(ip) && ![subnet.network(), subnet.broadcast()].contains(&ip);
    let is_part =
        |range: &IpNetwork| subnet.contains(range.ip()) && range.prefix() >= subnet.prefix();
    let gateway = config.gateway.filter(|ip| !is_host(*ip)).map(|ip| format!("gateway {ip}"));
    let range = config.range.filter(|it| !is_part(it)).map(|it| format!("ip-range {it}"));
    gateway.or(range).map_or(Ok(()), |what| Err(LocalNetworkError::Outside { what, subnet }))
}

/// Refuses IPv6 that cannot work on this host.
pub(super) fn check_ipv6(spec: &NetworkSpec) -> Result<(), LocalNetworkError> {
    if let Some(config) = spec.subnets().iter().find(|it| it.is_unusable_ipv6()) {
        let why = format!("{} is too small, or has addresses of a special use", config.subnet);
        return Err(LocalNetworkError::Spec { field: "IPAM.Config", why });
    }
    if !spec.ipv6 {
        // As in Docker, an IPv6 subnet is unused then. Compose files switch IPv6 by a variable.
        return Ok(());
    }
    // The host takes the gateway's address and a route. It would lose its own network.
    for config in spec.subnets() {
        let IpNetwork::V6(subnet) = config.subnet else { continue };
        if swarm_net::ipv6_subnets().iter().any(|used| used.overlaps(subnet)) {
            return Err(LocalNetworkError::Overlap(config.subnet));
        }
    }
    let mtu = spec.driver.options.get(MTU).and_then(|mtu| mtu.parse().ok());
    let checked = swarm_net::check_ipv6(&spec.annotations.name, mtu.unwrap_or(u32::MAX));
    checked.map_err(|error| LocalNetworkError::Spec { field: "EnableIPv6", why: error.to_string() })
}

/// The subnets to choose from: the private ones that Docker uses, in smaller parts.
fn pool() -> impl Iterator<Item = Ipv4Network> {
    let all = |from: [u8; 4], to: [u8; 4]| {
        let step = 1_usize << (32 - LOCAL_SUBNET_SIZE);
        (Ipv4Addr::from(from).to_bits()..=Ipv4Addr::from(to).to_bits()).step_by(step)
    };
    let starts = all([172, 18, 0, 0], [172, 31, 255, 255])
        .chain(all([192, 168, 0, 0], [192, 168, 255, 255]));
    starts.filter_map(|start| Ipv4Network::new(Ipv4Addr::from_bits(start), LOCAL_SUBNET_SIZE).ok())
}

/// Returns `fixed` if it is given, otherwise the first free address that is not in `reserved`.
pub(super) fn free_address(
    config: &IpamConfig,
    fixed: Option<Ipv4Addr>,
    taken: &BTreeMap<Ipv4Addr, Endpoint>,
    reserved: &[IpAddr],
) -> Option<Ipv4Addr> {
    let subnet = ipv4(config)?;
    let range = match config.range {
        Some(IpNetwork::V4(range)) => range,
        _ => subnet,
    };
    let is_free = |address: &Ipv4Addr| {
        subnet.contains(*address)
            && !taken.contains_key(address)
            && ![subnet.network(), subnet.broadcast()].contains(address)
            && config.gateway != Some(IpAddr::V4(*address))
    };
    let is_reserved = |address: Ipv4Addr| {
        reserved.contains(&IpAddr::V4(address))
            || config.reserved.values().any(|it| *it == IpAddr::V4(address))
            || taken.values().any(|it| it.mac == Some(MacAddress::of(address)))
    };
    match fixed {
        // A container may ask for a reserved address.
        Some(fixed) => is_free(&fixed).then_some(fixed),
        None => range.iter().find(|address| is_free(address) && !is_reserved(*address)),
    }
}

/// [`free_address`] for IPv6.
pub(super) fn free_ipv6_address(
    config: &IpamConfig,
    fixed: Option<Ipv6Addr>,
    taken: &BTreeMap<Ipv4Addr, Endpoint>,
    reserved: &[IpAddr],
) -> Option<Ipv6Addr> {
    let is_free = |address: Ipv6Addr| taken.values().all(|it| it.ipv6 != Some(address));
    match fixed {
        Some(fixed) => (config.admits_ipv6(fixed) && is_free(fixed)).then_some(fixed),
        None => {
            config.ipv6_candidates(0).find(|it| is_free(*it) && !reserved.contains(&(*it).into()))
        }
    }
}

/// Whether the host or another container has the hardware address on a network.
pub(super) fn is_mac_taken(
    config: &IpamConfig,
    taken: &BTreeMap<Ipv4Addr, Endpoint>,
    mac: MacAddress,
) -> bool {
    let of_gateway = mac.address().is_some_and(|it| config.gateway == Some(IpAddr::V4(it)));
    of_gateway || taken.iter().any(|(ip, it)| it.mac.unwrap_or(MacAddress::of(*ip)) == mac)
}

pub(super) fn ipv4(config: &IpamConfig) -> Option<Ipv4Network> {
    match config.subnet {
        IpNetwork::V4(subnet) => Some(subnet),
        IpNetwork::V6(_) => None,
    }
}
