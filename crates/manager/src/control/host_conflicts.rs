//! Rejects ports and subnets that the host of a node uses.
//!
//! Nodes that are down count too, because a node that comes back could otherwise lose its ssh
//! access. The error says how to remove a node that will not come back.

use std::net::IpAddr;

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_planner::meets_constraints;
use swarm_state::Snapshot;
use swarm_types::Node;
use swarm_types::object::host_facts::{ENCRYPTION_REMEDY, HostSubnets};
use swarm_types::object::node::NodeState;
use swarm_types::route::PROXY_PORTS;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode, ServiceSpec};
use tonic::Status;

/// Rejects a published port if a process of any node listens on it, or a container without a
/// service publishes it. Otherwise that process, such as sshd, would lose its clients.
/// Ports that `stored` already publishes are allowed. A first route needs the ports of the proxy.
pub(super) fn check_ports(
    snapshot: &Snapshot,
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), Status> {
    if let Some(conflict) = proxy_conflict(snapshot, spec).filter(|it| it.is_everywhere) {
        let message = format!("{}; --allow-port-conflict deploys anyway", conflict.message);
        return Err(Status::invalid_argument(message));
    }
    let stored_ports = stored.map(|stored| &stored.endpoint.ports[..]).unwrap_or_default();
    let mut ports = spec.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    ports.try_for_each(|port| {
        let (protocol, number) = (port.protocol, port.published);
        let same = |old: &PortConfig| old.protocol == protocol && old.published == number;
        let listens = |node: &Node| node.description.host.listens(protocol, number);
        let Some(nodes) = names(snapshot, listens) else { return Ok(()) };
        if stored_ports.iter().any(same) {
            return Ok(());
        }
        Err(Status::invalid_argument(format!(
            "port {number}/{} is used by a process or container of {nodes}, which would lose its \
             clients: publish another port, or add --allow-port-conflict{}",
            protocol.as_str(),
            unless_gone(snapshot, listens)
        )))
    })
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

/// `None` unless the spec has the first route of the cluster.
fn proxy_conflict(snapshot: &Snapshot, spec: &ServiceSpec) -> Option<ProxyConflict> {
    if !spec.is_routed() || snapshot.proxy().is_some() {
        return None;
    }
    let used_port = |node: &Node| {
        PROXY_PORTS.into_iter().find(|port| node.description.host.listens(Protocol::Tcp, *port))
    };
    let candidates = snapshot.nodes().filter(|node| is_for_proxy(snapshot, node));
    let used: Vec<Option<u16>> = candidates.map(|node| used_port(node)).collect();
    let port = *used.iter().flatten().min()?;
    let holds = |node: &Node| used_port(node) == Some(port) && is_for_proxy(snapshot, node);
    let nodes = names(snapshot, holds)?;
    let message = format!(
        "the proxy needs port {port}, which a process or container of {nodes} uses: stop that, \
         or select other nodes with `swarm update --proxy-constraint`"
    );
    Some(ProxyConflict { message, is_everywhere: used.iter().all(Option::is_some) })
}

fn is_for_proxy(snapshot: &Snapshot, node: &Node) -> bool {
    snapshot.cluster().is_none_or(|it| meets_constraints(&it.spec.https.proxy_constraints, node))
}

/// Warns about nodes whose firewall may block published ports.
pub(super) fn firewalls(snapshot: &Snapshot, spec: &ServiceSpec) -> Vec<String> {
    let drops = |node: &Node| {
        node.status.state == NodeState::Ready && node.description.host.drops_forwarded
    };
    let nodes = names(snapshot, drops).filter(|_| !spec.endpoint.ports.is_empty());
    let warning = nodes.map(|nodes| {
        format!(
            "published ports may not answer: the firewall of {nodes} drops the packets of tasks; \
             `swarm node ls` shows the commands that open it"
        )
    });
    warning.into_iter().collect()
}

/// Warns about nodes that cannot encrypt, if the network is encrypted.
pub(super) fn kernels(snapshot: &Snapshot, spec: &NetworkSpec) -> Option<String> {
    let lacks =
        |node: &Node| node.status.state == NodeState::Ready && !node.description.host.encrypts;
    let nodes = names(snapshot, lacks).filter(|_| spec.is_encrypted())?;
    let effect = match spec.ingress {
        true => "published ports do not answer there",
        false => "tasks on this network do not start there",
    };
    Some(format!("the kernel of {nodes} cannot encrypt networks: {effect}; {ENCRYPTION_REMEDY}"))
}

/// Rejects subnets that overlap addresses or routes of a node. If a node has a route that no subnet
/// could avoid, the function returns a warning instead.
pub(super) fn check_subnets(
    snapshot: &Snapshot,
    spec: &NetworkSpec,
) -> Result<Vec<String>, Status> {
    let pools = snapshot.cluster().map(|cluster| cluster.ipv4_pools()).unwrap_or_default();
    let configs = spec.ipam.iter().flat_map(|ipam| &ipam.configs);
    let mut warnings = Vec::new();
    for config in configs {
        let IpNetwork::V4(subnet) = config.subnet else { continue };
        let overlaps = |used: &[Ipv4Network]| used.iter().any(|one| one.overlaps(subnet));
        let avoids = |node: &Node| overlaps(&used(node, &pools).avoided);
        if let Some(nodes) = names(snapshot, avoids) {
            return Err(Status::invalid_argument(format!(
                "subnet {subnet} overlaps addresses or routes of {nodes}: tasks would not reach \
                 other hosts there; choose another subnet{}",
                unless_gone(snapshot, avoids)
            )));
        }
        let wide = names(snapshot, |node| overlaps(&used(node, &pools).wide));
        warnings.extend(wide.map(|nodes| {
            format!(
                "subnet {subnet} is part of a wide route of {nodes}: tasks do not reach other \
                 hosts there"
            )
        }));
    }
    Ok(warnings)
}

/// The subnets that a node uses, including its own addresses.
fn used(node: &Node, pools: &[Ipv4Network]) -> HostSubnets {
    let mut used = node.description.host.subnets_beside(pools);
    let own = [node.status.addr.parse().ok(), node.description.data_path_addr];
    used.avoided.extend(own.into_iter().flatten().filter_map(|addr| match addr {
        IpAddr::V4(addr) => Some(Ipv4Network::from(addr)),
        IpAddr::V6(_) => None,
    }));
    used
}

/// Advice for the case that all matching nodes are down; empty otherwise.
fn unless_gone(snapshot: &Snapshot, matches: impl Fn(&Node) -> bool) -> String {
    let nodes = || snapshot.nodes().filter(|node| matches(node));
    let first = nodes().next().filter(|_| nodes().all(|node| node.status.state == NodeState::Down));
    let remove = first.map(|node| super::node::removal_command(snapshot, node));
    remove
        .map(|it| format!(". It is down: if it does not come back, run `{it}`"))
        .unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use swarm_types::spec::network::{IpamConfig, IpamSpec};

    use super::*;
    use crate::testing::World;

    #[tokio::test]
    async fn ports_that_a_node_listens_on_are_refused_with_its_name() {
        let mut world = World::new().await;
        world.describe("db1", |it| it.host.tcp_ports = vec![22]).await;
        let snapshot = world.core.raft.snapshot();
        let publish = |protocol, mode, published| {
            let mut spec = ServiceSpec::default();
            let name = String::new();
            let (target, host_ip) = (80, None);
            let port = PortConfig { name, protocol, target, published, mode, host_ip };
            spec.endpoint.ports.push(port);
            spec
        };
        let ssh = publish(Protocol::Tcp, PublishMode::Ingress, 22);

        let refused = check_ports(&snapshot, &ssh, None).unwrap_err();

        for part in ["port 22/tcp", "node db1,", "--allow-port-conflict"] {
            assert!(refused.message().contains(part), "{refused}");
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

    #[tokio::test]
    async fn first_route_is_refused_if_no_node_has_the_ports_of_the_proxy() {
        let mut world = World::new().await;
        world.describe("db1", |it| it.host.tcp_ports = vec![443]).await;
        let snapshot = world.core.raft.snapshot();
        let mut spec = ServiceSpec::default();
        check_ports(&snapshot, &spec, None).unwrap();
        spec.annotations.labels.insert("swarm.https".into(), "shop.internal".into());
        swarm_types::labels::derive(&mut spec);

        let refused = check_ports(&snapshot, &spec, None).unwrap_err();

        for part in ["port 443", "node db1 ", "--allow-port-conflict"] {
            assert!(refused.message().contains(part), "{refused}");
        }
        let mut settings = snapshot.cluster().unwrap().spec.clone();
        settings.https.proxy_constraints = vec!["node.hostname!=db1".to_owned()];
        world.change(swarm_types::Change::UpdateCluster(Box::new(settings))).await;
        assert_eq!(proxy_ports(&world.core.raft.snapshot(), &spec), None);
    }

    #[tokio::test]
    async fn firewall_that_drops_published_ports_causes_warning() {
        let mut world = World::new().await;
        world.describe("db1", |it| it.host.drops_forwarded = true).await;
        let snapshot = world.core.raft.snapshot();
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

    #[tokio::test]
    async fn nodes_that_cannot_encrypt_cause_warning() {
        let mut world = World::new().await;
        world.describe("db1", |_| {}).await;
        let mut spec = NetworkSpec::default();
        assert_eq!(kernels(&world.core.raft.snapshot(), &spec), None);

        spec.driver.options.insert("encrypted".to_owned(), String::new());
        let warning = kernels(&world.core.raft.snapshot(), &spec).unwrap();
        assert!(warning.contains("the kernel of node db1 cannot encrypt"), "{warning}");

        world.describe("db1", |it| it.host.encrypts = true).await;
        assert_eq!(kernels(&world.core.raft.snapshot(), &spec), None);
    }

    #[tokio::test]
    async fn subnets_that_a_node_uses_are_refused_with_its_name() {
        let mut world = World::new().await;
        let used = ["10.0.3.0/24", "10.0.0.0/8"].map(|subnet| subnet.parse().unwrap());
        world.describe("db1", |it| it.host.subnets = used.to_vec()).await;
        let snapshot = world.core.raft.snapshot();
        let check = |subnet: &str| {
            let subnet = subnet.parse().unwrap();
            let reserved = std::collections::BTreeMap::new();
            let config = IpamConfig { subnet, range: None, gateway: None, reserved };
            let ipam = IpamSpec { configs: vec![config], ..IpamSpec::default() };
            check_subnets(&snapshot, &NetworkSpec { ipam: Some(ipam), ..NetworkSpec::default() })
        };

        assert!(check("10.0.2.0/23").unwrap_err().message().contains("node db1:"));
        assert!(check("10.0.4.0/24").unwrap()[0].contains("node db1:"));
        assert_eq!(check("192.168.3.0/24").unwrap(), Vec::<String>::new());
    }
}
