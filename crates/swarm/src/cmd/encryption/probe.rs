//! Lets the nodes send encrypted packets to each other, in rounds, until each has heard all others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use swarm_client::{Client, ClientError};
use swarm_crypto::Key;
use swarm_proto::v1;
use swarm_types::Node;
use swarm_types::object::node::NodeState;
use tokio::time::{Instant, sleep};

use super::{POLL, hosts, port};
use crate::output::Printer;

/// The probe fails after this time without progress.
const PATIENCE: Duration = Duration::from_secs(8);
/// Maximum number of nodes in one round.
const MAX_NODES: usize = 64;

/// Why a probe failed, with one line for each node.
pub(in crate::cmd) enum Failure {
    /// These nodes cannot encrypt.
    Hosts(Vec<String>),
    /// These nodes do not receive the packets of others.
    Paths(Vec<String>),
}

/// For each node that has yet to pass, the senders that it hasn't heard.
type Pending = BTreeMap<Ipv4Addr, BTreeSet<Ipv4Addr>>;

/// Tests both directions between each selected node and all others. Nodes that are down get a warning.
pub(in crate::cmd) async fn probe(
    is_selected: impl Fn(&Node) -> bool,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Option<Failure>> {
    out.note("Testing encrypted packets between the nodes");
    let port = port(client).await?;
    let mut hosts = hosts(client).await?;
    for node in hosts.values().filter(|node| node.status.state == NodeState::Down) {
        let name = &node.description.hostname;
        out.warn(format_args!("Warning: {name} is down and was not tested"));
    }
    hosts.retain(|_, node| node.status.state != NodeState::Down);
    let name = |address: &Ipv4Addr| hosts[address].description.hostname.as_str();
    let mut pending = pairs(&hosts, is_selected);
    let mut deadline = Instant::now() + PATIENCE;
    loop {
        let before = pending.clone();
        let mut faults = Vec::new();
        let mut silent = Vec::new();
        for (address, answer) in round(&next_nodes(&pending), &hosts, port, client).await {
            match answer {
                Err(error) if error.is_denied() => return Err(error.into()),
                Err(error) => silent.push(format!("{}: {}", name(&address), error.reason())),
                Ok(found) => match found.findings.first() {
                    Some(finding) => faults.push(format!("{}: {}", name(&address), finding.what)),
                    None => note_heard(&mut pending, address, &found.decrypted_from),
                },
            }
        }
        if !faults.is_empty() {
            return Ok(Some(Failure::Hosts(faults)));
        } else if pending.is_empty() {
            return Ok(None);
        } else if pending != before {
            deadline = Instant::now() + PATIENCE;
        } else if Instant::now() < deadline {
            sleep(POLL).await;
        } else if silent.is_empty() {
            let line = |(to, senders): (&Ipv4Addr, &BTreeSet<Ipv4Addr>)| {
                let senders = Vec::from_iter(senders.iter().map(name)).join(", ");
                format!("{} receives no encrypted packets from {senders}", name(to))
            };
            return Ok(Some(Failure::Paths(pending.iter().take(MAX_NODES).map(line).collect())));
        } else {
            bail!(
                "cannot test encryption, because a node does not answer:\n  {}\nSee `swarm doctor`, \
                 and repeat this command.",
                silent.join("\n  ")
            );
        }
    }
}

/// A single node has no senders, but must still show that its kernel can encrypt.
fn pairs(hosts: &BTreeMap<Ipv4Addr, Node>, is_selected: impl Fn(&Node) -> bool) -> Pending {
    let mut pending = Pending::new();
    for (to, receiver) in hosts {
        let is_tested = |sender: &Node| is_selected(receiver) || is_selected(sender);
        let senders = hosts.iter().filter(|(from, sender)| *from != to && is_tested(sender));
        pending.insert(*to, senders.map(|(from, _)| *from).collect());
    }
    pending
}

/// The nodes of the next round: the first pending receivers, and their senders.
fn next_nodes(pending: &Pending) -> BTreeSet<Ipv4Addr> {
    let mut nodes = BTreeSet::new();
    for address in pending.iter().flat_map(|(to, senders)| [to].into_iter().chain(senders)) {
        nodes.insert(*address);
        if nodes.len() == MAX_NODES {
            break;
        }
    }
    nodes
}

fn note_heard(pending: &mut Pending, receiver: Ipv4Addr, heard: &[String]) {
    let Some(senders) = pending.get_mut(&receiver) else { return };
    senders.retain(|sender| !heard.contains(&sender.to_string()));
    if senders.is_empty() {
        pending.remove(&receiver);
    }
}

/// Runs the probe on these nodes at the same time, with a new key.
async fn round(
    nodes: &BTreeSet<Ipv4Addr>,
    hosts: &BTreeMap<Ipv4Addr, Node>,
    port: u16,
    client: &Client,
) -> Vec<(Ipv4Addr, Result<v1::CheckNodeResponse, ClientError>)> {
    let key = Key::generate();
    let calls = nodes.iter().map(|address| {
        let probe = v1::EncryptionProbe {
            key: Some(v1::Sensitive { value: key.expose().to_vec() }),
            address: address.to_string(),
            peers: nodes.iter().filter(|peer| *peer != address).map(ToString::to_string).collect(),
            port: port.into(),
        };
        client.probe_encryption(hosts[address].id, probe)
    });
    nodes.iter().copied().zip(join_all(calls).await).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixture;

    #[test]
    fn rounds_cover_both_directions_of_every_pair_in_a_large_cluster() {
        let address = |number| Ipv4Addr::new(192, 0, 2, number);
        let hosts = (1..=100).map(|it| (address(it), fixture::node("n", it.into()))).collect();
        let mut pending = pairs(&hosts, |_| true);
        let blocked = (address(100), address(99));

        for _ in 0..200 {
            let nodes = next_nodes(&pending);
            assert!(nodes.len() <= MAX_NODES);
            for to in &nodes {
                let heard = nodes.iter().filter(|from| (*to, **from) != blocked);
                note_heard(&mut pending, *to, &Vec::from_iter(heard.map(ToString::to_string)));
            }
        }

        assert_eq!(pending, Pending::from([(address(100), [address(99)].into())]));
    }
}
