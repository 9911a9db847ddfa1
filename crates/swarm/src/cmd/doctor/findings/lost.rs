//! Findings about nodes and managers that do not answer. Each advises only commands that work in
//! that situation.

use swarm_client::NodeCheck;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::problem::ProblemKind;

use super::{Add, Facts, Finding, NodeFacts};

/// Returns last-resort advice if there is no leader and too few managers accept connections. A manager whose
/// host is merely overloaded still accepts them.
pub(super) fn lost_majority(facts: &Facts) -> Option<Finding> {
    let addrs = &facts.managers.addrs;
    if facts.managers.leader.is_some() || addrs.is_empty() {
        return None;
    }
    let checks = || facts.nodes.iter().filter_map(|it| it.check.as_ref().ok());
    let is_silent = |addr: &String| {
        let misses = |it: &NodeCheck| it.found.silent_managers.iter().any(|it| it.address == *addr);
        checks().next().is_some() && checks().all(misses)
    };
    let has_silent_manager = |it: &&NodeFacts| {
        it.node.as_ref().and_then(|node| addrs.get(&node.id)).is_some_and(is_silent)
    };
    let nodes: Vec<String> =
        facts.nodes.iter().filter(has_silent_manager).map(|it| it.name.clone()).collect();
    (addrs.len() - nodes.len() <= addrs.len() / 2).then(|| Finding {
        is_fault: true,
        nodes,
        problem: "too many managers do not answer, so no leader can be elected".to_owned(),
        fix: Advice::of([
            Remedy::harmless(
                "start their daemons; if they run, check the network and firewalls between the managers",
            ),
            Remedy::losing(
                Loss::RecentWrites,
                "only if they are lost permanently, run `swarm init --force-new-cluster` on one that is left",
                "it becomes the only manager, and changes that it has not received are lost",
            ),
        ]),
    })
}

/// Returns the result of the node's own checks. Adds a fault instead if the node does not answer, unless
/// the managers list it as down. A node that is down but answers may know why, as when its session fails.
pub(super) fn answer<'f>(of: &'f NodeFacts, facts: &Facts, add: Add<'_>) -> Option<&'f NodeCheck> {
    let id = of.node.as_ref().map(|node| node.id);
    let is_down = facts.problems.iter().any(|it| it.kind == ProblemKind::NodeDown && it.node == id);
    if let Err(why) = &of.check
        && !is_down
    {
        let fix = "start its daemon with `systemctl start swarm`, and see `journalctl --unit swarm` on it; \
                   if the daemon runs, check the network and firewalls between it and the managers";
        add(true, format!("the node did not check itself: {why}"), fix.into());
    }
    of.check.as_ref().ok()
}
