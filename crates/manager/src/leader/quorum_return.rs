//! Notices that the managers have a quorum again, and delays automatic failovers then. After a power cut of
//! all hosts, the last one to boot is late and not lost.

use std::time::{Duration, Instant};

use swarm_planner::{VolumeDecision, delay_failovers};
use swarm_raft::{Lane, Leadership};
use swarm_types::{Group, IdSource};

use crate::Core;

/// Minimum time without a leader that counts as an outage rather than an election.
const MIN_OUTAGE: Duration = Duration::from_secs(15);
const PROPOSE_DEADLINE: Duration = Duration::from_secs(5);

/// When this manager last knew of a quorum, by `CLOCK_BOOTTIME`; `None` after its start.
#[derive(Debug, Default)]
pub(super) struct LastQuorum(Option<Duration>);

impl LastQuorum {
    /// Records a quorum. A leader first commits the delay after an outage; if that fails, the next call
    /// tries again.
    pub(super) async fn observe(&mut self, core: &Core, led: Leadership, now: Duration) {
        let follows_outage = self.0.is_none_or(|at| now.saturating_sub(at) >= MIN_OUTAGE);
        let must_delay = follows_outage && matches!(led, Leadership::Leader { .. });
        if core.is_fit() && (!must_delay || commit_delay(core, led).await) {
            self.0 = Some(now);
        }
    }
}

async fn commit_delay(core: &Core, led: Leadership) -> bool {
    let VolumeDecision { expect, changes, .. } =
        delay_failovers(&core.raft.snapshot(), core.raft.now());
    if changes.is_empty() {
        return true;
    }
    let request = IdSource::system().draw();
    let group = Group { request, expect, changes };
    let deadline = Instant::now() + PROPOSE_DEADLINE;
    let proposed = core.raft.propose_as(led, Lane::Control, group, deadline).await;
    proposed.inspect_err(|error| tracing::debug!(%error, "failovers are not delayed yet")).is_ok()
}
