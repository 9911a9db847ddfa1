//! The networks of one stream of assignments: which its node needs, and which versions it has.

use std::collections::{BTreeMap, BTreeSet};

use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::{NetworkId, NodeId};

use super::NetworkTables;
use super::table::Digest;

/// The networks that were sent on one stream of assignments.
#[derive(Debug, Default)]
pub(crate) struct SentNetworks {
    /// `None` until the network is sent.
    needed: BTreeMap<NetworkId, Option<Held>>,
    /// The networks that the node had when it opened the stream. Only the first message uses them.
    earlier: BTreeSet<Digest>,
    /// Generations of the node's keys.
    keys: Vec<u64>,
}

/// What a node has of a network.
#[derive(Debug)]
struct Held {
    version: u64,
    digest: Digest,
    own_address: String,
}

/// Network changes in a message.
#[derive(Debug, Default, PartialEq)]
pub struct NetworkChanges {
    /// All keys of encrypted networks, if they differ from those of the node.
    pub keys: Option<v1::NetworkKeys>,
    /// The configuration of the node's proxy, if it differs from that of the node.
    pub proxy: Option<v1::ProxyUpdate>,
    /// Applied before the tasks, which need them.
    pub updates: Vec<v1::NetworkUpdate>,
    /// Applied after the tasks, which may still use them.
    pub removed: Vec<NetworkId>,
}

impl NetworkChanges {
    /// True without any change.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_none()
            && self.proxy.is_none()
            && self.updates.is_empty()
            && self.removed.is_empty()
    }
}

impl SentNetworks {
    /// For a node that has the networks with these digests.
    pub(crate) fn resuming(digests: &[Vec<u8>]) -> Self {
        let earlier = digests.iter().filter_map(|it| Digest::try_from(it.as_slice()).ok());
        Self { earlier: earlier.collect(), ..Self::default() }
    }

    /// The changes that bring the node up to date, after its tasks or the node itself have changed.
    pub(crate) fn compare_all(
        &mut self,
        tables: &mut NetworkTables,
        view: &Snapshot,
        node: NodeId,
    ) -> NetworkChanges {
        let needed = needed(view, node);
        let removed = self.needed.keys().filter(|id| !needed.contains(id)).copied().collect();
        self.needed = needed.iter().map(|id| (*id, self.needed.remove(id).flatten())).collect();
        let changes = self.compare(tables, view, node, &needed);
        self.earlier.clear();
        NetworkChanges { removed, ..changes }
    }

    /// The changes of only these networks. The node becomes a reader of those that it needs.
    pub(crate) fn compare(
        &mut self,
        tables: &mut NetworkTables,
        view: &Snapshot,
        node: NodeId,
        networks: &BTreeSet<NetworkId>,
    ) -> NetworkChanges {
        let updates = networks.iter().filter_map(|id| self.update(tables, view, node, *id));
        let updates = updates.collect();
        // A network that the node already has may have become encrypted.
        NetworkChanges { updates, keys: self.keys(view), ..NetworkChanges::default() }
    }

    fn update(
        &mut self,
        tables: &mut NetworkTables,
        view: &Snapshot,
        node: NodeId,
        id: NetworkId,
    ) -> Option<v1::NetworkUpdate> {
        let held = self.needed.get_mut(&id)?;
        let table = tables.tables.get_mut(&id)?;
        table.readers.insert(node);
        let own = view.node(&node).and_then(|it| it.attachments.iter().find(|it| it.network == id));
        let own_address = own.map(|it| it.address.ip().to_string()).unwrap_or_default();
        let version = table.version();
        let digest = table.digest();
        // With an equal digest the node has the content of `version`, so the next update can start there.
        let known = match held.replace(Held { version, digest, own_address: own_address.clone() }) {
            Some(old) if old.digest == digest && old.own_address == own_address => return None,
            Some(old) => Some(old.version),
            None => self.earlier.contains(&digest).then_some(version),
        };
        Some(v1::NetworkUpdate { own_address, ..table.since(known) })
    }

    /// The keys of encrypted networks, if the node needs them and does not have them.
    fn keys(&mut self, view: &Snapshot) -> Option<v1::NetworkKeys> {
        let is_encrypted =
            |id: &NetworkId| view.network(id).is_some_and(|network| network.is_encrypted());
        let keys = match view.cluster() {
            Some(cluster) if self.needed.keys().any(is_encrypted) => &cluster.data_path_keys[..],
            _ => &[],
        };
        let generations: Vec<u64> = keys.iter().map(|key| key.generation).collect();
        if self.keys == generations {
            return None;
        }
        self.keys = generations;
        Some(v1::NetworkKeys { keys: keys.iter().map(Into::into).collect() })
    }
}

/// The networks that a node needs: those of its tasks, and the ingress network once the node has an
/// address on it.
fn needed(view: &Snapshot, node: NodeId) -> BTreeSet<NetworkId> {
    let own = view.node(&node).into_iter().flat_map(|node| &node.attachments);
    let tasks = view.tasks_on_node(&node).filter(|task| task.may_run());
    let theirs = tasks.flat_map(|task| task.networks.iter().map(|it| it.network));
    own.map(|it| it.network).chain(theirs).collect()
}
