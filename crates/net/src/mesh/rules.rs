//! nftables rules (DNAT) of the routing mesh: the tables `swarm-mesh` on the host, in the ingress
//! namespace, and in tasks. Pure.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::Ipv4Network;

use super::task_side::TaskSide;
use super::{Backend, Balancer, GatewayBridge, INNER, MARK, Mesh, OUTER, nodes};
use crate::icmp::{ECHO_REPLY, ECHO_REQUEST};
use crate::names::INGRESS_LINK;
use crate::netlink::Socket;
use crate::netlink::conntrack::UDP;
use crate::netlink::ipv6::counterpart;
use crate::netlink::nft::expr::{Expr, Port};
use crate::netlink::nft::{self, Family, Hook, Rule, RuleChain, Table};
use crate::ruleset::{LOOPBACK, clamp};
use crate::{balance, mac};

const TABLE: &str = "swarm-mesh";
/// The chain of the host for published ports of TCP and SCTP.
const PUBLISH: &str = "publish";
/// The same for UDP. It exists only while such a port is published.
const PUBLISH_UDP: &str = "udp";
/// The chain of the ingress namespace that distributes connections to tasks.
const BALANCE: &str = "balance";
/// The chain that the ingress namespace has instead if IPVS distributes the connections.
const BESIDE_IPVS: &str = "beside-ipvs";

/// A table without chains, which is not created.
pub(super) fn none() -> Table {
    Table { family: Family::Inet, name: TABLE, chains: Vec::new() }
}

/// A table with every kind of rule that only a task with ports in the mesh has.
pub(crate) fn sample() -> Table {
    let sender = vec![([2, 66, 10, 0, 0, 1], 1)];
    let zone = vec![Rule(vec![Expr::ZoneBySender(sender.clone())])];
    let mark = vec![Rule(vec![Expr::MarkBySender(sender)])];
    let reply = vec![Rule(vec![Expr::Marked, Expr::Reply, Expr::TakeMark])];
    let chains = vec![
        RuleChain::base("zone", "filter", Hook::Prerouting, -300, zone),
        RuleChain::base("arrive", "filter", Hook::Prerouting, -150, mark),
        RuleChain::base("reply", "route", Hook::Output, -150, reply),
    ];
    Table { family: Family::Inet, name: TABLE, chains }
}

/// On the host: sends connections to published ports to tasks of this node and to the ingress
/// namespace. This applies to clients outside, on the host, and in its containers behind the
/// bridge.
pub(super) fn host(mesh: &Mesh, bridge: GatewayBridge<'_>) -> Table {
    let streams = mesh.serving().into_iter().filter(|((protocol, _), _)| *protocol != UDP);
    let mut chains = datagram_chains(mesh, bridge);
    chains.extend(publish(PUBLISH, streams.collect(), mesh));
    Table { family: Family::Inet, name: TABLE, chains }
}

/// The chains of [`host`] that act on datagrams: those for all protocols, and those for UDP.
fn datagram_chains(mesh: &Mesh, bridge: GatewayBridge<'_>) -> Vec<RuleChain> {
    let link = || INGRESS_LINK.to_owned();
    // At the task, these source addresses would mean another machine or none, so they are
    // translated.
    let hidden = |source, link: &str| {
        let link = Expr::To(link.to_owned());
        let node = Expr::TranslateFrom(if mesh.node.is_loopback() { OUTER } else { mesh.node });
        Rule(vec![Expr::Ipv4, link, Expr::Source(source), Expr::Translated, node])
    };
    // A single node may have the address 127.0.0.1, which containers cannot answer. In that case
    // the gateway bridge's own table translates it, and the ingress link uses its own address.
    let links = [Some(INGRESS_LINK), (!mesh.node.is_loopback()).then_some(bridge.name)];
    let leave = links
        .into_iter()
        .flatten()
        .flat_map(|link| [hidden(LOOPBACK, link), hidden(bridge.subnet, link)])
        .collect();
    let mut chains = vec![
        // `route_localnet` allows 127.0.0.1 on this link. Drop such packets from other machines.
        RuleChain::base(
            "raw",
            "filter",
            Hook::Prerouting,
            -300,
            vec![Rule(vec![
                Expr::Ipv4,
                Expr::NotFrom("lo".to_owned()),
                Expr::Destination(LOOPBACK),
                Expr::Drop,
            ])],
        ),
        RuleChain::base(
            "forward",
            "filter",
            Hook::Forward,
            0,
            vec![
                clamp(Expr::From(link())),
                clamp(Expr::To(link())),
                Rule(vec![Expr::To(link()), Expr::Unknown, Expr::NotTranslated, Expr::Drop]),
                Rule(vec![Expr::From(link()), Expr::Unknown, Expr::Drop]),
            ],
        ),
        // This chain runs before the gateway bridge's own table, which would hide the client's
        // address.
        RuleChain::base("leave", "nat", Hook::Postrouting, 99, leave),
    ];
    let udp: Vec<_> =
        mesh.serving().into_iter().filter(|((protocol, _), _)| *protocol == UDP).collect();
    if !udp.is_empty() {
        chains.extend(publish(PUBLISH_UDP, udp, mesh));
    }
    chains
}

