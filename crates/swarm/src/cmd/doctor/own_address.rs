//! Checks that a node behind NAT reaches published ports at its own public address.
//!
//! Its containers need that to call a route by its public name. Whether it works depends on the provider.

use std::net::SocketAddr;

use futures::{StreamExt, stream};
use swarm_client::{Client, Consistency};
use swarm_types::spec::service::Protocol;

use super::findings::{Facts, NodeFacts};
use super::{Finding, MAX_CONCURRENT_CHECKS};
use crate::remote::managers::first_open;

/// Maximum number of published ports to try on each node.
const MAX_PORTS: usize = 8;

/// A warning for each node that cannot connect to a port that this machine reaches at the node's address.
pub(super) async fn check(facts: &Facts, client: &Client) -> Vec<Finding> {
    let checks = facts.nodes.iter().map(|node| unreachable(node, client));
    let found: Vec<_> = stream::iter(checks).buffered(MAX_CONCURRENT_CHECKS).collect().await;
    found.into_iter().flatten().collect()
}

async fn unreachable(checked: &NodeFacts, client: &Client) -> Option<Finding> {
    if checked.check.is_err() {
        return None;
    }
    let node = checked.node.as_ref()?;
    // A node needs this setting only for an address that it doesn't find on its host.
    let public = node.spec.public_addr?;
    let services = client.services(Consistency::Stale).await.ok()?.value;
    let ports = services.iter().flat_map(|row| &row.service.endpoint.ports);
    let ports = ports.filter(|it| it.protocol == Protocol::Tcp && it.published != 0);
    let addresses = ports.take(MAX_PORTS).map(|it| SocketAddr::new(public, it.published));
    let addresses = Vec::from_iter(addresses.map(|it| it.to_string()));
    // A port that is closed for everybody proves nothing.
    let open = [first_open(&addresses).await?.clone()];
    let tested = client.check_node(Some(node.id), &open).await.ok()?;
    let silent = tested.found.silent_managers.first()?;
    Some(Finding {
        is_fault: false,
        nodes: vec![checked.name.clone()],
        problem: format!(
            "containers cannot reach their node's public address {}: the provider's NAT or firewall \
             does not send the connection back",
            silent.address
        ),
        fix: format!("run `ip address add {public} dev lo` on the node, also at each boot").into(),
    })
}
