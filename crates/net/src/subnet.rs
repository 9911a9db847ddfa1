//! The subnet of the gateway bridge. A node chooses it once, without overlap with any route, and
//! then keeps it.

use std::net::Ipv4Addr;
use std::path::Path;

use ipnetwork::Ipv4Network;

use crate::error::NetError;
use crate::lease::file;
use crate::netlink::route::Route;
use crate::private;

/// The subnet stored in `dir`. If there is none, chooses and stores a free one. Routes of the link
/// `own` are ignored, because that is the bridge of an earlier run.
pub(crate) fn settle(
    dir: &Path,
    preferred: Ipv4Network,
    routes: &[Route],
    own: u32,
) -> Result<Ipv4Network, NetError> {
    let path = dir.join("subnet");
    if let Some(stored) = file::read(&path)?.and_then(|text| text.trim().parse().ok()) {
        return Ok(stored);
    }
    let subnet = choose(preferred, routes, own).ok_or(NetError::NoSubnetLeft)?;
    std::fs::create_dir_all(dir).map_err(|source| NetError::file("make", dir, source))?;
    private::write(&path, subnet.to_string().as_bytes())?;
    Ok(subnet)
}

/// The preferred subnet, or the next one without an overlapping route.
///
/// 10.0.0.0/8 is reserved for overlays.
fn choose(preferred: Ipv4Network, routes: &[Route], own: u32) -> Option<Ipv4Network> {
    let first = std::iter::once(preferred);
    // 172.31.0.0/16 is the default VPC of AWS, where a host has a route only to its own part.
    let large = (16..=29).rev().chain(30..=31).map(|b| (Ipv4Addr::new(172, b, 0, 0), 16));
    let small = (0..16).map(|c| (Ipv4Addr::new(192, 168, c * 16, 0), 20));
    let others = large.chain(small).filter_map(|(ip, prefix)| Ipv4Network::new(ip, prefix).ok());
    first.chain(others).find(|subnet| clash(*subnet, routes, own).is_none())
}

/// A route of the host that overlaps `subnet`, except routes of the link `own`.
pub(crate) fn clash(subnet: Ipv4Network, routes: &[Route], own: u32) -> Option<Ipv4Network> {
    // VPNs write the default route as two halves.
    let into =
        |route: &&Route| route.to.prefix() > 1 && route.link != own && subnet.overlaps(route.to);
    routes.iter().find(into).map(|route| route.to)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No link has this index.
    const NONE: u32 = u32::MAX;

    fn to(network: &str) -> Route {
        Route {
            to: network.parse().unwrap(),
            link: 3,
            gateway: None,
            table: crate::netlink::route::MAIN,
        }
    }

    #[test]
    fn a_subnet_with_a_route_is_passed_over() {
        let preferred = "172.29.0.0/16".parse().unwrap();
        let routes = [to("128.0.0.0/1"), to("172.29.4.0/24"), to("172.30.0.0/15")];

        assert_eq!(choose(preferred, &routes[..1], NONE), Some(preferred));
        assert_eq!(choose(preferred, &routes, NONE), "172.28.0.0/16".parse().ok());
        assert_eq!(choose(preferred, &[to("172.0.0.0/8"), to("192.0.0.0/8")], NONE), None);
    }

    #[test]
    fn the_bridge_does_not_clash_with_itself() {
        let subnet = "172.29.0.0/16".parse().unwrap();

        assert_eq!(choose(subnet, &[to("172.29.0.0/16")], 3), Some(subnet));
        assert_eq!(clash(subnet, &[to("172.29.0.0/16")], 3), None);
        assert_eq!(clash(subnet, &[to("172.29.0.0/16")], 4), Some(subnet));
    }

    #[test]
    fn chosen_subnet_survives_new_route() {
        let dir = tempfile::tempdir().unwrap();
        let preferred = "172.29.0.0/16".parse().unwrap();
        settle(dir.path(), preferred, &[], NONE).unwrap();

        let again = settle(dir.path(), preferred, &[to("172.29.4.0/24")], NONE).unwrap();

        assert_eq!(again, preferred);
    }
}
