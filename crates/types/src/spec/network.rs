//! A network of the cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnetwork::IpNetwork;

use super::{Annotations, Driver};

/// Driver option that sets the MTU, as Docker names it.
pub const MTU: &str = "com.docker.network.driver.mtu";
/// Driver option that encrypts the traffic between nodes, whatever its value is, as in Docker.
pub const ENCRYPTED: &str = "encrypted";

/// MTU that the interfaces between nodes need for a network with this one: VXLAN adds 50 bytes, and
/// ESP 34 and what the packet lacks to a multiple of 4.
#[must_use]
pub const fn underlay_mtu(mtu: u32, encrypted: bool) -> u32 {
    if encrypted { mtu.next_multiple_of(4) + 84 } else { mtu + 50 }
}

/// Largest MTU of a network whose packets fit interfaces with the MTU `underlay`.
#[must_use]
pub const fn largest_mtu(underlay: u32, encrypted: bool) -> u32 {
    let free = underlay.saturating_sub(underlay_mtu(0, encrypted));
    if encrypted { free - free % 4 } else { free }
}

/// Wanted state of a network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NetworkSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Driver and its options; an empty name means `overlay`.
    pub driver: Driver,
    /// On the ingress network: published ports take clients with IPv6 too.
    pub ipv6: bool,
    /// Cuts the network off from the outside.
    pub internal: bool,
    /// Lets containers outside of services join.
    pub attachable: bool,
    /// Makes it the network of the routing mesh.
    pub ingress: bool,
    /// Address management; `None` means all defaults.
    pub ipam: Option<IpamSpec>,
    /// Takes the node-local settings from the config network of that name.
    pub config_from: Option<String>,
}

impl NetworkSpec {
    /// Whether its traffic between nodes is encrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.driver.options.contains_key(ENCRYPTED)
    }
}

/// How addresses are managed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IpamSpec {
    /// IPAM driver; an empty name means the built-in one.
    pub driver: Driver,
    /// Subnets; empty means one is chosen.
    pub configs: Vec<IpamConfig>,
}

/// One subnet of a network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IpamConfig {
    /// The subnet.
    pub subnet: IpNetwork,
    /// Part of the subnet that addresses are taken from.
    pub range: Option<IpNetwork>,
    /// The gateway's address.
    pub gateway: Option<IpAddr>,
    /// Addresses that are never handed out, by name.
    pub reserved: BTreeMap<String, IpAddr>,
}

impl IpamConfig {
    /// Whether the subnets share addresses.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let (a, b) = (self.subnet, other.subnet);
        a.contains(b.network()) || b.contains(a.network())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_of_the_largest_mtu_fit_and_larger_ones_do_not() {
        assert_eq!((largest_mtu(1500, false), largest_mtu(1500, true)), (1450, 1416));
        for underlay in 1280..1300 {
            for encrypted in [false, true] {
                let mtu = largest_mtu(underlay, encrypted);

                assert!(underlay_mtu(mtu, encrypted) <= underlay);
                assert!(underlay_mtu(mtu + 1, encrypted) > underlay);
            }
        }
    }
}
