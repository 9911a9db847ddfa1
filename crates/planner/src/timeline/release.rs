//! Finds the restore point to which `swarm stack rollback --data` returns.
//!
//! The target of a plain rollback would be wrong here. It skips releases that only ran a migration, and
//! after a failed release it may be a revision whose last restore point is days old.

use swarm_types::Timestamp;
use swarm_types::history::SnapshotReason;
use swarm_types::object::deployment::{DeploymentState, DeploymentView};
use swarm_types::text::{human_duration, short_id};

use super::{ChoiceError, Repeat, SavedState, StateKind, Timeline};

/// Orders restore points. Their volumes may have moved to a node with another clock, so the revision comes first.
fn rank(point: &SavedState) -> (Option<u64>, Timestamp) {
    (point.revision.map(|it| it.number), point.until)
}

impl Timeline {
    /// One state of the restore point to return to: the last one with that revision's data, or without a revision
    /// the one before the last release. Fails if there is none, or if the same rollback seems to have run already.
    pub(super) fn restore_point(&self, revision: Option<u64>) -> Result<&SavedState, ChoiceError> {
        let found = match revision {
            Some(number) => self.point_of(number),
            None => self.point_before_last_release()?,
        };
        let Some(point) = found else {
            let which = match revision {
                Some(number) => format!("of revision {number}"),
                None => "from before its last release".to_owned(),
            };
            let subject = self.subject.clone();
            return Err(ChoiceError::NoRestorePoint { subject, which, gaps: self.gaps.clone() });
        };
        // The user may be running the same rollback a second time, which would set aside all that was written since
        // the first. Naming a revision shows intent, unless the stack has just been rolled back to it.
        let may_be_repeated = revision.is_none_or(|number| self.has_just_rolled_back_to(number));
        if may_be_repeated && self.was_restored_after(point) {
            let id = short_id(&point.id).to_owned();
            return Err(ChoiceError::RestoredSince { stack: point.stack.clone(), id });
        }
        Ok(point)
    }

    /// Whether the newest deployment is a rollback to that revision.
    fn has_just_rolled_back_to(&self, revision: u64) -> bool {
        let newest = self.deployments.iter().max_by_key(|deployment| deployment.revision);
        newest.is_some_and(|newest| newest.is_rollback && newest.target_revision == revision)
    }

    /// Whether a restore has replaced the data of a volume since that point.
    fn was_restored_after(&self, point: &SavedState) -> bool {
        let parts = Vec::from_iter(self.points().filter(|it| it.id == point.id));
        let is_replaced =
            |it: &&SavedState| it.kind == StateKind::History(SnapshotReason::Replaced);
        self.states.iter().filter(is_replaced).any(|replaced| {
            let own = parts.iter().find(|it| it.volume == replaced.volume).unwrap_or(&point);
            own.stamp().order(replaced.stamp()).is_lt()
        })
    }

    /// The states that were saved before releases.
    fn points(&self) -> impl Iterator<Item = &SavedState> {
        self.states.iter().filter(|it| it.kind == StateKind::History(SnapshotReason::Release))
    }

    /// The last restore point with the data of that revision.
    fn point_of(&self, revision: u64) -> Option<&SavedState> {
        let own = self
            .points()
            .filter(|point| self.deployment_of(point).is_some_and(|it| it.revision == revision));
        own.max_by_key(|it| it.until).or_else(|| self.shared_point(revision))
    }

    /// The point for a user who names no revision. Fails if it is unclear which deployment was the last release.
    fn point_before_last_release(&self) -> Result<Option<&SavedState>, ChoiceError> {
        if let Some(last) = self.last_release() {
            // Several releases in a row have failed since the `good` revision. The first of them may have done the
            // damage, so go back before all of them.
            if let Some(good) = last.data_undo_revision
                && good + 1 < last.revision
                && let Some(point) = self.point_of(good)
            {
                return Ok(Some(point));
            }
            // The last deployment only ran files from a host folder again, so nobody knows whether it was a release.
            // Either guess could be wrong: one keeps the damage, the other sets good writes aside.
            if last.state == DeploymentState::Completed
                && self.repeats.get(&last.revision) == Some(&Repeat::FromHostFolder)
            {
                let stack = last.stack.clone();
                return Err(ChoiceError::UnclearRelease { stack, revision: last.revision });
            }
        }
        Ok(self.points().filter(|it| self.precedes_last_release(it)).max_by_key(|it| rank(it)))
    }

    /// The newest deployment that is neither a rollback nor a repeat.
    fn last_release(&self) -> Option<&DeploymentView> {
        self.deployments.iter().rfind(|it| !it.is_rollback && !self.is_repeat(it.revision))
    }

    /// Whether that revision is known to have run only the same code again.
    fn is_repeat(&self, revision: u64) -> bool {
        self.repeats.get(&revision) == Some(&Repeat::Certain)
    }

