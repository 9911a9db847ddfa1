//! One network in the form that nodes receive, with its last changes. Pure.
//!
//! Each entry is encoded once, and all updates share its bytes. Versions are log indexes, and are valid
//! only on this manager. The digest depends only on the content, so it is also valid on other managers
//! and after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ring::digest::SHA256;
use swarm_proto::{field, v1};
use swarm_types::{Network, NodeId, ServiceId};
use tonic::codegen::Bytes;

/// Minimum number of changes that a network retains. A large network retains one per entry.
const MIN_CHANGES: usize = 1024;
/// No key is lower.
const FIRST_KEY: Key = Key::Endpoint(IpAddr::V4(Ipv4Addr::UNSPECIFIED));

/// The sum of the hashes of a network and its entries.
pub(super) type Digest = [u8; 16];

/// A part of a network that is always sent as a whole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Key {
    Endpoint(IpAddr),
    Service(ServiceId),
}

/// A network.
#[derive(Debug, Default)]
pub(super) struct Table {
    /// A full update without the entries.
    head: v1::NetworkUpdate,
    entries: BTreeMap<Key, Bytes>,
    digest: u128,
    version: u64,
    /// The changes up to this version were dropped.
    floor: u64,
    /// The last change of each key, by its version. `None` is a removal.
    changes: BTreeMap<(u64, Key), Option<Bytes>>,
    changed_at: BTreeMap<Key, u64>,
    /// The nodes that have read the present version. The next change wakes them, and further ones
    /// cost nothing until they have read again.
    pub(super) readers: BTreeSet<NodeId>,
}

impl Table {
    /// Sets the network's own fields, which are sent only in a full update. `port` is the VXLAN port.
    pub(super) fn set_network(&mut self, network: &Network, port: u16, version: u64) {
        self.head = v1::NetworkUpdate {
            id: field::put_id(network.id),
            network: Some(network.into()),
            data_path_port: port.into(),
            ..v1::NetworkUpdate::default()
        };
        let head = hash(&field::put_message(&self.head));
        self.digest = self.entries.values().fold(head, |sum, it| sum.wrapping_add(hash(it)));
        self.version = version;
        self.floor = version;
        self.changes.clear();
        self.changed_at.clear();
    }

    /// Writes or removes an encoded entry. Returns true if that changed it.
    pub(super) fn set(&mut self, key: Key, new: Option<Vec<u8>>, version: u64) -> bool {
        if self.entries.get(&key).map(|it| &it[..]) == new.as_deref() {
            return false;
        }
        let new = new.map(Bytes::from);
        let old = match &new {
            Some(new) => self.entries.insert(key, new.clone()),
            None => self.entries.remove(&key),
        };
        let added = new.as_deref().map_or(0, hash);
        let removed = old.as_deref().map_or(0, hash);
        self.digest = self.digest.wrapping_add(added).wrapping_sub(removed);
        self.version = version;
        if version > self.floor {
            self.record(key, new, version);
        }
        true
    }

    fn record(&mut self, key: Key, new: Option<Bytes>, version: u64) {
        if let Some(earlier) = self.changed_at.insert(key, version) {
            self.changes.remove(&(earlier, key));
        }
        self.changes.insert((version, key), new);
        while self.changes.len() > MIN_CHANGES + self.entries.len()
            && let Some(((dropped, key), _)) = self.changes.pop_first()
        {
            self.changed_at.remove(&key);
            self.floor = dropped;
        }
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) const fn digest(&self) -> Digest {
        self.digest.to_le_bytes()
    }

    /// The changes after `version`. The whole network if `version` is `None` or too old.
    pub(super) fn since(&self, version: Option<u64>) -> v1::NetworkUpdate {
        let Some(since) = version.filter(|version| *version >= self.floor) else {
            let all = self.entries.iter().map(|(key, entry)| (*key, Some(entry)));
            return self.filled(self.head.clone(), all);
        };
        let head = v1::NetworkUpdate { id: self.head.id.clone(), since, ..Default::default() };
        let newer = self.changes.range((since + 1, FIRST_KEY)..);
        self.filled(head, newer.map(|((_, key), entry)| (*key, entry.as_ref())))
    }

    fn filled<'t>(
        &self,
        mut update: v1::NetworkUpdate,
        entries: impl Iterator<Item = (Key, Option<&'t Bytes>)>,
    ) -> v1::NetworkUpdate {
        update.version = self.version;
        update.digest = self.digest().to_vec();
        for entry in entries {
            match entry {
                (Key::Endpoint(_), Some(entry)) => update.endpoints.push(entry.clone()),
                (Key::Service(_), Some(entry)) => update.services.push(entry.clone()),
                (Key::Endpoint(address), None) => {
                    update.endpoints_removed.push(address.to_string())
                }
                (Key::Service(id), None) => update.services_removed.push(field::put_id(id)),
            }
        }
        update
    }
}

fn hash(bytes: &[u8]) -> u128 {
    let hash = ring::digest::digest(&SHA256, bytes);
    hash.as_ref().first_chunk().copied().map_or(0, u128::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Key {
        Key::Endpoint(Ipv4Addr::from_bits(number).into())
    }

    fn entry(number: u32) -> Option<Vec<u8>> {
        Some(number.to_be_bytes().to_vec())
    }

    #[test]
    fn reader_gets_each_changed_entry_once_however_large_the_network_is() {
        let mut table = Table::default();
        (0..5000).for_each(|number| _ = table.set(key(number), entry(number), 1));

        for version in 2..5 {
            for number in 0..2000 {
                table.set(key(number), Some(vec![version]), version.into());
            }
        }
        table.set(key(7), None, 5);

        let update = table.since(Some(1));
        assert_eq!((update.since, update.endpoints.len()), (1, 1999));
        assert_eq!(update.endpoints_removed, ["0.0.0.7"]);
        assert!(table.since(Some(4)).endpoints.is_empty());
    }

    #[test]
    fn removals_are_bounded_and_a_reader_behind_them_gets_everything() {
        let mut table = Table::default();
        table.set(key(0), entry(0), 1);

        for number in 1..3000 {
            table.set(key(number), entry(number), u64::from(number) + 1);
            table.set(key(number), None, u64::from(number) + 1);
        }

        assert!(table.changes.len() <= MIN_CHANGES + 1);
        assert_eq!(table.changed_at.len(), table.changes.len());
        let update = table.since(Some(1));
        assert_eq!((update.since, update.endpoints.len()), (0, 1));
    }

    #[test]
    fn digest_depends_on_the_content_and_not_on_its_history() {
        let mut one = Table::default();
        let mut other = Table::default();
        one.set(key(1), entry(1), 1);
        other.set(key(2), entry(2), 4);
        other.set(key(1), entry(9), 5);
        assert_ne!(one.digest(), other.digest());

        other.set(key(1), entry(1), 6);
        other.set(key(2), None, 7);

        assert_eq!(one.digest(), other.digest());
    }
}
