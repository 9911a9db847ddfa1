//! Rejects ports and subnets that the host of a node uses.
//!
//! Nodes that are down count too, because a node that comes back could otherwise lose its ssh
//! access. The error says how to remove a node that will not come back.

use std::net::IpAddr;

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_state::Snapshot;
use swarm_types::object::host_facts::{ENCRYPTION_REMEDY, HostSubnets};
use swarm_types::object::node::NodeState;
use swarm_types::route::PROXY_PORTS;
use swarm_types::spec::network::{MTU, NetworkSpec};
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode, ServiceSpec};
use swarm_types::{Node, defaults};

use super::refusal::SpecConflict;
use crate::allocate::should_encrypt;
use crate::facts::constraint;
use crate::facts::node_names::removal_command;
use crate::removal_caveat;

/// Rejects a published port if a process of any node listens on it, or a container without a
/// service publishes it. Otherwise that process, such as sshd, would lose its clients.
/// Ports that `stored` already publishes are allowed. A first route needs the ports of the proxy.
pub(super) fn check_ports(
    snapshot: &Snapshot,
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), SpecConflict> {
    let was_routed = stored.is_some_and(ServiceSpec::is_routed);
    // The cluster's first route starts the proxy. Refuse only if no node has its ports free; otherwise
    // `proxy_ports` warns.
    if !was_routed
        && let Some(conflict) = proxy_conflict(snapshot, spec)
        && conflict.is_everywhere
    {
        return Err(SpecConflict::ProxyPorts { why: conflict.message });
    }
    let stored_ports = stored.map(|stored| &stored.endpoint.ports[..]).unwrap_or_default();
    // Only ports of the routing mesh are checked, because those open on every node.
    for port in spec.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Ingress) {
        let protocol = port.protocol;
        let number = port.published;
        let is_same = |old: &PortConfig| {
            old.protocol == protocol && old.published == number && old.mode == port.mode
        };
        if stored_ports.iter().any(is_same) {
            continue;
        }
        let listens = |node: &Node| node.description.host.listens(protocol, number);
        if let Some(nodes) = names(snapshot, listens) {
            return Err(SpecConflict::PortInUse {
                number,
                protocol: protocol.as_str(),
                nodes,
                if_down: unless_gone(snapshot, listens),
            });
        }
    }
    Ok(())
}

/// Warns at the first route about nodes on which the proxy will not get its ports.
pub(super) fn proxy_ports(snapshot: &Snapshot, spec: &ServiceSpec) -> Option<String> {
    proxy_conflict(snapshot, spec).map(|conflict| conflict.message)
}

/// A port of the proxy is in use on nodes that would run the proxy.
struct ProxyConflict {
    message: String,
    /// No node is left for the proxy.
    is_everywhere: bool,
}

/// The lowest port of the proxy that its nodes already use. `None` if they use none, or if the spec doesn't
/// have the cluster's first route.
fn proxy_conflict(snapshot: &Snapshot, spec: &ServiceSpec) -> Option<ProxyConflict> {
    if !spec.is_routed() || snapshot.proxy().is_some() {
        return None;
    }
    let used_port = |node: &Node| {
        PROXY_PORTS.into_iter().find(|port| node.description.host.listens(Protocol::Tcp, *port))
    };
    let candidates = snapshot.nodes().filter(|node| is_for_proxy(snapshot, node));
    // One entry for each node that may run the proxy; `None` if both ports are free there.
    let used_per_node: Vec<Option<u16>> = candidates.map(|node| used_port(node)).collect();
    let port = *used_per_node.iter().flatten().min()?;
    let holds = |node: &Node| used_port(node) == Some(port) && is_for_proxy(snapshot, node);
    let nodes = names(snapshot, holds)?;
    let message = format!(
        "the proxy needs port {port}, which a process or container of {nodes} uses: stop that, \
         or select other nodes with `swarm update --proxy-constraint`"
    );
    Some(ProxyConflict { message, is_everywhere: used_per_node.iter().all(Option::is_some) })
}

