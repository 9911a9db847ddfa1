//! The host's side of local networks.
//!
//! The host has a link to each local network, with the network's gateway address. So the host and
//! the containers reach each other by address. The table `swarm-local` keeps the host from
//! forwarding anything through these links, except connections to published ports.

pub(crate) mod guard;

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;

use ipnetwork::Ipv4Network;

use crate::cluster::ClusterNetwork;
use crate::error::{NetError, Outcome};
use crate::host::HostNetwork;
use crate::netlink::neighbour::{self, Neighbour};
use crate::netlink::route::{self, Address, Pair, RouteSocket};
use crate::observe::Kernel;
use crate::overlay::{self, OverlayNetns};
use crate::scope::Named;
use crate::{apply, ipv6, mac, names, netns, sysctl};

/// Creates or corrects the host's link to a network. The calling thread is in the host's namespace.
/// Returns true if the link is new.
fn sync_link(
    host: &mut RouteSocket,
    place: &mut OverlayNetns,
    network: &ClusterNetwork,
) -> io::Result<bool> {
    let name = names::local_link(network.vni);
    let port = names::link(names::HOST);
    let mac = mac::of(network.gateway);
    // A network that was removed may have had the same number.
    let is_whole = route::link(&mut place.route, &port)?.is_some()
        && route::link(host, &name)?.is_some_and(|it| (it.mac, it.mtu) == (Some(mac), network.mtu));
    if !is_whole {
        apply::absent(host.send([route::delete_link(&name)]))?;
        apply::absent(place.route.send([route::delete_link(&port)]))?;
        let bridge = route::link(&mut place.route, overlay::BRIDGE)?;
        let master = bridge.ok_or(io::ErrorKind::NotFound)?.index;
        let own = netns::own()?;
        let netns = own.as_fd();
        let mtu = Some(network.mtu);
        let pair = Pair { name: &port, alias: "", master, netns, inside: &name, mac, mtu };
        place.route.send(route::create_pair(&pair))?;
    }
    let link = route::link(host, &name)?.ok_or(io::ErrorKind::NotFound)?;
    let wanted = Ipv4Network::new(network.gateway, network.subnet.prefix());
    let wanted = Address { link: link.index, network: wanted.map_err(io::Error::other)? };
    let mut addresses = route::addresses(host)?;
    addresses.retain(|address| address.link == link.index);
    for wrong in addresses.iter().filter(|address| **address != wanted) {
        host.send([route::delete_address(link.index, wrong.network)])?;
    }
    if !addresses.contains(&wanted) {
        host.send([route::add_address(link.index, wanted.network)])?;
    }
    if !link.up {
        sysctl::write(&format!("net/ipv6/conf/{name}/disable_ipv6"), "1")?;
        host.send([route::set_up(&name)])?;
    }
    ipv6::sync_local_link(host, &name, network)?;
    Ok(!is_whole)
}

/// Removes the ARP entries of a link for these addresses.
fn forget(route: &mut RouteSocket, link: &str, addresses: &[Ipv4Addr]) -> io::Result<()> {
    let Some(link) = route::link(route, link)? else { return Ok(()) };
    addresses.iter().try_for_each(|address| {
        let entry = Neighbour { address: *address, link: link.index, mac: [0; 6] };
        apply::absent(route.send([neighbour::delete_neighbour(&entry)]))
    })
}

impl HostNetwork {
    /// Gives the host a link to each local network in `named`, and to no other. Only the links of
    /// `changed` networks are compared. Their overlays must exist.
    pub(crate) fn sync_local(
        &self,
        named: &Named,
        changed: &BTreeSet<String>,
    ) -> Result<(), NetError> {
        let local: Vec<&ClusterNetwork> = named
            .values()
            .map(AsRef::as_ref)
            .filter(|it| it.is_local() && it.macvlan.is_none())
            .collect();
        self.with(|kernel| guard::keep_only(kernel, self.bridge(), &local))?;
        let mut outcome = Outcome(Ok(()));
        for network in local.into_iter().filter(|it| changed.contains(&it.id)) {
            outcome.note(self.with(|kernel| self.link_host(kernel, network)));
        }
        outcome.0
    }

    fn link_host(&self, kernel: &mut Kernel, network: &ClusterNetwork) -> Result<(), NetError> {
        let name = &network.name;
        let failed = |source| NetError::kernel(format!("connect the host to {name}"), source);
        let file = self.namespaces.join(names::overlay(network.vni));
        let Some(mut place) = OverlayNetns::find(&kernel.route, &file)? else { return Ok(()) };
        if sync_link(&mut kernel.route, &mut place, network).map_err(failed)? {
            overlay::join(&mut place, &names::link(names::HOST), network, network.gateway)?;
        }
        Ok(())
    }

    /// Removes ARP entries of addresses whose hardware address differs between two states of a
    /// network. The host and the containers would otherwise use the old one for up to a minute.
    pub(crate) fn forget_neighbours(
        &self,
        before: &ClusterNetwork,
        network: &ClusterNetwork,
    ) -> Result<(), NetError> {
        let addresses = before.endpoints.keys().chain(network.endpoints.keys()).copied();
        let changed: Vec<_> = addresses.filter(|it| before.mac(*it) != network.mac(*it)).collect();
        if changed.is_empty() {
            return Ok(());
        }
        let failed = |source| NetError::kernel("remove outdated ARP entries", source);
        for (id, lease) in self.connected() {
            let place = lease.networks.iter().position(|it| it.network == network.id);
            let found = netns::find(&self.namespaces.join(names::netns(&id))).map_err(failed)?;
            let Some((place, found)) = place.zip(found) else { continue };
            let inside = || forget(&mut RouteSocket::open()?, &lease.link(place), &changed);
            netns::visit(&found, inside).map_err(failed)?;
        }
        let link = names::local_link(network.vni);
        self.with(|kernel| forget(&mut kernel.route, &link, &changed).map_err(failed))
    }
}
