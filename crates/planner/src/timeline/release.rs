//! Finds the restore point to which `swarm stack rollback --data` returns.
//!
//! The target of a plain rollback would be wrong here. It skips releases that only ran a migration, and
//! after a failed release it may be a revision whose last restore point is days old.

use swarm_types::Service;
use swarm_types::history::SnapshotReason;
use swarm_types::object::deployment::{DeployAction, DeploymentState, DeploymentView, ServiceView};
use swarm_types::object::revision::RevisionKind;
use swarm_types::spec::mount::MountKind;
use swarm_types::text::{human_duration, short_id};

use super::{ChoiceError, SavedState, StateKind, Timeline};

/// A deployment that changed no spec.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Repeat {
    /// It ran the same code again.
    Certain,
    /// It ran files from a host folder again, which may have a new migration.
    FromHostFolder,
}

fn has_host_files(service: &Service) -> bool {
    let mut mounts = service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
    mounts.any(|it| it.kind == MountKind::Bind)
}

/// Whether the deployment left the service's spec alone, or only made its tasks run again.
fn is_unchanged(entry: &ServiceView, deployment: &DeploymentView, services: &[&Service]) -> bool {
    match entry.action {
        DeployAction::Keep | DeployAction::Await => true,
        DeployAction::Create | DeployAction::Remove => false,
        DeployAction::Update => services
            .iter()
            .filter(|it| it.spec.annotations.name == entry.name)
            .flat_map(|it| &it.revisions)
            .any(|it| it.index == deployment.index && it.kind == RevisionKind::Restart),
    }
}

/// `None` if the deployment has changed a spec.
fn repeat_of(deployment: &DeploymentView, services: &[&Service]) -> Option<Repeat> {
    if !deployment.services.iter().all(|entry| is_unchanged(entry, deployment, services)) {
        return None;
    }
    let mut rerun = deployment.services.iter().filter(|it| it.action == DeployAction::Update);
    let reads_host = rerun.any(|entry| {
        let mut named = services.iter().filter(|it| it.spec.annotations.name == entry.name);
        named.any(|service| has_host_files(service))
    });
    Some(if reads_host { Repeat::FromHostFolder } else { Repeat::Certain })
}

impl Timeline {
    /// Fills in [`Self::repeats`]. `swarm up` runs migrations again, so it records a revision even for
    /// unchanged files.
    pub(super) fn find_repeats(&mut self, services: &[&Service]) {
        for deployment in self.deployments.iter().filter(|it| !it.is_rollback) {
            // After a rollback, the same files bring the undone migration back.
            let follows_deploy = self
                .deployments
                .iter()
                .any(|it| it.revision + 1 == deployment.revision && !it.is_rollback);
            if follows_deploy && let Some(repeat) = repeat_of(deployment, services) {
                self.repeats.insert(deployment.revision, repeat);
            }
        }
    }

    /// A state of the last restore point of that revision, or else of the one before the last release.
    pub(super) fn restore_point(&self, revision: Option<u64>) -> Result<&SavedState, ChoiceError> {
        let point = match revision {
            Some(number) => self.point_of(number),
            None => self.point_before_last_release()?,
        };
        let point = point.ok_or_else(|| ChoiceError::NoRestorePoint {
            subject: self.subject.clone(),
            which: match revision {
                Some(number) => format!("of revision {number}"),
                None => "from before its last release".to_owned(),
            },
            gaps: self.gaps.clone(),
        })?;
        // A repeated command must not set aside all that was written since the first one.
        let mut later = self.states.iter().filter(|it| it.from > point.until);
        let last = self.deployments.iter().max_by_key(|it| it.revision);
        let has_returned =
            |number| last.is_some_and(|it| it.is_rollback && it.target_revision == number);
        if revision.is_none_or(has_returned)
            && later.any(|it| it.kind == StateKind::History(SnapshotReason::Replaced))
        {
            let id = short_id(&point.id).to_owned();
            return Err(ChoiceError::RestoredSince { stack: point.stack.clone(), id });
        }
        Ok(point)
    }

    fn points(&self) -> impl Iterator<Item = &SavedState> {
        self.states.iter().filter(|it| it.kind == StateKind::History(SnapshotReason::Release))
    }

    fn point_of(&self, revision: u64) -> Option<&SavedState> {
        let own = self
            .points()
            .filter(|point| self.deployment_of(point).is_some_and(|it| it.revision == revision));
        own.max_by_key(|it| it.until).or_else(|| self.shared_point(revision))
    }

