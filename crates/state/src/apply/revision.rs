//! Appends the revisions of a service, and chooses their rollback targets.
//!
//! A rollback restores the last spec whose update completed, which may not be the one before. A change that
//! replaces no task, such as a label or the number of replicas, changes neither the state of an update nor
//! its rollback target.

use std::sync::Arc;

use swarm_types::object::revision::{MAX_REVISIONS, Revision, RevisionKind};
use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Refusal, Service, ServiceKind};

use super::{Txn, Writer, invalid};

impl Txn {
    /// The revision that gives `old` the `spec`. It begins a rollout, and a rollback undoes only this change.
    pub(super) fn next_revision(
        &self,
        old: &Service,
        spec: &ServiceSpec,
        kind: RevisionKind,
    ) -> Revision {
        let current = old.current_revision();
        let number = current.map_or(1, |it| it.number.saturating_add(1));
        let is_new_image = current.is_none_or(|it| it.spec.image() != spec.image());
        let restored = if kind == RevisionKind::Rollback {
            old.revisions.iter().rfind(|earlier| old.is_same_release(&earlier.spec, spec))
        } else {
            None
        };
        Revision {
            number,
            kind,
            spec: Arc::new(spec.clone()),
            spec_version: self.index,
            scales: old.spec.mode != spec.mode,
            author: self.author.clone().unwrap_or_default(),
            index: self.index,
            created_at: self.at,
            image_order: if self.author.is_some() && is_new_image {
                self.next_order(old)
            } else {
                old.order_of(spec.image())
            },
            restored: restored.map(|it| it.number),
            rollback_target: current.map(|it| it.number),
            rollout: number,
            has_completed: false,
            service_kind: ServiceKind::Undecided,
            update: None,
        }
    }

    /// Stores `service` with the `revision` as its current one.
    pub(super) fn append_revision(
        &mut self,
        mut service: Service,
        revision: Revision,
        writer: Writer,
    ) -> Result<(), Refusal> {
        let id = service.id;
        let is_ordered = revision.image_order != service.order_of(revision.spec.image());
        service.spec = ServiceSpec::clone(&revision.spec);
        service.meta.spec_version = revision.spec_version;
        // The kind of an awaited service is not its own, so a rollback must not restore it.
        if !service.is_awaited
            && let Some(replaced) = service.revisions.last_mut()
        {
            replaced.service_kind = service.kind;
        }
        service.revisions.push(revision);
        service.trim_revisions(MAX_REVISIONS);
        service.drop_old_logins();
        self.update(service, writer)?;
        if is_ordered { self.renew_image_guards(id) } else { Ok(()) }
    }

    /// A version must identify exactly one spec, because tasks with the same version share a template.
    pub(super) fn need_new_version(&self, old: &Service) -> Result<(), Refusal> {
        if old.revisions.iter().any(|it| it.spec_version == self.index) {
            return invalid(format!("service {} was changed at the same moment: retry", old.id));
        }
        Ok(())
    }

    /// The rollback target of `old`, if it is also the target of the `next` revision.
    pub(super) fn inherited_target<'s>(
        &self,
        old: &'s Service,
        next: &Revision,
    ) -> Option<&'s Revision> {
        let target = old.rollback_target()?;
        let is_adjustment = next.kind == RevisionKind::Adjustment;
        let differs = || !old.runs_alike(&target.spec, &old.spec);
        let is_inherited = match old.update_state() {
            _ if matches!(next.kind, RevisionKind::Rollback | RevisionKind::RollForward) => false,
            _ if old.spec.mode.is_job() => is_rerun(&old.spec, &next.spec),
            _ if old.is_unproven() => true,
            Some(UpdateState::Completed) if next.kind == RevisionKind::Revival => true,
            Some(state) if state.is_completed() => is_adjustment && differs(),
            Some(_) => is_adjustment,
            // The update has not started, or it had no task to replace.
            None => !self.has_run(old) && differs(),
        };
        (is_inherited && self.tables.can_take(old.id, &target.spec)).then_some(target)
    }

    /// Only the newest task that ran counts, because an earlier release may have had the same spec.
    fn has_run(&self, service: &Service) -> bool {
        let tasks = self.tables.tasks.at_rows(self.tables.in_slots(service.id, 0, u64::MAX));
        let ran = tasks.filter(|task| task.has_run());
        let newest = ran.max_by_key(|task| task.meta.spec_version);
        newest.is_some_and(|task| task.is_up_to_date(service))
    }
}

/// Makes `next` a part of the rollout that `old` has.
pub(super) fn continue_rollout(old: &Service, next: &mut Revision) {
    if let Some(current) = old.current_revision() {
        next.rollout = current.rollout;
        next.has_completed = current.has_completed;
    }
}

/// The rollback target, for a change that a rollback must not undo.
pub(super) fn rollback_target_mut(service: &mut Service) -> Option<&mut Revision> {
    let number = service.rollback_target()?.number;
    service.revisions.iter_mut().find(|it| it.number == number)
}

/// Whether the specs of a job differ at most in the order to run again.
fn is_rerun(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut run = new.clone();
    run.task.force_update = old.task.force_update;
    run == *old
}
