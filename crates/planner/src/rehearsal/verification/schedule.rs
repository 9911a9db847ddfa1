//! When the leader verifies a stack's backups.
//!
//! All times follow from the last rehearsal, so a missed or blocked time runs later, and only once.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::rehearsal::{Rehearsal, Verdict};
use swarm_types::schedule::ScheduleSpec;
use swarm_types::{ClockReading, Timestamp, Volume};

use super::{Verification, verifications};
use crate::facts::stack::newest;
use crate::rehearsal::start::check_rehearsal_turn;

/// Time until the next attempt if no fork could be made, as on a host without free memory.
const RETRY: Duration = Duration::from_secs(3600);
/// Maximum clock skew between two leaders that does not cause a repeated verification.
const MAX_SKEW: Duration = Duration::from_secs(60);
/// How long a verification waits for a backup that is due, but has not begun.
const BACKUP_HEAD_START: Duration = Duration::from_secs(30);

/// The stack whose verification has been due for the longest time, and can start now.
#[must_use]
pub fn due_verification(view: &Snapshot, clock: ClockReading) -> Option<&str> {
    // A drill runs nothing on a schedule.
    if view.is_drill() {
        return None;
    }
    let wall = clock.wall();
    let mut due = Vec::new();
    for verification in verifications(view) {
        let Some(at) = verification.due_at(wall) else { continue };
        let has_turn = check_rehearsal_turn(view, verification.stack, clock.now).is_ok();
        if at <= wall && has_turn && !verification.must_wait(view, wall) {
            due.push((at, verification.stack));
        }
    }
    due.into_iter().min().map(|(_, stack)| stack)
}

impl Verification<'_> {
    /// The earliest time that a volume's label asks for, by the wall clock, which shows `wall`. `None`
    /// without a label, and before the first attempt to back up a volume that has one.
    pub(crate) fn due_at(&self, wall: Timestamp) -> Option<Timestamp> {
        let scheduled =
            self.volumes.iter().filter_map(|volume| self.next_for(volume, wall)).min()?;
        match self.rehearsal {
            Some(last) if made_no_fork(last) => Some(scheduled.min(last.started_at.after(RETRY))),
            _ => Some(scheduled),
        }
    }

    fn next_for(&self, volume: &Volume, wall: Timestamp) -> Option<Timestamp> {
        let schedule = volume.policy().verify.as_ref()?.times()?;
        let activity = &volume.activity;
        // A new volume waits for its first backup.
        if activity.last_backup.is_none() && activity.outcome(OperationKind::Backup).is_none() {
            return None;
        }
        match self.rehearsal {
            // The wall clock was ahead at the last rehearsal, and all later ones would wait for that time.
            Some(last) if last.started_at > wall.after(MAX_SKEW) => Some(wall),
            Some(last) => schedule.next(last.started_at),
            None => schedule.next(volume.meta.wall_created_at()),
        }
    }

    fn must_wait(&self, view: &Snapshot, wall: Timestamp) -> bool {
        // A release needs the hosts' memory first.
        if newest(view, self.stack).is_some_and(|release| release.status.state.is_active()) {
            return true;
        }
        // With the same time for both, the backup comes first, and is the one that is verified.
        let awaits_backup = self
            .volumes
            .iter()
            .any(|volume| is_backup_imminent(volume, self.schedules.get(&volume.id), wall));
        awaits_backup || self.is_repository_busy()
    }

    /// Whether an operation may remove data from a repository, which a restore would take for damage.
    pub(crate) fn is_repository_busy(&self) -> bool {
        let mut operations = self.volumes.iter().filter_map(|volume| volume.operation());
        operations.any(|operation| {
            matches!(operation.kind, OperationKind::Backup | OperationKind::Expire)
        })
    }
}

fn made_no_fork(rehearsal: &Rehearsal) -> bool {
    let verdict = rehearsal.outcome.as_ref().map(|outcome| outcome.verdict);
    verdict == Some(Verdict::CannotRehearse) && rehearsal.data_at == Timestamp::default()
}

/// Whether a time of the volume's backup schedule has just passed, and its backup is still to come.
fn is_backup_imminent(volume: &Volume, schedule: Option<&ScheduleSpec>, wall: Timestamp) -> bool {
    let Some(schedule) = schedule.and_then(|spec| spec.times()) else {
        return false;
    };
    let Some(due) = schedule.next(wall.before(BACKUP_HEAD_START)) else { return false };
    let is_saved = volume.activity.last_backup.as_ref().is_some_and(|last| last.taken_at >= due);
    due <= wall && !is_saved
}
