//! A network of the cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use ipnetwork::{IpNetwork, Ipv6Network};

use super::{Annotations, Driver};
use crate::{NetworkId, defaults};

/// Driver option that sets the MTU, as Docker names it.
pub const MTU: &str = "com.docker.network.driver.mtu";
/// Option of the driver `bridge`: the host's address for published ports that name none.
pub const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
/// Option of the driver `bridge` that Swarm ignores with a warning: the name of the host's link.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
/// Options of the driver `bridge` that change the reachability of containers, with the only value that is
/// supported.
pub const FIXED_BRIDGE_OPTIONS: [(&str, &str); 4] = [
    ("com.docker.network.bridge.enable_icc", "true"),
    ("com.docker.network.bridge.enable_ip_masquerade", "true"),
    ("com.docker.network.bridge.gateway_mode_ipv4", "nat"),
    ("com.docker.network.bridge.gateway_mode_ipv6", "nat"),
];
/// Driver option that encrypts the traffic between nodes, whatever its value is, as in Docker.
pub const ENCRYPTED: &str = "encrypted";

/// First 96 bits of the IPv6 addresses that nodes give to their own links. It is a unique local prefix
/// (RFC 4193), and never seen outside of a cluster.
pub const LINK_PREFIX: Ipv6Addr = Ipv6Addr::new(0xfd53, 0x5761, 0x726d, 0, 0, 0, 0, 0);

/// MTU that the interfaces between nodes need for a network with this one: VXLAN adds 50 bytes, and ESP in UDP
/// adds 42 plus padding to a multiple of 4.
#[must_use]
pub const fn underlay_mtu(mtu: u32, encrypted: bool) -> u32 {
    if encrypted { mtu.next_multiple_of(4) + 92 } else { mtu + 50 }
}

/// Largest MTU of a network whose packets fit interfaces with the MTU `underlay`.
#[must_use]
pub const fn largest_mtu(underlay: u32, encrypted: bool) -> u32 {
    let free = underlay.saturating_sub(underlay_mtu(0, encrypted));
    if encrypted { free - free % 4 } else { free }
}

/// UDP port of VXLAN in the encrypted networks of a cluster with this data path port.
#[must_use]
pub const fn encrypted_port(data_path_port: u16) -> u16 {
    match data_path_port {
        defaults::ENCRYPTED_DATA_PATH_PORT => defaults::DATA_PATH_PORT,
        _ => defaults::ENCRYPTED_DATA_PATH_PORT,
    }
}

