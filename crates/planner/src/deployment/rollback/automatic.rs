//! The automatic rollback of a deployment that has failed.

use swarm_state::Snapshot;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentFailure, DeploymentStatus, RolloutState,
};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ClusterTime, Deployment, IdSource, Service};

use super::{
    EarlierSpec, is_scaled_by_hand, pause, restored, stack_failed, stays_behind, stays_removed,
    write,
};
use crate::data::images::successor;
use crate::data::policy::protection::still_dropped;
use crate::deployment::objects::ObjectChanges;
use crate::deployment::refusal::DeployConflict;
use crate::deployment::release::Release;
use crate::deployment::renames::link_successors;
use crate::deployment::restarts::has_died_waiting;
use crate::deployment::rollback_rules::{displaced, keep_addresses, keeps_image};
use crate::deployment::{DeployError, DeployPlan, old_secrets, service_of};
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::was_only_awaited;
use crate::review::conflicts::{self, ConflictPolicy};
use crate::review::effect::Effect;
use crate::review::rollback_rights::check_rollback;

/// Plans the rollback of a deployment that has failed, and updates the states of its services.
pub(in crate::deployment) fn after_failure(
    view: &Snapshot,
    deployment: &Deployment,
    status: &mut DeploymentStatus,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<DeployPlan, DeployError> {
    let objects = ObjectChanges::undoing(view, deployment.versions.iter());
    let mut rollback = Rollback {
        deployment,
        now,
        bound: view.after(&objects.changes)?,
        release: Release::new(view, deployment.stack(), objects, now),
        retained: Vec::new(),
        written: Vec::new(),
        notices: Vec::new(),
    };
    for (entry, status) in deployment.services.iter().zip(&mut status.services) {
        if entry.action != DeployAction::Keep {
            status.state = rollback.undo(entry, status.state, ids)?;
        }
    }
    rollback.finish(status)
}

/// A rollback while it is being planned.
struct Rollback<'v> {
    deployment: &'v Deployment,
    now: ClusterTime,
    /// The state in which the secrets and configs have their earlier versions.
    bound: Snapshot,
    release: Release<'v>,
    /// Why services keep their new images.
    retained: Vec<DeploymentFailure>,
    /// The specs that services get back.
    written: Vec<ServiceSpec>,
    notices: Vec<Notice>,
}

