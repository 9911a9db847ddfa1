//! The ingress namespace, with a link to the host, a link to the ingress network, and rules on both
//! sides.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::path::Path;

use ipnetwork::Ipv4Network;

use super::{Backend, Balancer, GatewayBridge, INNER, Mesh, OUTER, PREFIX, ipv6, ipvs, rules};
use crate::error::NetError;
use crate::links::{self, TaskLink};
use crate::names::{self, INGRESS, INGRESS_LINK};
use crate::netlink::conntrack::{Connection, Filter, UDP};
use crate::netlink::ipv6::counterpart;
use crate::netlink::nft::expr::Port;
use crate::netlink::policy::{self, Policy};
use crate::netlink::route::{self, Address, Link, Pair, RouteSocket};
use crate::netlink::{Socket, conntrack};
use crate::observe::Kernel;
use crate::overlay::OverlayNetns;
use crate::sysctl::LINK_DEFAULTS;
use crate::{apply, mac, netns, sysctl};

/// Its link to the host.
const TO_HOST: &str = "eth0";
/// Its link to the ingress network.
const TO_TASKS: &str = "eth1";
/// The routing table that sends all packets from tasks to the host, whatever their destination.
const TABLE: u32 = 100;

/// Result of [`sync`].
#[derive(Debug)]
pub(crate) struct Synced {
    /// Whether the link to the ingress network was made anew.
    pub(crate) is_linked_anew: bool,
    /// Connections through IPVS to tasks that are gone.
    pub(crate) ended: Vec<Connection>,
    /// An error that concerns only clients with IPv6. It does not keep IPv4 from being updated.
    pub(crate) ipv6: Result<(), NetError>,
}

/// Applies the desired state of this node's part of the routing mesh. The thread is in the host's
/// namespace.
pub(crate) fn sync(
    kernel: &mut Kernel,
    file: &Path,
    overlay: &mut OverlayNetns,
    mesh: &Mesh,
    mtu: u32,
    bridge: GatewayBridge<'_>,
) -> Result<Synced, NetError> {
    let failed = |source| NetError::kernel("bring up the routing mesh", source);
    let netns = match netns::find(file).map_err(failed)? {
        Some(netns) => netns,
        None => netns::make_elsewhere(file, settle).map_err(failed)?,
    };
    let mut inside = netns::visit(&netns, || kernel.route.again()).map_err(failed)?;
    host_link(&mut kernel.route, &mut inside, &netns).map_err(failed)?;
    if route::link(&mut overlay.route, &names::link(INGRESS)).map_err(failed)?.is_none() {
        // The link may lead to an earlier ingress network with the same subnet.
        apply::absent(inside.send([route::delete_link(TO_TASKS)])).map_err(failed)?;
    }
    let address = mesh.own;
    let mac = mac::of(mesh.own.ip());
    let link = TaskLink { id: INGRESS, name: TO_TASKS.to_owned(), address, mac, mtu };
    let is_linked_anew = netns::visit(&netns, || {
        Ok(links::sync(&mut inside, netns.as_fd(), &mut overlay.route, &link))
    })
    .map_err(failed)??;
    route::lower_mtu(&mut inside, TO_TASKS, mtu).map_err(failed)?;
    add_return_route(&mut inside).map_err(failed)?;
    let ended = netns::visit(&netns, || balance(&mut Socket::open()?, mesh)).map_err(failed)?;
    let ipv6 = netns::visit(&netns, || sync_ipv6(&mut inside, mesh))
        .and_then(|()| ipv6_end(&mut kernel.route, INGRESS_LINK, link_end(OUTER), mesh.ipv6))
        .map(drop)
        .map_err(|source| NetError::kernel("publish ports for clients with IPv6", source));
    sync_host(kernel, mesh, bridge)?;
    Ok(Synced { is_linked_anew, ended, ipv6 })
}

/// Incremental [`sync`]; the kernel must currently have the mesh `before`. Returns the connections that IPVS
/// has ended. Returns `None` if anything other than the backends has changed, which requires a full [`sync`].
pub(crate) fn update(
    kernel: &mut Kernel,
    file: &Path,
    mesh: &Mesh,
    before: &Mesh,
    bridge: GatewayBridge<'_>,
) -> Result<Option<Vec<Connection>>, NetError> {
    let failed = |source| NetError::kernel("update the routing mesh", source);
    if mesh == before {
        return Ok(Some(Vec::new()));
    }
    // With IPv6, the ingress namespace has a neighbour entry for each task.
    if mesh.ipv6 || before.ipv6 || mesh.own != before.own {
        return Ok(None);
    }
    let Some(netns) = netns::find(file).map_err(failed)? else { return Ok(None) };
    let mut nft = netns::visit(&netns, Socket::open).map_err(failed)?;
    let ended = netns::visit(&netns, || balance(&mut nft, mesh)).map_err(failed)?;
    sync_host(kernel, mesh, bridge)?;
    Ok(Some(ended))
}

