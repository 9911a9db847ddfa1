//! Finds free addresses of a network.
//!
//! The search starts at a random address and takes the next free one. So a released address is
//! rarely reused while other nodes still forward to its previous owner. The search skips the fixed
//! addresses of all services, because such an address has no holder between two tasks.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_types::fault::TaskFault;
use swarm_types::spec::network::IpamConfig;
use swarm_types::spec::task::NetworkAttachmentConfig;
use swarm_types::{Network, NetworkId};

use crate::plan::builder::{Missing, PlanBuilder};

/// The addresses of one task or service on a network, IPv4 first. Those that it `had` stay, unless
/// the `attachment` in its spec asks for others.
///
/// # Errors
///
/// An address is unavailable. `Err(None)` is no fault: the addresses follow in the next round.
pub(super) fn take_all(
    builder: &mut PlanBuilder<'_>,
    network: &Network,
    attachment: Option<&NetworkAttachmentConfig>,
    had: &[IpNetwork],
) -> Result<Vec<IpNetwork>, Missing> {
    // The network gets its subnet in this plan. Waiting for that is no fault.
    if builder.given.networks.contains(&network.id) {
        return Err(None);
    }
    // The network is not allocated, as when the cluster's pools are exhausted.
    if network.vnis.is_empty() {
        return Err(Some(TaskFault::NoSubnet { network: name_of(network) }));
    }
    let asked_ipv4 = attachment.and_then(|config| config.address(IpAddr::is_ipv4));
    let ipv4 = match (kept_address(had, IpAddr::is_ipv4, asked_ipv4), asked_ipv4) {
        (Some(kept), _) => kept,
        (None, Some(IpAddr::V4(asked))) => take_requested(builder, network, asked)?,
        (None, _) => take(builder, network)?,
    };
    let asked_ipv6 = attachment.and_then(|config| config.address(IpAddr::is_ipv6));
    let ipv6 = match (kept_address(had, IpAddr::is_ipv6, asked_ipv6), asked_ipv6) {
        (Some(kept), _) => Some(kept),
        (None, Some(IpAddr::V6(asked))) => take_ipv6(builder, network, Some(asked))?,
        (None, _) => take_ipv6(builder, network, None)?,
    };
    Ok([ipv4].into_iter().chain(ipv6).collect())
}

/// The earlier address of one IP version; `None` if there was none, or if the spec has `asked` for another.
fn kept_address(
    had: &[IpNetwork],
    is_version: fn(&IpAddr) -> bool,
    asked: Option<IpAddr>,
) -> Option<IpNetwork> {
    let mut of_version = had.iter().copied().filter(|old| is_version(&old.ip()));
    match asked {
        Some(asked) => of_version.find(|old| old.ip() == asked),
        None => of_version.next(),
    }
}

/// Takes the IPv6 address that a spec asks for, or a free one. `None` on a network without IPv6.
fn take_ipv6(
    builder: &mut PlanBuilder<'_>,
    network: &Network,
    wanted: Option<Ipv6Addr>,
) -> Result<Option<IpNetwork>, TaskFault> {
    let id = network.id;
    let config = network.ipam.iter().find(|config| config.subnet.is_ipv6());
    if let Some(wanted) = wanted {
        let is_in_subnet = config.is_some_and(|config| config.subnet.contains(wanted.into()));
        if !is_in_subnet {
            return Err(outside(network, wanted.into()));
        }
    }
    let Some(config) = config else { return Ok(None) };
    // People choose low addresses, so the search starts far above them in a large subnet.
    let skipped = builder.between(1 << 16, 1 << 31);
    find_fixed(builder);
    let is_unused = |address: &Ipv6Addr| {
        let ip = IpAddr::V6(*address);
        !builder.given.addresses.contains(&(id, ip))
            && builder.view.address_holder(id, ip).is_none()
    };
    let address = match wanted {
        Some(wanted) if config.admits_ipv6(wanted) && is_unused(&wanted) => wanted,
        Some(wanted) => return Err(taken(network, wanted.into())),
        None => config
            .ipv6_candidates(skipped)
            .find(|it| is_unused(it) && !is_fixed(builder, id, (*it).into()))
            .ok_or_else(|| exhausted(network, [config]))?,
    };
    builder.given.addresses.insert((id, address.into()));
    Ok(IpNetwork::new(address.into(), config.subnet.prefix()).ok())
}

