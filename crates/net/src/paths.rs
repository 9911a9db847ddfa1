//! Tests the network paths to the other nodes. Echo requests through an overlay network take the same port,
//! and the same encryption, as the packets of tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::icmp::{ECHO_REPLY, ECHO_REQUEST};
use crate::{names, netns};

/// How often a request is sent to a node that does not answer.
const MAX_ATTEMPTS: usize = 3;
/// How long each answer may take.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest wait for one packet.
const PACKET: Duration = Duration::from_millis(50);
/// Size of the IPv4 and ICMP headers.
const HEADERS: usize = 28;
/// Size of a small request.
const SMALL: usize = 56;

/// The network path to another node through one UDP port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodePath {
    /// Address of the other node for the traffic between containers.
    pub node: Ipv4Addr,
    /// The port; encrypted networks have another one.
    pub port: u16,
    /// Whether the node answers.
    pub answers: bool,
    /// Whether it also answers packets of the full size.
    pub takes_large: bool,
}

impl HostNetwork {
    /// Tests the network paths to all other nodes that are on an overlay network of this one.
    pub(crate) fn paths(&self) -> Result<Vec<NodePath>, NetError> {
        let failed = |source| NetError::kernel("test the ways to other nodes", source);
        let mut paths = Vec::new();
        for probe in probes(&self.networks.all(), &self.namespaces) {
            let Some(netns) = netns::find(&probe.file).map_err(failed)? else { continue };
            let targets: Vec<Ipv4Addr> = probe.targets.values().flatten().copied().collect();
            let answered = netns::visit(&netns, || echo(&targets, probe.mtu)).map_err(failed)?;
            paths.extend(probe.paths(&answered));
        }
        Ok(paths)
    }
}

/// A test of one port.
struct Probe {
    /// The namespace from which requests are sent.
    file: PathBuf,
    port: u16,
    mtu: usize,
    /// The addresses to ask on each host. A host that has joined again also has the ingress address of its
    /// former node, which never answers, until that node is removed.
    targets: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>>,
}

impl Probe {
    /// A path works if any address of the host has answered.
    fn paths(&self, answered: &BTreeSet<(Ipv4Addr, Size)>) -> Vec<NodePath> {
        let mut paths = Vec::new();
        for (node, addresses) in &self.targets {
            let takes = |size: Size| addresses.iter().any(|it| answered.contains(&(*it, size)));
            paths.push(NodePath {
                node: *node,
                port: self.port,
                answers: takes(Size::Small),
                takes_large: takes(Size::Large),
            });
        }
        paths
    }
}

/// One test for each port. The ingress network comes first, because every node is on it.
fn probes(networks: &[Arc<ClusterNetwork>], namespaces: &Path) -> Vec<Probe> {
    let mut networks: Vec<&Arc<ClusterNetwork>> = networks.iter().collect();
    networks.sort_by_key(|network| (!network.ingress, &network.name));
    let mut tested = BTreeSet::new();
    let mut probes = Vec::new();
    // Tasks on the proxy's network do not reach each other.
    for network in networks.into_iter().filter(|network| !network.is_proxy()) {
        if tested.contains(&network.data_path.port) {
            continue;
        }
        if let Some(probe) = probe(network, namespaces) {
            tested.insert(probe.port);
            probes.push(probe);
        }
    }
    probes
}

/// `None` if this node has no address on the network, or no other node has one.
fn probe(network: &ClusterNetwork, namespaces: &Path) -> Option<Probe> {
    // On the ingress network every node has an address of its own; on others only tasks have one.
    let asked = network.endpoints.iter().filter(|(_, it)| {
        if network.ingress { it.task.is_none() } else { it.running && it.task.is_some() }
    });
    let file_of = |task: &String| namespaces.join(names::netns(task));
    let (file, own) = if network.ingress {
        (namespaces.join(names::ingress()), network.own_address?)
    } else {
        asked.clone().find_map(|(address, it)| {
            let file = file_of(it.task.as_ref()?);
            file.exists().then_some((file, *address))
        })?
    };
    let here = network.endpoints.get(&own).map(|it| it.node_addr);
    let others = asked.filter(|(address, it)| **address != own && Some(it.node_addr) != here);
    let mut targets = BTreeMap::<Ipv4Addr, Vec<Ipv4Addr>>::new();
    for (address, endpoint) in others {
        let addresses = targets.entry(endpoint.node_addr).or_default();
        // One task is enough.
        if network.ingress || addresses.is_empty() {
            addresses.push(*address);
        }
    }
    (!targets.is_empty()).then(|| Probe {
        file,
        port: network.data_path.port,
        mtu: usize::try_from(network.mtu).unwrap_or(usize::MAX),
        targets,
    })
}

