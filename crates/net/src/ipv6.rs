//! Networks with IPv6.
//!
//! A link on such a network has an IPv6 address beside its IPv4 address. Overlays do not forward the
//! multicast packets with which IPv6 finds neighbours. So each link gets a permanent neighbour for
//! every other one, and no task can take over the address of another.
//!
//! A task on such a network that is not internal also has IPv6 on the gateway bridge, with the default
//! route. So has a task with a port at an IPv6 address.
//! Its address there is the [`counterpart`] of its IPv4 address. `gateway` has the host's side
//! of that, and `rules` its table.

mod gateway;
mod rules;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::{fs, io};

use ipnetwork::{Ipv4Network, Ipv6Network};
use swarm_types::defaults::IPV6_MTU;

pub(crate) use self::gateway::remove;
use crate::attach::AttachRequest;
use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::lease::Lease;
use crate::mesh::ipv6::{FORWARD, is_switched_off, switch};
use crate::netlink::ipv6::{BITS, counterpart};
use crate::netlink::ipv6_link;
use crate::netlink::route::{self, Mac, RouteSocket};
use crate::{apply, mac, names, sysctl};

/// Hardware addresses by IPv6 address.
type Neighbours = BTreeMap<Ipv6Addr, Mac>;

/// Checks that this host can have a network with IPv6, whose smallest link has `mtu` bytes.
///
/// # Errors
///
/// [`NetError::NoIpv6`] with the name `network`.
pub fn check_ipv6(network: &str, mtu: u32) -> Result<(), NetError> {
    let why = if sysctl::read(FORWARD).is_none() {
        "the kernel of this host has none: create the network without IPv6"
    } else if is_switched_off() {
        "this host has switched it off: set net.ipv6.conf.all.disable_ipv6 to 0, or create the \
         network without IPv6"
    } else if mtu < IPV6_MTU {
        "IPv6 needs an MTU of at least 1280 on all networks of a container"
    } else {
        return Ok(());
    };
    Err(NetError::NoIpv6 { network: network.to_owned(), why })
}

/// The IPv6 addresses of this host with their prefix lengths, except those on its local networks.
#[must_use]
pub fn ipv6_subnets() -> Vec<Ipv6Network> {
    // Each line has address, index, prefix length, scope, flags and the name of the link.
    let parse = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [address, _, prefix, _, _, link] = words[..] else { return None };
        if names::is_local_link(link) {
            return None;
        }
        let address = Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?);
        Ipv6Network::new(address, u8::from_str_radix(prefix, 16).ok()?).ok()
    };
    let all = fs::read_to_string("/proc/thread-self/net/if_inet6").unwrap_or_default();
    all.lines().filter_map(parse).collect()
}

/// Refuses a request whose IPv6 cannot work. The calling thread is in the host's namespace.
pub(crate) fn check(
    request: &AttachRequest,
    networks: &[Arc<ClusterNetwork>],
) -> Result<(), NetError> {
    if let Some(network) = networks.iter().find(|it| it.ipv6_gateway.is_some()) {
        check_ipv6(&network.name, networks.iter().map(|it| it.mtu).min().unwrap_or_default())?;
    }
    let is_off = || sysctl::read(FORWARD).is_none() || is_switched_off();
    let has_ipv6_port = request.ports.iter().any(|port| !port.takes_ipv4());
    if has_ipv6_port && is_off() {
        return Err(NetError::Unsupported(
            "a port on an IPv6 address of a host without IPv6: leave out the address",
        ));
    }
    // The link to the gateway bridge takes the smallest MTU of the networks.
    if has_ipv6_port && networks.iter().any(|it| it.mtu < IPV6_MTU) {
        return Err(NetError::Unsupported(
            "a port on an IPv6 address for a container on a network with an MTU below 1280: leave \
             out the address",
        ));
    }
    Ok(())
}

/// Whether one of the networks gives its tasks outbound IPv6 access.
pub(crate) fn lead_out(networks: &[Arc<ClusterNetwork>]) -> bool {
    networks.iter().any(|network| network.ipv6_gateway.is_some() && !network.internal)
}

/// Whether a task on these networks has IPv6 on the gateway bridge. One that must not reach other nodes
/// has none, because their IPv6 addresses are unknown.
pub(crate) fn is_routed(lease: &Lease, networks: &[Arc<ClusterNetwork>]) -> bool {
    lease.address.is_some()
        && !lease.is_outbound_only
        && (lead_out(networks) || lease.has_ipv6_port())
}

