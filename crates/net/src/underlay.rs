//! The interface that carries packets between nodes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::atomic::Ordering;

use swarm_types::spec::network::largest_mtu;

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::netlink::route::{self, RouteSocket};
use crate::netns::wait_for_thread;

/// Size of the IPv4 and TCP headers in bytes.
const TCP_HEADERS: u32 = 40;

/// MTU of this host's interface with that address; `None` if no interface has it.
///
/// # Errors
///
/// An error of the kernel.
pub fn underlay_mtu(addr: IpAddr) -> io::Result<Option<u32>> {
    // The socket needs its own runtime, which cannot run inside the caller's.
    wait_for_thread(move || mtu(&mut RouteSocket::open()?, addr))
}

/// The source address that this host would use for packets to `peer`; `None` without a route. Sends
/// no packet.
#[must_use]
pub fn source_to(peer: IpAddr) -> Option<IpAddr> {
    const DISCARD: u16 = 9;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((peer, DISCARD)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// As [`source_to`], for IPv4.
pub(crate) fn ipv4_source_to(peer: Ipv4Addr) -> Option<Ipv4Addr> {
    match source_to(peer.into())? {
        IpAddr::V4(source) => Some(source),
        IpAddr::V6(_) => None,
    }
}

/// As [`underlay_mtu`], in the namespace of `socket`.
pub(crate) fn mtu(socket: &mut RouteSocket, addr: IpAddr) -> io::Result<Option<u32>> {
    let addresses = route::addresses(socket)?;
    let Some(address) = addresses.iter().find(|it| IpAddr::V4(it.network.ip()) == addr) else {
        return Ok(None);
    };
    let links = route::links(socket)?;
    Ok(links.iter().find(|link| link.index == address.link).map(|link| link.mtu))
}

impl HostNetwork {
    /// MTU of the link to the other nodes; `None` if this host knows no other node.
    pub(crate) fn read_underlay_mtu(&self) -> Result<Option<u32>, NetError> {
        let networks = self.networks.of_cluster();
        let Some(network) = networks.first() else { return Ok(None) };
        let own = Some(network.data_path.addr).filter(|own| !own.is_unspecified());
        let nodes = networks.iter().flat_map(|network| network.endpoints.values());
        let mut sources = nodes.filter_map(|it| source_to(it.node_addr.into()));
        let source = || sources.find(|source| !source.is_loopback());
        let Some(addr) = own.map(IpAddr::V4).or_else(source) else { return Ok(None) };
        let failed = |source| NetError::kernel("read the MTU between nodes", source);
        let found = self.with(|kernel| mtu(&mut kernel.route, addr).map_err(failed))?;
        self.underlay_mtu.store(found.unwrap_or_default(), Ordering::Relaxed);
        Ok(found)
    }

    /// TCP segment size for the underlay; `None` if the underlay supports all packets of the
    /// network.
    pub(crate) fn segment_size(&self, network: &ClusterNetwork) -> Option<u16> {
        segment_size(self.underlay_mtu.load(Ordering::Relaxed), network)
    }
}

fn segment_size(underlay_mtu: u32, network: &ClusterNetwork) -> Option<u16> {
    let fits = largest_mtu(underlay_mtu, network.encrypted);
    // The header of IPv6 is 20 bytes longer.
    let has_ipv6 = network.ipv6 || network.ipv6_gateway.is_some();
    let headers = if has_ipv6 { TCP_HEADERS + 20 } else { TCP_HEADERS };
    let segment = u16::try_from(fits.checked_sub(headers)?).ok()?;
    (fits < network.mtu && segment > 0).then_some(segment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_fit_a_small_underlay_with_the_longest_header() {
        let network = crate::dns::tests::network("ingress", 1);
        let with_ipv6 = ClusterNetwork { ipv6: true, ..network.clone() };

        assert_eq!(segment_size(1400, &network), Some(1310));
        assert_eq!(segment_size(1400, &with_ipv6), Some(1290));
        assert_eq!(segment_size(1500, &with_ipv6), None);
        assert_eq!(segment_size(0, &network), None, "the MTU is not known");
    }

    #[test]
    fn the_interface_is_found_by_its_address() {
        assert_eq!(underlay_mtu([127, 0, 0, 1].into()).unwrap(), Some(65_536));
        assert_eq!(underlay_mtu([192, 0, 2, 1].into()).unwrap(), None);
        assert_eq!(source_to([127, 0, 0, 1].into()), Some([127, 0, 0, 1].into()));
    }
}
