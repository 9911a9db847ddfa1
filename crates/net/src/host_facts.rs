//! Collects facts about this host that managers need before they publish ports and choose subnets:
//! ports on which processes listen, and subnets that the host uses.

use std::collections::BTreeSet;
use std::io;
use std::sync::PoisonError;

use ipnetwork::Ipv4Network;
use swarm_types::defaults::{DATA_PATH_PORT, ESP_PORT};
use swarm_types::object::host_facts::HostFacts;

use crate::error::NetError;
use crate::host::HostNetwork;
use crate::names;
use crate::netlink::route::{self, RouteSocket};

impl HostNetwork {
    /// Reads the ports and subnets that this host uses, for the managers.
    pub(crate) fn facts(&self) -> Result<HostFacts, NetError> {
        let subnets = self.with(|kernel| {
            let failed = |source| NetError::kernel("list addresses and routes", source);
            subnets(&mut kernel.route).map_err(failed)
        })?;
        let mut listening = self.listening.lock().unwrap_or_else(PoisonError::into_inner);
        let failed = |source| NetError::kernel("list the sockets that listen", source);
        listening.look(self.networks.serve_ipv6()).map_err(failed)?;
        let mut facts = listening.facts(subnets);
        // Leave out the ports of VXLAN and ESP. Managers know them, and they open with the first network.
        let networks = self.networks.of_cluster();
        let is_vxlan = |port: u16| {
            if networks.is_empty() {
                port == DATA_PATH_PORT
            } else {
                networks.iter().any(|network| network.data_path.port == port)
            }
        };
        facts.udp_ports.retain(|port| !is_vxlan(*port) && *port != ESP_PORT);
        let failed = |source| NetError::kernel("count encrypted packets", source);
        facts.worn_key = self.encryption.worn_key().map_err(failed)?;
        facts.encrypts = self.encryption.is_supported();
        Ok(facts)
    }
}

/// Subnets of the host's addresses and routes, directly connected ones first. They include the
/// subnet of the gateway bridge: if a cluster network had the same addresses, its containers could
/// not reach hosts outside.
fn subnets(socket: &mut RouteSocket) -> io::Result<Vec<Ipv4Network>> {
    let is_own = |name: &str| {
        name == names::INGRESS_LINK || names::is_link(name) || names::is_local_link(name)
    };
    let links = route::links(socket)?;
    let own: BTreeSet<u32> =
        links.iter().filter(|link| is_own(&link.name)).map(|link| link.index).collect();
    let addresses = route::addresses(socket)?;
    let addresses = addresses.iter().filter(|it| !own.contains(&it.link));
    let connected = addresses.map(|it| it.network).filter(|it| !it.ip().is_loopback());
    let mut routes = route::routes(socket)?;
    // VPNs write the default route as two routes to half of all addresses. Ignore these too.
    routes.retain(|route| route.to.prefix() > 1 && !own.contains(&route.link));
    routes.sort_by_key(|route| (route.gateway.is_some(), route.to.prefix()));
    let all = connected.chain(routes.iter().map(|route| route.to));
    let all = all.filter_map(|it| Ipv4Network::new(it.network(), it.prefix()).ok());
    let mut seen = BTreeSet::new();
    Ok(all.filter(|subnet| seen.insert(*subnet)).collect())
}
