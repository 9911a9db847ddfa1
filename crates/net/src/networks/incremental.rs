//! Applies changes of endpoints and services without reading the kernel.
//!
//! Every node gets such a change for every task of its networks. After a call that succeeded, the
//! kernel has the networks of that call, so the difference to them is all that must be written. Any
//! other change, any error and every repair compare with the kernel again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cluster::ClusterNetwork;
use crate::error::{NetError, Outcome};
use crate::host::HostNetwork;
use crate::lease::Lease;
use crate::netlink::Socket;
use crate::scope::{Named, Scope};
use crate::{mesh, names, netns, virtual_ip};

/// Number of tasks whose sockets are closed together. Closing a socket after a transaction waits for
/// an RCU grace period, about 10 ms. One wait serves all earlier transactions.
pub(super) const SOCKETS_AT_ONCE: usize = 64;

impl HostNetwork {
    /// Whether only endpoints and services of cluster networks have changed.
    pub(super) fn can_update(&self, before: &Named, scope: &Scope) -> bool {
        let has_same_settings = |id: &String| scope.named[id].has_settings_of(&before[id]);
        // The MTU of the underlay is found by way of the endpoints, and rules depend on it.
        self.underlay_mtu.load(Ordering::Relaxed) != 0
            && !scope.has_local_changes
            && before.keys().eq(scope.named.keys())
            && scope.changed.iter().all(has_same_settings)
    }

    /// Changes the kernel from `before` to the networks of `scope`, see [`HostNetwork::can_update`].
    pub(super) fn update_networks(&self, before: &Named, scope: &Scope) -> Result<(), NetError> {
        let mut outcome = Outcome(Ok(()));
        outcome.note(self.guard_data_port(&scope.named));
        outcome.note(self.isolate_from_new_nodes());
        outcome.note(self.sync_encryption(&scope.named));
        for (network, before) in scope.changed.iter().map(|id| (&scope.named[id], &before[id])) {
            if network.macvlan.is_none() {
                outcome.note(self.with(|kernel| self.update_overlay(kernel, network, before)));
            }
            if network.ingress {
                outcome.note(self.update_mesh());
            }
        }
        let mut tasks = self.connected();
        tasks.retain(|(_, lease)| {
            lease.networks.iter().any(|it| scope.changed.contains(&it.network))
        });
        for tasks in tasks.chunks(SOCKETS_AT_ONCE) {
            let mut sockets = Vec::new();
            for (id, lease) in tasks {
                outcome.note(self.update_task(id, lease, before, &mut sockets));
            }
        }
        self.networks.whole.store(outcome.0.is_ok(), Ordering::Relaxed);
        outcome.0
    }

    fn update_mesh(&self) -> Result<(), NetError> {
        let before = self.networks.mesh().take();
        let Some((before, (_, mesh))) = before.zip(self.mesh()) else { return self.sync_mesh() };
        let file = self.namespaces.join(names::ingress());
        let bridge = mesh::GatewayBridge { name: self.bridge(), subnet: self.subnet() };
        let ended = self.with(|kernel| mesh::update(kernel, &file, &mesh, &before, bridge))?;
        let Some(ended) = ended else { return self.sync_mesh() };
        self.networks.stale().ended_by_ipvs.extend(ended);
        *self.networks.mesh() = Some(mesh);
        Ok(())
    }

    /// Enters a task's namespace only if its rules change, and adds the socket to `sockets` then.
    fn update_task(
        &self,
        id: &str,
        lease: &Lease,
        before: &Named,
        sockets: &mut Vec<Socket>,
    ) -> Result<(), NetError> {
        let failed = |source| NetError::kernel(format!("connect {id} to services"), source);
        // If a network is missing, the task is about to end.
        let Ok(new) = self.networks.resolve(&lease.networks) else { return Ok(()) };
        let old: Vec<Arc<ClusterNetwork>> =
            new.iter().filter_map(|network| before.get(&network.id).cloned()).collect();
        let mut pairs = old.iter().zip(&new).zip(&lease.networks);
        let needs_more = pairs.any(|((old, new), own)| {
            if new.ingress {
                mesh::concerns_task(old, new, own.address)
            } else {
                // The task has a neighbour entry for each endpoint with IPv6.
                new.ipv6_gateway.is_some() && old != new
            }
        });
        let is_synced = self.networks.right().contains_key(id);
        if needs_more || !is_synced {
            return self.sync_task(id, lease);
        }
        let old = virtual_ip::table(id, &old);
        let new = virtual_ip::table(id, &new);
        if old == new {
            return Ok(());
        }
        let file = self.namespaces.join(names::netns(id));
        let Some(netns) = netns::find(&file).map_err(failed)? else { return Ok(()) };
        let mut nft = netns::visit(&netns, Socket::open).map_err(failed)?;
        new.update(&mut nft, &old).map_err(failed)?;
        sockets.push(nft);
        Ok(())
    }
}
