//! Turns the results of the nodes' checks into findings, each with the command that fixes it. Problems that
//! are visible in the cluster state belong in `swarm_planner::problems`.

mod lost;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_client::{Managers, NodeCheck};
use swarm_types::Node;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::defaults::{ENCRYPTED_DATA_PATH_PORT, ESP_PORT};
use swarm_types::object::host_facts::CrashingContainer;
use swarm_types::object::node::NodeState;
use swarm_types::problem::Problem;
use swarm_types::text::format_duration;

use lost::{answer, lost_majority};

use super::Finding;
use crate::cmd::encryption::is_public;

/// Largest difference between clocks without a finding, in milliseconds.
const CLOCK_MS: u64 = 1000;
/// The port of encrypted networks.
const ENCRYPTED: u32 = ENCRYPTED_DATA_PATH_PORT as u32;

/// What is known about the cluster.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) nodes: Vec<NodeFacts>,
    /// The problems that the managers report; empty on a worker.
    pub(super) problems: Vec<Problem>,
    /// The plain containers of a worker that crash. On a manager they are among the problems.
    pub(super) crashing: Vec<CrashingContainer>,
    /// The images of services that no registry serves.
    pub(super) images: Vec<swarm_proto::v1::ImageCopies>,
    pub(super) managers: Managers,
    /// Whether the cluster has an overlay network that is not encrypted.
    pub(super) has_clear_text: bool,
}

/// What is known about a node.
pub(super) struct NodeFacts {
    /// Its host name.
    pub(super) name: String,
    /// The managers' view of it; `None` on a worker.
    pub(super) node: Option<Node>,
    /// The result of the node's own checks, or why the node did not answer.
    pub(super) check: Result<NodeCheck, String>,
}

/// Returns all findings, faults first.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::from_iter(lost_majority(facts));
    let clock = common_clock(facts);
    for node in &facts.nodes {
        let mut add = |is_fault, problem: String, fix: Advice| {
            let nodes = vec![node.name.clone()];
            found.push(Finding { is_fault, nodes, problem, fix });
        };
        if let Some(check) = answer(node, facts, &mut add) {
            of_node(node, check, clock, &mut add);
            silent_managers(check, facts, &mut add);
        }
        for container in &facts.crashing {
            add(true, container.text(), container.advice().into());
        }
    }
    found.extend(between(facts));
    found.extend(clear_text(facts));
    found.extend(facts.images.iter().map(super::images::finding));
    let mut found = merged(found);
    found.sort_by_key(|finding| !finding.is_fault);
    found
}

