//! Compares the state of the kernel with the desired state, and returns the necessary steps in
//! order.
//!
//! All decisions are here. The functions are pure: they use no kernel call, clock or file. Equal
//! input gives equal steps, and after these steps a comparison returns none. The daemon may die
//! after any step; the next comparison then returns the remaining ones.

mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnetwork::Ipv4Network;
use swarm_types::defaults::IPV6_MTU;
use swarm_types::spec::service::Protocol;

pub(crate) use self::tables::guests;
use self::tables::{added, tables};
use crate::lease::Lease;
use crate::names::{self, link as link_of};
use crate::netlink::neighbour::{Forwarding, Neighbour};
use crate::netlink::nft::{Chain, Element, Family, Map, Rule};
use crate::netlink::route::{Link, Mac};
use crate::observe::{ObservedHost, Task};
use crate::sysctl::LINK_DEFAULTS;
use crate::{mac, ruleset};

/// One step. Steps inside a task's namespace follow [`Op::MakeNetns`], or an observation of the
/// namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    CreateBridge(Mac),
    BridgeUp,
    AddBridgeAddress(Ipv4Network),
    DeleteBridgeAddress(Ipv4Network),
    /// Sets a sysctl in the namespace of the calling thread.
    Set(String, &'static str),
    Enslave(String),
    Isolate(String),
    /// Adds permanent entries that bind an address of the gateway bridge to this port.
    Pin(String, Ipv4Addr, Mac),
    /// Removes the entries that [`Op::Pin`] added.
    Unpin(Ipv4Addr),
    DeleteLink(String),
    /// Cuts a port off without taking it down: the bridge drops frames without a forwarding entry.
    Retire(String, Mac),
    /// Changes of nftables that take effect all together or not at all.
    Tables(Vec<Change>),
    MakeNetns,
    LoopbackUp,
    /// Hardware address of the end in the namespace, and the MTU.
    CreatePair(Mac, Option<u32>),
    AddAddress(Ipv4Network),
    DeleteAddress(Ipv4Network),
    LinkUp,
    DefaultRoute(Ipv4Addr),
    /// Limits the size of packets to the gateway's subnet and through the gateway.
    RouteMtu(Ipv4Network, u32),
    /// Waits until the bridge forwards frames of this port, so that no first packet is lost.
    AwaitPort(String),
    /// Removes the conntrack entries whose replies come from this address.
    Forget(Ipv4Addr),
    RemoveNetns,
}

impl Op {
    /// The task's port that this step repairs.
    pub(crate) fn port(&self) -> Option<&str> {
        match self {
            Self::Enslave(link) | Self::Isolate(link) | Self::Pin(link, ..) => Some(link),
            _ => None,
        }
    }
}

