//! Collects facts about this host that managers need before they publish ports and choose subnets:
//! ports on which processes listen, and subnets that the host uses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use ipnetwork::Ipv4Network;
use swarm_types::defaults::DATA_PATH_PORT;
use swarm_types::object::host_facts::HostFacts;
use swarm_types::spec::service::Protocol;

use crate::error::NetError;
use crate::host::HostNetwork;
use crate::netlink::Socket;
use crate::netlink::route::{self, RouteSocket};
use crate::netlink::sockets::{self, Listener};
use crate::{names, ports};

type Ports = BTreeSet<(Protocol, u16)>;

/// The ports on which processes of the host listen, over several checks.
#[derive(Debug, Default)]
pub(crate) struct ListeningPorts {
    /// Ports found by the previous check; `None` before the first check.
    last: Option<Ports>,
    reported: Ports,
    /// The sockets of the previous check, and whether a container owns each of them.
    owners: BTreeMap<u32, bool>,
}

impl ListeningPorts {
    /// Reads the listening sockets of the calling thread's namespace. Sockets that take only IPv6
    /// are ignored unless `with_ipv6` is true.
    fn look(&mut self, with_ipv6: bool) -> io::Result<()> {
        let mut found = sockets::listeners(&mut Socket::open_diag()?)?;
        let chosen = ports::chosen_by_kernel();
        found.retain(|listener| !listener.is_loopback && !chosen.contains(&listener.port));
        found.retain(|listener| with_ipv6 || !listener.is_only_ipv6);
        self.find_owners(&found);
        let is_container = |it: &Listener| self.owners.get(&it.inode) == Some(&true);
        let ports = found.iter().filter(|it| !is_container(it)).map(|it| (it.protocol, it.port));
        let ports = ports.collect();
        self.settle(ports);
        Ok(())
    }

    /// Finds the owners of the sockets. Searches the processes only if there is a new socket.
    fn find_owners(&mut self, found: &[Listener]) {
        let inodes: BTreeSet<u32> = found.iter().map(|it| it.inode).collect();
        if inodes.iter().any(|inode| !self.owners.contains_key(inode)) {
            let containers = sockets_of_containers();
            let owner = |inode: u32| (inode, containers.contains(&inode));
            self.owners = inodes.into_iter().map(owner).collect();
        }
    }

    /// Reports a port after two checks in a row have found it, until two checks in a row have
    /// missed it. Otherwise every restart of a process would be reported. Ports of the first check
    /// are reported at once.
    fn settle(&mut self, found: Ports) {
        let last = self.last.take().unwrap_or_else(|| found.clone());
        self.reported.retain(|port| found.contains(port) || last.contains(port));
        self.reported.extend(found.intersection(&last));
        self.last = Some(found);
    }

    /// The ports of one protocol.
    fn of(&self, protocol: Protocol) -> Vec<u16> {
        let ports = self.reported.iter().filter(|(found, _)| *found == protocol);
        ports.map(|(_, port)| *port).collect()
    }

    /// Facts for the managers: the reported ports and these subnets of the host.
    fn facts(&self, subnets: Vec<Ipv4Network>) -> HostFacts {
        let (tcp_ports, udp_ports) = (self.of(Protocol::Tcp), self.of(Protocol::Udp));
        let mut facts = HostFacts { tcp_ports, udp_ports, subnets, ..HostFacts::default() };
        facts.limit();
        facts
    }
}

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
        // Leave out the ports of VXLAN. Managers know them, and they open with the first network.
        let networks = self.networks.of_cluster();
        let is_vxlan = |port: u16| match networks.is_empty() {
            true => port == DATA_PATH_PORT,
            false => networks.iter().any(|network| network.data_path.port == port),
        };
        facts.udp_ports.retain(|port| !is_vxlan(*port));
        let failed = |source| NetError::kernel("count encrypted packets", source);
        facts.worn_key = self.encryption.worn_key().map_err(failed)?;
        facts.encrypts = self.encryption.is_supported();
        Ok(facts)
    }
}

/// Inodes of all sockets of containers on the host's network. Managers know the ports of tasks, and
/// a task may move to another node.
fn sockets_of_containers() -> BTreeSet<u32> {
    let namespace = |process: &Path, kind| fs::read_link(process.join("ns").join(kind)).ok();
    let own = Path::new("/proc/thread-self");
    let (network, processes) = (namespace(own, "net"), namespace(own, "pid"));
    let is_container = |process: &PathBuf| {
        let pid = namespace(process, "pid");
        pid.is_some() && pid != processes && namespace(process, "net") == network
    };
    let all = entries(Path::new("/proc")).filter(is_container);
    let files = all.flat_map(|process| entries(&process.join("fd")));
    files.filter_map(|file| inode(fs::read_link(file).ok()?.to_str()?)).collect()
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Reads `socket:[123]`.
fn inode(file: &str) -> Option<u32> {
    file.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_come_and_go_are_not_reported() {
        let mut ports = ListeningPorts::default();
        let looks: [&[u16]; 8] = [&[22], &[22, 80], &[22], &[80], &[22, 80], &[80], &[80], &[]];

        let reported = looks.map(|found| {
            ports.settle(found.iter().map(|port| (Protocol::Tcp, *port)).collect());
            ports.facts(Vec::new()).tcp_ports
        });

        let expected: [&[u16]; 8] =
            [&[22], &[22], &[22], &[22], &[22, 80], &[22, 80], &[80], &[80]];
        assert_eq!(reported, expected);
    }

    #[test]
    fn sockets_are_distinguished_from_other_files() {
        assert_eq!(inode("socket:[123]"), Some(123));
        assert_eq!([inode("/dev/null"), inode("pipe:[5]")], [None, None]);
    }
}
