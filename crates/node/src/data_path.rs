//! The address of this node for the traffic of containers, when that is not the advertised one.
//!
//! The node gets it when it creates or joins a cluster, and keeps it in `node.toml`.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::NodeError;
use crate::advertise::{self, Interface};

/// An address of this host that other nodes send the traffic of containers to.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct DataPath {
    addr: Ipv4Addr,
    /// The interface, when the user named that and not the address.
    #[serde(skip_serializing_if = "Option::is_none")]
    interface: Option<String>,
}

impl DataPath {
    /// The address that `requested` names: an IPv4 address of this host, or an interface. `None` when
    /// it is empty.
    pub(crate) fn choose(requested: &str, here: &[Interface]) -> Result<Option<Self>, NodeError> {
        let refused = |why: &str| {
            let why = format!("{why}; {}", advertise::has(here));
            Err(NodeError::DataPath { requested: requested.to_owned(), why })
        };
        let named = match requested.parse::<IpAddr>() {
            _ if requested.is_empty() => return Ok(None),
            Ok(IpAddr::V6(_)) => return refused("containers need an IPv4 address"),
            Ok(IpAddr::V4(addr)) if here.iter().any(|it| it.ip == addr) => {
                return Ok(Some(Self { addr, interface: None }));
            }
            Ok(IpAddr::V4(_)) => return refused("this host does not have the address"),
            Err(_) => addresses(requested, here),
        };
        match named.as_slice() {
            [] => refused("no interface of that name has an IPv4 address"),
            [addr] => Ok(Some(Self { addr: *addr, interface: Some(requested.to_owned()) })),
            _ => refused("the interface has several addresses, pass one of them"),
        }
    }

    /// The interface's current address, which may have changed. If the interface has no address, this
    /// returns the old address, so that no packet leaves by another interface.
    pub(crate) fn present(&self, here: &[Interface]) -> Ipv4Addr {
        let now = addresses(self.interface.as_deref().unwrap_or_default(), here);
        if now.contains(&self.addr) { self.addr } else { *now.first().unwrap_or(&self.addr) }
    }
}

fn addresses(interface: &str, here: &[Interface]) -> Vec<Ipv4Addr> {
    let named = here.iter().filter(|it| it.name == interface);
    let v4 = named.filter_map(|it| match it.ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    });
    v4.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::advertise::Reach;

    fn host(addresses: &[(&str, &str)]) -> Vec<Interface> {
        let interface = |&(name, ip): &(&str, &str)| Interface {
            name: name.to_owned(),
            ip: ip.parse().unwrap(),
            reach: Reach::Others,
        };
        addresses.iter().map(interface).collect()
    }

    #[test]
    fn an_address_or_an_interface_is_chosen_and_others_are_refused() {
        let here = host(&[
            ("eth0", "192.0.2.1"),
            ("eth1", "10.1.0.5"),
            ("eth1", "2001:db8::1"),
            ("eth2", "10.2.0.5"),
            ("eth2", "10.3.0.5"),
        ]);
        let chosen = |requested: &str| DataPath::choose(requested, &here);

        assert_eq!(chosen("").unwrap(), None);
        for requested in ["10.1.0.5", "eth1"] {
            let chosen = chosen(requested).unwrap().unwrap();
            assert_eq!(chosen.present(&here), Ipv4Addr::new(10, 1, 0, 5), "{requested}");
        }
        for (requested, why) in [
            ("10.1.0.6", "does not have"),
            ("2001:db8::1", "IPv4"),
            ("eth7", "no interface"),
            ("eth2", "several"),
        ] {
            let refusal = chosen(requested).unwrap_err().to_string();
            for word in ["--data-path-addr", requested, why, "10.1.0.5 on interface eth1"] {
                assert!(refusal.contains(word), "{word}: {refusal}");
            }
        }
    }

    #[test]
    fn an_interface_may_get_another_address_or_lose_it() {
        let before = host(&[("eth0", "192.0.2.1"), ("eth1", "10.1.0.5")]);
        let chosen = |requested| DataPath::choose(requested, &before).unwrap().unwrap();
        let named = chosen("eth1");
        let fixed = chosen("10.1.0.5");

        let moved = host(&[("eth0", "192.0.2.1"), ("eth1", "10.1.0.9")]);
        let stored = Ipv4Addr::new(10, 1, 0, 5);
        assert_eq!(named.present(&moved), Ipv4Addr::new(10, 1, 0, 9));
        assert_eq!(fixed.present(&moved), stored);
        assert_eq!(named.present(&host(&[("eth0", "192.0.2.1")])), stored);
    }
}
