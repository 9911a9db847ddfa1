//! The links through which this host reaches the internet.
//!
//! New links take the uplink's MTU, because downloads stall behind a smaller link wherever ICMP is lost. Other
//! interfaces don't count, or installing a VPN such as Tailscale would shrink all packets.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;

use swarm_types::defaults::IPV6_MTU;

use crate::error::NetError;
use crate::host::HostNetwork;
use crate::names;
use crate::netlink::route::{self, Link, RouteSocket};
use crate::netns::wait_for_thread;

/// The kernel's default for a container's link.
const ETHERNET_MTU: u32 = 1500;

/// A link with one of its addresses.
#[derive(Debug)]
pub(crate) struct Uplink {
    pub(crate) link: Link,
    pub(crate) address: Ipv4Addr,
}

/// The links with a default route. Without one, all links that may lead to other hosts.
fn read(socket: &mut RouteSocket) -> io::Result<Vec<Uplink>> {
    let links = route::links(socket)?;
    let uplink = |it: route::Address| {
        let link = links.iter().find(|link| link.index == it.link && link.up)?;
        Some(Uplink { link: link.clone(), address: it.network.ip() })
    };
    let mut defaults = route::routes(socket)?;
    // VPNs write the default route as two halves.
    defaults.retain(|route| route.to.prefix() <= 1);
    let all = route::addresses(socket)?.into_iter().filter_map(uplink);
    let (routed, mut others): (Vec<_>, Vec<_>) =
        all.partition(|it| defaults.iter().any(|route| route.link == it.link.index));
    others.retain(|Uplink { link, .. }| {
        let is_own = link.name == names::INGRESS_LINK || names::is_local_link(&link.name);
        !(is_own || link.is_bridge || link.name == "lo")
    });
    Ok(if routed.is_empty() { others } else { routed })
}

fn small_mtu(uplinks: &[Uplink]) -> Option<u32> {
    // Below 1280 a container would lose IPv6.
    uplinks.iter().map(|it| it.link.mtu.max(IPV6_MTU)).min().filter(|mtu| *mtu < ETHERNET_MTU)
}

/// The MTU in bytes of this host's links to the internet; `None` if it is unknown, or at least 1500.
#[must_use]
pub fn small_uplink_mtu() -> Option<u32> {
    // The socket needs its own runtime, which cannot run inside the caller's.
    small_mtu(&wait_for_thread(|| read(&mut RouteSocket::open()?)).ok()?)
}

impl HostNetwork {
    /// Reads the uplinks, and remembers their MTU for new containers.
    pub(crate) fn read_uplinks(&self) -> Result<Vec<Uplink>, NetError> {
        let failed = |source| NetError::kernel("find the links with a default route", source);
        let uplinks = self.with(|kernel| read(&mut kernel.route).map_err(failed))?;
        self.uplink_mtu.store(small_mtu(&uplinks).unwrap_or_default(), Ordering::Relaxed);
        Ok(uplinks)
    }
}
