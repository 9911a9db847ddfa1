//! The routing mesh in a task's namespace: rules, and routes for replies.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use super::task_side::TaskSide;
use super::{MARK, ipv6, nodes, published, rules};
use crate::cluster::ClusterNetwork;
use crate::netlink::nft::Table;
use crate::netlink::policy::{self, Policy};
use crate::netlink::route::{self, Address, Route, RouteSocket};
use crate::{apply, sysctl};

/// Mask for the bits that all of Swarm's marks share.
const UPPER_HALF: u32 = 0xffff_0000;

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Op {
    AddRoute(DefaultRoute),
    DeleteRoute(u32),
    AddPolicy(Policy),
    DeletePolicy(Policy),
}

/// The default route of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DefaultRoute {
    table: u32,
    /// Index of the link.
    link: u32,
    router: Ipv4Addr,
}

/// The rules of the task.
pub(crate) fn table(side: &TaskSide<'_>) -> Table {
    let endpoint = side.network.endpoints.get(&side.address);
    let ports: Vec<_> = endpoint.into_iter().flat_map(published).collect();
    rules::task(side, &ports)
}

/// Whether a change of the ingress network's endpoints changes rules or routes of the task with this
/// address. They depend on the nodes and on its own ports, and not on other tasks.
pub(crate) fn concerns_task(before: &ClusterNetwork, now: &ClusterNetwork, task: Ipv4Addr) -> bool {
    let [old, new] = [before, now].map(|it| it.endpoints.get(&task).map(|own| &own.ports));
    old != new || nodes(before) != nodes(now)
}

/// Corrects the settings and routes of the calling thread's namespace.
pub(crate) fn sync_routes(route: &mut RouteSocket, side: &TaskSide<'_>) -> io::Result<()> {
    for name in ["net/ipv4/tcp_early_demux", "net/ipv4/udp_early_demux"] {
        // Disable early demux. It would look for the socket before conntrack has distinguished two
        // connections with the same client port that came through different nodes.
        if sysctl::read(name).as_deref() != Some("0") {
            sysctl::write(name, "0")?;
        }
    }
    let mut index = |name: &str| -> io::Result<u32> {
        Ok(route::link(route, name)?.ok_or(io::ErrorKind::NotFound)?.index)
    };
    let ingress = index(&side.link)?;
    let gateway = match &side.gateway {
        Some(gateway) => Some((index(&gateway.link)?, gateway.router)),
        None => None,
    };
    sync_tables(route, &routes(side, ingress, gateway))?;
    if side.ipv6 && !ipv6::is_switched_off() && ipv6::switch(&side.link, true)? {
        let route = &mut route.for_ipv6()?;
        let own = Address { link: ingress, network: side.address.into() };
        if !route::addresses(route)?.contains(&own) {
            route.send([route::add_address(own.link, own.network)])?;
        }
        let nodes = nodes(side.network).into_iter().map(|(_, _, address)| address);
        ipv6::sync_neighbours(route, ingress, nodes)?;
        let gateway = if side.routes_ipv6 { gateway } else { None };
        sync_tables(route, &routes(side, ingress, gateway))?;
    }
    Ok(())
}

/// Corrects the routing tables and routing rules.
fn sync_tables(route: &mut RouteSocket, wanted: &BTreeSet<DefaultRoute>) -> io::Result<()> {
    let ops = diff(wanted, &route::routes(route)?, &policy::policies(route)?);
    for op in ops {
        let message = match &op {
            Op::AddRoute(to) => route::default_route_of(to.table, to.link, to.router),
            Op::DeleteRoute(table) => route::delete_default_route_of(*table),
            Op::AddPolicy(policy) => policy::add_policy(policy),
            Op::DeletePolicy(policy) => policy::delete_policy(policy),
        };
        let done = route.send([message]);
        match op {
            Op::DeleteRoute(_) | Op::DeletePolicy(_) => apply::absent(done)?,
            _ => done?,
        }
    }
    Ok(())
}

/// A routing table for each node, and one for connections that the host itself forwards. `gateway`
/// is the index of the link to the bridge, with the bridge's address.
///
/// A task without a default route gets one, because the kernel looks for a route before it knows
/// the mark.
fn routes(
    side: &TaskSide<'_>,
    ingress: u32,
    gateway: Option<(u32, Ipv4Addr)>,
) -> BTreeSet<DefaultRoute> {
    let by_node =
        |(_, number, router)| DefaultRoute { table: MARK | number, link: ingress, router };
    let mut routes: BTreeSet<_> = nodes(side.network).into_iter().map(by_node).collect();
    routes.extend(match (gateway, side.network.own_address) {
        (Some((link, router)), _) => Some(DefaultRoute { table: MARK, link, router }),
        (None, own) => own.map(|router| DefaultRoute { table: route::MAIN, link: ingress, router }),
    });
    routes
}

/// Changes that make packets with a mark use the routing table of the same number.
fn diff(wanted: &BTreeSet<DefaultRoute>, routes: &[Route], policies: &[Policy]) -> Vec<Op> {
    let is_ours = |table: u32| table & MARK == MARK;
    let found = routes.iter().filter(|route| route.to.prefix() == 0);
    let found: BTreeSet<_> = found
        .filter_map(|it| Some(DefaultRoute { table: it.table, link: it.link, router: it.gateway? }))
        .collect();
    let mut ops: Vec<Op> = wanted.difference(&found).copied().map(Op::AddRoute).collect();
    let tables: BTreeSet<u32> = wanted.iter().map(|route| route.table).collect();
    let marked = tables.iter().copied().filter(|table| is_ours(*table));
    let mut rules: BTreeSet<Policy> = marked.map(Policy::Marked).collect();
    if !rules.is_empty() {
        rules.extend([Policy::SkipMarked(UPPER_HALF), Policy::AfterMarked]);
    }
    let old: BTreeSet<Policy> = policies.iter().cloned().collect();
    ops.extend(rules.difference(&old).cloned().map(Op::AddPolicy));
    ops.extend(old.difference(&rules).cloned().map(Op::DeletePolicy));
    let surplus = found.iter().map(|route| route.table).filter(|table| is_ours(*table));
    ops.extend(surplus.filter(|table| !tables.contains(table)).map(Op::DeleteRoute));
    ops
}
