//! While this manager leads, declares nodes down that are silent or whose daemon was stopped for
//! too long. Also records that this manager leads with a quorum.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use swarm_raft::{Lane, Leadership};
use swarm_types::{Change, Group, IdSource, NodeId};
use tokio::time::{MissedTickBehavior, interval};

use super::eviction_limiter::{self, Alarm, EvictionLimiter};
use super::heartbeat_timeout::{MISSED_HEARTBEATS, reconnect_time};
use super::manager_reachability::{ReachabilityChange, UnreachableManagers};
use super::quorum_return::LastQuorum;
use super::stopped_nodes;
use crate::Core;
use crate::clock::boot_time;

/// Interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long the commit of a decision may take. After an error, the next check decides again.
const PROPOSE_DEADLINE: Duration = Duration::from_secs(5);

/// Checks the nodes whenever this manager leads. Returns when it stops.
pub(crate) async fn run(core: Arc<Core>) {
    let leadership = core.raft.leadership();
    let mut term = None;
    let mut began = boot_time();
    let mut limiter = EvictionLimiter::default();
    let mut unreachable = UnreachableManagers::default();
    let mut last_quorum = LastQuorum::default();
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = core.stopping.cancelled() => return,
        }
        let now = *leadership.borrow();
        if now == Leadership::NoQuorum {
            // Keep the heartbeats, because this manager may lead next.
            continue;
        }
        let leads = matches!(now, Leadership::Leader { .. });
        if leads {
            core.leader_contact().leads(boot_time());
        }
        tokio::select! {
            () = last_quorum.observe(&core, now, boot_time()) => {}
            () = core.stopping.cancelled() => return,
        }
        if term != Some(now) {
            began = boot_time() + reconnect_time(core.raft.snapshot().nodes().count());
            let mut liveness = core.sessions.liveness();
            if leads {
                liveness.begin(began);
                limiter.begin(&eviction_limiter::lost(&core.raft.snapshot()), boot_time());
            } else {
                liveness.end()
            }
            term = Some(now);
            unreachable = UnreachableManagers::default();
        }
        if leads {
            listen(&core, &mut unreachable);
            // Propose all decisions in parallel. If a whole rack is silent, its last node must not
            // wait for the first ones.
            let verdicts = judge(&core, &mut limiter, began)
                .into_iter()
                .map(|(node, change)| give_up(&core, now, node, change));
            tokio::select! {
                _ = join_all(verdicts) => {}
                () = core.stopping.cancelled() => return,
            }
        }
    }
}

/// Logs managers that became unreachable or reachable.
fn listen(core: &Core, unreachable: &mut UnreachableManagers) {
    let managers = core.managers().into_iter().map(|(node, _)| node).collect();
    for (node, news) in unreachable.observe(&managers, &core.reachable()) {
        match news {
            ReachabilityChange::Lost => tracing::warn!(%node, "a manager is unreachable"),
            ReachabilityChange::Back => tracing::info!(%node, "a manager is reachable again"),
        }
    }
}

/// The changes that declare nodes down now. `began` is the start of the first grace period.
fn judge(core: &Core, limiter: &mut EvictionLimiter, began: Duration) -> Vec<(NodeId, Change)> {
    let snapshot = core.raft.snapshot();
    let Some(cluster) = snapshot.cluster() else { return Vec::new() };
    let now = boot_time();
    let grace = cluster.spec.heartbeat_period * MISSED_HEARTBEATS;
    let nodes = snapshot.nodes().map(AsRef::as_ref);
    let observation = core.sessions.liveness().judge(nodes, grace, CHECK_INTERVAL, now);
    let verdicts = limiter.admit(observation, grace, now);
    if let Some(Alarm { silent, of }) = verdicts.alarm {
        tracing::error!(
            silent,
            of,
            "more than half of the nodes stopped responding at once: check the network between \
             managers and nodes; they are marked as down gradually, a tenth of them a minute"
        );
    }
    let silent = verdicts.down.into_iter().map(|silent| {
        let node = snapshot.node(&silent.node).map(AsRef::as_ref);
        (silent.node, stopped_nodes::give_up_silent(node, &silent))
    });
    // After a restart of all managers, every node was silent for as long as the managers were off.
    if now.saturating_sub(began) <= grace {
        return silent.collect();
    }
    let stop_grace = cluster.spec.node_stop_grace();
    let at = core.raft.now();
    let nodes = snapshot.nodes().map(AsRef::as_ref);
    silent.chain(stopped_nodes::overdue(nodes, stop_grace, at)).collect()
}

async fn give_up(core: &Core, led: Leadership, node: NodeId, change: Change) {
    let message = match &change {
        Change::NodeDown { fault, .. } => fault.to_string(),
        _ => "its host was shut down, and it keeps its tasks since it is paused".to_owned(),
    };
    let request = IdSource::system().draw();
    let group = Group { request, expect: Vec::new(), changes: vec![change] };
    let deadline = Instant::now() + PROPOSE_DEADLINE;
    match core.raft.propose_as(led, Lane::Control, group, deadline).await {
        Ok(_) => tracing::warn!(%node, why = message, "node is down"),
        Err(error) => tracing::debug!(%node, %error, "cannot commit a change of node status"),
    }
}
