//! The overlays of this host's networks, and the links of tasks to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};

use ipnetwork::Ipv4Network;
use tracing::info;

use crate::cluster::{ClusterNetwork, NetworkAttachment};
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::lease::Lease;
use crate::links::{self, TaskLink};
use crate::netlink::route::Vxlan;
use crate::observe::Kernel;
use crate::overlay::{self, Overlay, OverlayNetns};
use crate::{names, netns};

impl HostNetwork {
    /// Removes overlays that managers no longer name and that no task of this host uses.
    pub(crate) fn remove_unnamed(&self) -> Result<(), NetError> {
        let named = self
            .networks
            .named()
            .as_ref()
            .map(|named| named.values().map(|network| network.vni).collect::<BTreeSet<u32>>());
        let Some(named) = named else { return Ok(()) };
        let found = netns::list(&self.namespaces)?;
        let found = found.iter().filter_map(|file| names::vni_of_overlay(file));
        let _turn = self.networks.turn.lock().unwrap_or_else(PoisonError::into_inner);
        for vni in found.filter(|vni| !named.contains(vni)) {
            let file = self.namespaces.join(names::overlay(vni));
            self.with(|kernel| {
                if overlay::is_used(&kernel.route, &file)? {
                    return Ok(());
                }
                info!(vni, "remove an overlay");
                overlay::remove(&kernel.route, &file)
            })?;
        }
        Ok(())
    }

    fn overlay_file(&self, network: &ClusterNetwork) -> PathBuf {
        self.namespaces.join(names::overlay(network.vni))
    }

    pub(super) fn sync_overlay(
        &self,
        kernel: &mut Kernel,
        network: &ClusterNetwork,
    ) -> Result<OverlayNetns, NetError> {
        let _turn = self.networks.turn.lock().unwrap_or_else(PoisonError::into_inner);
        if network.encrypted
            && let Err(error) = self.encryption.check()
        {
            // The overlay may exist from before the network was encrypted.
            overlay::close_other_port(&kernel.route, &self.overlay_file(network), network)?;
            return Err(error);
        }
        let overlay = self.overlay(kernel, network)?;
        overlay::sync(&mut kernel.route, &self.overlay_file(network), &overlay)
    }

    /// Incremental [`HostNetwork::sync_overlay`]; the kernel must currently have the endpoints of `before`.
    pub(super) fn update_overlay(
        &self,
        kernel: &mut Kernel,
        network: &ClusterNetwork,
        before: &ClusterNetwork,
    ) -> Result<(), NetError> {
        let ports = self.ports_on(before);
        let mut pairs = network.endpoints.iter().zip(&before.endpoints);
        let is_unmoved = network.endpoints.len() == before.endpoints.len()
            && pairs.all(|((a, new), (b, old))| {
                (a, new.node_addr, new.mac, &new.task) == (b, old.node_addr, old.mac, &old.task)
            });
        if is_unmoved && !network.is_proxy() {
            return Ok(());
        }
        let overlay = self.overlay(kernel, network)?;
        let before = Overlay { network: before, ports, ..overlay };
        if overlay::update(&mut kernel.route, &self.overlay_file(network), &overlay, &before)? {
            return Ok(());
        }
        self.sync_overlay(kernel, network).map(drop)
    }

    fn overlay<'a>(
        &self,
        kernel: &mut Kernel,
        network: &'a ClusterNetwork,
    ) -> Result<Overlay<'a>, NetError> {
        let vxlan = if network.is_local() {
            None
        } else {
            Some(Vxlan {
                vni: network.vni,
                local: self.data_path_source(&mut kernel.route, network)?,
                port: network.data_path.port,
            })
        };
        let segment = vxlan.and_then(|_| self.segment_size(network));
        Ok(Overlay { network, ports: self.ports_on(network), vxlan, segment })
    }

    /// The links of this host's tasks on a network. If managers have given an address to another
    /// task, the link of the old task is excluded.
    fn ports_on(&self, network: &ClusterNetwork) -> BTreeMap<Ipv4Addr, String> {
        let leases = self.leases();
        let mut ports = BTreeMap::new();
        for (id, lease) in leases.all() {
            let on = lease.networks.iter().filter(|one| one.network == network.id);
            let own = on.filter(|one| {
                let holder = network.endpoints.get(&one.address);
                holder.is_none_or(|endpoint| endpoint.task.as_ref() == Some(id))
            });
            ports.extend(own.map(|one| (one.address, names::link(id))));
        }
        ports.extend(network.own_address.map(|own| (own, names::link(names::INGRESS))));
        ports.extend(network.is_local().then(|| (network.gateway, names::link(names::HOST))));
        ports
    }

    /// Creates a task's links to cluster networks. The calling thread is in the task's namespace.
    pub(crate) fn link_task(
        &self,
        kernel: &mut Kernel,
        id: &str,
        lease: &Lease,
        networks: &[(Arc<ClusterNetwork>, Ipv4Addr)],
    ) -> Result<(), NetError> {
        // TCP takes its segment size from the link of the first route. Replies may leave through
        // another link, so all links get the smallest MTU.
        let mtu = networks.iter().map(|(network, _)| network.mtu).min().unwrap_or_default();
        for (place, (network, address)) in networks.iter().enumerate() {
            let prefix = if network.ingress { 32 } else { network.subnet.prefix() };
            let link = TaskLink {
                id,
                name: lease.link(place),
                address: Ipv4Network::new(*address, prefix).unwrap_or(network.subnet),
                mac: network.mac(*address).0,
                mtu,
            };
            if let Some(macvlan) = &network.macvlan {
                self.link_macvlan(kernel, network, macvlan, &link)?;
                continue;
            }
            let file = self.overlay_file(network);
            let mut overlay = match overlay::connected(&kernel.route, &file, network)? {
                Some(place) => place,
                None => self.sync_overlay(kernel, network)?,
            };
            let inside = kernel.inside.as_mut().ok_or_else(|| {
                NetError::kernel("enter the task's namespace", io::ErrorKind::NotFound.into())
            })?;
            if links::sync(&mut inside.route, inside.netns.as_fd(), &mut overlay.route, &link)? {
                let _turn = self.networks.turn.lock().unwrap_or_else(PoisonError::into_inner);
                overlay::join(&mut overlay, &names::link(id), network, *address)?;
            }
            links::await_port(&mut overlay.route, id)?;
        }
        Ok(())
    }

    /// Removes a task's links, so that its addresses are no longer reachable. `retired` is the
    /// task's namespace if its ends of the links should stay up.
    pub(crate) fn unlink_task(
        &self,
        id: &str,
        networks: &[NetworkAttachment],
        retired: Option<&File>,
    ) -> Result<(), NetError> {
        if networks.is_empty() {
            return Ok(());
        }
        self.unlink_macvlans(id, networks)?;
        let files = match self.networks.resolve(networks) {
            Ok(named) => named.iter().map(|network| names::overlay(network.vni)).collect(),
            // The network and its identifier are no longer known, so search all overlays.
            Err(_) => netns::list(&self.namespaces)?,
        };
        for file in files.iter().filter(|file| names::is_overlay(file)) {
            self.with(|kernel| {
                let place = OverlayNetns::find(&kernel.route, &self.namespaces.join(file))?;
                place.map_or(Ok(()), |mut place| match retired {
                    Some(netns) => links::retire(&mut place.route, id, netns.as_fd()),
                    None => links::remove(&mut place.route, id),
                })
            })?;
        }
        Ok(())
    }
}
