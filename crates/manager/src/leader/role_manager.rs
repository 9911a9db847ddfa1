//! Promotes and demotes managers according to the specs of the nodes.
//!
//! A promoted node first gets the manager role, and then joins the Raft group itself. A demoted
//! node leaves the Raft group before it loses the role, because managers only talk to nodes with
//! that role. Each step follows from the present state, so a new leader continues where the last
//! one stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_audit::Actor;
use swarm_raft::{Lane, Leadership, Members, Watch, WatchError};
use swarm_state::Snapshot;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::{Change, Cluster, Expect, Expected, Group, IdSource, Node, NodeId, ObjectId};
use tokio::time::sleep;
use tonic::Status;

use super::while_leading;
use crate::{Core, audit};

/// How long a step may take. A leader that removes itself must transfer leadership within this
/// time.
const STEP_DEADLINE: Duration = Duration::from_secs(10);
/// Pause after a failed step.
const PAUSE: Duration = Duration::from_secs(1);

/// Next step towards the desired roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Gives a node the role, if its spec still has that version.
    SetRole(NodeId, NodeRole, u64),
    /// Removes the node's member from the Raft group.
    Expel(NodeId),
}

/// Steps that bring roles and Raft members in line with the specs. Empty if they match.
pub(crate) fn steps<'a>(nodes: impl Iterator<Item = &'a Node>, members: &Members) -> Vec<Step> {
    let holders: BTreeSet<NodeId> = members.values().map(|member| member.node).collect();
    let mut steps = Vec::new();
    let mut stay = BTreeSet::new();
    for node in nodes {
        let set = |role| Step::SetRole(node.id, role, node.meta.spec_version);
        match (node.spec.role, node.role) {
            (NodeRole::Manager, NodeRole::Manager) => drop(stay.insert(node.id)),
            (NodeRole::Manager, NodeRole::Worker) => steps.push(set(NodeRole::Manager)),
            (NodeRole::Worker, NodeRole::Manager) if !holders.contains(&node.id) => {
                steps.push(set(NodeRole::Worker));
            }
            (NodeRole::Worker, _) => {}
        }
    }
    steps.extend(holders.difference(&stay).copied().map(Step::Expel));
    steps
}

/// Changes roles whenever this manager leads. Returns when it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |led| lead(&core, led)).await;
}

/// The first change after `--force-new-cluster`. It stores the new epoch, and gives the worker role
/// to every node without a Raft member. Former managers have to join again.
pub(crate) fn forced(snapshot: &Snapshot, epoch: u64, members: &Members) -> Option<Group> {
    let cluster = snapshot.cluster().filter(|cluster| cluster.epoch < epoch)?;
    let holders: BTreeSet<NodeId> = members.values().map(|member| member.node).collect();
    let mut changes = vec![Change::SetCluster(Box::new(Cluster { epoch, ..(**cluster).clone() }))];
    for node in snapshot.nodes().filter(|node| !holders.contains(&node.id)) {
        if node.spec.role == NodeRole::Manager {
            let spec = NodeSpec { role: NodeRole::Worker, ..node.spec.clone() };
            changes.push(Change::UpdateNode(node.id, spec));
        }
        if node.role == NodeRole::Manager {
            changes.push(Change::SetNodeRole(node.id, NodeRole::Worker));
        }
    }
    let what = Expected::Version(cluster.meta.version);
    let expect = vec![Expect { object: ObjectId::Cluster(cluster.id), what }];
    Some(Group { request: IdSource::system().draw(), expect, changes })
}

async fn lead(core: &Arc<Core>, led: Leadership) {
    let mut members = core.raft.members();
    loop {
        // The notification only wakes the loop. Decisions use the data from the store, which is
        // newer.
        members.mark_unchanged();
        let (snapshot, mut watch) = core.raft.watch();
        let info = core.raft.info();
        if let Some(first) = forced(&snapshot, info.epoch, &info.members) {
            let deadline = Instant::now() + STEP_DEADLINE;
            if let Err(error) = core.raft.propose_as(led, Lane::Control, first, deadline).await {
                tracing::warn!(%error, "the cluster's epoch is not written yet");
                sleep(PAUSE).await;
            }
            continue;
        }
        let planned = next(&snapshot, &info.members);
        if planned.is_empty() {
            let woken = tokio::select! {
                woken = node_changed(&mut watch) => woken,
                changed = members.changed() => if changed.is_err() { return } else { Ok(()) },
            };
            match woken {
                Ok(()) | Err(WatchError::Lagged) => continue,
                Err(WatchError::Stopped(_)) => return,
            }
        }
        let mut done = true;
        for step in planned {
            // Each step takes some time, so check that the next one is still necessary.
            if next(&core.raft.snapshot(), &core.raft.info().members).contains(&step) {
                done &= take(core, led, step).await;
            }
        }
        if !done {
            sleep(PAUSE).await;
        }
    }
}