/// Takes a free IPv4 address of the network, with the prefix length of its subnet.
///
/// # Errors
///
/// The network has no address left.
pub(super) fn take(
    builder: &mut PlanBuilder<'_>,
    network: &Network,
) -> Result<IpNetwork, TaskFault> {
    for config in &network.ipam {
        // A network may have several subnets. The first IPv4 subnet with a free address is used.
        let IpNetwork::V4(subnet) = config.subnet else { continue };
        let Some(address) = free(builder, network.id, subnet, config) else { continue };
        builder.given.addresses.insert((network.id, IpAddr::V4(address)));
        if let Ok(address) = Ipv4Network::new(address, subnet.prefix()) {
            return Ok(IpNetwork::V4(address));
        }
    }
    Err(exhausted(network, &network.ipam))
}

/// Takes the address that a spec asks for.
///
/// # Errors
///
/// The address does not belong to the network, or is taken.
fn take_requested(
    builder: &mut PlanBuilder<'_>,
    network: &Network,
    wanted: Ipv4Addr,
) -> Result<IpNetwork, TaskFault> {
    let mut configs = network.ipam.iter().filter_map(|config| match config.subnet {
        IpNetwork::V4(subnet) if subnet.contains(wanted) => Some((subnet, config)),
        _ => None,
    });
    let Some((subnet, config)) = configs.next() else {
        return Err(outside(network, wanted.into()));
    };
    if !is_free(builder, network.id, subnet, config, wanted) {
        return Err(taken(network, wanted.into()));
    }
    builder.given.addresses.insert((network.id, IpAddr::V4(wanted)));
    let address = Ipv4Network::new(wanted, subnet.prefix());
    address.map(IpNetwork::V4).map_err(|_| outside(network, wanted.into()))
}

fn name_of(network: &Network) -> String {
    network.spec.annotations.name.clone()
}

fn exhausted<'n>(network: &Network, pools: impl IntoIterator<Item = &'n IpamConfig>) -> TaskFault {
    let subnets = pools.into_iter().map(|it| it.subnet.to_string()).collect();
    TaskFault::NoAddress { network: name_of(network), subnets }
}

fn outside(network: &Network, address: IpAddr) -> TaskFault {
    TaskFault::AddressOutsideSubnet { address: address.to_string(), network: name_of(network) }
}

fn taken(network: &Network, address: IpAddr) -> TaskFault {
    TaskFault::AddressTaken { address: address.to_string(), network: name_of(network) }
}

/// Finds a free address in the config's range, or in the whole subnet if it has none. The search starts at
/// a random address and wraps around.
fn free(
    builder: &mut PlanBuilder<'_>,
    network: NetworkId,
    subnet: Ipv4Network,
    config: &IpamConfig,
) -> Option<Ipv4Addr> {
    let range = match config.range {
        Some(IpNetwork::V4(range)) => range,
        _ => subnet,
    };
    let first = u32::from(range.network());
    let last = u32::from(range.broadcast());
    let start = builder.between(first, last);
    let mut candidates = (start..=last).chain(first..start).map(Ipv4Addr::from);
    find_fixed(builder);
    candidates.find(|address| {
        is_free(builder, network, subnet, config, *address)
            && !is_fixed(builder, network, (*address).into())
    })
}

/// Reads the fixed addresses of all services, once in each plan. A rollback needs those of previous specs.
fn find_fixed(builder: &mut PlanBuilder<'_>) {
    if builder.given.fixed.is_some() {
        return;
    }
    let mut fixed = BTreeSet::new();
    for service in builder.view.services() {
        if let Some(previous) = service.previous_spec() {
            fixed.extend(previous.task.fixed_addresses());
        }
        fixed.extend(service.spec.task.fixed_addresses());
    }
    builder.given.fixed = Some(fixed);
}

/// Whether the spec of a service asks for this address, among those that [`find_fixed`] has read.
fn is_fixed(builder: &PlanBuilder<'_>, network: NetworkId, address: IpAddr) -> bool {
    builder.given.fixed.as_ref().is_some_and(|it| it.contains(&(network, address)))
}

/// Whether an address of the subnet can be given out.
fn is_free(
    builder: &PlanBuilder<'_>,
    network: NetworkId,
    subnet: Ipv4Network,
    config: &IpamConfig,
    address: Ipv4Addr,
) -> bool {
    let ip = IpAddr::V4(address);
    // No host can have the first or the last address of a subnet.
    if address == subnet.network() || address == subnet.broadcast() {
        return false;
    }
    // The network keeps it for its gateway, or the user has reserved it.
    if config.gateway == Some(ip) || config.reserved.values().any(|reserved| *reserved == ip) {
        return false;
    }
    // This plan has already given it out.
    if builder.given.addresses.contains(&(network, ip)) {
        return false;
    }
    builder.view.address_holder(network, ip).is_none()
}
