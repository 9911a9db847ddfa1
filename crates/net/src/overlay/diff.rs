//! Computes the necessary changes of an overlay, in order. Pure.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::observe::Entries;
use super::{BRIDGE, Overlay, VXLAN};
use crate::names;
use crate::netlink::neighbour::{Forwarding, Neighbour};
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::netlink::route::{Link, Mac};

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    CreateBridge,
    BridgeUp,
    DeleteVxlan,
    CreateVxlan,
    VxlanMtu,
    /// Adds a link to the bridge.
    Enslave(String),
    /// Disables learning on a port and brings it up.
    Guard(String),
    Forward(Forwarding),
    Unforward(Forwarding),
    AddNeighbour(Neighbour),
    DeleteNeighbour(Neighbour),
}

/// The bridge, the VXLAN device and the ports.
pub(super) fn links(overlay: &Overlay<'_>, seen: &[Link]) -> Vec<Op> {
    let find = |name: &str| seen.iter().find(|link| link.name == name);
    let mut ops = Vec::new();
    let bridge = find(BRIDGE).map_or(0, |bridge| bridge.index);
    match find(BRIDGE) {
        None => ops.push(Op::CreateBridge),
        Some(link) if !link.up => ops.push(Op::BridgeUp),
        Some(_) => {}
    }
    let vxlan = find(VXLAN);
    let fits = vxlan.filter(|link| link.vxlan == overlay.vxlan);
    if vxlan.is_some() && fits.is_none() {
        ops.push(Op::DeleteVxlan);
    }
    match fits {
        None if overlay.vxlan.is_some() => ops.push(Op::CreateVxlan),
        Some(link) if link.mtu != overlay.network.mtu => ops.push(Op::VxlanMtu),
        _ => {}
    }
    let fresh = Link { name: VXLAN.to_owned(), ..Link::default() };
    let device = overlay.vxlan.map(|_| fits.unwrap_or(&fresh));
    let ports = seen.iter().filter(|link| names::is_link(&link.name));
    for link in device.into_iter().chain(ports) {
        let enslaved = bridge != 0 && link.master == bridge;
        if !enslaved {
            ops.push(Op::Enslave(link.name.clone()));
        }
        let open = link.open && link.name != VXLAN;
        if !enslaved || !link.guarded || open || !link.up {
            ops.push(Op::Guard(link.name.clone()));
        }
    }
    ops
}

/// The forwarding entries and neighbours. New entries come first, so that a moved address is
/// reachable without a gap.
pub(super) fn entries(overlay: &Overlay<'_>, seen: &Entries) -> Vec<Op> {
    let (forwardings, neighbours) = wanted(overlay, &seen.links);
    let old: BTreeSet<_> = seen.forwardings.iter().copied().collect();
    let new = forwardings.difference(&old).copied().map(Op::Forward);
    let known: BTreeSet<_> = seen.neighbours.iter().copied().collect();
    let found = neighbours.difference(&known).copied().map(Op::AddNeighbour);
    let surplus = old.difference(&forwardings).copied().map(Op::Unforward);
    let addresses: BTreeSet<_> = neighbours.iter().map(|new| new.address).collect();
    let moved = |old: &&Neighbour| !addresses.contains(&old.address);
    let lost = known.difference(&neighbours).filter(moved).copied().map(Op::DeleteNeighbour);
    new.chain(found).chain(surplus).chain(lost).collect()
}

/// The entries that change on a node whose kernel has those of `before`. `links` are the bridge and
/// the VXLAN device. The links of this node's tasks must be the same in both.
pub(super) fn entries_since(
    overlay: &Overlay<'_>,
    before: &Overlay<'_>,
    links: Vec<Link>,
) -> Vec<Op> {
    let (forwardings, neighbours) = wanted(before, &links);
    let forwardings = Vec::from_iter(forwardings);
    let neighbours = Vec::from_iter(neighbours);
    entries(overlay, &Entries { links, forwardings, neighbours })
}

fn wanted(overlay: &Overlay<'_>, links: &[Link]) -> (BTreeSet<Forwarding>, BTreeSet<Neighbour>) {
    let index = |name: &str| links.iter().find(|link| link.name == name).map(|link| link.index);
    let mut forwardings = BTreeSet::new();
    let mut neighbours = BTreeSet::new();
    let Some(bridge) = index(BRIDGE) else { return (forwardings, neighbours) };
    let here = overlay.ports.iter().filter_map(|(ip, link)| Some((*ip, index(link)?, None)));
    let device = overlay.vxlan.zip(index(VXLAN));
    let away = overlay.network.endpoints.iter().filter_map(|(ip, endpoint)| {
        let (vxlan, link) = device?;
        let is_away = !overlay.ports.contains_key(ip) && endpoint.node_addr != vxlan.local;
        is_away.then_some((*ip, link, Some(endpoint.node_addr)))
    });
    for (address, link, remote) in here.chain(away) {
        let mac = overlay.network.mac(address).0;
        forwardings.insert(Forwarding { mac, link, remote: None });
        forwardings.extend(remote.map(|_| Forwarding { mac, link, remote }));
        neighbours.insert(Neighbour { address, link: bridge, mac });
    }
    (forwardings, neighbours)
}

/// Rules of an overlay. Drops ARP between tasks: the bridge answers all requests, so an ARP packet
/// from a task can only be forged. Also limits the segment size of TCP connections, whose first
/// packets all pass here.
///
/// With `proxies`, only frames from and to these links pass. A task can forge its IP address, and a
/// proxy could forward a packet that has its hardware address. So both addresses must match.
pub(crate) fn rules(segment: Option<u16>, proxies: Option<Vec<(Mac, Ipv4Addr)>>) -> Table {
    const TCP: u8 = 6;
    let mut rules = vec![Rule(vec![Expr::Arp, Expr::Drop])];
    rules.extend(segment.map(|size| Rule(vec![Expr::LimitSegments(size)])));
    if let Some(proxies) = proxies {
        if !proxies.is_empty() {
            rules.push(Rule(vec![Expr::FramesFrom(proxies.clone()), Expr::Accept]));
            // With its private address, a task would pass for an allowed client or a trusted proxy.
            let listeners =
                Expr::AtPort(swarm_types::proxy::TARGET_PORTS.map(|it| (TCP, it)).into());
            rules.push(Rule(vec![Expr::FramesTo(proxies.clone()), listeners, Expr::Drop]));
            rules.push(Rule(vec![Expr::FramesTo(proxies), Expr::Accept]));
        }
        rules.push(Rule(vec![Expr::Drop]));
    }
    let chain = RuleChain::base("forward", "filter", Hook::Forward, 0, rules);
    Table { family: Family::Bridge, name: names::TABLE, chains: vec![chain] }
}

#[cfg(test)]
#[path = "diff_tests.rs"]
mod tests;
