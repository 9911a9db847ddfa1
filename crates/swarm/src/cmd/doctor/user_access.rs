//! Checks from this machine that a user's context would survive the loss of the manager that it calls.

use std::net::SocketAddr;

use futures::future::join_all;
use swarm_client::Client;
use swarm_types::object::node::NodeState;

use super::Finding;
use super::findings::{Facts, NodeFacts};
use crate::remote::managers::first_open;

/// A warning for each working manager that accepts no connection from this machine.
pub(super) async fn check(facts: &Facts, client: &Client) -> Vec<Finding> {
    // The other ways to connect don't use the managers' port, and a single manager has just answered.
    if client.dialed().is_none() || facts.managers.addrs.len() < 2 {
        return Vec::new();
    }
    let findings = join_all(facts.nodes.iter().map(|node| unreachable(node, facts))).await;
    findings.into_iter().flatten().collect()
}

async fn unreachable(checked: &NodeFacts, facts: &Facts) -> Option<Finding> {
    let node = checked.node.as_ref().filter(|node| node.status.state == NodeState::Ready)?;
    // A node that has just failed is still ready, and has its own finding.
    checked.check.as_ref().ok()?;
    let advertised: SocketAddr = facts.managers.addrs.get(&node.id)?.parse().ok()?;
    let port = advertised.port();
    let public = node.public_sockets(advertised);
    let addresses = Vec::from_iter(public.iter().chain([&advertised]).map(ToString::to_string));
    if first_open(&addresses).await.is_some() {
        return None;
    }
    let name = &checked.name;
    Some(Finding {
        is_fault: false,
        nodes: vec![name.clone()],
        problem: format!(
            "this machine cannot reach the manager at {}, so its context cannot fail over to it",
            addresses.join(" or ")
        ),
        fix: format!(
            "open {port}/tcp to this machine, or name the right address: `swarm node update \
             --public-addr IP {name}`"
        )
        .into(),
    })
}