    /// Warns that the point is before several failed releases.
    pub(super) fn failures_after(&self, point: &SavedState) -> Option<String> {
        let good = self.deployment_of(point)?.revision;
        let last = self.last_release()?;
        // The point is not the one before a series of failed releases.
        if last.data_undo_revision != Some(good) {
            return None;
        }
        let first_failed = good + 1;
        // Only one release has failed, which is what the user expects to undo.
        if first_failed >= last.revision {
            return None;
        }
        Some(format!(
            "revisions {} to {} have all failed, and are all undone; to undo only the last one, use \
             --revision {}",
            first_failed,
            last.revision,
            last.revision - 1
        ))
    }

    /// The restore point for a `revision` that has none of its own. The next release was deployed while the point
    /// before `revision` was still pending, so both releases share that point, which has an earlier revision's data.
    fn shared_point(&self, revision: u64) -> Option<&SavedState> {
        let next = self.deployments.iter().find(|it| it.revision == revision.saturating_add(1))?;
        let shared = self.points().filter(|point| {
            let is_after_next_was_written = next.created_at <= point.from;
            is_after_next_was_written
                && self.deployment_of(point).is_some_and(|saved| saved.revision < revision)
        });
        shared.max_by_key(|it| rank(it))
    }

    /// Whether the point has the data from just before the last release. Rollbacks and repeats are no releases:
    /// after them, the user still means the data before the bad release.
    fn precedes_last_release(&self, point: &SavedState) -> bool {
        // The last release started without a restore point, so this one is of an older release.
        if self.volumes.get(&point.volume).is_some_and(|it| it.lacks_last_point) {
            return false;
        }
        let Some(own) = self.deployment_of(point) else {
            // No known deployment has this point's data. That is fine only for a stack made by `docker stack deploy`,
            // which records neither deployments nor revisions.
            return self.deployments.is_empty() && point.revision.is_none();
        };
        let mut later = self.deployments.iter().filter(|deployment| {
            deployment.revision > own.revision && !self.is_repeat(deployment.revision)
        });
        let next = own.revision + 1;
        // The point was taken for a repeat, and no release has followed.
        if self.is_repeat(next) && later.clone().all(|it| it.is_rollback) {
            return false;
        }
        later.all(|deployment| {
            // The point was taken for this deployment, so it must be a release.
            if deployment.revision == next {
                return !deployment.is_rollback;
            }
            // Releases that were written while the point was pending share it.
            deployment.is_rollback || deployment.created_at <= point.from
        })
    }

    /// Warns if a later deployment only ran the same files again. The user may want to undo just that run of the
    /// migration, while the point also undoes the release before it.
    pub(super) fn repeat_after(&self, point: &SavedState) -> Option<String> {
        // The point was taken for the revision after the one whose data it has.
        let taken_for = self.deployment_of(point)?.revision + 1;
        let mut revisions = self.repeats.keys().copied();
        let repeat =
            revisions.rfind(|&revision| revision > taken_for && self.is_repeat(revision))?;
        Some(format!(
            "revision {repeat} deployed the same files again, so the release that first brought them is \
             undone too; to undo only what revision {repeat} ran again, use --revision {}",
            repeat - 1
        ))
    }

    /// Warns if the same stack revision has an earlier restore point, which may be the one before the mistake.
    /// Changing a single service, even with `swarm service rollback`, takes a point without a new stack revision.
    pub(super) fn point_before(&self, point: &SavedState) -> Option<String> {
        let of_same_revision = self.states.iter().filter(|state| {
            state.kind == point.kind && state.revision == point.revision && state.id != point.id
        });
        // A point from after the next revision was written is a first attempt at this one.
        let next = self
            .deployment_of(point)
            .and_then(|own| self.deployments.iter().find(|it| it.revision == own.revision + 1));
        let earlier = of_same_revision
            .filter(|state| state.until < point.from)
            .filter(|state| next.is_none_or(|it| state.from < it.created_at))
            .max_by_key(|state| state.until)?;
        Some(format!(
            "a service was also changed {} before this restore point: to go back before that \
             change, run `swarm stack restore {} --snapshot {}`",
            human_duration(point.from.since(earlier.from)).to_lowercase(),
            point.stack,
            short_id(&earlier.id)
        ))
    }

    /// Warns if the point was taken after another failed release, as when a bad migration was tried twice.
    pub(super) fn failure_before(&self, point: &SavedState) -> Option<String> {
        let saved = self.deployment_of(point)?;
        if saved.state == DeploymentState::Completed {
            return None;
        }
        let failed = saved.revision;
        let mut warning =
            format!("revision {failed} did not complete, and this restore point has what it wrote");
        let completed_before = self.deployments.iter().filter(|deployment| {
            deployment.state == DeploymentState::Completed && deployment.revision < failed
        });
        // The advice is given only if the command would work.
        if let Some(good) = completed_before.map(|deployment| deployment.revision).max()
            && self.restore_point(Some(good)).is_ok()
        {
            warning.push_str(&format!("; to go back before it, use --revision {good}"));
        }
        Some(warning)
    }

    /// The deployment whose data the state has.
    fn deployment_of(&self, state: &SavedState) -> Option<&DeploymentView> {
        let id = state.revision?.deployment;
        self.deployments.iter().find(|it| it.id == id)
    }
}
