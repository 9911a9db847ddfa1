//! The text format of a lease: `address A`, then a line `port PROTOCOL TARGET PUBLISHED [ADDRESS]`
//! for each port and a line `network ID ADDRESS` for each cluster network. A container of another
//! program has a line `external INTERFACE`, followed by `routed` if it has its own default route.
//! A container on the network `bridge` has a line `peer`, and may have a line `mac ADDRESS`.
//! A fork's task may have a line `outbound-only`.
//!
//! The files are not synced. The kernel objects that belong to a lease are also lost in a power
//! failure, and after the boot the node gets new tasks. A file may then be missing or empty. That
//! counts as no lease, no chosen subnet, or no saved settings.

use std::fs;
use std::io;
use std::path::Path;

use swarm_types::spec::service::Protocol;

use super::{External, Lease};
use crate::cluster::NetworkAttachment;
use crate::error::NetError;
use crate::host_port::HostPort;

pub(super) fn render(lease: &Lease) -> String {
    let address = lease.address.map(|address| format!("address {address}\n")).unwrap_or_default();
    let ports = lease.ports.iter().map(|port| {
        let address = port.address.map(|address| format!(" {address}")).unwrap_or_default();
        format!("port {} {} {}{address}\n", port.protocol.as_str(), port.target, port.published)
    });
    let networks = lease.networks.iter();
    let networks = networks.map(|one| format!("network {} {}\n", one.network, one.address));
    let external = lease.external.iter().map(|it| {
        let routed = if it.has_route { " routed" } else { "" };
        format!("external {}{routed}\n", it.interface)
    });
    let peer = lease.is_peer.then(|| "peer\n".to_owned());
    let mac = lease.mac.map(|mac| format!("mac {mac}\n"));
    let outbound = lease.is_outbound_only.then(|| "outbound-only\n".to_owned());
    let lines = ports.chain(networks).chain(external).chain(peer).chain(mac).chain(outbound);
    address + &lines.collect::<String>()
}

/// `None` if [`render`] did not write the text. A power failure can leave such a file.
pub(super) fn parse(text: &str) -> Option<Lease> {
    let mut lease = Lease::default();
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["address", address] => lease.address = Some(address.parse().ok()?),
            ["peer"] => lease.is_peer = true,
            ["outbound-only"] => lease.is_outbound_only = true,
            ["mac", mac] => lease.mac = Some(mac.parse().ok()?),
            ["port", protocol, target, published, address @ ..] => lease.ports.push(HostPort {
                protocol: protocol_of(protocol)?,
                target: target.parse().ok()?,
                published: published.parse().ok().filter(|port| *port != 0)?,
                last: 0,
                address: match address {
                    [] => None,
                    [address] => Some(address.parse().ok()?),
                    _ => return None,
                },
            }),
            ["network", network, address] => lease.networks.push(NetworkAttachment {
                network: (*network).to_owned(),
                address: address.parse().ok()?,
            }),
            ["external", interface, routed @ ..] => {
                let has_route = routed == ["routed"];
                lease.external = Some(External { interface: (*interface).to_owned(), has_route });
            }
            _ => return None,
        }
    }
    Some(lease)
}

fn protocol_of(word: &str) -> Option<Protocol> {
    [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().find(|one| one.as_str() == word)
}

/// The text of a file; `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<String>, NetError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NetError::file("read", path, error)),
    }
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), NetError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetError::file("remove", path, error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_port() -> impl Strategy<Value = HostPort> {
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let protocol = prop::sample::select(protocols.to_vec());
        (protocol, 1..=u16::MAX, 1..=u16::MAX, any::<Option<std::net::IpAddr>>()).prop_map(
            |(protocol, target, published, address)| HostPort {
                protocol,
                target,
                published,
                address,
                last: 0,
            },
        )
    }

    proptest! {
        #[test]
        fn encoding_round_trips(
            address: Option<std::net::Ipv4Addr>,
            ports in prop::collection::vec(any_port(), 0..5),
            networks: std::collections::BTreeMap<u32, std::net::Ipv4Addr>,
            external in proptest::option::of(("[a-z]{1,15}", any::<bool>())),
            is_peer: bool,
            is_outbound_only: bool,
            mac: Option<std::net::Ipv4Addr>,
        ) {
            let networks = networks.into_iter();
            let networks = networks
                .map(|(id, address)| NetworkAttachment { network: id.to_string(), address })
                .collect();
            let external = external.map(|(interface, has_route)| External { interface, has_route });
            let mac = mac.map(crate::MacAddress::of);
            let lease = Lease { address, is_peer, is_outbound_only, mac, ports, networks, external };
            prop_assert_eq!(parse(&render(&lease)), Some(lease));
        }

        #[test]
        fn a_torn_file_is_no_other_lease(text in "\\PC*") {
            if let Some(lease) = parse(&text) {
                prop_assert!(lease.ports.iter().all(|port| port.published != 0));
            }
        }
    }
}
