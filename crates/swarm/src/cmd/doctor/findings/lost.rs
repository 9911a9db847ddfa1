//! Findings about nodes and managers that do not answer. Each advises only commands that work in
//! that situation.

use swarm_client::NodeCheck;
use swarm_types::Node;
use swarm_types::object::node::NodeState;

use super::{Add, Facts, Finding, NodeFacts};

/// Returns a finding if the managers have no leader. It names the last resort only if too few of
/// them accept a connection: a manager on an overloaded host still does.
pub(super) fn leaderless(facts: &Facts) -> Option<Finding> {
    let addrs = &facts.managers.addrs;
    if facts.managers.leader.is_some() || addrs.is_empty() {
        return None;
    }
    let checks = || facts.nodes.iter().filter_map(|it| it.check.as_ref().ok());
    let is_silent = |addr: &String| {
        let misses = |it: &NodeCheck| it.found.silent_managers.iter().any(|it| it.address == *addr);
        checks().next().is_some() && checks().all(misses)
    };
    let hosts = |counts: &dyn Fn(&String) -> bool| -> Vec<String> {
        let counts = |it: &&NodeFacts| {
            it.node.as_ref().and_then(|node| addrs.get(&node.id)).is_some_and(counts)
        };
        facts.nodes.iter().filter(counts).map(|it| it.name.clone()).collect()
    };
    let silent = hosts(&is_silent);
    let (nodes, cause, fix) = match addrs.len() - silent.len() > addrs.len() / 2 {
        true => (
            hosts(&|_| true),
            "the managers have not finished an election",
            "wait a minute; if no manager leads then, look for an overloaded CPU or disk, and see \
             `journalctl --unit swarm` on them",
        ),
        false => (
            silent,
            "too many managers do not answer",
            "start their daemons; if they are lost permanently, run `swarm init --force-new-cluster` \
             on one that is left",
        ),
    };
    let problem = format!("no manager leads, so nothing can change: {cause}");
    Some(Finding { is_fault: true, nodes, problem, fix: fix.to_owned() })
}

/// Returns the result of the node's own checks. Adds a fault instead if the node is down or does not
/// answer.
pub(super) fn answer<'f>(of: &'f NodeFacts, facts: &Facts, add: Add<'_>) -> Option<&'f NodeCheck> {
    let down = of.node.as_ref().filter(|node| node.status.state != NodeState::Ready);
    let problem = match (down, &of.check) {
        (None, Ok(check)) => return Some(check),
        (None, Err(why)) => {
            let why = why.strip_prefix(&format!("node {}: ", of.name)).unwrap_or(why);
            format!("the node did not check itself: {why}")
        }
        (Some(node), _) if node.status.message.is_empty() => {
            format!("the node is {}", node.status.state.as_str())
        }
        (Some(node), _) => {
            format!("the node is {} ({})", node.status.state.as_str(), node.status.message)
        }
    };
    // Without a leader, no node can be removed.
    let removable = down.filter(|_| facts.managers.leader.is_some());
    let removal = removable.map(|node| removal(node, facts)).unwrap_or_default();
    let fix = format!(
        "start its daemon with `systemctl start swarm`, and see `journalctl --unit swarm` on it{removal}"
    );
    add(true, problem, &fix);
    None
}

/// The advice for a node that will not return.
fn removal(node: &Node, facts: &Facts) -> String {
    let volumes = facts.volumes.iter().filter(|it| it.node == Some(node.id));
    let volumes = volumes.filter(|it| it.volume.copy.has_data());
    let volumes: Vec<&str> = volumes.map(|it| it.volume.name()).collect();
    let nodes = facts.nodes.iter().filter_map(|it| it.node.as_ref());
    let command = node.removal_command(nodes, volumes.len());
    let loss = match volumes.as_slice() {
        [] => String::new(),
        names => format!(", with the data of the volumes {}", names.join(", ")),
    };
    format!("; if it is gone permanently{loss}: `{command}`")
}
