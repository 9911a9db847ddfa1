//! Steps for turning on the cluster's network encryption, shared by `swarm update` and `swarm node add`.

mod probe;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::{StreamExt, stream};
use swarm_client::node_check::NodePath;
use swarm_client::{Client, Consistency};
use swarm_types::Node;
use swarm_types::defaults::ESP_PORT;
use swarm_types::object::node::NodeState;
use swarm_types::spec::network::encrypted_port;
use tokio::time::{Instant, sleep};

pub(super) use self::probe::{Failure, probe};
use crate::output::Printer;

/// How long nodes may take to move their overlays to the other port.
const SWITCH_DEADLINE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);
const MAX_CONCURRENT_CHECKS: usize = 16;

/// Whether the node's overlay traffic has an address that the internet routes.
pub(super) fn is_public(node: &Node) -> bool {
    // `swarm dev` uses 198.18.0.0/15, which is reserved for tests.
    let is_for_tests = |ip: Ipv4Addr| matches!(ip.octets(), [198, 18..20, ..]);
    address(node).is_some_and(|ip| swarm_types::address::is_public(ip.into()) && !is_for_tests(ip))
}

/// The node's address for overlay networks, which need IPv4.
fn address(node: &Node) -> Option<Ipv4Addr> {
    match node.description.data_path_addr.or_else(|| node.status.addr.parse().ok())? {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

/// The nodes by their addresses. A host that has joined again has the address of its former node.
pub(super) async fn hosts(client: &Client) -> anyhow::Result<BTreeMap<Ipv4Addr, Node>> {
    let mut nodes = client.nodes(Consistency::Linearizable).await?.value;
    nodes.sort_by_key(|node| node.meta.created_at);
    Ok(nodes.into_iter().filter_map(|node| Some((address(&node)?, node))).collect())
}

/// The cluster's port for VXLAN inside encrypted packets.
async fn port(client: &Client) -> anyhow::Result<u16> {
    let plain = client.cluster().await?.data_path_port.try_into();
    Ok(encrypted_port(plain.context("the cluster's data path port is invalid")?))
}

/// Fails unless encrypted packets pass between all nodes.
pub(super) async fn require_probe(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let port = port(client).await?;
    match probe(|_| true, client, out).await? {
        None => Ok(()),
        Some(Failure::Hosts(faults)) => {
            bail!("nothing was changed, because a node cannot encrypt:\n  {}", faults.join("\n  "))
        }
        Some(Failure::Paths(closed)) => bail!(
            "nothing was changed, because encrypted packets do not pass:\n  {}\nOpen {ESP_PORT}/udp \
             and {port}/udp between the nodes, also in the provider's firewall, and repeat this command.",
            closed.join("\n  ")
        ),
    }
}

/// Waits until all ready nodes follow the cluster's setting, and full-sized packets pass between them.
pub(super) async fn await_switch(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    out.note("Waiting for the nodes to switch");
    let is_on = client.cluster().await?.spec.encrypt_networks == Some(true);
    let networks = client.networks(Consistency::Linearizable).await?.value;
    // Only the ingress network is on every node.
    let has_plain_ingress =
        networks.iter().any(|it| it.spec.ingress && !it.spec.asks_for_encryption());
    let encrypted = u32::from(port(client).await?);
    let has_switched = |paths: &[NodePath]| {
        let is_plain = paths.iter().any(|path| path.port != encrypted);
        if is_on { !is_plain } else { is_plain || paths.is_empty() || !has_plain_ingress }
    };
    let state = if is_on { "on" } else { "off" };
    let undo = !is_on;
    let deadline = Instant::now() + SWITCH_DEADLINE;
    loop {
        let is_last = Instant::now() >= deadline;
        let late = late_nodes(has_switched, client).await?;
        if late.is_empty() {
            return Ok(());
        }
        ensure!(
            !is_last,
            "encryption is {state}, but packets between containers on {} are lost: see `swarm doctor`, \
             or go back with `swarm update --encrypt-networks={undo}`",
            late.join(", ")
        );
        sleep(POLL).await;
    }
}

/// The names of the ready nodes that have not switched, or lose packets to other ready nodes.
async fn late_nodes(
    has_switched: impl Fn(&[NodePath]) -> bool + Copy,
    client: &Client,
) -> anyhow::Result<Vec<String>> {
    let mut hosts = hosts(client).await?;
    hosts.retain(|_, node| node.status.state == NodeState::Ready);
    let is_ready = |peer: &str| peer.parse().is_ok_and(|ip: Ipv4Addr| hosts.contains_key(&ip));
    let checks = hosts.values().map(|node| async move {
        let is_done = client.check_node(Some(node.id), &[]).await.is_ok_and(|check| {
            let mut paths = check.found.paths;
            paths.retain(|path| is_ready(&path.node));
            has_switched(&paths) && paths.iter().all(|path| path.takes_large)
        });
        (!is_done).then(|| node.description.hostname.clone())
    });
    let late: Vec<_> = stream::iter(checks).buffered(MAX_CONCURRENT_CHECKS).collect().await;
    Ok(late.into_iter().flatten().collect())
}
