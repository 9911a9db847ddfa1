//! Finds published ports that pass a closed firewall.
//!
//! `ufw deny` and its like filter the hook `input`. The host forwards connections to containers, so
//! these rules do not apply to them, and the operator wrongly believes that the port is closed.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::Ordering;

use swarm_types::object::host_facts::{ExposedPort, MAX_FINDINGS};

use crate::cluster::MeshPort;
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::host_port::HostPort;
use crate::netlink::Socket;
use crate::netlink::ipv6::counterpart;
use crate::netlink::nft::Hook;
use crate::netlink::nft::trace::{Outcome, Packet, Ruleset};
use crate::uplink::Uplink;
use crate::{mesh, names};

/// Maximum number of packets that one check traces. Services can publish ranges of thousands of ports.
const MAX_PACKETS: usize = 1024;
/// Stands for the host's public IPv6 address.
const HOST_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1);

/// Where the host forwards the clients of a published port.
struct Forwarding<'a> {
    port: HostPort,
    to: IpAddr,
    link: &'a str,
}

impl HostNetwork {
    /// The ports that any client behind an uplink reaches, although the firewall closes them.
    pub(crate) fn exposed_ports(&self, uplinks: &[Uplink]) -> Result<Vec<ExposedPort>, NetError> {
        let all = self.forwardings();
        if all.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |source| NetError::kernel("read the rules of the firewall", source);
        self.with(|kernel| exposed(&mut kernel.nft, &all, uplinks).map_err(failed))
    }

    fn forwardings(&self) -> Vec<Forwarding<'_>> {
        let mut all = Vec::new();
        let link = self.bridge();
        let ipv6 = |address: Ipv4Addr| IpAddr::V6(counterpart(address));
        for lease in self.leases().all().values() {
            let Some(to) = lease.address.map(IpAddr::V4) else { continue };
            let ports = lease.ports.iter().filter(|port| port.takes_ipv4());
            all.extend(ports.map(|&port| Forwarding { port, to, link }));
        }
        for lease in self.routed_tasks() {
            let Some(to) = lease.address.map(ipv6) else { continue };
            let ports = lease.ports.iter().filter(|port| port.takes_ipv6());
            all.extend(ports.map(|&port| Forwarding { port, to, link }));
        }
        let ingress =
            [Some(mesh::INNER.into()), self.networks.serve_ipv6().then(|| ipv6(mesh::INNER))];
        for port in self.networks.published() {
            let protocol = port.protocol;
            let published = port.published;
            let link = names::INGRESS_LINK;
            let port = HostPort { protocol, published, target: published, ..HostPort::default() };
            all.extend(ingress.iter().flatten().map(|&to| Forwarding { port, to, link }));
        }
        if !self.has_user_rules.load(Ordering::Relaxed) {
            // The mesh reaches the tasks of this node directly.
            for endpoint in self.networks.all().iter().flat_map(|it| it.endpoints.values()) {
                if endpoint.ports.is_empty() {
                    continue;
                }
                let task = endpoint.task.as_ref();
                let Some(to) = task.and_then(|id| self.leases().get(id)?.address) else { continue };
                for &MeshPort { protocol, published, target } in &endpoint.ports {
                    let port = HostPort { protocol, published, target, ..HostPort::default() };
                    all.push(Forwarding { port, to: to.into(), link });
                }
            }
        }
        all.sort_by_key(|it| it.port.published);
        all
    }
}

fn exposed(
    socket: &mut Socket,
    all: &[Forwarding<'_>],
    uplinks: &[Uplink],
) -> io::Result<Vec<ExposedPort>> {
    let rules = Ruleset::read(socket, |table| !table.starts_with(names::TABLE))?;
    let mut exposed = BTreeSet::new();
    let pairs = all.iter().flat_map(|it| uplinks.iter().map(move |uplink| (it, uplink)));
    for (&Forwarding { port, to, link }, uplink) in pairs.take(MAX_PACKETS) {
        let host = match port.only_at() {
            Some(IpAddr::V4(only)) if only != uplink.address => continue,
            Some(only) => only,
            None if to.is_ipv6() => HOST_IPV6.into(),
            None => uplink.address.into(),
        };
        let local = Packet {
            hook: Hook::Input,
            protocol: mesh::number(port.protocol),
            original_port: port.published,
            destination: SocketAddr::new(host, port.published),
            from: &uplink.link,
            to: "",
        };
        let destination = SocketAddr::new(to, port.target);
        let forwarded = Packet { hook: Hook::Forward, destination, to: link, ..local };
        if rules.trace(socket, &local) == Outcome::Dropped
            && rules.trace(socket, &forwarded) == Outcome::Passed
        {
            let protocol = port.protocol;
            let is_ipv6 = to.is_ipv6();
            exposed.insert(ExposedPort { port: port.published, protocol, is_ipv6 });
        }
    }
    Ok(exposed.into_iter().take(MAX_FINDINGS).collect())
}
