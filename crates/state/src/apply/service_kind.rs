//! Keeps [`Service::kind`] and [`Service::is_awaited`] in step with the specs.
//!
//! Both depend on the `depends_on` of other services, so they are set at the end of each group. That covers
//! every writer of specs, including automatic rollbacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_types::spec::service::{DependencyCondition, ServiceSpec};
use swarm_types::{Object, ObjectId, Refusal, Service, ServiceId, ServiceKind};

use super::{Txn, Writer};
use crate::claims::{Claim, NameOf};
use crate::event::Event;

impl Txn {
    /// Records what a run has shown, unless the specs declare the kind.
    pub(super) fn decide_kind(&mut self, id: ServiceId, kind: ServiceKind) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        if old.is_awaited || ServiceKind::declared_by(&old.spec) != ServiceKind::Undecided {
            return Ok(());
        }
        let service = Service { kind, ..Service::clone(old) };
        self.update(service, Writer::Report)
    }

    /// Updates the services that the events from `first` on affect.
    pub(super) fn update_kinds(&mut self, first: usize) -> Result<(), Refusal> {
        for (id, before) in self.affected_services(first) {
            let Some(service) = self.tables.services.get(&id) else { continue };
            let name = &service.spec.annotations.name;
            let is_awaited =
                self.tables.followers(name).any(|it| it.spec.awaits_completion_of(name));
            let kind = if is_awaited {
                ServiceKind::OneShot
            } else if before.is_some_and(|it| self.keeps_kind(&it.spec, service)) {
                service.kind
            } else {
                match ServiceKind::declared_by(&service.spec) {
                    ServiceKind::Undecided => restored_kind(service).unwrap_or_default(),
                    declared => declared,
                }
            };
            if kind != service.kind || is_awaited != service.is_awaited {
                let service = Service { kind, is_awaited, ..Service::clone(service) };
                self.update(service, Writer::Report)?;
            }
        }
        Ok(())
    }

    /// The services that were written, and those whose completion they await or awaited. Each comes with its
    /// state before the group; `None` if it is new.
    fn affected_services(&self, first: usize) -> BTreeMap<ServiceId, Option<Arc<Service>>> {
        let mut affected = BTreeMap::new();
        let mut versions = Vec::new();
        for event in &self.events[first..] {
            match event {
                Event::Created(Object::Service(new)) => {
                    affected.insert(new.id, None);
                    versions.push(new);
                }
                Event::Updated { old: Object::Service(old), new: Object::Service(new) } => {
                    affected.entry(new.id).or_insert_with(|| Some(Arc::clone(old)));
                    versions.extend([old, new]);
                }
                Event::Removed(Object::Service(old)) => versions.push(old),
                _ => {}
            }
        }
        let dependencies = versions.into_iter().flat_map(|it| &it.spec.depends_on);
        let awaited = dependencies.filter(|it| it.condition == DependencyCondition::Completed);
        let holders = awaited.filter_map(|it| {
            match self.tables.claims.get(&Claim::name(NameOf::Service, &it.service))? {
                ObjectId::Service(id) => self.tables.services.get(id),
                _ => None,
            }
        });
        for service in holders {
            affected.entry(service.id).or_insert_with(|| Some(Arc::clone(service)));
        }
        affected
    }

    /// Whether a service that nothing awaits keeps its kind after a change from the spec `before`.
    fn keeps_kind(&self, before: &ServiceSpec, service: &Service) -> bool {
        let spec = &service.spec;
        let says_the_same = ServiceKind::declared_by(before) == ServiceKind::declared_by(spec)
            && before.restarts_after_success() == spec.restarts_after_success();
        // A migration that has run stays a one-shot when a rollback removes its last dependent.
        let has_run_once = || {
            let rows = self.tables.in_slots(service.id, 0, u64::MAX);
            !spec.mode.is_job()
                && !spec.restarts_after_success()
                && self.tables.tasks.at_rows(rows).any(|it| it.ended_by_itself())
        };
        says_the_same && (!service.is_awaited || has_run_once())
    }
}

/// After a rollback, the kind that the service had with the restored spec.
fn restored_kind(service: &Service) -> Option<ServiceKind> {
    let restored = service.revision(service.current_revision()?.restored?)?;
    Some(restored.service_kind)
}