/// Whether the change or removal of these chains of [`host`] can leave datagram flows on an outdated route.
pub(super) fn leads_datagrams(changed: &[String], mesh: &Mesh, bridge: GatewayBridge<'_>) -> bool {
    // The removal of a port's chain also changes or removes the chain that led to it.
    changed.iter().any(|name| name == PUBLISH_UDP)
        || datagram_chains(mesh, bridge).iter().any(|it| changed.contains(&it.name))
}

/// The chains of the host for some published ports. The names of the base chains begin with `name`.
fn publish(name: &str, ports: Vec<(Port, Vec<Backend>)>, mesh: &Mesh) -> Vec<RuleChain> {
    let (near, far): (Vec<_>, Vec<_>) =
        ports.into_iter().partition(|(_, tasks)| tasks.iter().any(|task| task.local.is_some()));
    let mut rules = Vec::new();
    if !near.is_empty() {
        let leads = near.iter().map(|(port, _)| (*port, chain_of(port))).collect();
        rules.push(Rule(vec![Expr::Ipv4, Expr::ToThisHost, Expr::ByPort(leads)]));
    }
    if !far.is_empty() {
        let ports = Expr::AtPort(far.iter().map(|(port, _)| *port).collect());
        let lead = Expr::TranslateTo(INNER.into());
        rules.push(Rule(vec![Expr::Ipv4, Expr::ToThisHost, ports, lead]));
    }
    if mesh.ipv6 && !(near.is_empty() && far.is_empty()) {
        let ports = Expr::AtPort(near.iter().chain(&far).map(|(port, _)| *port).collect());
        let lead = Expr::TranslateTo(counterpart(INNER).into());
        // The kernel cannot forward packets from `::1`. They are refused, and clients use 127.0.0.1.
        let to_host = [Expr::Ipv6, Expr::NotToIpv6Loopback, Expr::ToThisHost];
        rules.push(Rule(to_host.into_iter().chain([ports, lead]).collect()));
    }
    let mut chains = vec![
        RuleChain::base(name, "nat", Hook::Prerouting, -100, rules.clone()),
        RuleChain::base(&format!("{name}-local"), "nat", Hook::Output, -100, rules),
    ];
    chains.extend(near.iter().map(|(port, tasks)| RuleChain {
        name: chain_of(port),
        hook: None,
        rules: choose(tasks),
    }));
    chains
}

fn chain_of(port: &Port) -> String {
    let (protocol, number) = port;
    format!("port-{protocol}-{number}")
}

/// Each task of this node gets its share of the connections. The ingress namespace distributes the
/// rest.
fn choose(tasks: &[Backend]) -> Vec<Rule> {
    let local = tasks.iter().filter_map(|task| task.local);
    let local: Vec<Expr> = local.map(|(ip, port)| Expr::TranslateToPort(ip, port)).collect();
    let others = (local.len() < tasks.len()).then(|| Rule(vec![Expr::TranslateTo(INNER.into())]));
    balance::in_turn(tasks.len(), local).into_iter().chain(others).collect()
}

/// In the ingress namespace: distributes connections to a published port to its serving tasks.
/// `outer` is the link to the host, `inner` the link to the ingress network.
pub(super) fn ingress(mesh: &Mesh, outer: &str, inner: &str) -> Table {
    if mesh.balancer == Balancer::Ipvs {
        return beside_ipvs(outer, inner);
    }
    let chains = distribute(mesh.behind_ingress(), Expr::Ipv4, IpAddr::V4, outer, inner);
    Table { family: Family::Inet, name: TABLE, chains }
}