/// The IPv6 address of a link on the gateway bridge, whose subnet is that of `gateway`.
fn on_bridge(address: Ipv4Addr, gateway: Ipv4Network) -> Ipv6Network {
    let address = counterpart(address);
    Ipv6Network::new(address, BITS + gateway.prefix()).unwrap_or(address.into())
}

/// All links of a network but the one with the IPv4 address `own`.
fn neighbours(network: &ClusterNetwork, own: Ipv4Addr) -> Neighbours {
    let tasks = network.endpoints.iter().filter_map(|(address, it)| Some((it.ipv6?, *address)));
    let host = if network.is_local() { network.ipv6_gateway } else { None };
    let all = tasks.chain(host.map(|gateway| (gateway.ip(), network.gateway)));
    let others = all.filter(|(_, address)| *address != own);
    others.map(|(ipv6, address)| (ipv6, network.mac(address).0)).collect()
}

/// Gives a link of the calling thread's namespace an address and exactly these permanent neighbours.
/// Returns the index of the link; `None` if it does not exist or cannot have IPv6.
fn sync_link(
    route: &mut RouteSocket,
    name: &str,
    address: Ipv6Network,
    wanted: &Neighbours,
) -> io::Result<Option<u32>> {
    let Some(link) = route::link(route, name)?.map(|link| link.index) else { return Ok(None) };
    if !switch(name, true)? {
        return Ok(None);
    }
    if !ipv6_link::addresses(route, link)?.contains(&address) {
        route.send([ipv6_link::add_address(link, address)])?;
    }
    let found = ipv6_link::neighbours(route, link)?;
    for (ip, mac) in wanted.iter().filter(|(ip, mac)| found.get(*ip) != Some(*mac)) {
        route.send([ipv6_link::add_neighbour(link, *ip, *mac)])?;
    }
    for ip in found.keys().filter(|ip| !wanted.contains_key(*ip)) {
        apply::absent(route.send([ipv6_link::delete_neighbour(link, *ip)]))?;
    }
    Ok(Some(link))
}

/// Corrects IPv6 in the namespace of a task, which is the calling thread's. `networks` are those of
/// its lease, and `gateway` is the address of the gateway bridge.
pub(crate) fn sync_task(
    host: &RouteSocket,
    id: &str,
    lease: &Lease,
    networks: &[Arc<ClusterNetwork>],
    gateway: Ipv4Network,
) -> io::Result<()> {
    let has_ipv6 = lease.has_ipv6_port() || networks.iter().any(|it| it.ipv6_gateway.is_some());
    if !has_ipv6 || is_switched_off() {
        return Ok(());
    }
    let route = &mut host.again()?;
    for (place, (network, own)) in networks.iter().zip(&lease.networks).enumerate() {
        // Managers may have given the address to another task.
        let endpoint = network.endpoints.get(&own.address);
        let endpoint = endpoint.filter(|it| it.task.as_deref() == Some(id));
        let address = endpoint.and_then(|it| it.ipv6).zip(network.ipv6_gateway);
        let Some((address, subnet)) = address else { continue };
        let address = Ipv6Network::new(address, subnet.prefix()).map_err(io::Error::other)?;
        sync_link(route, &lease.link(place), address, &neighbours(network, own.address))?;
    }
    let Some(own) = lease.address else { return Ok(()) };
    if !is_routed(lease, networks) {
        return Ok(());
    }
    let name = lease.link(networks.len());
    let router = gateway.ip();
    let bridge = Neighbours::from([(counterpart(router), mac::of(router))]);
    let Some(link) = route::link(route, &name)?.map(|link| link.index) else { return Ok(()) };
    // The route is set once, before the neighbour. A VPN client may replace or remove it later.
    if ipv6_link::neighbours(route, link)? != bridge
        && sync_link(route, &name, on_bridge(own, gateway), &Neighbours::new())?.is_some()
    {
        route.for_ipv6()?.send([route::default_route(link, router)])?;
    }
    sync_link(route, &name, on_bridge(own, gateway), &bridge).map(drop)
}

/// Corrects IPv6 of the host's link to a local network.
pub(crate) fn sync_local_link(
    host: &mut RouteSocket,
    name: &str,
    network: &ClusterNetwork,
) -> io::Result<()> {
    let own = match network.ipv6_gateway {
        Some(own) if !is_switched_off() => own,
        _ => return switch(name, false).map(drop),
    };
    let Some(link) = sync_link(host, name, own, &neighbours(network, network.gateway))? else {
        return Ok(());
    };
    // A network that was removed may have had the same link.
    let mut others = ipv6_link::addresses(host, link)?.into_iter().filter(|it| *it != own);
    others.try_for_each(|other| host.send([ipv6_link::delete_address(link, other)]))
}
