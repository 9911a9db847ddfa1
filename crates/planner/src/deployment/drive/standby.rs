//! The standby round that follows a migration. Without it, a failover would undo the migration of a release
//! that counts as completed.
//!
//! The volumes start their rounds when they see `completed_at`. The release only waits, and never fails for it.

use std::time::Duration;

use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{ClusterTime, Volume};

use super::Step;
use crate::volumes::standby::stacks_of;

/// How long after its last job a release waits for the rounds.
const MAX_WAIT: Duration = Duration::from_secs(60);

impl Step<'_> {
    /// For a release that is otherwise complete: whether it waits for a round. When it gives up, it
    /// records the volumes that lag.
    pub(super) fn awaits_rounds(&mut self) -> bool {
        let view = self.view;
        if view.is_drill() {
            return false;
        }
        let stack = self.deployment.stack();
        let Some(job) = self.status.services.iter_mut().max_by_key(|it| it.completed_at) else {
            return false;
        };
        let Some(completed_at) = job.completed_at else {
            return false;
        };
        let lagging = view
            .volumes()
            .filter(|it| lags(it, completed_at) && stacks_of(view, it).contains(stack));
        let lagging = Vec::from_iter(lagging);
        let deadline = completed_at.after(MAX_WAIT);
        if self.now < deadline && lagging.iter().any(|it| !has_failed_since(it, completed_at)) {
            self.wake = self.wake.min(deadline);
            // A task that is replaced meanwhile gets the whole progress deadline.
            self.status.progressed_at = self.status.progressed_at.max(deadline);
            return true;
        }
        job.lagging_volumes = lagging.iter().map(|it| it.name().to_owned()).collect();
        false
    }
}

/// Whether a failover could get data from before `at`. A volume without a standby copy cannot fail over.
fn lags(volume: &Volume, at: ClusterTime) -> bool {
    let recorded = volume.activity.standby.as_ref().map(|it| it.round_started_at);
    let running = volume.activity.standby_round.as_ref().map(|it| it.started_at);
    volume.policy().standby.is_some() && recorded.or(running).is_some_and(|it| it < at)
}

fn has_failed_since(volume: &Volume, at: ClusterTime) -> bool {
    let outcome = volume.activity.outcome(OperationKind::Standby);
    outcome.is_some_and(|it| it.fault.is_some() && it.ended_at >= at)
}