/// One change of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    AddTable,
    DeleteTable,
    AddMap(Map<'static>),
    AddChain(Chain),
    ClearChain(&'static str),
    AddRule(&'static str, Rule),
    /// Elements of one map.
    AddElements(Vec<Element>),
    DeleteElement(Vec<u8>),
    /// Adds a rule of Swarm to the chain `FORWARD` of `iptables` or `ip6tables`: before the rule
    /// with that handle, or at the end.
    Admit(Family, Rule, Option<u64>),
    /// Removes a rule from that chain.
    Withdraw(Family, u64),
}

/// Wanted state of the objects that all tasks share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DesiredHost<'a> {
    pub(crate) bridge: &'a str,
    pub(crate) subnet: Ipv4Network,
    pub(crate) gateway: Ipv4Network,
    pub(crate) leases: &'a BTreeMap<String, Lease>,
}

pub(crate) const FORWARD: &str = "net/ipv4/ip_forward";
/// Setting that applies the rules for routed packets to bridged frames too. A packet from a task to
/// a published port of its own node would then be translated on the bridge, and the isolation of
/// the ports would drop it. [`crate::hairpin`] handles hosts where the setting stays on.
pub(crate) const BRIDGE_RULES: &str = "net/bridge/bridge-nf-call-iptables";

/// The settings of the whole host that the gateway bridge needs.
pub(crate) const HOST_SETTINGS: [(&str, &str); 2] = [(FORWARD, "1"), (BRIDGE_RULES, "0")];

/// [`HOST_SETTINGS`], and the settings of the bridge itself.
pub(crate) fn settings(bridge: &str) -> [(String, &'static str); 6] {
    let [forward, bridge_rules] = HOST_SETTINGS.map(|(name, value)| (name.to_owned(), value));
    [
        forward,
        bridge_rules,
        (format!("net/ipv4/conf/{bridge}/route_localnet"), "1"),
        // The host answers ARP requests for other containers at once, see `ruleset`.
        (format!("net/ipv4/conf/{bridge}/proxy_arp_pvlan"), "1"),
        (format!("net/ipv4/neigh/{bridge}/proxy_delay"), "0"),
        (format!("net/ipv6/conf/{bridge}/disable_ipv6"), "1"),
    ]
}

/// Computes changes to the objects that all tasks share.
pub(crate) fn host(desired: &DesiredHost<'_>, seen: &ObservedHost) -> Vec<Op> {
    let mut ops = bridge(desired, seen);
    for (name, value) in settings(desired.bridge) {
        // A new bridge has no settings yet. They are set after it was created.
        if name == BRIDGE_RULES && seen.other_bridges {
            // Other bridges, such as those of Docker or Kubernetes, may need this setting.
            continue;
        }
        let current = seen.settings.get(&name).and_then(Option::as_deref);
        if current != Some(value) && (current.is_some() || seen.bridge.is_none()) {
            ops.push(Op::Set(name, value));
        }
    }
    let index = seen.bridge.as_ref().map_or(0, |bridge| bridge.index);
    let leased = desired.leases.iter();
    let leased: BTreeMap<String, _> =
        leased.map(|(id, lease)| (link_of(id), lease.on_bridge())).collect();
    for link in &seen.ports {
        let Some(address) = leased.get(&link.name) else { continue };
        let mended = port(link, index, *address);
        let pinned = address.is_none_or(|(ip, mac)| is_pinned(link, index, ip, mac, seen));
        if mended.is_empty() && !pinned {
            ops.extend(address.map(|(ip, mac)| Op::Pin(link.name.clone(), ip, mac)));
        }
        ops.extend(mended);
    }
    let mut changes = tables(desired, seen);
    let rules = ruleset::guest_rules(&[desired.bridge, names::INGRESS_LINK]);
    changes.extend(guests(Family::Ip, rules, seen.iptables.as_ref()));
    if !changes.is_empty() {
        ops.push(Op::Tables(changes));
    }
    ops
}

fn bridge(desired: &DesiredHost<'_>, seen: &ObservedHost) -> Vec<Op> {
    let mut ops = Vec::new();
    match &seen.bridge {
        None => ops.push(Op::CreateBridge(mac::of(desired.gateway.ip()))),
        Some(link) if !link.up => ops.push(Op::BridgeUp),
        Some(_) => {}
    }
    let wrong = seen.addresses.iter().filter(|address| **address != desired.gateway);
    ops.extend(wrong.map(|address| Op::DeleteBridgeAddress(*address)));
    if !seen.addresses.contains(&desired.gateway) {
        ops.push(Op::AddBridgeAddress(desired.gateway));
    }
    ops
}

fn is_pinned(link: &Link, bridge: u32, address: Ipv4Addr, mac: Mac, seen: &ObservedHost) -> bool {
    seen.neighbours.contains(&Neighbour { address, link: bridge, mac })
        && seen.forwardings.contains(&Forwarding { mac, link: link.index, remote: None })
}

/// Isolates a task's port, so that the task reaches only the host. No other port can use the task's
/// address.
fn port(link: &Link, bridge: u32, address: Option<(Ipv4Addr, Mac)>) -> Vec<Op> {
    let enslaved = bridge != 0 && link.master == bridge;
    let mut ops = Vec::new();
    if !enslaved {
        ops.push(Op::Enslave(link.name.clone()));
    }
    if !enslaved || !(link.isolated || link.hairpin) || link.open || !link.up {
        ops.push(Op::Isolate(link.name.clone()));
        ops.extend(address.map(|(ip, mac)| Op::Pin(link.name.clone(), ip, mac)));
    }
    ops
}

/// Wanted state of one task's network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DesiredTask<'a> {
    pub(crate) id: &'a str,
    pub(crate) lease: &'a Lease,
    pub(crate) gateway: Ipv4Network,
    /// MTU of its link to the gateway bridge; `None` for the kernel's default of 1500.
    pub(crate) mtu: Option<u32>,
    /// Published ports to remove.
    pub(crate) dropped: &'a [Element],
}

/// Steps in a task's namespace before it has links.
pub(crate) fn namespace(seen: &Task) -> Vec<Op> {
    let mut ops = Vec::new();
    if !seen.netns {
        ops.push(Op::MakeNetns);
    }
    if !seen.loopback_up {
        ops.push(Op::LoopbackUp);
    }
    ops
}

/// Steps that bring one task's network to its desired state.
pub(crate) fn task(desired: &DesiredTask<'_>, seen: &Task) -> Vec<Op> {
    let mut ops = namespace(seen);
    match desired.lease.on_bridge() {
        Some((address, mac)) => ops.extend(pair(desired, address, mac, seen)),
        None if seen.port.is_some() => ops.push(Op::DeleteLink(link_of(desired.id))),
        None => {}
    }
    let mut changes: Vec<Change> = Vec::new();
    let mut missing = Vec::new();
    for (key, data) in ruleset::elements(desired.lease) {
        match seen.elements.get(&key) {
            Some(found) if *found == data => continue,
            Some(_) => changes.push(Change::DeleteElement(key.clone())),
            None => {}
        }
        missing.push((key, data));
    }
    let dropped = desired.dropped.iter().filter(|(key, _)| seen.elements.contains_key(key));
    changes.extend(dropped.map(|(key, _)| Change::DeleteElement(key.clone())));
    changes.extend(added(&missing));
    if !changes.is_empty() {
        ops.push(Op::Tables(changes));
    }
    ops
}

/// Creates the pair of links, and sets up its end in the namespace.
fn pair(desired: &DesiredTask<'_>, address: Ipv4Addr, mac: Mac, seen: &Task) -> Vec<Op> {
    let mut ops = Vec::new();
    let whole = seen.port.as_ref().is_some_and(|it| !is_retired(it))
        && seen.link.as_ref().is_some_and(|link| link.mac == Some(mac));
    let fresh = Task::default();
    let seen =
        if whole { seen } else { &Task { bridge: seen.bridge, port: seen.port.clone(), ..fresh } };
    if !whole {
        if seen.port.is_some() {
            ops.push(Op::DeleteLink(link_of(desired.id)));
        }
        // Set the defaults before the link exists, so that the link starts with them. The task may
        // change its own settings later.
        for (name, value) in LINK_DEFAULTS {
            ops.push(Op::Set(name.to_owned(), value));
        }
        // The bridge takes the smallest MTU of its ports, and below 1280 all tasks would lose IPv6.
        ops.push(Op::CreatePair(mac, desired.mtu.map(|mtu| mtu.max(IPV6_MTU))));
    }
    let created = Link { name: link_of(desired.id), master: seen.bridge, ..Link::default() };
    let end = match &seen.port {
        Some(end) if whole => end,
        _ => &created,
    };
    ops.extend(port(end, seen.bridge, Some((address, mac))));
    let wanted = Ipv4Network::new(address, desired.gateway.prefix()).ok();
    let wrong = seen.addresses.iter().filter(|one| Some(**one) != wanted);
    ops.extend(wrong.map(|one| Op::DeleteAddress(*one)));
    ops.extend(wanted.filter(|one| !seen.addresses.contains(one)).map(Op::AddAddress));
    if !seen.link.as_ref().is_some_and(|link| link.up) {
        ops.push(Op::LinkUp);
    }
    if seen.gateway != Some(desired.gateway.ip()) {
        ops.push(Op::DefaultRoute(desired.gateway.ip()));
    }
    if let Some(mtu) = desired.mtu.filter(|mtu| *mtu < IPV6_MTU) {
        ops.push(Op::RouteMtu(desired.gateway, mtu));
    }
    if !end.forwarding {
        ops.push(Op::AwaitPort(end.name.clone()));
    }
    ops
}

/// What becomes of the host's link to a task that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Delete,
    /// It ends with the task's namespace, see [`crate::retired`].
    Retire,
}