/// Corrects the balancer of the ingress namespace, which is the calling thread's. Returns the
/// connections that IPVS has ended.
fn balance(nft: &mut Socket, mesh: &Mesh) -> io::Result<Vec<Connection>> {
    rules::ingress(mesh, TO_HOST, TO_TASKS).sync(nft)?;
    if mesh.balancer == Balancer::Ipvs { ipvs::sync(mesh) } else { Ok(Vec::new()) }
}

/// Gives the ingress namespace, which is the calling thread's, the same rules, addresses and routes
/// for IPv6, or removes them.
fn sync_ipv6(inside: &mut RouteSocket, mesh: &Mesh) -> io::Result<()> {
    rules::ingress_ipv6(mesh, TO_HOST, TO_TASKS).sync(&mut Socket::open()?)?;
    ipv6_end(inside, TO_HOST, link_end(INNER), mesh.ipv6)?;
    let Some(link) = ipv6_end(inside, TO_TASKS, mesh.own, mesh.ipv6)? else { return Ok(()) };
    let inside = &mut inside.for_ipv6()?;
    let tasks = mesh.ports.values().flatten().map(|task| task.address);
    ipv6::sync_neighbours(inside, link.index, tasks)?;
    add_return_route(inside)?;
    ipv6::forward()
}

/// Gives a link in the calling thread's namespace the counterpart of its address, or switches its
/// IPv6 off. Returns the link if it has IPv6.
fn ipv6_end(
    socket: &mut RouteSocket,
    name: &str,
    address: Ipv4Network,
    on: bool,
) -> io::Result<Option<Link>> {
    if !ipv6::switch(name, on)? {
        return Ok(None);
    }
    let link = route::link(socket, name)?.ok_or(io::ErrorKind::NotFound)?;
    let socket = &mut socket.for_ipv6()?;
    let addresses = route::addresses(socket)?;
    end(socket, &link, &addresses, address)?;
    Ok(Some(link))
}

/// Updates the host's rules for published ports. The ingress namespace must exist.
pub(crate) fn sync_host(
    kernel: &mut Kernel,
    mesh: &Mesh,
    bridge: GatewayBridge<'_>,
) -> Result<(), NetError> {
    let failed = |source| NetError::kernel("publish the ports of services", source);
    let changed = rules::host(mesh, bridge).sync_chains(&mut kernel.nft).map_err(failed)?;
    if rules::leads_datagrams(&changed, mesh, bridge) {
        forget_outdated(kernel, &mesh.ports, mesh, bridge.subnet).map_err(failed)?;
    }
    Ok(())
}

/// Redirects clients that keep sending datagrams from leaving tasks to serving ones.
pub(crate) fn move_datagrams(
    kernel: &mut Kernel,
    file: &Path,
    mesh: &Mesh,
    subnet: Ipv4Network,
) -> Result<(), NetError> {
    let failed = |source| NetError::kernel("move the clients of tasks that leave", source);
    if let (Balancer::Ipvs, Some(netns)) = (mesh.balancer, netns::find(file).map_err(failed)?) {
        netns::visit(&netns, ipvs::move_datagrams).map_err(failed)?;
    }
    forget_outdated(kernel, &mesh.serving(), mesh, subnet).map_err(failed)
}

/// Removes the kernel's entries for datagram flows that `ports` would now send elsewhere. NAT rules
/// only apply to the first packet of a flow, and the flow of a busy client never ends by itself.
fn forget_outdated(
    kernel: &mut Kernel,
    ports: &BTreeMap<Port, Vec<Backend>>,
    mesh: &Mesh,
    subnet: Ipv4Network,
) -> io::Result<()> {
    let addresses = route::addresses(&mut kernel.route)?;
    let is_own = |ip: IpAddr| addresses.iter().any(|address| address.network.ip() == ip);
    let is_led = |port: Port, to: Ipv4Addr| match ports.get(&port) {
        Some(tasks) => tasks.iter().any(|task| task.local.map_or(INNER, |(ip, _)| ip) == to),
        None => to != INNER && (!subnet.contains(to) || mesh.host_ports.contains(&port)),
    };
    conntrack::forget(&mut kernel.nft, Filter::Udp, |flow| {
        let (ip, port) = flow.call.to;
        let IpAddr::V4(to) = flow.reply.from.0 else { return false };
        is_own(ip) && !is_led((UDP, port), to)
    })?;
    if mesh.ipv6 { forget_outdated_ipv6(kernel, ports) } else { Ok(()) }
}

