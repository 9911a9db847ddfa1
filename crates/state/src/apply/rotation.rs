//! Gives a service another version of a secret or config.
//!
//! A rotation is neither an order to run a job nor a decision about a release. So an unfinished
//! update keeps its state, and the target of its rollback gets the version too.

use swarm_types::object::service::PreviousSpec;
use swarm_types::{Config, ObjectId, Refusal, Secret, Service, ServiceId};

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
        if let Some(spec) = old.previous_in_use().and_then(|it| it.with_version(name, version)) {
            service.previous = Some(PreviousSpec { spec, spec_version: self.unused_version(old) });
        }
        let Some(spec) = old.spec.with_version(name, version) else {
            return self.update(service, Writer::Planner);
        };
        if old.previous_in_use().is_none() {
            let spec_version = old.meta.spec_version;
            service.previous = Some(PreviousSpec { spec: old.spec.clone(), spec_version });
            service.update_status = None;
        }
        service.job = self.same_run(old, &spec);
        self.update(Service { spec, ..service }, Writer::User)
    }

    /// A version for a second spec in this entry. No spec or task of the service has it.
    fn unused_version(&self, service: &Service) -> u64 {
        let previous = service.previous.as_ref().map(|previous| previous.spec_version);
        let is_unused = |version: &u64| {
            ![Some(service.meta.spec_version), previous].contains(&Some(*version))
                && self.tables.templates.get(&(service.id, *version)).is_none()
        };
        (1..self.index).rev().find(is_unused).unwrap_or_default()
    }
}