impl Rollback<'_> {
    /// Undoes the change of one service as far as possible. Returns its next state.
    fn undo(
        &mut self,
        entry: &DeployedService,
        state: RolloutState,
        ids: &mut IdSource,
    ) -> Result<RolloutState, DeployError> {
        let view = self.release.view;
        let present = service_of(view, self.release.stack, &entry.name);
        // The release has renamed a service, and the new one has used its volume with another image. The old
        // one can't return to that data, so the whole rollback is refused.
        if let Some(pruned) = present.and_then(|it| displaced(view, self.deployment, it)) {
            return Err(volume_taken_over(pruned, &entry.name));
        }
        if entry.is_one_shot(present) {
            return Ok(self.leave_job(entry, present, state));
        }
        // The service was broken before the release, which hasn't changed it.
        if present.is_some_and(|service| was_only_awaited(entry, service)) {
            return Ok(RolloutState::Unchanged);
        }
        // The new image may have changed the service's data, so the earlier one must not start on it.
        if let Some(service) = present
            && let Some(obstacle) = keeps_image(view, entry, service)
        {
            self.retained.push(DeploymentFailure::new(&entry.name, obstacle.clone()));
            let cause = stack_failed(self.deployment);
            self.release.changes.extend(pause(service, &cause, Some(obstacle)));
            return Ok(RolloutState::Retained);
        }
        self.restore_spec(entry, present, ids)
    }

    /// Leaves the spec of a job in place, and cancels its run unless that has completed.
    fn leave_job(
        &mut self,
        entry: &DeployedService,
        present: Option<&Service>,
        state: RolloutState,
    ) -> RolloutState {
        // The failed release has created the job.
        if present.is_some() && entry.before.is_none() {
            self.notices.push(stays_behind(&entry.name));
        }
        // The failed release has pruned the job.
        if present.is_none() && entry.before.is_some() {
            self.notices.push(stays_removed(&entry.name));
        }
        // `Healthy` doesn't prove completion: a one-shot that nothing waits for is also healthy while it runs.
        let runs =
            present.is_some_and(|job| ServiceSlots::of(self.release.view, job).serving() > 0);
        let has_completed = state == RolloutState::Healthy && !runs;
        if has_completed { RolloutState::Healthy } else { RolloutState::Cancelled }
    }

    /// Gives a service its earlier spec, or removes it if it had none.
    fn restore_spec(
        &mut self,
        entry: &DeployedService,
        present: Option<&Service>,
        ids: &mut IdSource,
    ) -> Result<RolloutState, DeployError> {
        let view = self.release.view;
        let cause = stack_failed(self.deployment);
        let keeps_scale = is_scaled_by_hand(entry, entry.spec.as_ref(), present);
        let earlier = EarlierSpec { spec: entry.before.clone(), keeps_scale };
        let Some(mut spec) = restored(&self.bound, &earlier, present)? else {
            self.release.changes.extend(write(view, None, present, Some(&cause), ids, self.now));
            return Ok(RolloutState::RolledBack);
        };
        self.notices.extend(keep_addresses(view, &mut spec).into_iter().map(Notice::from));
        // An old task has exited while it waited for a dependency, and the earlier spec alone wouldn't replace
        // it.
        if let Some(present) = present
            && has_died_waiting(view, present)
        {
            spec.task.force_update = present.spec.task.force_update.saturating_add(1);
        }
        // After a rename, another service has changed this one's volume with another image.
        if let Some(successor) = successor(view, present, &spec) {
            return Err(volume_taken_over(&spec, successor));
        }
        // An unchanged sidecar follows its primary. A rollback of its own could pause before that.
        if present.is_some_and(|service| is_unchanged_sidecar(service, &spec)) {
            return Ok(RolloutState::RollingBack);
        }
        self.written.push(spec.clone());
        self.release.changes.extend(write(view, Some(spec), present, Some(&cause), ids, self.now));
        Ok(RolloutState::RollingBack)
    }

    /// Checks the changes as a whole, and adds the warnings to the failure that caused the rollback.
    fn finish(mut self, status: &mut DeploymentStatus) -> Result<DeployPlan, DeployError> {
        let view = self.release.view;
        link_successors(view, &mut self.release.changes);
        let effect = Effect::of(view, &self.release.all_changes())?;
        self.release.check_keeps_stack(&effect.after)?;
        check_rollback(&effect, self.deployment)?;
        let review = conflicts::review(&effect, &ConflictPolicy::default())?;
        // Only an undeclared writer or an opened route stops the rollback. Other conflicts become warnings.
        if let Some(conflicts::Conflict { object, reason }) = review.hazard {
            return Err(DeployError::conflict(object, reason));
        }
        self.notices.extend(old_secrets::warnings(&self.release, self.written.iter()));
        for entry in &self.deployment.services {
            if let Some(earlier) = &entry.before
                && let Some(service) = effect.after.service_by_name(&entry.name)
            {
                self.notices.extend(still_dropped(view, service.id, earlier));
            }
        }
        if let Some(failure) = status.failures.last_mut() {
            failure.warnings = review.conflicts_as_warnings();
            failure.warnings.extend(Notices::from_iter(self.notices).lines());
        }
        status.failures.extend(self.retained);
        let (plan, _) = self.release.plan(review);
        Ok(plan)
    }
}

/// Whether the service is a sidecar that has `spec` already, and no update under way.
fn is_unchanged_sidecar(service: &Service, spec: &ServiceSpec) -> bool {
    service.spec.task.primary().is_some()
        && service.spec == *spec
        && !service.is_updating()
        && !service.is_paused()
}

fn volume_taken_over(earlier: &ServiceSpec, successor: &str) -> DeployError {
    let reason = DeployConflict::VolumeTakenOver { service: successor.to_owned() };
    DeployError::conflict(format!("service {}", earlier.annotations.name), reason)
}
