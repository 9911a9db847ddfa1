//! The cluster networks and local networks of this host. Reconciles the overlays and the tasks' links and
//! rules with them.

mod incremental;
mod mtu;
mod overlays;
pub(crate) mod state;
pub(crate) mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ipnetwork::Ipv4Network;

use self::sweep::Sweep;
use crate::cluster::ClusterNetwork;
use crate::error::{NetError, Outcome};
use crate::host::HostNetwork;
use crate::lease::Lease;
use crate::mesh::{self, GatewayLink, HostSide, Mesh, TaskSide};
use crate::netlink::route::{self, RouteSocket};
use crate::netlink::{Socket, nft};
use crate::scope::{Named, Scope, without_reused};
use crate::{hairpin, host_settings, ipv6, names, netns, peers, virtual_ip};

/// The subnets of a task except the ingress network, each with the task's address.
fn users(networks: &[Arc<ClusterNetwork>], lease: &Lease) -> Vec<(Ipv4Network, Ipv4Addr)> {
    let all = networks.iter().zip(&lease.networks).filter(|(network, _)| !network.ingress);
    all.map(|(network, attachment)| (network.subnet, attachment.address)).collect()
}

impl HostNetwork {
    /// Applies `networks` to this host. If one network fails, the function continues with the
    /// remaining ones, and returns the first error. Also returns the tasks that stopped serving and
    /// receive datagrams through published ports. Call [`HostNetwork::sweep`] afterwards.
    pub(crate) fn apply_networks(
        &self,
        networks: Named,
    ) -> (Result<(), NetError>, BTreeSet<Ipv4Addr>) {
        let before = self.networks.named().clone().unwrap_or_default();
        let vacated = without_reused(&before, &networks, &self.unswept());
        let Some(vacated) = vacated else { return self.change_networks(networks) };
        // Connections to the earlier task of an address must end before they can reach the new one.
        let (removed, mut leaving) = self.change_networks(vacated);
        if let Err(error) = self.sweep(Sweep::Complete) {
            // A sweep spares addresses that have a task, so the new tasks wait for the next call.
            return (removed.and(Err(error)), leaving);
        }
        let (applied, more) = self.change_networks(networks);
        leaving.extend(more);
        (removed.and(applied), leaving)
    }

    fn change_networks(&self, networks: Named) -> (Result<(), NetError>, BTreeSet<Ipv4Addr>) {
        let before = self.networks.named().replace(networks.clone());
        let whole = self.networks.whole.swap(false, Ordering::Relaxed);
        let mut scope = match &before {
            Some(before) => Scope::between(before, networks),
            None => Scope::first(networks),
        };
        if !whole {
            scope.changed = scope.named.keys().cloned().collect();
            scope.has_local_changes = true;
        }
        self.networks.right().values_mut().for_each(|right| *right = None);
        let mut applied = match before.as_ref().filter(|it| whole && self.can_update(it, &scope)) {
            Some(before) => self.update_networks(before, &scope),
            None => self.sync_networks(&scope),
        };
        for before in before.iter().flat_map(BTreeMap::values).filter(|it| it.is_local()) {
            if let Some(network) = scope.named.get(&before.id) {
                applied = applied.and(self.forget_neighbours(before, network));
            }
        }
        let is_gone =
            |it: &Arc<ClusterNetwork>| it.macvlan.is_some() && !scope.named.contains_key(&it.id);
        if before.iter().flat_map(BTreeMap::values).any(is_gone) {
            let all = self.networks.all();
            applied = applied.and(self.with(|kernel| crate::macvlan::remove_vlans(kernel, &all)));
        }
        self.networks.stale().extend(scope.stale);
        (applied, scope.leaving_mesh)
    }

    /// This node's part of the routing mesh, with the ingress network; `None` if there is none.
    fn mesh(&self) -> Option<(Arc<ClusterNetwork>, Mesh)> {
        let network = self.networks.all().into_iter().find(|network| network.ingress)?;
        let leases = self.leases();
        let host = HostSide {
            manager_port: self.manager_port.load(Ordering::Relaxed),
            leases: leases.all(),
            balancer: self.balancer,
            // If Docker runs on the host, rules for routed packets may apply to bridged frames.
            // Rules in `DOCKER-USER` must see the published port, on whichever node the task runs.
            isolated: hairpin::is_needed() || self.has_user_rules.load(Ordering::Relaxed),
            ipv6: mesh::ipv6::is_on(&network),
        };
        let mesh = Mesh::of(&network, &host)?;
        Some((network, mesh))
    }

    /// Restores the rules for published ports. Until then the kernel resets connections to them.
    pub(crate) fn repair_published(&self) -> Result<(), NetError> {
        if !self.namespaces.join(names::ingress()).exists() {
            return Ok(());
        }
        let Some((_, mesh)) = self.mesh() else { return Ok(()) };
        let bridge = mesh::GatewayBridge { name: self.bridge(), subnet: self.subnet() };
        self.with(|kernel| mesh::sync_host(kernel, &mesh, bridge))
    }

    /// Compares all networks with those of the last call, and repairs differences.
    pub(crate) fn repair_networks(&self) -> Result<(), NetError> {
        let named = self.networks.named().clone();
        match named {
            Some(named) => self.sync_networks(&Scope::same(named)),
            // A container on the gateway bridge alone may have a port at an IPv6 address.
            None if self.connected().is_empty() => self.sync_ipv6_if_used(&self.leases_now()),
            None => Ok(()),
        }
    }

