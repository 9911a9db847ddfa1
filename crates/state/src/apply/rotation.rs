//! Gives a service another version of a secret or config.
//!
//! A rotation is neither an order to run a job nor a decision about a release. So an unfinished
//! update keeps its state, and the target of its rollback gets the version too.
//!
//! The newest version takes over the name, and the older one becomes `NAME.vN`. So `external: true` and
//! Docker's clients find the current data without knowing about versions.

use std::sync::Arc;

use swarm_types::object::revision::RevisionKind;
use swarm_types::{Config, ObjectId, Refusal, Secret, Service, ServiceId};

use super::revision::{continue_rollout, rollback_target_mut};
use super::{Txn, Writer, invalid};

impl Txn {
    pub(super) fn use_version(&mut self, id: ServiceId, version: ObjectId) -> Result<(), Refusal> {
        let name = match version {
            ObjectId::Secret(id) => &self.need::<Secret>(id)?.spec.annotations.name,
            ObjectId::Config(id) => &self.need::<Config>(id)?.spec.annotations.name,
            other => return invalid(format!("{other} has no versions")),
        };
        // A user may have removed or changed the service since the manager read it.
        let old = self.need::<Service>(id).ok().filter(|it| it.needs_version(name, version));
        let Some(old) = old else { return Ok(()) };
        self.need_new_version(old)?;
        let mut service = Service::clone(old);
        let rotated = old.previous_in_use().and_then(|it| it.with_version(name, version));
        if let Some((target, spec)) = rollback_target_mut(&mut service).zip(rotated) {
            target.spec = Arc::new(spec);
            target.spec_version = self.unused_version(old);
        }
        let Some(spec) = old.spec.with_version(name, version) else {
            return self.update(service, Writer::Planner);
        };
        let mut revision = self.next_revision(old, &spec, RevisionKind::Rotation);
        if old.previous_in_use().is_some() {
            continue_rollout(old, &mut revision);
            revision.rollback_target = old.rollback_target().map(|it| it.number);
        }
        service.job = self.same_run(old, &spec);
        self.append_revision(service, revision, Writer::User)
    }

    /// A version for a second spec in this entry. No revision or task of the service has it.
    fn unused_version(&self, service: &Service) -> u64 {
        let is_unused = |version: &u64| {
            service.revisions.iter().all(|it| it.spec_version != *version)
                && self.tables.templates.get(&(service.id, *version)).is_none()
        };
        (1..self.index).rev().find(is_unused).unwrap_or_default()
    }
}
