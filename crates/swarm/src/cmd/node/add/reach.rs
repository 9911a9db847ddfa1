//! Lets the daemons test the network between their hosts.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use swarm_client::{Client, ClientError, Consistency};
use swarm_proto::v1::check_node_response::Silent;
use swarm_types::Node;
use swarm_types::defaults::PEER_PORT;
use swarm_types::object::node::NodeState;
use tokio::time::{Instant, sleep};

use super::firewall::{DATA_PORT, Peer, refusal};
use super::host::{Host, Member, POLL};

/// How long nodes may take to learn of each other.
const CONVERGE_DEADLINE: Duration = Duration::from_secs(10);
/// How long nodes may fail to answer, as they do while their agents reconnect.
const RECONNECT_DEADLINE: Duration = Duration::from_secs(60);
/// Number of nodes that test at the same time.
const MAX_CONCURRENT_CHECKS: usize = 16;
/// Maximum number of addresses that a node tests in one call.
const MAX_TARGETS: usize = 64;

/// The best address of the first manager that all other hosts reach. No daemon listens yet.
pub(super) async fn first_address(first: &Host, hosts: &[Host]) -> anyhow::Result<Ipv4Addr> {
    let others: Vec<&Host> = hosts.iter().skip(1).collect();
    let candidates = match first.advertise {
        Some(chosen) => vec![chosen],
        None => first.facts.candidates(&Vec::from_iter(others.iter().map(|it| &it.facts))),
    };
    let best = *candidates
        .first()
        .with_context(|| format!("{first}: cannot choose an address: give --advertise-addr"))?;
    let mut closed = Vec::new();
    for candidate in candidates {
        let address = format!("{candidate}:{PEER_PORT}");
        let failed = connect(&others, address, |it| !it.is_refused).await?;
        if failed.is_empty() {
            return Ok(candidate);
        }
        closed.extend(failed);
    }
    let peers: Vec<Peer> = hosts.iter().map(|host| peer_of_host(host, best)).collect();
    Err(refusal(&closed, &peers, DATA_PORT))
}

/// Fails unless all hosts outside of the cluster reach its manager.
pub(super) async fn manager(
    address: &str,
    new: &[&Host],
    hosts: &[Host],
    client: &Client,
) -> anyhow::Result<()> {
    let closed = connect(new, address.to_owned(), |_| true).await?;
    if closed.is_empty() {
        return Ok(());
    }
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let mut peers: Vec<Peer> = nodes.iter().map(|node| peer_of_node(node, hosts.iter())).collect();
    if let Ok(SocketAddr::V4(manager)) = address.parse() {
        peers.extend(new.iter().map(|host| peer_of_host(host, *manager.ip())));
    }
    Err(refusal(&closed, &peers, client.cluster().await?.data_path_port))
}

/// A line for each host that cannot connect to the address, for a reason that `counts`.
async fn connect(
    hosts: &[&Host],
    address: String,
    counts: fn(&Silent) -> bool,
) -> anyhow::Result<Vec<String>> {
    let targets = &[address];
    let tests = hosts.iter().map(|host| async move {
        let silent = host.client.check_node(None, targets).await?.found.silent_managers;
        let silent = silent.into_iter().find(counts);
        anyhow::Ok(silent.map(|it| format!("{host} to {}/tcp: {}", it.address, it.why)))
    });
    Ok(try_join_all(tests).await?.into_iter().flatten().collect())
}