fn is_for_proxy(snapshot: &Snapshot, node: &Node) -> bool {
    snapshot.cluster().is_none_or(|it| constraint::met(&it.spec.https.proxy_constraints, node))
}

/// Warns about nodes whose firewall may block published ports.
pub(super) fn firewalls(snapshot: &Snapshot, spec: &ServiceSpec) -> Vec<String> {
    if spec.endpoint.ports.is_empty() {
        return Vec::new();
    }
    let drops = |node: &Node| {
        node.status.state == NodeState::Ready && node.description.host.drops_forwarded
    };
    let Some(nodes) = names(snapshot, drops) else { return Vec::new() };
    vec![format!(
        "published ports may not answer: the firewall of {nodes} drops the packets of tasks; \
         `swarm node ls` shows the commands that open it"
    )]
}

/// Warns about nodes that cannot encrypt, if the network is encrypted.
fn kernels(snapshot: &Snapshot, spec: &NetworkSpec) -> Option<String> {
    let lacks =
        |node: &Node| node.status.state == NodeState::Ready && !node.description.host.encrypts;
    let nodes = names(snapshot, lacks)?;
    if !should_encrypt(snapshot, spec) {
        return None;
    }
    let effect = if spec.ingress {
        "published ports do not answer there"
    } else {
        "tasks on this network do not start there"
    };
    Some(format!("the kernel of {nodes} cannot encrypt networks: {effect}; {ENCRYPTION_REMEDY}"))
}

/// Rejects subnets that overlap addresses or routes of a node. If a node has a route that no subnet
/// could avoid, the function returns a warning instead.
fn check_subnets(snapshot: &Snapshot, spec: &NetworkSpec) -> Result<Vec<String>, SpecConflict> {
    let pools = snapshot.cluster().map(|cluster| cluster.ipv4_pools()).unwrap_or_default();
    let configs = spec.ipam.iter().flat_map(|ipam| &ipam.configs);
    let mut warnings = Vec::new();
    for config in configs {
        let IpNetwork::V4(subnet) = config.subnet else { continue };
        let overlaps = |others: &[Ipv4Network]| others.iter().any(|other| other.overlaps(subnet));
        let uses_subnet = |node: &Node| overlaps(&used(node, &pools).avoided);
        if let Some(nodes) = names(snapshot, uses_subnet) {
            return Err(SpecConflict::SubnetInUse {
                subnet,
                nodes,
                if_down: unless_gone(snapshot, uses_subnet),
            });
        }
        let has_wide_route = |node: &Node| overlaps(&used(node, &pools).wide);
        if let Some(nodes) = names(snapshot, has_wide_route) {
            warnings.push(format!(
                "subnet {subnet} is part of a wide route of {nodes}: tasks do not reach other \
                 hosts there"
            ));
        }
    }
    Ok(warnings)
}

/// The subnets that a node uses, including its own addresses.
fn used(node: &Node, pools: &[Ipv4Network]) -> HostSubnets {
    let mut used = node.description.host.subnets_beside(pools);
    let own = [node.status.addr.parse().ok(), node.description.data_path_addr];
    for addr in own.into_iter().flatten() {
        if let IpAddr::V4(addr) = addr {
            used.avoided.push(Ipv4Network::from(addr));
        }
    }
    used
}

/// Advice for the case that all matching nodes are down; empty otherwise.
fn unless_gone(snapshot: &Snapshot, matches: impl Fn(&Node) -> bool) -> String {
    let nodes = || snapshot.nodes().filter(|node| matches(node));
    let Some(first) = nodes().next() else { return String::new() };
    if nodes().any(|node| node.status.state != NodeState::Down) {
        return String::new();
    }
    let command = removal_command(snapshot, first);
    let caveat = removal_caveat(snapshot, first);
    format!(". It is down: if it does not come back, run `{command}`{caveat}")
}