/// The clock that most nodes agree on, in milliseconds ahead of this host's.
fn common_clock(facts: &Facts) -> i64 {
    let answered = facts.nodes.iter().filter_map(|node| node.check.as_ref().ok());
    let mut clocks: Vec<i64> = answered.map(|check| check.clock_ahead_ms).collect();
    clocks.sort_unstable();
    clocks.get(clocks.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// Merges equal findings of several nodes into one finding.
fn merged(all: Vec<Finding>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for mut finding in all {
        let is_same =
            |it: &&mut Finding| (&it.problem, &it.fix) == (&finding.problem, &finding.fix);
        match merged.iter_mut().find(is_same) {
            Some(first) => first.nodes.append(&mut finding.nodes),
            None => merged.push(finding),
        }
    }
    merged.iter_mut().for_each(|finding| finding.nodes.sort());
    merged
}

type Add<'a> = &'a mut dyn FnMut(bool, String, Advice);

/// Adds what a node found itself.
fn of_node(facts: &NodeFacts, check: &NodeCheck, clock: i64, add: Add<'_>) {
    let warnings = facts.node.as_ref().map_or(&[][..], |node| &node.description.warnings);
    // The node reports some of its findings all the time.
    let is_known = |what: &str| warnings.iter().any(|warning| warning.to_string() == what);
    for finding in check.found.findings.iter().filter(|finding| !is_known(&finding.what)) {
        add(true, finding.what.clone(), finding.fix.as_str().into());
    }
    for finding in &check.found.warnings {
        add(false, finding.what.clone(), finding.fix.as_str().into());
    }
    let ahead = check.clock_ahead_ms.saturating_sub(clock);
    if ahead.unsigned_abs() > CLOCK_MS {
        let side = if ahead > 0 { "ahead of" } else { "behind" };
        let off = format_duration(Duration::from_secs(ahead.unsigned_abs() / 1000));
        let problem = format!("its clock is {off} {side} that of the other nodes");
        add(true, problem, "`timedatectl set-ntp true` on it".into());
    }
    for silent in &check.found.silent_name_servers {
        let problem = format!(
            "the name server {} does not answer ({}): containers cannot resolve hosts outside of \
             the cluster",
            silent.address, silent.why
        );
        add(
            false,
            problem,
            "change /etc/resolv.conf, and restart services that were started before".into(),
        );
    }
}

/// Adds the managers to which a node cannot connect. There is another finding about nodes that do not answer.
fn silent_managers(check: &NodeCheck, facts: &Facts, add: Add<'_>) {
    let lost = facts.nodes.iter().filter(|node| is_lost(node)).filter_map(|it| it.node.as_ref());
    let lost: BTreeSet<&str> = lost.map(|node| facts.managers.addr(node)).collect();
    let silent = check.found.silent_managers.iter();
    for silent in silent.filter(|silent| !lost.contains(silent.address.as_str())) {
        let problem = format!("no connection to the manager at {}: {}", silent.address, silent.why);
        let port = silent.address.rsplit(':').next().unwrap_or_default();
        let open = Remedy::harmless(format!(
            "check that its host and daemon run, and open {port}/tcp there for this node: \
             `ufw allow proto tcp from ADDRESS to any port {port}`"
        ));
        let new_address = match facts.managers.addrs.len() {
            // The list is empty on a worker.
            0 => Some(Remedy::harmless(
                "if the manager's address has changed, run `swarm join NEW_ADDRESS` here",
            )),
            1 => Some(Remedy::losing(
                Loss::Protection,
                "if the manager has lost that address, run `swarm init --force-new-cluster \
                 --advertise-addr NEW_ADDRESS` on it",
                "backups of the cluster pause until the nodes have connected again",
            )),
            _ => None,
        };
        add(true, problem, Advice::of([open].into_iter().chain(new_address)));
    }
}

/// Warns if overlay networks cross public addresses unencrypted.
fn clear_text(facts: &Facts) -> Option<Finding> {
    let public = facts.nodes.iter().filter(|it| it.node.as_ref().is_some_and(is_public));
    let nodes: Vec<String> = public.map(|it| it.name.clone()).collect();
    let hosts: BTreeSet<String> = facts.nodes.iter().filter_map(address).collect();
    (facts.has_clear_text && hosts.len() > 1 && !nodes.is_empty()).then(|| Finding {
        is_fault: false,
        nodes,
        problem: "traffic between containers crosses public addresses in clear text, including \
                  requests that arrived by HTTPS"
            .to_owned(),
        fix: "`swarm update --encrypt-networks`".into(),
    })
}

/// A fault on the network path between two nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Closed,
    Narrow,
}

/// Finds broken network paths between nodes. Reports each path once, under the node with the most
/// broken paths.
fn between(facts: &Facts) -> Vec<Finding> {
    let mut broken: BTreeMap<(Way, u32), BTreeSet<(String, String)>> = BTreeMap::new();
    for from in &facts.nodes {
        let paths = from.check.iter().flat_map(|check| &check.found.paths);
        for path in paths.filter(|path| !path.takes_large) {
            // A host that has joined again shares its address with its former node.
            let to = facts.nodes.iter().filter(|node| address(node).as_ref() == Some(&path.node));
            let to = to.min_by_key(|node| is_lost(node));
            // A lost node has a finding already. An address without a node is of a former node.
            // Only a worker knows no other nodes.
            if to.map_or(from.node.is_some(), is_lost) {
                continue;
            }
            let to = to.map_or(&path.node, |node| &node.name);
            let pair = (from.name.clone().min(to.clone()), from.name.clone().max(to.clone()));
            let way = if path.answers { Way::Narrow } else { Way::Closed };
            broken.entry((way, path.port)).or_default().insert(pair);
        }
    }
    let mut found = Vec::new();
    let is_on_worker = facts.nodes.iter().all(|it| it.node.is_none());
    for ((way, port), mut pairs) in broken {
        while let Some(node) = most_common(&pairs) {
            let (own, rest): (BTreeSet<_>, BTreeSet<_>) =
                pairs.into_iter().partition(|(a, b)| *a == node || *b == node);
            pairs = rest;
            let others = own.into_iter().map(|(a, b)| if a == node { b } else { a });
            let others: Vec<String> = others.collect();
            let mut finding = broken_way(way, port, node, &others.join(", "));
            if is_on_worker && way == Way::Closed {
                let first =
                    "run `swarm doctor` on a manager: the other node may be down. If it is up, ";
                finding.fix = format!("{first}{}", finding.fix).into();
            }
            found.push(finding);
        }
    }
    found
}

fn broken_way(way: Way, port: u32, node: String, others: &str) -> Finding {
    let ports = if port == ENCRYPTED { format!("{ESP_PORT},{port}") } else { port.to_string() };
    let (problem, fix) = match way {
        Way::Closed => (
            format!("containers do not reach those on {others}: no answer over {ports}/udp"),
            format!(
                "open {ports}/udp between these nodes: \
                 `ufw allow proto udp from ADDRESS to any port {ports}`"
            ),
        ),
        Way::Narrow => (
            format!("large packets to containers on {others} are lost ({port}/udp)"),
            "set the same MTU on all links between these nodes: `ip link set dev LINK mtu 1500`; or \
             create networks with `--opt com.docker.network.driver.mtu=1400`"
                .to_owned(),
        ),
    };
    Finding { is_fault: true, nodes: vec![node], problem, fix: fix.into() }
}

/// The node that is part of most pairs; `None` without pairs.
fn most_common(pairs: &BTreeSet<(String, String)>) -> Option<String> {
    let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
    pairs.iter().flat_map(|(a, b)| [a, b]).for_each(|name| *counts.entry(name).or_default() += 1);
    let most = counts.values().copied().max()?;
    counts.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.clone())
}

/// Whether the node is down or does not answer.
fn is_lost(facts: &NodeFacts) -> bool {
    let is_down = |node: &Node| node.status.state != NodeState::Ready;
    facts.check.is_err() || facts.node.as_ref().is_some_and(is_down)
}

/// The address of a node for the traffic between containers.
fn address(facts: &NodeFacts) -> Option<String> {
    let node = facts.node.as_ref()?;
    let own = node.description.data_path_addr.map(|address| address.to_string());
    Some(own.unwrap_or_else(|| node.status.addr.clone()))
}

#[cfg(test)]
mod tests;