    fn point_before_last_release(&self) -> Result<Option<&SavedState>, ChoiceError> {
        if let Some(last) = self.last_release() {
            // The release may have failed before, and its first attempt has done the damage.
            if let Some(good) = last.data_undo_revision
                && good + 1 < last.revision
                && let Some(point) = self.point_of(good)
            {
                return Ok(Some(point));
            }
            // Either guess could be wrong: one keeps the damage, the other sets good writes aside.
            if last.state == DeploymentState::Completed
                && self.repeats.get(&last.revision) == Some(&Repeat::FromHostFolder)
            {
                let stack = last.stack.clone();
                return Err(ChoiceError::UnclearRelease { stack, revision: last.revision });
            }
        }
        Ok(self.points().filter(|it| self.precedes_last_release(it)).max_by_key(|it| it.until))
    }

    fn last_release(&self) -> Option<&DeploymentView> {
        self.deployments.iter().rfind(|it| !it.is_rollback && !self.is_repeat(it.revision))
    }

    fn is_repeat(&self, revision: u64) -> bool {
        self.repeats.get(&revision) == Some(&Repeat::Certain)
    }

    /// Warns that the point is before several failed releases.
    pub(super) fn failures_after(&self, point: &SavedState) -> Option<String> {
        let good = self.deployment_of(point)?.revision;
        let last = self.last_release()?;
        if last.data_undo_revision != Some(good) || good + 1 >= last.revision {
            return None;
        }
        Some(format!(
            "revisions {} to {} have all failed, and are all undone; to undo only the last one, use \
             --revision {}",
            good + 1,
            last.revision,
            last.revision - 1
        ))
    }

    /// The point before the release after `revision`, if that release was written while an earlier point was
    /// pending. `revision` then has no point of its own.
    fn shared_point(&self, revision: u64) -> Option<&SavedState> {
        let next = self.deployments.iter().find(|it| it.revision == revision.saturating_add(1))?;
        let shared = self.states.iter().filter(|point| {
            point.kind == StateKind::History(SnapshotReason::Release)
                && next.created_at <= point.from
                && self.deployment_of(point).is_some_and(|it| it.revision < revision)
        });
        shared.max_by_key(|it| it.until)
    }

    /// Rollbacks and repeats are no releases: after them, the user still means the data before the bad release.
    fn precedes_last_release(&self, point: &SavedState) -> bool {
        // The last release started without a restore point, so this one is of an older release.
        if self.volumes.get(&point.volume).is_some_and(|it| it.lacks_last_point) {
            return false;
        }
        let Some(own) = self.deployment_of(point) else {
            // `docker stack deploy` records no deployments.
            return self.deployments.is_empty() && point.revision.is_none();
        };
        let later = self.deployments.iter().filter(|it| it.revision > own.revision);
        let mut later = later.filter(|it| !self.is_repeat(it.revision));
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

    /// Warns that the point is also before the last repeat, whose run of a migration may be the mistake.
    pub(super) fn repeat_after(&self, point: &SavedState) -> Option<String> {
        let own = self.deployment_of(point)?.revision;
        let repeat =
            self.repeats.keys().copied().rfind(|it| self.is_repeat(*it) && *it > own + 1)?;
        Some(format!(
            "revision {repeat} deployed the same files again, so the release that first brought them is \
             undone too; to undo only what revision {repeat} ran again, use --revision {}",
            repeat - 1
        ))
    }

    /// Warns of an earlier point that may be the one before the mistake. Each change of a single service
    /// gets its own, also `swarm service rollback`.
    pub(super) fn point_before(&self, point: &SavedState) -> Option<String> {
        let same = self.states.iter().filter(|it| {
            it.kind == point.kind && it.revision == point.revision && it.id != point.id
        });
        let earlier = same.filter(|it| it.until < point.from).max_by_key(|it| it.until)?;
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
        let has_completed = |it: &&DeploymentView| it.state == DeploymentState::Completed;
        let failed = self.deployment_of(point).filter(|it| !has_completed(it))?.revision;
        let completed = self.deployments.iter().filter(has_completed).map(|it| it.revision);
        let earlier = completed.filter(|it| *it < failed).max();
        let earlier = earlier.filter(|it| self.restore_point(Some(*it)).is_ok());
        let advice = earlier.map(|it| format!("; to go back before it, use --revision {it}"));
        Some(format!(
            "revision {failed} did not complete, and this restore point has what it wrote{}",
            advice.unwrap_or_default()
        ))
    }

    fn deployment_of(&self, state: &SavedState) -> Option<&DeploymentView> {
        let id = state.revision?.deployment;
        self.deployments.iter().find(|it| it.id == id)
    }
}