/// `node a`, or `node a and 4 more` if several nodes match; `None` if no node matches.
fn names(snapshot: &Snapshot, matches: impl Fn(&Node) -> bool) -> Option<String> {
    let nodes = snapshot.nodes().filter(|node| matches(node));
    let mut names: Vec<String> = nodes
        .map(|node| match node.description.hostname.as_str() {
            "" => node.id.to_string(),
            name => name.to_owned(),
        })
        .collect();
    names.sort_unstable();
    let first = names.first()?;
    Some(match names.len() {
        1 => format!("node {first}"),
        all => format!("node {first} and {} more", all - 1),
    })
}

/// Checks a new network against the ports, subnets and kernels of the hosts. Returns warnings.
pub(super) fn check_network(
    snapshot: &Snapshot,
    spec: &NetworkSpec,
) -> Result<Vec<String>, SpecConflict> {
    // A macvlan network joins a link of the hosts, so its subnet is meant to overlap theirs.
    if spec.is_macvlan() {
        return Ok(Vec::new());
    }
    check_port(snapshot, spec)?;
    check_ipv6(snapshot, spec)?;
    let mut warnings = check_subnets(snapshot, spec)?;
    warnings.extend(kernels(snapshot, spec));
    Ok(warnings)
}

/// Rejects a network with IPv6 whose MTU is too small for it.
fn check_ipv6(snapshot: &Snapshot, spec: &NetworkSpec) -> Result<(), SpecConflict> {
    let mtu = spec.driver.options.get(MTU).and_then(|mtu| mtu.parse().ok());
    let mtu = mtu.unwrap_or_else(|| crate::default_mtu(snapshot, spec));
    if !spec.ipv6 || mtu >= defaults::IPV6_MTU {
        return Ok(());
    }
    Err(SpecConflict::SmallMtu { mtu })
}

/// Rejects an encrypted network if a service publishes the port that its packets use.
fn check_port(snapshot: &Snapshot, spec: &NetworkSpec) -> Result<(), SpecConflict> {
    let Some(cluster) = snapshot.cluster() else { return Ok(()) };
    if !should_encrypt(snapshot, spec) {
        return Ok(());
    }
    let port = cluster.encrypted_data_path_port();
    let Some(id) = snapshot.port_holder(Protocol::Udp, port) else { return Ok(()) };
    let service = snapshot.service(&id).map_or(id.as_str(), |it| it.spec.annotations.name.as_str());
    Err(SpecConflict::EncryptionPort { number: port, service: service.to_owned() })
}

#[cfg(test)]
mod tests {
    use swarm_state::State;
    use swarm_types::object::node::NodeDescription;
    use swarm_types::spec::network::{IpamConfig, IpamSpec};
    use swarm_types::spec::node::NodeRole;
    use swarm_types::{Change, ClusterId, NodeId};
    use testkit::objects;

    use super::*;

    /// A cluster with the ready node `db1`.
    fn with_node(edit: impl FnOnce(&mut NodeDescription)) -> Snapshot {
        let mut node = objects::node(NodeId::MIN, NodeRole::Manager);
        node.status.state = NodeState::Ready;
        node.description.hostname = "db1".to_owned();
        edit(&mut node.description);
        let cluster = Change::CreateCluster(Box::new(objects::cluster(ClusterId::MIN)));
        State::new().snapshot().after(&[cluster, Change::CreateNode(Box::new(node))]).unwrap()
    }

    #[test]
    fn ports_that_a_node_listens_on_are_refused_with_its_name() {
        let snapshot = with_node(|it| it.host.tcp_ports = vec![22]);
        let publish = |protocol, mode, published| {
            let mut spec = ServiceSpec::default();
            let name = String::new();
            let target = 80;
            let host_ip = None;
            let port = PortConfig { name, protocol, target, published, mode, host_ip };
            spec.endpoint.ports.push(port);
            spec
        };
        let ssh = publish(Protocol::Tcp, PublishMode::Ingress, 22);

        let refused = check_ports(&snapshot, &ssh, None).unwrap_err().to_string();

        for part in ["port 22/tcp", "node db1,", "--allow-port-conflict"] {
            assert!(refused.contains(part), "{refused}");
        }
        check_ports(&snapshot, &ssh, Some(&ssh)).unwrap();
        assert_eq!(firewalls(&snapshot, &ssh), Vec::<String>::new());
        for (protocol, mode, port) in [
            (Protocol::Udp, PublishMode::Ingress, 22),
            (Protocol::Tcp, PublishMode::Host, 22),
            (Protocol::Tcp, PublishMode::Ingress, 0),
        ] {
            check_ports(&snapshot, &publish(protocol, mode, port), None).unwrap();
        }
    }