    fn sync_networks(&self, scope: &Scope) -> Result<(), NetError> {
        let mut outcome = Outcome(Ok(()));
        outcome.note(self.guard_data_port(&scope.named));
        outcome.note(self.isolate_from_new_nodes());
        outcome.note(self.sync_encryption(&scope.named));
        if self.underlay_mtu.load(Ordering::Relaxed) == 0 {
            outcome.note(self.read_underlay_mtu().map(drop));
        }
        for id in &scope.changed {
            let network = &scope.named[id];
            if network.macvlan.is_some() {
                continue;
            }
            outcome.note(self.with(|kernel| self.sync_overlay(kernel, network).map(drop)));
        }
        if scope.has_local_changes {
            outcome.note(self.sync_local(&scope.named, &scope.changed));
        }
        let is_same = |it: &Arc<ClusterNetwork>| it.ingress && !scope.changed.contains(&it.id);
        if !scope.named.values().any(is_same) {
            outcome.note(self.sync_mesh());
        }
        outcome.note(self.sync_ipv6());
        let concerned =
            |lease: &Lease| lease.networks.iter().any(|it| scope.changed.contains(&it.network));
        for (id, lease) in self.connected().iter().filter(|(_, lease)| concerned(lease)) {
            outcome.note(self.sync_task(id, lease));
        }
        outcome.note(self.remove_unnamed());
        self.networks.whole.store(outcome.0.is_ok(), Ordering::Relaxed);
        outcome.0
    }

    /// A copy of all leases.
    pub(crate) fn leases_now(&self) -> Vec<Lease> {
        self.leases().all().values().cloned().collect()
    }

    /// The tasks with links to cluster networks.
    pub(crate) fn connected(&self) -> Vec<(String, Lease)> {
        let leases = self.leases();
        let connected = leases.all().iter().filter(|(_, lease)| !lease.networks.is_empty());
        connected.map(|(id, lease)| (id.clone(), lease.clone())).collect()
    }

    /// Brings this node's part of the routing mesh to the current state.
    pub(crate) fn sync_mesh(&self) -> Result<(), NetError> {
        if self.networks.named().is_none() {
            return Ok(());
        }
        *self.networks.mesh() = None;
        let file = self.namespaces.join(names::ingress());
        let Some((network, mesh)) = self.mesh() else {
            return if file.exists() {
                self.with(|kernel| mesh::remove(kernel, &file))
            } else {
                Ok(())
            };
        };
        let bridge = mesh::GatewayBridge { name: self.bridge(), subnet: self.subnet() };
        self.with(|kernel| {
            let mut overlay = self.sync_overlay(kernel, &network)?;
            let synced = mesh::sync(kernel, &file, &mut overlay, &mesh, network.mtu, bridge)?;
            self.networks.stale().ended_by_ipvs.extend(synced.ended);
            if synced.is_linked_anew {
                self.sync_overlay(kernel, &network)?;
            }
            synced.ipv6
        })?;
        if mesh.ipv6 {
            host_settings::forward_ipv6(&self.state)?;
        }
        *self.networks.mesh() = Some(mesh);
        Ok(())
    }

    /// Corrects the rules for services in a task's namespace. If the tables were correct and did
    /// not change since, they are not read again.
    pub(crate) fn sync_task(&self, id: &str, lease: &Lease) -> Result<(), NetError> {
        let failed = |source| NetError::kernel(format!("connect {id} to services"), source);
        let file = self.namespaces.join(names::netns(id));
        let Some(netns) = netns::find(&file).map_err(failed)? else { return Ok(()) };
        let named = self.networks.named().clone().unwrap_or_default();
        let networks = lease.networks.iter().map(|one| named.get(&one.network).cloned());
        // If a network is missing in the list, the task is about to end.
        let Some(networks) = networks.collect::<Option<Vec<_>>>() else { return Ok(()) };
        let routes_ipv6 = ipv6::is_routed(lease, &networks);
        let ingress = networks.iter().position(|network| network.ingress);
        let side = ingress.map(|place| TaskSide {
            network: &networks[place],
            address: lease.networks[place].address,
            link: names::inside(place),
            gateway: lease.address.map(|address| GatewayLink {
                link: lease.link(networks.len()),
                address,
                router: self.gateway.ip(),
            }),
            ipv6: mesh::ipv6::is_on(&networks[place]),
            routes_ipv6,
            neighbours: users(&networks, lease),
        });
        let known = self.networks.right().remove(id);
        let sync = |route: &RouteSocket| {
            let mut nft = Socket::open()?;
            let generation = nft::generation(&mut nft)?;
            let mut written = false;
            if known != Some(Some(generation)) {
                written = peers::sync(&mut nft, lease, &networks)?;
                written |= virtual_ip::table(id, &networks).sync(&mut nft)?;
                if let Some(side) = &side {
                    written |= mesh::task_table(side).sync(&mut nft)?;
                }
            }
            ipv6::sync_task(route, id, lease, &networks, self.gateway)?;
            if let Some(side) = &side {
                mesh::sync_routes(&mut route.again()?, side)?;
            }
            Ok((!written).then_some(generation))
        };
        let right = self.with(|kernel| {
            if known.is_none() {
                route::introduce(&mut kernel.route, netns.as_fd()).map_err(failed)?;
            }
            mtu::lower(&mut kernel.route, &netns, id, lease, &networks).map_err(failed)?;
            netns::visit(&netns, || sync(&kernel.route)).map_err(failed)
        })?;
        self.networks.right().insert(id.to_owned(), right);
        Ok(())
    }
}