/// Wanted state of a network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NetworkSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Driver and its options; an empty name means `overlay`.
    pub driver: Driver,
    /// Containers get IPv6 addresses too. On the ingress network: published ports take clients with IPv6.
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
    /// The warning for a bridge network that names its link.
    #[must_use]
    pub fn bridge_name_warning(&self) -> Option<String> {
        let name = &self.annotations.name;
        self.driver.options.contains_key(BRIDGE_NAME).then(|| {
            format!(
                "network {name}: {BRIDGE_NAME} is ignored: write firewall rules for the interface \
                 swarm0"
            )
        })
    }

    /// Whether it has the option `encrypted`. [`crate::Network::is_encrypted`] tells whether its traffic
    /// is encrypted.
    #[must_use]
    pub fn asks_for_encryption(&self) -> bool {
        self.driver.options.contains_key(ENCRYPTED)
    }

    /// Whether tasks join it without naming it: the networks of the routing mesh and of the proxy.
    #[must_use]
    pub fn is_implicit(&self) -> bool {
        self.ingress || crate::proxy::is_name(&self.annotations.name)
    }

    /// The subnets that the user has chosen.
    #[must_use]
    pub fn subnets(&self) -> &[IpamConfig] {
        self.ipam.as_ref().map_or(&[], |ipam| &ipam.configs)
    }

    /// Whether it has more than one subnet of an IP version.
    #[must_use]
    pub fn has_several_subnets(&self) -> bool {
        let ipv6 = self.subnets().iter().filter(|it| it.subnet.is_ipv6()).count();
        ipv6 > 1 || self.subnets().len() - ipv6 > 1
    }

    /// The IPv6 subnet of the network `id` with its gateway: that of the user, or else a unique local
    /// /64 (RFC 4193) that is computed from the id. `None` if containers get no IPv6 addresses.
    #[must_use]
    pub fn ipv6_subnet(&self, id: NetworkId) -> Option<IpamConfig> {
        if !self.ipv6 || self.ingress {
            return None;
        }
        let config = match self.subnets().iter().find(|it| it.subnet.is_ipv6()) {
            Some(given) => given.clone(),
            None => {
                // FNV-1a. Ids are random, so two networks have the same 56 bits only by chance.
                let step =
                    |sum: u64, byte: u8| (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
                let hash = id.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, step);
                let first = Ipv6Addr::from_bits((0xfd << 120) | (u128::from(hash >> 8) << 64));
                let subnet = Ipv6Network::new_checked(first, 64)?.into();
                IpamConfig { subnet, range: None, gateway: None, reserved: BTreeMap::new() }
            }
        };
        let IpNetwork::V6(subnet) = config.subnet else { return None };
        let gateway = config.gateway.or(subnet.nth(1).map(IpAddr::V6));
        let subnet = Ipv6Network::new_checked(subnet.network(), subnet.prefix())?.into();
        Some(IpamConfig { subnet, gateway, ..config })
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
        let a = self.subnet;
        let b = other.subnet;
        a.contains(b.network()) || b.contains(a.network())
    }

    /// The gateway with the prefix length of the subnet; `None` for IPv4.
    #[must_use]
    pub fn ipv6_gateway(&self) -> Option<Ipv6Network> {
        let IpAddr::V6(gateway) = self.gateway? else { return None };
        Ipv6Network::new_checked(gateway, self.subnet.prefix())
    }

    /// Whether it is an IPv6 subnet that containers cannot use. It is too small, or it has loopback,
    /// link-local or multicast addresses, or those of [`LINK_PREFIX`].
    #[must_use]
    pub fn is_unusable_ipv6(&self) -> bool {
        let IpNetwork::V6(subnet) = self.subnet else { return false };
        let block = |first: u16| Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0);
        let special = [(block(0), 8), (block(0xfe80), 10), (block(0xff00), 8), (LINK_PREFIX, 96)];
        let mut special =
            special.into_iter().filter_map(|(ip, prefix)| Ipv6Network::new_checked(ip, prefix));
        subnet.prefix() > 126 || special.any(|it| it.overlaps(subnet))
    }

    /// Whether a container can have this IPv6 address. The first one of the subnet means any router
    /// (RFC 4291).
    #[must_use]
    pub fn admits_ipv6(&self, address: Ipv6Addr) -> bool {
        let address = IpAddr::V6(address);
        self.subnet.contains(address)
            && address != self.subnet.network()
            && self.gateway != Some(address)
    }

    /// The IPv6 addresses that containers get without asking. The list begins `skipped` addresses into
    /// the range and wraps around. It is empty for an IPv4 subnet.
    pub fn ipv6_candidates(&self, skipped: u32) -> impl Iterator<Item = Ipv6Addr> {
        let range = match self.range.unwrap_or(self.subnet) {
            IpNetwork::V6(range) => Some((range.network().to_bits(), range.broadcast().to_bits())),
            IpNetwork::V4(_) => None,
        };
        let all = range.into_iter().flat_map(move |(first, last)| {
            let start = first + u128::from(skipped) % (last - first).saturating_add(1);
            (start..=last).chain(first..start).map(Ipv6Addr::from_bits)
        });
        all.filter(move |address| {
            self.admits_ipv6(*address) && !self.reserved.values().any(|it| *it == *address)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::IdSource;

    fn config(subnet: &str) -> IpamConfig {
        let subnet = subnet.parse().unwrap();
        IpamConfig { subnet, range: None, gateway: None, reserved: BTreeMap::new() }
    }

    #[test]
    fn each_network_gets_its_own_unique_local_subnet() {
        let spec = NetworkSpec { ipv6: true, ..Default::default() };
        let mut ids = IdSource::seeded(1);

        let [a, b] = [(); 2].map(|()| spec.ipv6_subnet(ids.draw()).unwrap());

        assert!(!a.overlaps(&b) && a.overlaps(&config("fd00::/8")), "{a:?} {b:?}");
        assert!(a.ipv6_gateway().unwrap().to_string().ends_with("::1/64"), "{a:?}");
        assert_eq!(NetworkSpec { ingress: true, ..spec }.ipv6_subnet(ids.draw()), None);
    }

    #[test]
    fn ipv6_candidates_leave_out_the_first_address_the_gateway_and_reserved_ones() {
        let reserved = BTreeMap::from([("printer".to_owned(), "fd00::4".parse().unwrap())]);
        let small =
            IpamConfig { gateway: "fd00::1".parse().ok(), reserved, ..config("fd00::/125") };

        let all: Vec<String> = small.ipv6_candidates(14).map(|it| it.to_string()).collect();

        assert_eq!(all, ["fd00::6", "fd00::7", "fd00::2", "fd00::3", "fd00::5"]);
        assert_eq!(config("10.0.0.0/24").ipv6_candidates(0).next(), None);
    }

    #[test]
    fn special_ipv6_subnets_are_unusable() {
        for subnet in ["::/0", "::/64", "fe80::/64", "ff02::/64", "fd00::/8", "fd00::/127"] {
            assert!(config(subnet).is_unusable_ipv6(), "{subnet}");
        }
        for subnet in ["fd00::/64", "2001:db8::/112", "10.0.0.0/24"] {
            assert!(!config(subnet).is_unusable_ipv6(), "{subnet}");
        }
    }

    #[test]
    fn packets_of_the_largest_mtu_fit_and_larger_ones_do_not() {
        assert_eq!((largest_mtu(1500, false), largest_mtu(1500, true)), (1450, 1408));
        for underlay in 1280..1300 {
            for encrypted in [false, true] {
                let mtu = largest_mtu(underlay, encrypted);

                assert!(underlay_mtu(mtu, encrypted) <= underlay);
                assert!(underlay_mtu(mtu + 1, encrypted) > underlay);
            }
        }
    }
}
