//! The rules that guard the port of VXLAN.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use swarm_types::spec::service::Protocol;

use crate::mesh::number;
use crate::netlink::nft::expr::{Expr, Port};
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};

const TABLE: &str = "swarm-vxlan";

/// A table without chains. A host without overlays needs no table.
pub(crate) fn none() -> Table {
    Table { family: Family::Inet, name: TABLE, chains: Vec::new() }
}

/// The table of a host whose containers are behind `bridge`.
pub(crate) fn table(bridge: &str, ports: &BTreeSet<u16>, nodes: BTreeSet<Ipv4Addr>) -> Table {
    let ports: Vec<Port> = ports.iter().map(|port| (number(Protocol::Udp), *port)).collect();
    let nodes: Vec<Ipv4Addr> = nodes.into_iter().collect();
    let from_stranger = |to: Expr| {
        let loopback = "lo".to_owned();
        Rule(vec![
            Expr::NotFrom(loopback),
            Expr::Ipv4,
            Expr::AtPort(ports.clone()),
            Expr::NotFromOneOf(nodes.clone()),
            to,
            Expr::Drop,
        ])
    };
    let rules = vec![
        Rule(vec![Expr::From(bridge.to_owned()), Expr::AtPort(ports.clone()), Expr::Drop]),
        from_stranger(Expr::ToThisHost),
        // Also drop packets from containers of other engines on this host, because the receiving
        // node would take them for packets of this host.
        from_stranger(Expr::ToOneOf(nodes.iter().copied().map(Into::into).collect())),
    ];
    let chain = RuleChain::base("raw", "filter", Hook::Prerouting, -300, rules);
    Table { family: Family::Inet, name: TABLE, chains: vec![chain] }
}