/// Steps that remove a task's network. Ports come first, so that no new connection arrives.
pub(crate) fn gone(id: &str, lease: Option<&Lease>, seen: &Task, ending: Ending) -> Vec<Op> {
    let mut ops = Vec::new();
    let elements = lease.map(ruleset::elements).unwrap_or_default();
    // If a port leads elsewhere, another task has taken it since.
    let own = elements.iter().filter(|(key, data)| seen.elements.get(key) == Some(data));
    let changes: Vec<Change> = own.map(|(key, _)| Change::DeleteElement(key.clone())).collect();
    if !changes.is_empty() {
        ops.push(Op::Tables(changes));
        ops.extend(lease.filter(|lease| sticks(lease)).and_then(|it| it.address).map(Op::Forget));
    }
    let is_locked =
        seen.port.as_ref().is_some_and(|it| it.master == seen.bridge && it.isolated && !it.open);
    if is_locked
        && ending == Ending::Retire
        && let Some((address, mac)) = lease.and_then(Lease::on_bridge)
    {
        ops.extend([Op::Unpin(address), Op::Retire(link_of(id), mac)]);
    } else if seen.port.as_ref().is_some_and(|it| !is_retired(it)) {
        ops.push(Op::DeleteLink(link_of(id)));
        ops.extend(lease.and_then(|lease| lease.address).map(Op::Unpin));
    }
    ops.push(Op::RemoveNetns);
    ops
}

