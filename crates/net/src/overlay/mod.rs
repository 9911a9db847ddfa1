//! Overlay networks. Each has a namespace with a bridge for this node's tasks, and a VXLAN device
//! to the other nodes. A local network has no VXLAN device.
//!
//! Learning of hardware addresses and ARP broadcasts are disabled. Every endpoint has a static
//! forwarding entry, and the bridge answers the tasks' ARP requests from its own neighbour table.
//! So no task can take over the address of a neighbour.
//!
//! `observe` reads the namespace, `diff` decides the changes, and `apply` carries them out.

mod apply;
mod diff;
mod holder;
mod observe;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::names;
use crate::netlink::Socket;
use crate::netlink::neighbour::{self, Forwarding, Neighbour};
use crate::netlink::route::{self, RouteSocket, Senders, Vxlan};
use crate::{netns, sysctl};

/// The bridge of every overlay namespace.
pub(crate) const BRIDGE: &str = "br0";
/// The VXLAN device of every overlay namespace.
pub(crate) const VXLAN: &str = "vxlan0";

pub(crate) use diff::rules;

/// Desired state of one overlay on this node.
#[derive(Clone, Debug)]
pub(crate) struct Overlay<'a> {
    pub(crate) network: &'a ClusterNetwork,
    /// The links of this node's tasks, by address.
    pub(crate) ports: BTreeMap<Ipv4Addr, String>,
    /// `None` for a local network.
    pub(crate) vxlan: Option<Vxlan>,
    /// Maximum segment size of TCP, if the underlay only supports smaller packets than the network.
    pub(crate) segment: Option<u16>,
}

/// An overlay's namespace, with sockets opened in it.
#[derive(Debug)]
pub(crate) struct OverlayNetns {
    pub(crate) netns: File,
    pub(crate) route: RouteSocket,
    nft: Socket,
}

impl OverlayNetns {
    /// Opens the namespace at `file`; `None` if it does not exist. The calling thread stays in its
    /// own namespace.
    pub(crate) fn find(host: &RouteSocket, file: &Path) -> Result<Option<Self>, NetError> {
        let failed = |source| NetError::file("open the namespace", file, source);
        let found = netns::find(file).map_err(failed)?;
        found.map(|netns| Self::open(host, netns).map_err(failed)).transpose()
    }

    fn open(host: &RouteSocket, netns: File) -> std::io::Result<Self> {
        let (route, nft) = netns::visit(&netns, || Ok((host.again()?, Socket::open()?)))?;
        Ok(Self { netns, route, nft })
    }
}

/// Changes an overlay to its desired state. `file` is the file of its namespace.
pub(crate) fn sync(
    host: &mut RouteSocket,
    file: &Path,
    overlay: &Overlay<'_>,
) -> Result<OverlayNetns, NetError> {
    let name = &overlay.network.name;
    let failed = |source| NetError::kernel(format!("bring up the network {name}"), source);
    let mut place = match OverlayNetns::find(host, file)? {
        Some(place) => place,
        None => {
            let netns = netns::make_elsewhere(file, settle).map_err(failed)?;
            OverlayNetns::open(host, netns).map_err(failed)?
        }
    };
    route::introduce(host, place.netns.as_fd()).map_err(failed)?;
    let seen = observe::links(&mut place.route).map_err(failed)?;
    let made = apply::apply(host, &mut place, overlay, &diff::links(overlay, &seen));
    made.map_err(|error| match error {
        NetError::VniTaken { network, vni, .. } => {
            let holder = file.parent().and_then(|dir| holder::find(host, dir, vni));
            NetError::VniTaken { network, vni, holder: holder.unwrap_or_default() }
        }
        other => other,
    })?;
    let seen = observe::entries(&mut place.route).map_err(failed)?;
    apply::apply(host, &mut place, overlay, &diff::entries(overlay, &seen))?;
    let network = overlay.network;
    let proxies = network.proxies().map(|(address, _)| (network.mac(*address).0, *address));
    let proxies = network.is_proxy().then(|| proxies.collect());
    diff::rules(overlay.segment, proxies).sync(&mut place.nft).map_err(failed)?;
    Ok(place)
}