/// Like [`ingress`], for clients with IPv6. An `inet` table would start conntrack for IPv4 too, which
/// IPVS does not need.
pub(super) fn ingress_ipv6(mesh: &Mesh, outer: &str, inner: &str) -> Table {
    let address = |task| counterpart(task).into();
    let chains = mesh.ipv6.then(|| distribute(mesh.serving(), Expr::Ipv6, address, outer, inner));
    Table { family: Family::Ip6, name: TABLE, chains: chains.unwrap_or_default() }
}

/// Chains for the packets that match `version`. `address` returns a task's address of that version.
fn distribute(
    ports: BTreeMap<Port, Vec<Backend>>,
    version: Expr,
    address: fn(Ipv4Addr) -> IpAddr,
    outer: &str,
    inner: &str,
) -> Vec<RuleChain> {
    let serving = |tasks: Vec<Backend>| -> Vec<IpAddr> {
        tasks.iter().filter(|task| task.serving).map(|task| address(task.address)).collect()
    };
    let ports = ports.into_iter();
    let mut ports: Vec<_> = ports.map(|(port, tasks)| (port, serving(tasks))).collect();
    ports.retain(|(_, tasks)| !tasks.is_empty());
    let leads: Vec<_> = ports.iter().map(|(port, _)| (*port, chain_of(port))).collect();
    let lead = if leads.is_empty() {
        Vec::new()
    } else {
        vec![Rule(vec![Expr::From(outer.to_owned()), version, Expr::ByPort(leads)])]
    };
    // Tasks must not reach each other or the host through this namespace.
    let forward = vec![
        Rule(vec![Expr::From(inner.to_owned()), Expr::Unknown, Expr::Drop]),
        Rule(vec![Expr::From(outer.to_owned()), Expr::Unknown, Expr::NotTranslated, Expr::Drop]),
    ];
    // Datagrams for a port without a task. If they were accepted, conntrack would record their flow
    // without a task, and a client that keeps sending would never get one.
    let input = vec![Rule(vec![Expr::Udp, Expr::Reject])];
    let mut chains = vec![
        RuleChain::base("input", "filter", Hook::Input, 0, input),
        RuleChain::base("forward", "filter", Hook::Forward, 0, forward),
        RuleChain::base(BALANCE, "nat", Hook::Prerouting, -100, lead),
    ];
    chains.extend(ports.iter().map(|(port, tasks)| RuleChain {
        name: chain_of(port),
        hook: None,
        rules: balance::rules(&chain_of(port), tasks),
    }));
    chains
}

/// In the ingress namespace with IPVS. No rule may need conntrack, which would double the work for
/// each packet. Tasks must not reach each other or the host through this namespace.
pub(crate) fn beside_ipvs(outer: &str, inner: &str) -> Table {
    let from = |link: &str| Expr::From(link.to_owned());
    // IPVS has translated the source of replies before this chain.
    let reply = vec![from(inner), Expr::Ipv4, Expr::NotSource(INNER.into()), Expr::Drop];
    let forward = vec![Rule(reply), Rule(vec![from(outer), Expr::Ipv4, Expr::Drop])];
    // Nodes test the paths between them with echo requests to this namespace. Other ICMP messages
    // stay out, because IPVS would forward errors to the clients.
    let echo = |kind| Rule(vec![from(inner), Expr::Ipv4, Expr::Icmp(kind), Expr::Accept]);
    let input = vec![echo(ECHO_REQUEST), echo(ECHO_REPLY), Rule(vec![from(inner), Expr::Drop])];
    let chains = vec![
        RuleChain::base("input", "filter", Hook::Input, 0, input),
        RuleChain::base(BESIDE_IPVS, "filter", Hook::Forward, 200, forward),
    ];
    Table { family: Family::Inet, name: TABLE, chains }
}

/// The balancer of the ingress namespace; `None` if it has no rules.
pub(super) fn balancer(socket: &mut Socket) -> io::Result<Option<Balancer>> {
    let chains = nft::own_rules(socket, Family::Inet, TABLE)?;
    let known = [(BALANCE, Balancer::Nftables), (BESIDE_IPVS, Balancer::Ipvs)];
    Ok(known.into_iter().find(|(chain, _)| chains.contains_key(*chain)).map(|(_, known)| known))
}