/// Steps that remove the links of retired namespaces, except the `held` ones. Such a link stays by
/// itself if another program holds the namespace.
pub(crate) fn abandoned(seen: &ObservedHost, held: &BTreeSet<String>) -> Vec<Op> {
    let abandoned = seen.ports.iter().filter(|link| is_retired(link) && !held.contains(&link.name));
    abandoned.map(|link| Op::DeleteLink(link.name.clone())).collect()
}

fn is_retired(port: &Link) -> bool {
    port.alias == names::RETIRED
}

/// Whether clients could keep sending to a removed address, as with UDP. TCP connections are found
/// by their sockets. Listing the kernel's connections takes milliseconds, so avoid it if possible.
fn sticks(lease: &Lease) -> bool {
    lease.ports.iter().any(|port| port.protocol != Protocol::Tcp)
}

/// Operations that remove the objects that all tasks share.
pub(crate) fn purge(bridge: &str, seen: &ObservedHost) -> Vec<Op> {
    let mut changes = Vec::new();
    if !seen.chains.is_empty() || seen.elements.is_some() {
        changes.push(Change::DeleteTable);
    }
    let guests = seen.iptables.iter().flat_map(|(_, rules)| rules);
    let ours = guests.filter(|rule| Rule::is_ours(&rule.comment));
    changes.extend(ours.map(|rule| Change::Withdraw(Family::Ip, rule.handle)));
    let mut ops = abandoned(seen, &BTreeSet::new());
    if !changes.is_empty() {
        ops.push(Op::Tables(changes));
    }
    if seen.bridge.is_some() {
        ops.push(Op::DeleteLink(bridge.to_owned()));
    }
    ops
}

#[cfg(test)]
#[path = "diff_tests.rs"]
mod tests;