/// Changes the entries of other nodes' endpoints from `before` to `overlay`, without reading any entry.
/// Returns false if anything else has changed, which requires a full [`sync`].
pub(crate) fn update(
    host: &mut RouteSocket,
    file: &Path,
    overlay: &Overlay<'_>,
    before: &Overlay<'_>,
) -> Result<bool, NetError> {
    // The rules of the proxy's network name endpoints.
    if overlay.vxlan.is_none() || overlay.network.is_proxy() || overlay.ports != before.ports {
        return Ok(false);
    }
    let Some(mut place) = OverlayNetns::find(host, file)? else { return Ok(false) };
    let mut link = |name: &str| {
        route::link(&mut place.route, name)
            .map_err(|source| NetError::file("read the namespace", file, source))
    };
    let (Some(bridge), Some(device)) = (link(BRIDGE)?, link(VXLAN)?) else { return Ok(false) };
    if device.vxlan != overlay.vxlan {
        return Ok(false);
    }
    let ops = diff::entries_since(overlay, before, vec![bridge, device]);
    apply::apply(host, &mut place, overlay, &ops).map(|()| true)
}

/// The overlay's namespace, if it has its last device: VXLAN, or the bridge of a local network.
pub(crate) fn connected(
    host: &RouteSocket,
    file: &Path,
    network: &ClusterNetwork,
) -> Result<Option<OverlayNetns>, NetError> {
    let Some(mut place) = OverlayNetns::find(host, file)? else { return Ok(None) };
    let last = if network.is_local() { BRIDGE } else { VXLAN };
    let device = route::link(&mut place.route, last);
    let device = device.map_err(|source| NetError::file("read the namespace", file, source))?;
    Ok(device.map(|_| place))
}

/// Adds a new link to a complete overlay. The result is the same as with [`sync`], but without
/// comparing the whole overlay.
pub(crate) fn join(
    place: &mut OverlayNetns,
    link: &str,
    network: &ClusterNetwork,
    address: Ipv4Addr,
) -> Result<(), NetError> {
    let failed = |source| NetError::kernel(format!("connect {link} to an overlay"), source);
    let route = &mut place.route;
    let mut index = |name: &str| -> std::io::Result<u32> {
        Ok(route::link(route, name)?.ok_or(std::io::ErrorKind::NotFound)?.index)
    };
    let port = index(link).map_err(failed)?;
    let bridge = index(BRIDGE).map_err(failed)?;
    let mac = network.mac(address).0;
    let messages = [
        neighbour::add_forwarding(&Forwarding { mac, link: port, remote: None }),
        neighbour::add_neighbour(&Neighbour { address, link: bridge, mac }),
        route::guard(link, Senders::Entered),
    ];
    place.route.send(messages).map_err(failed)
}

/// Settings of a new namespace, before it has a link.
fn settle() -> std::io::Result<()> {
    sysctl::write("net/ipv6/conf/all/disable_ipv6", "1")?;
    sysctl::write("net/ipv6/conf/default/disable_ipv6", "1")?;
    // Rules for routed packets must not apply to frames between tasks.
    sysctl::write("net/bridge/bridge-nf-call-iptables", "0")
}

/// Whether a task of this node has a link to an overlay.
pub(crate) fn is_used(host: &RouteSocket, file: &Path) -> Result<bool, NetError> {
    let Some(mut place) = OverlayNetns::find(host, file)? else { return Ok(false) };
    let links = route::links(&mut place.route);
    let links = links.map_err(|source| NetError::file("read the namespace", file, source))?;
    Ok(links.iter().any(|link| names::is_link(&link.name)))
}

/// Deletes the overlay's VXLAN device unless it has the network's port.
pub(crate) fn close_other_port(
    host: &RouteSocket,
    file: &Path,
    network: &ClusterNetwork,
) -> Result<(), NetError> {
    let failed = |source| NetError::file("disconnect the namespace", file, source);
    let Some(mut place) = OverlayNetns::find(host, file)? else { return Ok(()) };
    let device = route::link(&mut place.route, VXLAN).map_err(failed)?;
    if device.and_then(|it| it.vxlan).is_some_and(|it| it.port != network.data_path.port) {
        place.route.send([route::delete_link(VXLAN)]).map_err(failed)?;
    }
    Ok(())
}

/// Removes an overlay.
///
/// Deletes the VXLAN device before the namespace. The kernel ends the namespace some time later,
/// and until then no other device of this host could use the same VXLAN identifier.
pub(crate) fn remove(host: &RouteSocket, file: &Path) -> Result<(), NetError> {
    let failed = |source| NetError::file("remove the namespace", file, source);
    if let Some(mut place) = OverlayNetns::find(host, file)? {
        apply::absent(place.route.send([route::delete_link(VXLAN)])).map_err(failed)?;
    }
    netns::remove(file).map_err(failed)
}