/// Fails unless TCP and the overlay work both ways between the members and all ready nodes.
pub(super) async fn verify(members: &[Member<'_>], client: &Client) -> anyhow::Result<()> {
    // Nodes without tasks can test the overlay only on the ingress network.
    let networks = client.networks(Consistency::Linearizable).await?.value;
    let has_ingress = networks.iter().any(|it| it.spec.ingress);
    let begun = Instant::now();
    let mut deadline = CONVERGE_DEADLINE;
    let is_member = |node: &Node| members.iter().any(|it| it.node == node.id);
    loop {
        let round_began = begun.elapsed();
        let mut nodes = client.nodes(Consistency::Linearizable).await?.value;
        nodes.retain(|node| node.status.state == NodeState::Ready || is_member(node));
        // The former entry of a host that has joined again may be ready until its heartbeats time out.
        let host = |node: &Node| (node.description.hostname.clone(), node.status.addr.clone());
        let joined: Vec<_> = nodes.iter().filter(|it| is_member(it)).map(host).collect();
        nodes.retain(|node| is_member(node) || !joined.contains(&host(node)));
        nodes.sort_by(|a, b| a.description.hostname.cmp(&b.description.hostname));
        let tests = nodes.iter().map(|from| {
            let is_tested = |to: &&Node| to.id != from.id && (is_member(from) || is_member(to));
            test_paths(from, nodes.iter().filter(is_tested).collect(), client)
        });
        let tested: Result<Vec<Paths>, _> =
            stream::iter(tests).buffered(MAX_CONCURRENT_CHECKS).try_collect().await;
        deadline = extended(deadline, begun.elapsed(), tested.as_ref().err());
        let is_open =
            |paths: &Paths| paths.closed.is_empty() && (paths.is_complete || !has_ingress);
        match tested {
            Ok(all) if all.iter().all(is_open) => return Ok(()),
            _ if round_began < deadline => sleep(POLL).await,
            tested => {
                let closed: Vec<String> = tested?.into_iter().flat_map(|it| it.closed).collect();
                ensure!(
                    !closed.is_empty(),
                    "cannot test the overlay: a node is not on the ingress network yet; see \
                     `swarm doctor`, and repeat this command"
                );
                let peer = |node| peer_of_node(node, members.iter().map(|it| it.host));
                let peers: Vec<Peer> = nodes.iter().map(peer).collect();
                return Err(refusal(&closed, &peers, client.cluster().await?.data_path_port));
            }
        }
    }
}

/// The deadline after a round of tests. A node that did not answer may have learned nothing either, so its
/// time to learn of the other nodes begins again. All times count from the first round.
fn extended(deadline: Duration, now: Duration, error: Option<&ClientError>) -> Duration {
    let may_reconnect = now < RECONNECT_DEADLINE && error.is_some_and(ClientError::may_pass);
    if may_reconnect { now + CONVERGE_DEADLINE } else { deadline }
}

/// The result of one node's tests.
struct Paths {
    closed: Vec<String>,
    /// False until the node has learned of all others, and in a cluster without an ingress network.
    is_complete: bool,
}

async fn test_paths(from: &Node, to: Vec<&Node>, client: &Client) -> Result<Paths, ClientError> {
    let name = &from.description.hostname;
    let mut paths = Paths { closed: Vec::new(), is_complete: true };
    for to in to.chunks(MAX_TARGETS) {
        let targets: Vec<String> =
            to.iter().filter_map(|it| Some(it.peer_addr()?.to_string())).collect();
        let found = client.check_node(Some(from.id), &targets).await?.found;
        let silent = found.silent_managers.iter();
        paths.closed.extend(silent.map(|it| format!("{name} to {}/tcp: {}", it.address, it.why)));
        for address in to.iter().filter_map(|it| data_address(it)).filter(IpAddr::is_ipv4) {
            match found.paths.iter().find(|path| path.node == address.to_string()) {
                Some(path) if path.answers => {}
                Some(path) => {
                    paths.closed.push(format!("{name} to {address}:{}/udp: no answer", path.port))
                }
                None => paths.is_complete = false,
            }
        }
    }
    Ok(paths)
}

/// The node's address for overlay networks.
fn data_address(node: &Node) -> Option<IpAddr> {
    node.description.data_path_addr.or_else(|| node.status.addr.parse().ok())
}

fn peer_of_host(host: &Host, manager: Ipv4Addr) -> Peer {
    let addresses = Vec::from_iter(host.address_towards(manager).map(IpAddr::V4));
    Peer { name: host.to_string(), addresses, port: PEER_PORT, firewall: host.facts.firewall }
}

pub(super) fn peer_of_node<'h>(node: &Node, mut hosts: impl Iterator<Item = &'h Host>) -> Peer {
    let hostname = &node.description.hostname;
    let host = hosts.find(|host| host.facts.hostname == *hostname);
    Peer {
        name: host.map_or_else(|| hostname.clone(), Host::to_string),
        addresses: node
            .status
            .addr
            .parse()
            .into_iter()
            .chain(node.description.data_path_addr)
            .collect(),
        port: node.peer_addr().map_or(PEER_PORT, |it| it.port()),
        firewall: host.and_then(|host| host.facts.firewall),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn only_a_missing_answer_extends_the_deadline_and_not_for_ever() {
        let after = |seconds, status: Option<Status>| {
            let error = status.map(|it| ClientError::Refused(Box::new(it)));
            extended(CONVERGE_DEADLINE, Duration::from_secs(seconds), error.as_ref()).as_secs()
        };

        assert_eq!(after(20, Some(Status::deadline_exceeded("late"))), 30);
        assert_eq!(after(59, Some(Status::unavailable("it is down"))), 69);
        assert_eq!(after(60, Some(Status::unavailable("it is down"))), 10);
        assert_eq!(after(20, Some(Status::permission_denied("no"))), 10);
        assert_eq!(after(20, None), 10);
    }
}
