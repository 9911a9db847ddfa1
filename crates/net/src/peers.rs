//! The table `swarm-peers` of a task: the addresses with which the task has had connections.
//!
//! All namespaces share one conntrack table, and the kernel walks all of it for each search. With
//! these sets, the end of a task costs no search in the namespaces that never talked to it.
//!
//! The rules are in `nat` chains, so only the first packet of a connection passes them. An element
//! is removed when its task has ended. A surplus element costs a search at most.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use crate::apply;
use crate::cluster::ClusterNetwork;
use crate::lease::Lease;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{self, Family, Hook, Rule, RuleChain, Table, Type};
use crate::netlink::{Socket, conntrack};

const TABLE: &str = "swarm-peers";
const IPV4: &str = "ipv4";
const IPV6: &str = "ipv6";
/// Runs before other `nat` chains, because the kernel skips the remaining chains after a translation.
const PRIORITY: i32 = -199;
/// The kernel's limit on the number of elements in a set.
const MAX_ELEMENTS: usize = 65_535;
/// This key in [`IPV4`] means that connections are older than the rules.
const INCOMPLETE: [u8; 8] = [0; 8];

/// An address, and the number of a protocol.
pub(crate) type Peer = (IpAddr, u8);

/// A table without chains, which is not created.
pub(crate) fn none() -> Table {
    Table { family: Family::Inet, name: TABLE, chains: Vec::new() }
}

/// Records the peers of TCP on cluster networks, and the tasks behind virtual addresses. Other entries
/// of conntrack do no harm when their peer is gone.
fn table(lease: &Lease, networks: &[Arc<ClusterNetwork>]) -> Table {
    let mut arrive = Vec::new();
    let mut leave = Vec::new();
    for (version, set, key) in [(Expr::Ipv4, IPV4, Type::PEER), (Expr::Ipv6, IPV6, Type::IPV6_PEER)]
    {
        let source = Expr::AddSource(set, key);
        let destination = Expr::AddDestination(set, key);
        leave.push(Rule(vec![version.clone(), Expr::Translated, destination.clone()]));
        for (place, network) in networks.iter().enumerate() {
            if network.ingress || (set == IPV6 && network.ipv6_gateway.is_none()) {
                continue;
            }
            let link = lease.link(place);
            let rule = |link, add: &Expr| Rule(vec![link, version.clone(), Expr::Tcp, add.clone()]);
            arrive.push(rule(Expr::From(link.clone()), &source));
            leave.push(rule(Expr::To(link), &destination));
        }
    }
    let chains = vec![
        RuleChain::base("arrive", "nat", Hook::Prerouting, PRIORITY, arrive),
        RuleChain::base("leave", "nat", Hook::Postrouting, PRIORITY, leave),
    ];
    Table { chains, ..none() }
}

/// Corrects the table in the calling thread's namespace. Returns whether anything was changed.
pub(crate) fn sync(
    socket: &mut Socket,
    lease: &Lease,
    networks: &[Arc<ClusterNetwork>],
) -> io::Result<bool> {
    let sets = [(IPV4, Type::PEER), (IPV6, Type::IPV6_PEER)];
    let is_changed = table(lease, networks).sync_with_sets(socket, &sets)?;
    if is_changed && conntrack::count() != Some(0) {
        let incomplete = [(INCOMPLETE.to_vec(), Vec::new())];
        nft::batch(socket, vec![nft::add_elements(TABLE, IPV4, &incomplete)])?;
    }
    Ok(is_changed)
}

/// The peers of the socket's namespace; `None` if some may be missing.
pub(crate) fn read(socket: &mut Socket) -> io::Result<Option<Vec<Peer>>> {
    let mut peers = Vec::new();
    for set in [IPV4, IPV6] {
        let Some(elements) = nft::elements(socket, TABLE, set)? else { return Ok(None) };
        if elements.len() >= MAX_ELEMENTS || elements.iter().any(|(key, _)| *key == INCOMPLETE) {
            return Ok(None);
        }
        peers.extend(elements.iter().filter_map(|(key, _)| parse(key)));
    }
    Ok(Some(peers))
}

/// Removes peers, so that the end of the next task with such an address costs no search.
pub(crate) fn remove(socket: &mut Socket, peers: &[Peer]) -> io::Result<()> {
    let delete = |(address, protocol): &Peer| {
        let (set, address) = match address {
            IpAddr::V4(address) => (IPV4, address.octets().to_vec()),
            IpAddr::V6(address) => (IPV6, address.octets().to_vec()),
        };
        nft::delete_element(TABLE, set, &[address, vec![*protocol, 0, 0, 0]].concat())
    };
    if peers.is_empty() {
        return Ok(());
    }
    // Another program may have removed the table.
    apply::absent(nft::batch(socket, peers.iter().map(delete).collect()))
}

/// A key is an address and a protocol that is padded to 4 bytes.
fn parse(key: &[u8]) -> Option<Peer> {
    let (address, protocol) = key.split_last_chunk::<4>()?;
    let ipv4 = <[u8; 4]>::try_from(address).map(IpAddr::from);
    let address = ipv4.or_else(|_| <[u8; 16]>::try_from(address).map(IpAddr::from)).ok()?;
    Some((address, protocol[0]))
}
