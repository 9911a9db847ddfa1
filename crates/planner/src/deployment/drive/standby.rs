//! The standby round that follows a migration. Without it, a failover would undo the migration of a release
//! that counts as completed.
//!
//! The volumes start their rounds when they see `completed_at`. The release only waits, and never fails for it.

use std::time::Duration;

use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{ClusterTime, Volume};

use super::Step;
use crate::data::copies::standby::stacks_of;

/// How long after its last job a release waits for the rounds.
const MAX_WAIT: Duration = Duration::from_secs(60);

impl Step<'_> {
    /// Whether a release that is otherwise complete still waits for its volumes' standby copies to get the work
    /// of its last job. When it gives up, it records the volumes that lag.
    pub(super) fn awaits_rounds(&mut self) -> bool {
        let view = self.view;
        // A drill, the isolated cluster that tests a backup, starts no standby rounds.
        if view.is_drill() {
            return false;
        }
        let stack = self.deployment.stack();
        let statuses = self.status.services.iter_mut();
        let Some(last_job) = statuses.max_by_key(|status| status.completed_at) else {
            return false;
        };
        // The release has run no job.
        let Some(completed_at) = last_job.completed_at else {
            return false;
        };
        let lagging: Vec<_> = view
            .volumes()
            .filter(|volume| lags(volume, completed_at) && stacks_of(view, volume).contains(stack))
            .collect();
        let deadline = completed_at.after(MAX_WAIT);
        // The release doesn't wait for a volume whose round has failed.
        let may_catch_up = lagging.iter().any(|volume| !has_failed_since(volume, completed_at));
        if self.now < deadline && may_catch_up {
            self.wake = self.wake.min(deadline);
            // A task that is replaced meanwhile gets the whole progress deadline.
            self.status.progressed_at = self.status.progressed_at.max(deadline);
            return true;
        }
        last_job.lagging_volumes = lagging.iter().map(|volume| volume.name().to_owned()).collect();
        false
    }
}

/// Whether a failover could get data from before `at`. A volume without a standby copy cannot fail over.
fn lags(volume: &Volume, at: ClusterTime) -> bool {
    let last_round = volume.activity.standby.as_ref().map(|copy| copy.round_started_at);
    let running_round = volume.activity.standby_round.as_ref().map(|round| round.started_at);
    // Until the first round has ended, the running one counts.
    let data_from = last_round.or(running_round);
    volume.policy().standby.is_some() && data_from.is_some_and(|started_at| started_at < at)
}

/// Whether the volume's last standby round has failed, at `at` or later.
fn has_failed_since(volume: &Volume, at: ClusterTime) -> bool {
    let outcome = volume.activity.outcome(OperationKind::Standby);
    outcome.is_some_and(|it| it.fault.is_some() && it.ended_at >= at)
}