/// The same for IPv6, where all flows to published ports go to the ingress namespace.
fn forget_outdated_ipv6(
    kernel: &mut Kernel,
    ports: &BTreeMap<Port, Vec<Backend>>,
) -> io::Result<()> {
    let own = route::ipv6_addresses(&mut kernel.route)?;
    conntrack::forget(&mut kernel.nft, Filter::UdpIpv6, |flow| {
        let (ip, port) = flow.call.to;
        let is_led = flow.reply.from.0 == counterpart(INNER);
        own.contains(&ip) && is_led != ports.contains_key(&(UDP, port))
    })
}

fn settle() -> io::Result<()> {
    for (name, value) in LINK_DEFAULTS {
        sysctl::write(name, value)?;
    }
    sysctl::write("net/ipv4/ip_forward", "1")?;
    RouteSocket::open()?.send([route::set_up("lo")])
}

/// Gives one end of a link its address and brings it up.
fn end(
    socket: &mut RouteSocket,
    link: &Link,
    addresses: &[Address],
    wanted: Ipv4Network,
) -> io::Result<()> {
    let has = |one: &Address| one.link == link.index && one.network == wanted;
    if !addresses.iter().any(has) {
        socket.send([route::add_address(link.index, wanted)])?;
    }
    if link.up { Ok(()) } else { socket.send([route::set_up(&link.name)]) }
}

/// Creates the link between the host and the namespace. It is not a port of the host's bridge.
fn host_link(host: &mut RouteSocket, inside: &mut RouteSocket, netns: &File) -> io::Result<()> {
    let whole =
        route::link(host, INGRESS_LINK)?.is_some() && route::link(inside, TO_HOST)?.is_some();
    if !whole {
        apply::absent(host.send([route::delete_link(INGRESS_LINK)]))?;
        apply::absent(inside.send([route::delete_link(TO_HOST)]))?;
        let pair = Pair {
            name: INGRESS_LINK,
            alias: "",
            master: 0,
            netns: netns.as_fd(),
            inside: TO_HOST,
            mac: mac::of(INNER),
            mtu: None,
        };
        host.send(route::create_pair(&pair))?;
        sysctl::write(&format!("net/ipv4/conf/{INGRESS_LINK}/route_localnet"), "1")?;
        sysctl::write(&format!("net/ipv6/conf/{INGRESS_LINK}/disable_ipv6"), "1")?;
    }
    let found = |link: Option<Link>| link.ok_or(io::ErrorKind::NotFound);
    let link = found(route::link(host, INGRESS_LINK)?)?;
    let addresses = route::addresses(host)?;
    end(host, &link, &addresses, link_end(OUTER))?;
    let link = found(route::link(inside, TO_HOST)?)?;
    let addresses = route::addresses(inside)?;
    end(inside, &link, &addresses, link_end(INNER))
}

/// An address of the link between the host and the namespace, with its subnet.
fn link_end(address: Ipv4Addr) -> Ipv4Network {
    Ipv4Network::new(address, PREFIX).unwrap_or_else(|_| address.into())
}

/// Sends replies to the host, even if the client's address is in the subnet of the ingress network.
fn add_return_route(inside: &mut RouteSocket) -> io::Result<()> {
    let link = route::link(inside, TO_HOST)?.ok_or(io::ErrorKind::NotFound)?.index;
    for table in [route::MAIN, TABLE] {
        let routes = route::routes(inside)?;
        let right = |one: &route::Route| {
            one.to.prefix() == 0 && one.table == table && one.gateway == Some(OUTER)
        };
        if !routes.iter().any(right) {
            inside.send([route::default_route_of(table, link, OUTER)])?;
        }
    }
    let wanted = Policy::FromLink(TO_TASKS.to_owned(), TABLE);
    if policy::policies(inside)?.contains(&wanted) {
        return Ok(());
    }
    inside.send([policy::add_policy(&wanted)])
}

/// Removes this node's part of the mesh. `Ok` if it does not exist.
pub(crate) fn remove(kernel: &mut Kernel, file: &Path) -> Result<(), NetError> {
    let failed = |source| NetError::kernel("remove the routing mesh", source);
    rules::none().sync(&mut kernel.nft).map_err(failed)?;
    apply::absent(kernel.route.send([route::delete_link(INGRESS_LINK)])).map_err(failed)?;
    if let Some(mut place) = OverlayNetns::find(&kernel.route, file)? {
        apply::absent(place.route.send([route::delete_link(TO_TASKS)])).map_err(failed)?;
    }
    netns::remove(file).map_err(failed)
}
