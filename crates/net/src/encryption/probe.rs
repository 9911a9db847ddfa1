//! Tests whether encrypted packets get from node to node, before any network depends on them.
//!
//! A probe has its own key and associations, which expire. Its packets have the same outer and inner
//! ports as those of an encrypted network, so they meet the same firewall rules.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use swarm_types::Sensitive;

use super::desired::{Pair, digest, tag};
use super::{Encryption, Support, cannot_listen, failed, lock};
use crate::error::NetError;
use crate::netlink::{Socket, accept_half_word, ipsec};
use crate::underlay::{ipv4_source_to, underlay_mtu};

/// How long a node sends and listens. Its peers start at slightly different times.
const DURATION: Duration = Duration::from_secs(2);
/// Time between two packets to the same peer.
const INTERVAL: Duration = Duration::from_millis(200);
/// Length of the IP and UDP headers. Our packets have no IP options.
const HEADERS: u8 = 28;

/// One node's part in a probe. All peers must run theirs at the same time.
#[derive(Debug)]
pub struct EncryptionProbe {
    /// The same on all nodes, and never used before.
    pub key: Sensitive,
    /// The address at which the peers know this node.
    pub address: Ipv4Addr,
    /// Addresses of the other nodes.
    pub peers: BTreeSet<Ipv4Addr>,
    /// UDP port of VXLAN in encrypted networks.
    pub port: u16,
}

impl EncryptionProbe {
    /// Returns the peers whose encrypted packets have arrived.
    pub(crate) fn run(&self, encryption: &Encryption) -> Result<BTreeSet<Ipv4Addr>, NetError> {
        // The operator may have just loaded the modules.
        *lock(&encryption.support) = Support::Untested;
        if !encryption.is_supported() {
            return Err(NetError::NoEncryption);
        }
        let _listener = ipsec::listen().map_err(cannot_listen)?;
        let exchanged = self.associate().and_then(|pairs| self.exchange(&pairs));
        exchanged.map_err(|source| failed("probe the other nodes", source))
    }

    /// Creates the associations with the peers to which this host has a route.
    fn associate(&self) -> io::Result<Vec<Pair>> {
        let known = self.address;
        let is_local = underlay_mtu(known.into())?.is_some();
        let mut socket = Socket::open_ipsec()?;
        let mut pairs = Vec::new();
        for peer in self.peers.iter().copied() {
            let local = if is_local { Some(known) } else { ipv4_source_to(peer) };
            let Some(local) = local else { continue };
            let pair = Pair { known, local, peer };
            let associations = pair.associations(&self.key, |from| self.index(from));
            socket.send(
                associations.map(|(it, key)| ipsec::add_probe_association(&it, &key)).into(),
            )?;
            pairs.push(pair);
        }
        Ok(pairs)
    }

    fn exchange(&self, pairs: &[Pair]) -> io::Result<BTreeSet<Ipv4Addr>> {
        // A VXLAN device may have the port. A raw socket gets copies of its packets.
        let flags = SocketFlags::CLOEXEC;
        let raw = socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::UDP))?;
        let receiver = UdpSocket::from(raw);
        receiver.set_read_timeout(Some(INTERVAL))?;
        let token = self.token();
        // The traffic of a busy host would otherwise fill the socket's buffer.
        accept_half_word(
            receiver.as_fd(),
            HEADERS.into(),
            u16::from_be_bytes([token[0], token[1]]),
        )?;
        let mut senders = BTreeMap::new();
        for local in BTreeSet::from_iter(pairs.iter().map(|pair| pair.local)) {
            let sender = UdpSocket::bind((local, 0))?;
            ipsec::send_with_probe_key(&sender, tag(&self.key))?;
            senders.insert(local, sender);
        }
        let mut heard = BTreeSet::new();
        let mut next_round = Instant::now();
        let end = next_round + DURATION;
        while Instant::now() < end {
            if Instant::now() >= next_round {
                for pair in pairs {
                    // The peer reports a packet that cannot be sent as missing.
                    let _ = senders[&pair.local].send_to(&token, (pair.peer, self.port));
                }
                next_round = Instant::now() + INTERVAL;
            }
            let mut packet = [0; 128];
            if let Ok((length, from)) = receiver.recv_from(&mut packet)
                && let IpAddr::V4(from) = from.ip()
                && self.peers.contains(&from)
                && packet.get(usize::from(HEADERS)..length) == Some(&token[..])
            {
                heard.insert(from);
            }
        }
        Ok(heard)
    }

    /// The content of all packets. Its first byte makes a VXLAN device discard it.
    fn token(&self) -> [u8; 32] {
        let mut token = *digest(&self.key, &[b"swarm probe token 1"]);
        token[0] = 0;
        token
    }

    /// Index of a sender's associations. Indexes below 256 are reserved.
    fn index(&self, from: Ipv4Addr) -> u32 {
        let [a, b, c, d, ..] = *digest(&self.key, &[b"swarm probe index 1", &from.octets()]);
        u32::from_be_bytes([a | 1, b, c, d])
    }
}
