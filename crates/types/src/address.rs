//! Tells the addresses of the internet from those of private networks.

use std::net::IpAddr;

/// Whether the address belongs to a private network or a VPN. Tailscale uses 100.64.0.0/10.
#[must_use]
pub const fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Whether the address can identify a host to clients on other hosts.
#[must_use]
pub const fn is_routable(ip: IpAddr) -> bool {
    let is_link_only = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_only || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

/// Whether the address is routable, and outside of private networks.
#[must_use]
pub const fn is_public(ip: IpAddr) -> bool {
    is_routable(ip) && !is_private(ip)
}
