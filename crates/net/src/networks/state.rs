//! The network state that this host keeps between calls.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::sweep::Postponed;
use crate::cluster::{ClusterNetwork, MeshPort, NetworkAttachment};
use crate::error::NetError;
use crate::scope::{Named, Stale};
use crate::{mesh, names};

/// The networks of this host.
#[derive(Debug, Default)]
pub(crate) struct Networks {
    /// The networks of the last call; `None` before the first one. Nothing may be removed until
    /// then.
    pub(super) named: Mutex<Option<Named>>,
    /// Locked while an overlay is compared and changed. Two parallel comparisons would remove each
    /// other's new entries.
    pub(crate) turn: Mutex<()>,
    /// Locked while IPv6 of the gateway bridge is compared and changed.
    pub(crate) ipv6_turn: Mutex<()>,
    /// Locked while the table `swarm-isolation` is compared and changed.
    pub(crate) isolation_turn: Mutex<()>,
    /// Locked during a sweep.
    pub(super) sweep_turn: Mutex<()>,
    /// Whether the last call succeeded completely.
    pub(super) whole: AtomicBool,
    /// Tasks with correct tables, and the generation number of their tables at that time.
    pub(super) right: Mutex<BTreeMap<String, Option<u32>>>,
    /// The routing mesh in the kernel; `None` if it is not known.
    pub(super) mesh: Mutex<Option<mesh::Mesh>>,
    /// Connections to end or redirect in the next sweep.
    pub(super) stale: Mutex<Stale>,
    /// The search in the ingress namespace that a busy host has postponed.
    pub(super) postponed: Mutex<Option<Postponed>>,
}

impl Networks {
    pub(super) fn named(&self) -> MutexGuard<'_, Option<Named>> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The networks of these attachments, in the same order.
    pub(crate) fn resolve(
        &self,
        attachments: &[NetworkAttachment],
    ) -> Result<Vec<Arc<ClusterNetwork>>, NetError> {
        let named = self.named();
        let find = |one: &NetworkAttachment| {
            let found = named.as_ref().and_then(|named| named.get(&one.network));
            found.cloned().ok_or_else(|| NetError::NetworkMissing(one.network.clone()))
        };
        attachments.iter().map(find).collect()
    }

    /// Whether tasks on this host need a forwarding entry and a neighbour entry for this address on
    /// another node.
    pub(crate) fn lead_to(&self, address: Ipv4Addr) -> bool {
        let away = |network: &Arc<ClusterNetwork>| {
            let endpoint = network.endpoints.get(&address);
            endpoint.is_some_and(|it| it.node_addr != network.data_path.addr)
        };
        self.named().as_ref().is_some_and(|named| named.values().any(away))
    }

    pub(crate) fn all(&self) -> Vec<Arc<ClusterNetwork>> {
        self.named().iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// The overlays that other nodes have as well.
    pub(crate) fn of_cluster(&self) -> Vec<Arc<ClusterNetwork>> {
        self.all().into_iter().filter(|it| !it.is_local() && it.macvlan.is_none()).collect()
    }

    /// Whether this is the name of the host's link to a local network that is in use.
    pub(crate) fn has_link(&self, name: &str) -> bool {
        let has = |it: &Arc<ClusterNetwork>| it.is_local() && names::local_link(it.vni) == name;
        names::is_local_link(name) && self.all().iter().any(has)
    }

    /// Keeps only the local networks.
    pub(crate) fn forget_cluster(&self) {
        if let Some(named) = self.named().as_mut() {
            named.retain(|_, network| network.is_local());
        }
        *self.stale() = Stale::default();
        *self.postponed() = None;
    }

    /// Whether published ports take clients with IPv6 on this host.
    pub(crate) fn serve_ipv6(&self) -> bool {
        self.all().iter().any(|network| mesh::ipv6::is_on(network))
    }

    /// Whether containers have IPv6 addresses on one of the networks.
    pub(crate) fn have_ipv6(&self) -> bool {
        self.all().iter().any(|network| network.ipv6_gateway.is_some())
    }

    /// The ports that are published on every node.
    pub(crate) fn published(&self) -> BTreeSet<MeshPort> {
        let networks = self.all();
        let endpoints = networks.iter().flat_map(|network| network.endpoints.values());
        endpoints.flat_map(|endpoint| endpoint.ports.iter().copied()).collect()
    }

    /// The address of this node to which other nodes send VXLAN packets.
    pub(crate) fn known_address(&self) -> Option<Ipv4Addr> {
        let named = self.named();
        let ingress = named.as_ref()?.values().find(|network| network.ingress)?;
        Some(ingress.endpoints.get(&ingress.own_address?)?.node_addr)
    }

    /// Forces a comparison of the task's tables next time, even without a notification.
    pub(crate) fn distrust(&self, id: &str) {
        self.right().remove(id);
    }

    pub(super) fn stale(&self) -> MutexGuard<'_, Stale> {
        self.stale.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn postponed(&self) -> MutexGuard<'_, Option<Postponed>> {
        self.postponed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn mesh(&self) -> MutexGuard<'_, Option<mesh::Mesh>> {
        self.mesh.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn right(&self) -> MutexGuard<'_, BTreeMap<String, Option<u32>>> {
        self.right.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