fn next(snapshot: &Snapshot, members: &Members) -> Vec<Step> {
    // Without a cluster there are no desired roles.
    if snapshot.cluster().is_none() {
        return Vec::new();
    }
    steps(snapshot.nodes().map(AsRef::as_ref), members)
}

/// Waits for a change of any node.
async fn node_changed(watch: &mut Watch) -> Result<(), WatchError> {
    loop {
        let batch = watch.next().await?;
        let about_node = |event: &swarm_state::Event| matches!(event.object(), ObjectId::Node(_));
        if batch.events.iter().any(about_node) {
            return Ok(());
        }
    }
}

/// Carries out a step. Returns false if it must be tried again.
async fn take(core: &Arc<Core>, led: Leadership, step: Step) -> bool {
    let deadline = Instant::now() + STEP_DEADLINE;
    let (call, node, outcome) = match step {
        Step::SetRole(node, role, spec_version) => {
            let group = role_group(node, role, spec_version);
            let set = core.raft.propose_as(led, Lane::Control, group, deadline).await;
            let call = match role {
                NodeRole::Manager => "Promote",
                NodeRole::Worker => "Demote",
            };
            (call, node, set.map(drop).map_err(|error| error.to_string()))
        }
        Step::Expel(node) => {
            // A leader that removes itself loses leadership, which would cancel this wait. So run
            // it in a task.
            let expelled = core.tracker.spawn(expel(core.clone(), node, deadline));
            let outcome = expelled.await.unwrap_or_else(|error| Err(error.to_string()));
            ("Expel", node, outcome)
        }
    };
    let leader = Actor::node("leader".to_owned(), None);
    let record = core.audit.record(leader, call).object(&audit::hostname(core, node));
    if let Err(error) = &outcome {
        tracing::warn!(call, %node, error, "cannot change the role of a node");
    }
    record.end(outcome.as_ref().err().map(Status::unavailable).as_ref());
    outcome.is_ok()
}

async fn expel(core: Arc<Core>, node: NodeId, deadline: Instant) -> Result<(), String> {
    tokio::select! {
        removed = core.raft.remove(node, deadline) => removed.map_err(|error| error.to_string()),
        () = core.stopping.cancelled() => Err("this manager is stopping".to_owned()),
    }
}

fn role_group(node: NodeId, role: NodeRole, spec_version: u64) -> Group {
    let what = Expected::SpecVersion(spec_version);
    Group {
        request: IdSource::system().draw(),
        expect: vec![Expect { object: ObjectId::Node(node), what }],
        changes: vec![Change::SetNodeRole(node, role)],
    }
}

/// Why a manager cannot be demoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Keep {
    /// No manager would remain.
    #[error("attempting to demote the last manager of the swarm")]
    Last,
    /// The remaining managers would have no quorum.
    #[error(
        "can't remove member from the raft: this would result in a loss of quorum; bring the \
         other managers back first"
    )]
    Quorum,
}

/// Whether a manager can be demoted, together with the demotions that are already in progress.
///
/// `voters` are the nodes of Raft's voters, `reachable` those that answer.
pub(crate) fn may_demote(
    id: NodeId,
    voters: &BTreeSet<NodeId>,
    reachable: &BTreeSet<NodeId>,
    leaving: &BTreeSet<NodeId>,
) -> Result<(), Keep> {
    let left: BTreeSet<&NodeId> =
        voters.iter().filter(|voter| **voter != id && !leaving.contains(voter)).collect();
    if left.is_empty() {
        return Err(Keep::Last);
    }
    let answer = |some: &BTreeSet<&NodeId>| some.iter().filter(|it| reachable.contains(it)).count();
    let majority = |some: &BTreeSet<&NodeId>| answer(some) > some.len() / 2;
    // The present members must also have a quorum, because they commit the change.
    let today: BTreeSet<&NodeId> = voters.iter().collect();
    let member = voters.contains(&id);
    if majority(&left) && (!member || majority(&today)) { Ok(()) } else { Err(Keep::Quorum) }
}

#[cfg(test)]
mod live;
#[cfg(test)]
mod tests;
