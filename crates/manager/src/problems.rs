//! Gives the planner what this manager observes, for the list of problems.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use swarm_crypto::ca::root_expiry;
use swarm_planner::Observations;
use swarm_state::Snapshot;
use swarm_types::ClockReading;
use swarm_types::problem::Problem;

use crate::Core;

/// A list computed faster than this is not cached, so a small cluster always gets an up-to-date list.
const CHEAP: Duration = Duration::from_millis(40);
/// A list is cached for this multiple of its computation time, which limits all callers to 5 % of a core.
const REUSE_FACTOR: u32 = 20;
/// Maximum time for which a list is cached.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The cached list. Computing a list reads all tasks, and each open page, each scrape of the
/// metrics and the alerts ask for one.
#[derive(Debug, Default)]
pub(crate) struct LastProblems(Mutex<Option<Cached>>);

#[derive(Debug)]
struct Cached {
    list: Vec<Problem>,
    until: Instant,
    /// The [`last_outcome`] of its state. A check that follows a deploy must not get a list from before it.
    outcome: u64,
}

impl LastProblems {
    fn get(&self, outcome: u64, now: Instant) -> Option<Vec<Problem>> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.as_ref().filter(|it| now < it.until && it.outcome == outcome).map(|it| it.list.clone())
    }

    fn set(&self, list: &[Problem], outcome: u64, took: Duration, now: Instant) {
        let until = now + (took * REUSE_FACTOR).min(MAX_AGE);
        let last = (took >= CHEAP).then(|| Cached { list: list.to_vec(), until, outcome });
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = last;
    }
}

/// The problems according to this manager's replica. In a large cluster they are up to [`MAX_AGE`] old.
pub(crate) fn list(core: &Core) -> Vec<Problem> {
    let began = Instant::now();
    let is_fit = core.is_fit();
    let snapshot = core.raft.snapshot();
    let outcome = last_outcome(&snapshot);
    if is_fit && let Some(last) = core.last_problems.get(outcome, began) {
        return last;
    }
    let leaderless = (!is_fit).then_some(core.node);
    let observed = Observations { leaderless, ..observations(core, &snapshot) };
    let list = swarm_planner::problems(&snapshot, &observed);
    core.last_problems.set(
        &list,
        outcome,
        if is_fit { began.elapsed() } else { Duration::ZERO },
        Instant::now(),
    );
    list
}

/// The index of the entry with which the latest deployment ended.
fn last_outcome(snapshot: &Snapshot) -> u64 {
    let ended = snapshot.deployments().filter(|it| !it.status.state.is_active());
    ended.map(|it| it.meta.version).max().unwrap_or_default()
}

/// The problems of a state that a quorum has confirmed, before a new leader has reported on the managers.
pub(crate) fn of_confirmed(core: &Core, snapshot: &Snapshot) -> Vec<Problem> {
    swarm_planner::problems(snapshot, &local_observations(core, snapshot))
}

/// What a manager with a leader observes.
pub(crate) fn observations(core: &Core, snapshot: &Snapshot) -> Observations {
    let info = core.raft.info();
    let reachable = core.reachable();
    let voters = info.voters.iter().filter_map(|id| info.members.get(id));
    let unreachable = voters.filter(|member| !reachable.contains(&member.node));
    let unreachable: BTreeMap<_, _> = unreachable.map(|it| (it.node, it.addr.clone())).collect();
    let voters = info.voters.len();
    let behind = core.behind();
    Observations { voters, unreachable, behind, ..local_observations(core, snapshot) }
}

fn local_observations(core: &Core, snapshot: &Snapshot) -> Observations {
    let ClockReading { now, ahead: clock_ahead } = core.raft.clock();
    let root_expires_at = snapshot.cluster().and_then(|it| root_expiry(&it.root_ca.cert).ok());
    let requests = core.requests.series();
    Observations { now, clock_ahead, root_expires_at, requests, ..Observations::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_expensive_list_is_used_again() {
        for (took_ms, expected) in [(1, 100), (100, 5), (1000, 2)] {
            let last = LastProblems::default();
            let began = Instant::now();
            let mut lists = 0;

            for now in (0..100).map(|tick| began + Duration::from_millis(100) * tick) {
                if last.get(0, now).is_none() {
                    last.set(&[], 0, Duration::from_millis(took_ms), now);
                    lists += 1;
                }
            }

            assert_eq!(lists, expected, "{took_ms} ms");
        }
    }

    #[test]
    fn list_expires_when_a_deployment_ends() {
        let last = LastProblems::default();
        let now = Instant::now();

        last.set(&[], 7, MAX_AGE, now);

        assert!(last.get(7, now).is_some());
        assert!(last.get(8, now).is_none());
    }
}
