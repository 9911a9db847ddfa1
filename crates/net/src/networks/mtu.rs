//! Lowers the MTU of a running task whose networks have become encrypted. Its TCP connections adapt.

use std::fs::File;
use std::io;
use std::sync::Arc;

use swarm_types::defaults::IPV6_MTU;

use crate::cluster::ClusterNetwork;
use crate::lease::Lease;
use crate::netlink::route::{self, RouteSocket};
use crate::{names, netns};

/// Gives the task's links to overlays and to the gateway bridge the MTU that a new task would get.
pub(super) fn lower(
    host: &mut RouteSocket,
    netns: &File,
    id: &str,
    lease: &Lease,
    networks: &[Arc<ClusterNetwork>],
) -> io::Result<()> {
    let encrypted = networks.iter().filter(|network| network.encrypted);
    let Some(mtu) = encrypted.map(|network| network.mtu).min() else { return Ok(()) };
    let mut inside = netns::visit(netns, || host.again())?;
    for (place, network) in networks.iter().enumerate() {
        if network.encrypted {
            route::lower_mtu(&mut inside, &lease.link(place), mtu)?;
        }
    }
    if lease.address.is_none() {
        return Ok(());
    }
    // This link decides the segment size that clients of published ports are told. The host's end
    // shrinks too, so that the host reports a large packet to its sender instead of dropping it.
    let mtu = mtu.max(IPV6_MTU);
    route::lower_mtu(host, &names::link(id), mtu)?;
    route::lower_mtu(&mut inside, &lease.link(networks.len()), mtu)
}
