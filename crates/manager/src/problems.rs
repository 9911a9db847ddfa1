//! Gives the planner what this manager observes, for the list of problems.

use std::collections::BTreeMap;

use swarm_crypto::ca::root_expiry;
use swarm_planner::Observations;
use swarm_state::Snapshot;
use swarm_types::problem::Problem;

use crate::Core;

/// The problems by the replica of this manager.
pub(crate) fn list(core: &Core) -> Vec<Problem> {
    let snapshot = core.raft.snapshot();
    let leaderless = (!core.is_fit()).then_some(core.node);
    let (info, reachable) = (core.raft.info(), core.reachable());
    let voters = info.voters.iter().filter_map(|id| info.members.get(id));
    let unreachable = voters.filter(|member| !reachable.contains(&member.node));
    let unreachable: BTreeMap<_, _> = unreachable.map(|it| (it.node, it.addr.clone())).collect();
    let (voters, behind) = (info.voters.len(), core.behind());
    let observed =
        Observations { leaderless, voters, unreachable, behind, ..clocks(core, &snapshot) };
    swarm_planner::problems(&snapshot, &observed)
}

/// The problems of a state that a quorum has confirmed, before a new leader has reported on the managers.
pub(crate) fn of_confirmed(core: &Core, snapshot: &Snapshot) -> Vec<Problem> {
    swarm_planner::problems(snapshot, &clocks(core, snapshot))
}

fn clocks(core: &Core, snapshot: &Snapshot) -> Observations {
    let (now, clock_ahead) = core.raft.now_and_ahead();
    let root_expires_at = snapshot.cluster().and_then(|it| root_expiry(&it.root_ca.cert).ok());
    Observations { now, clock_ahead, root_expires_at, ..Observations::default() }
}