/// Size of a request; also its number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Size {
    Small = 1,
    Large = 2,
}

/// Sends requests of both sizes to all addresses, and returns the answered ones.
fn echo(targets: &[Ipv4Addr], mtu: usize) -> io::Result<BTreeSet<(Ipv4Addr, Size)>> {
    let raw = socket_with(
        AddressFamily::INET,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        Some(ipproto::ICMP),
    )?;
    let socket = UdpSocket::from(raw);
    socket.set_read_timeout(Some(PACKET))?;
    let id: u16 = rand::random();
    let large = mtu.saturating_sub(HEADERS).max(SMALL);
    let requests = [(Size::Small, SMALL), (Size::Large, large)]
        .map(|(size, length)| (size, request(id, size, length)));
    let mut answered = BTreeSet::new();
    for _ in 0..MAX_ATTEMPTS {
        for target in targets {
            let missing = requests.iter().filter(|(size, _)| !answered.contains(&(*target, *size)));
            for (_, packet) in missing {
                // A packet that cannot be sent has no answer.
                let _ = socket.send_to(packet, (*target, 0));
            }
        }
        let end = Instant::now() + REPLY_TIMEOUT;
        while Instant::now() < end && answered.len() < 2 * targets.len() {
            let mut packet = [0; 128];
            let Ok((length, from)) = socket.recv_from(&mut packet) else { continue };
            if let (IpAddr::V4(from), Some(size)) = (from.ip(), reply(&packet[..length], id)) {
                answered.insert((from, size));
            }
        }
        if answered.len() == 2 * targets.len() {
            break;
        }
    }
    Ok(answered)
}

/// An echo request with that many bytes of data.
fn request(id: u16, size: Size, length: usize) -> Vec<u8> {
    let mut packet = vec![ECHO_REQUEST, 0, 0, 0];
    packet.extend(id.to_be_bytes());
    packet.extend((size as u16).to_be_bytes());
    packet.resize(packet.len() + length, 0);
    let sum = checksum(&packet).to_be_bytes();
    packet[2..4].copy_from_slice(&sum);
    packet
}

/// The Internet checksum.
fn checksum(packet: &[u8]) -> u16 {
    let words =
        packet.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)]));
    let mut sum: u32 = words.map(u32::from).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

/// The size of the request that an IPv4 packet answers; `None` for any other packet.
fn reply(packet: &[u8], id: u16) -> Option<Size> {
    let header = usize::from(packet.first()? & 0x0f) * 4;
    let &[kind, _, _, _, high, low, _, number] = packet.get(header..header + 8)? else {
        return None;
    };
    let is_ours = kind == ECHO_REPLY && [high, low] == id.to_be_bytes();
    [Size::Small, Size::Large].into_iter().find(|size| is_ours && *size as u8 == number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::tests::{add_task, network};

    #[test]
    #[ignore = "needs root"]
    fn this_host_answers_itself() {
        let localhost = Ipv4Addr::LOCALHOST;
        let answered = echo(&[localhost], 1450).unwrap();
        assert_eq!(answered, [(localhost, Size::Small), (localhost, Size::Large)].into());
    }

    #[test]
    fn a_network_without_other_nodes_is_not_tested() {
        let alone = Arc::new(network("back", 1));
        assert!(probes(&[alone], Path::new("/nowhere")).is_empty());
    }

    #[test]
    fn a_former_node_does_not_hide_the_node_with_its_address() {
        let mut ingress = network("ingress", 0);
        let address = |number: u8| Ipv4Addr::new(10, 0, 0, number);
        ingress.ingress = true;
        ingress.own_address = Some(address(2));
        for (number, host) in [(2, 1), (3, 2), (4, 2)] {
            add_task(&mut ingress, "", address(number).octets(), false);
            let endpoint = ingress.endpoints.get_mut(&address(number)).unwrap();
            endpoint.task = None;
            endpoint.node_addr = Ipv4Addr::new(192, 0, 2, host);
        }

        let probe = probe(&ingress, Path::new("/nowhere")).unwrap();

        for (answering, is_open) in [(3, true), (4, true), (5, false)] {
            let answered = [Size::Small, Size::Large].map(|size| (address(answering), size));
            let paths = probe.paths(&BTreeSet::from(answered));
            let found: Vec<_> = paths.iter().map(|it| (it.answers, it.takes_large)).collect();
            assert_eq!(found, [(is_open, is_open)], "{answering}");
        }
    }
}
