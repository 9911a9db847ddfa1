//! Carries out the steps that [`super::diff`] has decided, one by one.

use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;

use rustix::io::Errno;

use super::diff::Op;
use super::{BRIDGE, Overlay, OverlayNetns, VXLAN};
use crate::error::NetError;
use crate::netlink::neighbour;
use crate::netlink::route::{self, RouteSocket, Senders};

/// Hardware address of the bridge. No packet uses it, so it can be the same on all nodes.
const BRIDGE_MAC: route::Mac = [0x02, 0x42, 0, 0, 0, 0];

pub(super) fn apply(
    host: &mut RouteSocket,
    place: &mut OverlayNetns,
    overlay: &Overlay<'_>,
    ops: &[Op],
) -> Result<(), NetError> {
    for op in ops {
        step(host, place, overlay, op).map_err(|source| {
            let name = &overlay.network.name;
            if *op == Op::CreateVxlan && source.kind() == io::ErrorKind::AlreadyExists {
                let network = name.clone();
                let vni = overlay.network.vni;
                return NetError::VniTaken { network, vni, holder: PathBuf::new() };
            }
            NetError::kernel(format!("{op:?} of the network {name}"), source)
        })?;
    }
    Ok(())
}

fn step(
    host: &mut RouteSocket,
    place: &mut OverlayNetns,
    overlay: &Overlay<'_>,
    op: &Op,
) -> io::Result<()> {
    let message = match op {
        Op::CreateBridge => route::create_bridge(BRIDGE, BRIDGE_MAC),
        Op::BridgeUp => route::set_up(BRIDGE),
        Op::DeleteVxlan => route::delete_link(VXLAN),
        Op::CreateVxlan => {
            let netns = place.netns.as_fd();
            let mtu = overlay.network.mtu;
            let vxlan = overlay.vxlan.ok_or(io::ErrorKind::InvalidInput)?;
            return host.send([route::create_vxlan(VXLAN, netns, vxlan, mtu)]);
        }
        Op::VxlanMtu => route::set_mtu(VXLAN, overlay.network.mtu),
        Op::Enslave(link) => {
            let bridge = route::link(&mut place.route, BRIDGE)?.ok_or(io::ErrorKind::NotFound)?;
            return absent(place.route.send([route::enslave(link, bridge.index)]));
        }
        Op::Guard(link) => {
            // Frames from tasks on other nodes arrive through the VXLAN device, with any sender.
            let senders = if link == VXLAN { Senders::Any } else { Senders::Entered };
            return absent(place.route.send([route::guard(link, senders)]));
        }
        Op::Forward(entry) => neighbour::add_forwarding(entry),
        Op::Unforward(entry) => {
            return absent(place.route.send([neighbour::delete_forwarding(entry)]));
        }
        Op::AddNeighbour(entry) => neighbour::add_neighbour(entry),
        Op::DeleteNeighbour(entry) => {
            return absent(place.route.send([neighbour::delete_neighbour(entry)]));
        }
    };
    place.route.send([message])
}

/// Ignores the error that a port does not exist. A port vanishes with the namespace of its task.
pub(super) fn absent(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NODEV | Errno::NOENT)) => {
            Ok(())
        }
        other => other,
    }
}