    #[test]
    fn only_ipv6_needs_an_mtu_of_1280() {
        let check = |ipv6, mtu: &str| {
            let mut spec = NetworkSpec { ipv6, ..NetworkSpec::default() };
            spec.driver.options.insert(MTU.to_owned(), mtu.to_owned());
            check_network(&with_node(|_| {}), &spec)
        };

        assert!(check(true, "1279").unwrap_err().to_string().contains("would have 1279"));
        check(true, "1280").unwrap();
        check(false, "1279").unwrap();
    }

    #[test]
    fn first_route_is_refused_if_no_node_has_the_ports_of_the_proxy() {
        let snapshot = with_node(|it| it.host.tcp_ports = vec![443]);
        let mut spec = ServiceSpec::default();
        check_ports(&snapshot, &spec, None).unwrap();
        spec.annotations.labels.insert("swarm.https".into(), "shop.internal".into());
        swarm_types::labels::derive(&mut spec);

        let refused = check_ports(&snapshot, &spec, None).unwrap_err().to_string();

        for part in ["port 443", "node db1 ", "--allow-port-conflict"] {
            assert!(refused.contains(part), "{refused}");
        }
        let mut settings = snapshot.cluster().unwrap().spec.clone();
        settings.https.proxy_constraints = vec!["node.hostname!=db1".to_owned()];
        let snapshot = snapshot.after(&[Change::UpdateCluster(Box::new(settings))]).unwrap();
        assert_eq!(proxy_ports(&snapshot, &spec), None);
    }

    #[test]
    fn firewall_that_drops_published_ports_causes_warning() {
        let snapshot = with_node(|it| it.host.drops_forwarded = true);
        let mut spec = ServiceSpec::default();
        assert_eq!(firewalls(&snapshot, &spec), Vec::<String>::new());

        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published: 8080,
            mode: PublishMode::Ingress,
            host_ip: None,
        });

        assert!(firewalls(&snapshot, &spec)[0].contains("the firewall of node db1 drops"));
    }

    #[test]
    fn nodes_that_cannot_encrypt_cause_warning() {
        let snapshot = with_node(|_| {});
        let mut spec = NetworkSpec::default();
        assert_eq!(kernels(&snapshot, &spec), None);

        spec.driver.options.insert("encrypted".to_owned(), String::new());
        let warning = kernels(&snapshot, &spec).unwrap();
        assert!(warning.contains("the kernel of node db1 cannot encrypt"), "{warning}");

        let snapshot = with_node(|it| it.host.encrypts = true);
        assert_eq!(kernels(&snapshot, &spec), None);
    }

    #[test]
    fn subnets_that_a_node_uses_are_refused_with_its_name() {
        let used = ["10.0.3.0/24", "10.0.0.0/8"].map(|subnet| subnet.parse().unwrap());
        let snapshot = with_node(|it| it.host.subnets = used.to_vec());
        let check = |subnet: &str| {
            let subnet = subnet.parse().unwrap();
            let reserved = std::collections::BTreeMap::new();
            let config = IpamConfig { subnet, range: None, gateway: None, reserved };
            let ipam = IpamSpec { configs: vec![config], ..IpamSpec::default() };
            check_subnets(&snapshot, &NetworkSpec { ipam: Some(ipam), ..NetworkSpec::default() })
        };

        assert!(check("10.0.2.0/23").unwrap_err().to_string().contains("node db1:"));
        assert!(check("10.0.4.0/24").unwrap()[0].contains("node db1:"));
        assert_eq!(check("192.168.3.0/24").unwrap(), Vec::<String>::new());
    }
}
