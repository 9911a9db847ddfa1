//! IPv6 counterparts of IPv4 addresses, and of the messages that contain them.
//!
//! Swarm allocates no IPv6 addresses for the gateway bridge and the ingress network. Each one is a
//! fixed prefix followed by an IPv4 address. So the code that sets up addresses, routes, routing rules
//! and neighbours for IPv4 can do the same for IPv6, over a socket from
//! [`super::route::RouteSocket::for_ipv6`].

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::neighbour::{NeighbourAddress, NeighbourAttribute};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use swarm_types::spec::network::LINK_PREFIX as PREFIX;

/// Length of the prefix.
pub(crate) const BITS: u8 = 96;

/// The IPv6 counterpart of an address.
pub(crate) fn counterpart(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(PREFIX.to_bits() | u128::from(address.to_bits()))
}

/// Reverses [`counterpart`]. Returns IPv4 addresses unchanged, and `None` for other IPv6 addresses.
pub(crate) fn original(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(address) => {
            u32::try_from(address.to_bits() ^ PREFIX.to_bits()).ok().map(Ipv4Addr::from_bits)
        }
    }
}

/// Changes a request about IPv4 into the same request about IPv6. Routes must be default routes.
pub(super) fn request(message: &mut RouteNetlinkMessage) {
    use RouteNetlinkMessage::{
        DelAddress, DelNeighbour, DelRoute, DelRule, GetAddress, GetNeighbour, GetRoute, GetRule,
        NewAddress, NewNeighbour, NewRoute, NewRule,
    };
    match message {
        GetAddress(address) => address.header.family = AddressFamily::Inet6,
        NewAddress(address) | DelAddress(address) => {
            address.header.family = AddressFamily::Inet6;
            address.header.prefix_len += BITS;
            for attribute in &mut address.attributes {
                if let AddressAttribute::Local(ip) | AddressAttribute::Address(ip) = attribute
                    && let IpAddr::V4(old) = *ip
                {
                    *ip = counterpart(old).into();
                }
            }
        }
        GetRoute(route) | NewRoute(route) | DelRoute(route) => {
            route.header.address_family = AddressFamily::Inet6;
            for attribute in &mut route.attributes {
                if let RouteAttribute::Gateway(RouteAddress::Inet(ip)) = attribute {
                    *attribute = RouteAttribute::Gateway(RouteAddress::Inet6(counterpart(*ip)));
                }
            }
        }
        GetRule(rule) | NewRule(rule) | DelRule(rule) => rule.header.family = AddressFamily::Inet6,
        GetNeighbour(entry) | NewNeighbour(entry) | DelNeighbour(entry) => {
            entry.header.family = AddressFamily::Inet6;
            for attribute in &mut entry.attributes {
                if let NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) = attribute {
                    let ip = NeighbourAddress::Inet6(counterpart(*ip));
                    *attribute = NeighbourAttribute::Destination(ip);
                }
            }
        }
        _ => {}
    }
}

/// Changes an answer about IPv6 into the same answer about IPv4. `None` if it has an address that is
/// no counterpart, or is a route other than a default route.
pub(super) fn answer(mut message: RouteNetlinkMessage) -> Option<RouteNetlinkMessage> {
    match &mut message {
        RouteNetlinkMessage::NewAddress(address) => {
            let ip = original(address_in(address)?)?;
            address.header.prefix_len = address.header.prefix_len.checked_sub(BITS)?;
            address.attributes = vec![AddressAttribute::Local(ip.into())];
        }
        RouteNetlinkMessage::NewRoute(route) if route.header.destination_prefix_length > 0 => {
            return None;
        }
        RouteNetlinkMessage::NewRoute(route) => {
            for attribute in &mut route.attributes {
                if let RouteAttribute::Gateway(RouteAddress::Inet6(ip)) = attribute {
                    let ip = RouteAddress::Inet(original((*ip).into())?);
                    *attribute = RouteAttribute::Gateway(ip);
                }
            }
        }
        RouteNetlinkMessage::NewNeighbour(entry) => {
            for attribute in &mut entry.attributes {
                if let NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) = attribute {
                    let ip = NeighbourAddress::Inet(original((*ip).into())?);
                    *attribute = NeighbourAttribute::Destination(ip);
                }
            }
        }
        _ => {}
    }
    Some(message)
}

/// The address in a message about an IPv6 address.
pub(super) fn address_in(message: &AddressMessage) -> Option<IpAddr> {
    message.attributes.iter().find_map(|attribute| match attribute {
        // Only a point-to-point link has both, and the kernel sends the link's own address first.
        AddressAttribute::Local(ip) | AddressAttribute::Address(ip) => Some(*ip),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_counterparts_have_an_original() {
        let task = Ipv4Addr::new(10, 255, 0, 11);

        assert_eq!(counterpart(task).to_string(), "fd53:5761:726d::aff:b");
        assert_eq!(original(counterpart(task).into()), Some(task));
        for other in ["2001:db8::aff:b", "::ffff:10.255.0.11", "fd53:5761:726d::1:aff:b"] {
            assert_eq!(original(other.parse().unwrap()), None, "{other}");
        }
    }
}
