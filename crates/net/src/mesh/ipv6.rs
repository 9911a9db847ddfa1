//! Settings of links and neighbours that clients with IPv6 need.
//!
//! IPv6 for published ports is off by default, because every host must then forward IPv6. A proxy in
//! front would avoid that, but would hide the client's address.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::{fs, io};

use swarm_types::defaults::IPV6_MTU;

use crate::cluster::ClusterNetwork;
use crate::netlink::neighbour::{self, Neighbour};
use crate::netlink::route::RouteSocket;
use crate::{apply, mac, sysctl};

/// Whether the kernel forwards IPv6 packets.
pub(crate) const FORWARD: &str = "net/ipv6/conf/all/forwarding";

fn setting(link: &str, name: &str) -> String {
    format!("net/ipv6/conf/{link}/{name}")
}

fn has(link: &str, name: &str, value: &str) -> bool {
    sysctl::read(&setting(link, name)).as_deref() == Some(value)
}

/// Whether this node takes clients with IPv6 over this ingress network.
pub(crate) fn is_on(network: &ClusterNetwork) -> bool {
    network.ipv6 && network.mtu >= IPV6_MTU && sysctl::read(FORWARD).is_some()
}

/// Switches IPv6 of a link in the calling thread's namespace on or off. Returns whether it is on.
pub(crate) fn switch(link: &str, on: bool) -> io::Result<bool> {
    let disabled = if on { "0" } else { "1" };
    if !has(link, "disable_ipv6", disabled) {
        // Skip the search for duplicate addresses, and let no task change routes by ICMPv6.
        for name in ["accept_dad", "accept_ra", "accept_redirects"] {
            sysctl::write(&setting(link, name), "0")?;
        }
        sysctl::write(&setting(link, "disable_ipv6"), disabled)?;
    }
    Ok(on && has(link, "disable_ipv6", "0"))
}

/// Whether IPv6 is switched off in the calling thread's namespace, as a task does by `--sysctl`.
pub(crate) fn is_switched_off() -> bool {
    has("all", "disable_ipv6", "1")
}

/// Makes the calling thread's namespace forward IPv6 packets.
///
/// That setting also makes each link act as a router. A router ignores the advertisements of other
/// routers, so a host would lose its default route. Therefore each link's own `forwarding` is set
/// back to 0, which does not stop forwarding.
pub(crate) fn forward() -> io::Result<()> {
    if sysctl::read(FORWARD).as_deref() != Some("0") {
        return Ok(());
    }
    let mut links = Vec::new();
    for entry in fs::read_dir("/proc/sys/net/ipv6/conf")? {
        links.extend(entry?.file_name().into_string());
    }
    links.retain(|link| link != "all" && has(link, "forwarding", "0"));
    let listening: Vec<_> = links.iter().filter(|link| has(link, "accept_ra", "1")).collect();
    let accept_advertisements = |value| {
        listening.iter().try_for_each(|link| sysctl::write(&setting(link, "accept_ra"), value))
    };
    // With 2, a link keeps its advertised routes while it is a router.
    accept_advertisements("2")?;
    sysctl::write(FORWARD, "1")?;
    links.iter().try_for_each(|link| sysctl::write(&setting(link, "forwarding"), "0"))?;
    accept_advertisements("1")
}

/// Gives a link to the ingress network a permanent neighbour for each address. Overlays answer only
/// ARP, and do not forward the multicast packets with which IPv6 finds neighbours.
pub(super) fn sync_neighbours(
    route: &mut RouteSocket,
    link: u32,
    addresses: impl Iterator<Item = Ipv4Addr>,
) -> io::Result<()> {
    let entry = |address| Neighbour { address, link, mac: mac::of(address) };
    let wanted: BTreeSet<_> = addresses.map(entry).collect();
    let found: BTreeSet<_> =
        neighbour::neighbours(route)?.into_iter().filter(|it| it.link == link).collect();
    for surplus in found.difference(&wanted) {
        apply::absent(route.send([neighbour::delete_neighbour(surplus)]))?;
    }
    wanted.difference(&found).try_for_each(|entry| route.send([neighbour::add_neighbour(entry)]))
}
