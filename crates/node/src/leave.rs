//! `Leave`: whether a node may leave its cluster, and how a manager leaves the raft group first.
//!
//! If the removal from the raft group fails, the node still leaves and reports the remaining steps. The
//! node object stays until a user removes it.

use std::time::{Duration, Instant};

use swarm_agent::AgentState;
use swarm_raft::{MembershipError, Raft};
use swarm_runtime::Runtime;
use swarm_types::NodeId;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::spec::node::NodeRole;
use swarm_types::volume_names::is_stale_name;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::NodeError;
use crate::command::Handle;
use crate::parts::Parts;
use crate::role_change::{node_of, wanted_role};
use crate::view::{MemberView, View};

/// Deadline for the removal of this manager from the raft group.
const RAFT_LEAVE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a manager may serve this node with an outdated replica.
const MAX_REPLICA_LAG: Duration = Duration::from_secs(2);
/// How long the managers may take to name the current copies of volumes.
const VOLUMES_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a leave waits for a demotion that a user has requested.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a leave waits for a restart of the parts, for a session, or for a read.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);

/// The other managers may still count a manager that has left.
#[derive(Debug, thiserror::Error)]
#[error(
    "the other managers may still count this node towards their quorum ({why}): run \
     `swarm node demote {node} && swarm node rm --force {node}` on one of them as soon as a \
     majority answers, or `swarm init --force-new-cluster` on the one with the newest data if the \
     majority is lost permanently"
)]
pub(crate) struct StillCounted {
    pub(crate) node: NodeId,
    pub(crate) why: String,
}

/// Waits for the end of a requested demotion, and for the session on which the node announces its
/// leave. Must run outside of the lifecycle task, because that task changes the role.
pub(crate) async fn settle(lifecycle: &Handle) {
    let Some(member) = wait_for_session(lifecycle).await else { return };
    if !may_be_demoted(member).await {
        return;
    }
    let is_done = |view: &Option<View>| {
        view.as_ref().is_some_and(|view| {
            view.member.as_ref().is_none_or(|it| it.config.part.role() == NodeRole::Worker)
        })
    };
    let mut view = lifecycle.view.clone();
    // After a timeout, the lifecycle task refuses the leave.
    let _ = timeout(DEMOTION_TIMEOUT, view.wait_for(is_done)).await;
    wait_for_session(lifecycle).await;
}

/// Returns the member also if it finds no manager in time.
async fn wait_for_session(lifecycle: &Handle) -> Option<MemberView> {
    let mut member = lifecycle.settled(SETTLE_TIMEOUT).await?.member?;
    let found = member.agent.wait_for(|it| !matches!(it, AgentState::Searching { .. }));
    let _ = timeout(SETTLE_TIMEOUT, found).await;
    Some(member)
}

/// Whether the node runs as a manager, while its spec has the worker role or cannot be read.
async fn may_be_demoted(member: MemberView) -> bool {
    if member.config.part.role() == NodeRole::Worker {
        return false;
    }
    let reported = node_of(&member.agent.borrow()).map(|node| node.spec.role);
    if reported == Some(NodeRole::Worker) {
        return true;
    }
    let Some(manager) = &member.parts.manager else { return false };
    // The raft group may remove this manager before its replica learns of the demotion. Reads then fail.
    let Ok(snapshot) = manager.raft().read(Instant::now() + SETTLE_TIMEOUT).await else {
        return true;
    };
    snapshot.node(&member.config.node).is_some_and(|node| node.spec.role == NodeRole::Worker)
}

/// Whether the cluster has removed or demoted the node. `node.toml` may not say so yet.
pub(crate) fn is_released(parts: &Parts) -> bool {
    let agent = parts.view.agent.borrow();
    matches!(*agent, AgentState::Removed { .. }) || (parts.manager.is_none() && is_out(&agent))
}

/// The error for a manager that leaves without `--force`.
pub(crate) fn refusal(parts: Option<&Parts>) -> NodeError {
    // Without a leader this may be the last manager with the state of the cluster.
    let manager = parts.and_then(|parts| parts.manager.as_ref());
    let led = manager.filter(|manager| manager.server.handle().leader().is_some());
    match led.map(|manager| manager.raft.info().voters.len()) {
        Some(2..) => NodeError::ManagerStays,
        _ => NodeError::LastManagerStays,
    }
}

/// Fails if this node has current copies of `single` volumes. If no manager answers, every marked copy
/// counts, unless another copy on this node has replaced it.
pub(crate) async fn check_volumes(
    runtime: &Runtime,
    parts: Option<&Parts>,
) -> Result<(), NodeError> {
    // The cluster has already lost the volumes of a node that it has removed.
    if parts.is_some_and(|it| matches!(*it.view.agent.borrow(), AgentState::Removed { .. })) {
        return Ok(());
    }
    let copies = runtime
        .storage()
        .reported_volumes()
        .await
        .map_err(|it| NodeError::VolumesUnknown(it.into()))?;
    let mut names: Vec<String> =
        copies.into_iter().filter(may_be_current).map(|copy| copy.name).collect();
    if !names.is_empty()
        && let Some(parts) = parts
        && let Ok(Ok(current)) =
            timeout(VOLUMES_TIMEOUT, parts.view.parts.volumes.current_copies()).await
    {
        names = current;
    }
    if names.is_empty() { Ok(()) } else { Err(NodeError::VolumesStay(names.join(", "))) }
}

fn may_be_current(copy: &ReportedVolume) -> bool {
    copy.mark.is_some() && !is_stale_name(&copy.name)
}

/// Removes this manager from the raft group, because its vote would count as missing. Returns `None`
/// without a store that knows the other managers.
pub(crate) async fn withdraw(parts: &Parts) -> Option<Result<(), MembershipError>> {
    // Stop the background tasks first: `RaftJoin` would join the raft group again after the removal.
    parts.stop_background().await;
    let raft = &parts.manager.as_ref()?.raft;
    match raft.info().members.len() {
        // The store is empty, but the raft group may still list this node's previous store as a voter.
        0 => None,
        1 => Some(Ok(())),
        _ => Some(tokio::select! {
            removed = remove(raft, parts.view.config.node) => removed,
            () = released(parts.view.agent.clone()) => Ok(()),
        }),
    }
}

async fn remove(raft: &Raft, node: NodeId) -> Result<(), MembershipError> {
    let deadline = Instant::now() + RAFT_LEAVE_TIMEOUT;
    // Transfer leadership first: a leader that removes itself never learns the outcome.
    raft.hand_over(deadline).await?;
    raft.remove(node, deadline).await
}

/// Waits until the session reports that the node is not a manager. A store does not learn of its
/// removal.
async fn released(mut agent: watch::Receiver<AgentState>) {
    while agent.wait_for(is_out).await.is_ok() {
        sleep(MAX_REPLICA_LAG).await;
        if is_out(&agent.borrow()) {
            return;
        }
    }
    std::future::pending().await
}

/// Whether the cluster no longer lists this node as manager. That is after the removal from the raft
/// group.
fn is_out(state: &AgentState) -> bool {
    wanted_role(state) == Some(NodeRole::Worker) || matches!(state, AgentState::Removed { .. })
}
