//! Computes the IPsec configuration of the kernel from the networks and keys. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use swarm_types::Sensitive;
use swarm_types::object::cluster::DataPathKey;
use zeroize::Zeroizing;

use crate::netlink::ipsec::Association;

/// Length of an association's key: 16 bytes for AES-128, and the first 4 bytes of each nonce.
const KEY_LEN: usize = 20;

/// Desired state of a host with encrypted networks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Desired {
    /// VXLAN UDP port of the encrypted networks.
    pub(super) port: u16,
    /// `None` until a manager has sent keys. The kernel keeps its present keys until then.
    pub(super) keys: Option<Keys>,
}

/// This node and a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    /// The address at which the peer knows this node. Keys depend on it.
    pub(super) known: Ipv4Addr,
    /// The source of this node's packets. It differs from `known` behind a one-to-one NAT.
    pub(super) local: Ipv4Addr,
    pub(super) peer: Ipv4Addr,
}

impl Pair {
    /// The associations of both directions, with their keys. `index` gets the sender's known address.
    pub(super) fn associations(
        &self,
        key: &Sensitive,
        index: impl Fn(Ipv4Addr) -> u32,
    ) -> [(Association, Sensitive); 2] {
        let Self { known, local, peer } = *self;
        let sending = Association { from: local, to: peer, index: index(known), key: tag(key) };
        let receiving = Association { from: peer, to: local, index: index(peer), key: tag(key) };
        [(sending, derived(key, known, peer)), (receiving, derived(key, peer, known))]
    }
}

/// Keys of the associations with all peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) associations: BTreeMap<Association, Sensitive>,
    /// The key that encrypts outgoing packets; `None` without keys.
    pub(super) sending: Option<u16>,
}

impl Keys {
    /// The associations between this host and its peers, for each of the cluster's keys.
    pub(super) fn derive(keys: &[DataPathKey], pairs: &BTreeSet<Pair>) -> Self {
        let mut associations = BTreeMap::new();
        for key in keys {
            for pair in pairs {
                associations
                    .extend(pair.associations(&key.key, |from| index(key.generation, from)));
            }
        }
        Self { associations, sending: keys.iter().rev().nth(1).map(|it| tag(&it.key)) }
    }
}

/// Index of an association. It differs for all senders to one receiver, and for the three keys in
/// use. The first two bits of the address are not part of it, because nodes of one cluster do not
/// differ only there.
fn index(generation: u64, from: Ipv4Addr) -> u32 {
    let [low, ..] = generation.to_le_bytes();
    u32::from(low % 4) << 30 | from.to_bits() & 0x3fff_ffff
}

/// A public tag of the key, which does not reveal the key. The kernel shows it.
pub(super) fn tag(key: &Sensitive) -> u16 {
    let digest = digest(key, &[b"swarm network key tag 1"]);
    u16::from_be_bytes([digest[0], digest[1]])
}

/// Derives a separate key for each direction of each pair of nodes. So two packets never have the
/// same key and nonce.
fn derived(key: &Sensitive, from: Ipv4Addr, to: Ipv4Addr) -> Sensitive {
    let digest = digest(key, &[b"swarm network key 1", &from.octets(), &to.octets()]);
    Sensitive::new(digest[..KEY_LEN].to_vec())
}

pub(super) fn digest(key: &Sensitive, parts: &[&[u8]]) -> Zeroizing<[u8; 32]> {
    let mut block = Zeroizing::new([0; 64]);
    let length = key.expose().len().min(block.len());
    block[..length].copy_from_slice(&key.expose()[..length]);
    let mut mac = <Hmac<Sha256> as KeyInit>::new((&*block).into());
    parts.iter().for_each(|part| mac.update(part));
    Zeroizing::new(mac.finalize().into_bytes().into())
}