/// In a task's namespace: marks connections by the node through which they came, translates the
/// published port, and gives replies the mark of their connection.
///
/// Each chain costs half a percent of the requests that a task can answer. So there are few chains,
/// and most rules only see the first packet of a connection.
pub(super) fn task(side: &TaskSide<'_>, ports: &[(Port, u16)]) -> Table {
    let ingress = || Expr::From(side.link.clone());
    let zones = nodes(side.network).iter().map(|(mac, number, _)| (*mac, *number)).collect();
    let zone = vec![Rule(vec![ingress(), Expr::ZoneBySender(zones)])];
    let reply = || vec![Expr::Marked, Expr::Reply, Expr::TakeMark];
    let mut forwarded = vec![Expr::NotFrom(side.link.clone())];
    forwarded.extend(reply());
    let mut chains = vec![
        RuleChain::base("zone", "filter", Hook::Prerouting, -300, zone),
        RuleChain::base("forwarded", "filter", Hook::Prerouting, -150, vec![Rule(forwarded)]),
        RuleChain::base("translate", "nat", Hook::Prerouting, -100, translate(side, ports)),
        RuleChain::base("reply", "route", Hook::Output, -150, vec![Rule(reply())]),
    ];
    if side.gateway.is_none() {
        // The default route leads to the ingress network, but only replies may use it.
        let leave = vec![Rule(vec![Expr::To(side.link.clone()), Expr::Unmarked, Expr::Drop])];
        chains.push(RuleChain::base("leave", "filter", Hook::Postrouting, 0, leave));
    }
    if side.ipv6 {
        // Only replies may use IPv6. A program that tries it should go on with IPv4 at once.
        let refuse =
            Rule(vec![Expr::Ipv6, Expr::To(side.link.clone()), Expr::Unmarked, Expr::Reset]);
        chains.push(RuleChain::base("refuse-ipv6", "filter", Hook::Output, 0, vec![refuse]));
    }
    Table { family: Family::Inet, name: TABLE, chains }
}

/// Rules that mark connections and translate their destination. The new destination depends on the
/// client's address, for the sake of UDP servers that listen on all addresses. Such a server
/// answers from its address in the client's subnet, or else from the one on the default route.
fn translate(side: &TaskSide<'_>, ports: &[(Port, u16)]) -> Vec<Rule> {
    let marks = nodes(side.network).iter().map(|(mac, node, _)| (*mac, MARK | node)).collect();
    let mut rules = vec![Rule(vec![Expr::From(side.link.clone()), Expr::MarkBySender(marks)])];
    let lead = |source: Option<Ipv4Network>, address: Ipv4Addr| {
        let mut rule = vec![Expr::From(side.link.clone()), Expr::Ipv4, Expr::Marked];
        rule.extend(source.map(Expr::Source));
        let to = ports.iter().map(|(port, target)| (*port, (address, *target)));
        rule.push(Expr::TranslatePorts(to.collect()));
        Rule(rule)
    };
    let own = side.gateway.as_ref().map_or(side.address, |gateway| gateway.address);
    if !ports.is_empty() {
        rules.extend(side.neighbours.iter().map(|(subnet, address)| lead(Some(*subnet), *address)));
        rules.push(lead(None, own));
        if side.ipv6 {
            let own = counterpart(if side.routes_ipv6 { own } else { side.address });
            let to = ports.iter().map(|(port, target)| (*port, (own, *target)));
            let to = Expr::TranslateIpv6Ports(to.collect());
            rules.push(Rule(vec![Expr::From(side.link.clone()), Expr::Ipv6, Expr::Marked, to]));
        }
    }
    // Tasks must not reach each other over the ingress network.
    rules.push(Rule(vec![Expr::From(side.link.clone()), Expr::Drop]));
    // The host has already translated the port of connections from the gateway bridge.
    for (gateway, (subnet, address)) in side.gateway.iter().zip(&side.neighbours) {
        rules.push(Rule(vec![
            Expr::From(gateway.link.clone()),
            Expr::Ipv4,
            Expr::Source(*subnet),
            Expr::MarkBySender(vec![(mac::of(gateway.router), MARK)]),
            Expr::TranslateTo((*address).into()),
        ]));
    }
    rules
}
