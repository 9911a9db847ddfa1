//! What a group of changes does to the state.

use std::collections::BTreeSet;

use swarm_state::{Event, Snapshot};
use swarm_types::object::deployment::DeployedService;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::{LoginScope, ServiceSpec};
use swarm_types::{Change, Object, ObjectId, Refusal, Service};

use crate::data::policy::declaration::Declarer;
use crate::data::writers::is_one_off;

/// The states before and after a group of changes.
pub(crate) struct Effect<'v> {
    pub(crate) before: &'v Snapshot,
    pub(crate) after: Snapshot,
    pub(crate) events: Vec<Event>,
    /// `None` unless a user deploys or rolls back a stack.
    pub(crate) files: Option<Files<'v>>,
    /// `None` if the changes declare no volumes, as those of a rollback or a restore.
    pub(crate) declarer: Option<Declarer<'v>>,
}

/// The services of a stack, as its new deployment will record them.
pub(crate) struct Files<'v> {
    pub(crate) entries: Vec<&'v DeployedService>,
}

impl<'v> Effect<'v> {
    pub(crate) fn of(before: &'v Snapshot, changes: &[Change]) -> Result<Self, Refusal> {
        let (after, events) = before.effects(changes)?;
        Ok(Self { before, after, events, files: None, declarer: None })
    }

    pub(crate) fn with_files(self, files: Files<'v>) -> Self {
        Self { files: Some(files), ..self }
    }

    /// The services that a deploy leaves in its stack, although the files do not define them.
    pub(crate) fn left_over(&self) -> Vec<&Service> {
        // The changes are a rollback or a restore, not a deploy of compose files.
        if self.declarer.is_none() {
            return Vec::new();
        }
        let entries = self.files.iter().flat_map(|it| &it.entries);
        let undefined = entries.filter(|it| !it.is_declared);
        let services = undefined.filter_map(|it| self.after.service_by_name(&it.name));
        // The job of `swarm run --like` is never in the files, so it is not left over.
        services.map(|it| &**it).filter(|it| !is_one_off(it)).collect()
    }

    /// Each service whose spec changes, with its old spec (`None` for a new service).
    pub(crate) fn services(&self) -> impl Iterator<Item = (Option<&ServiceSpec>, &Service)> {
        let specs = self.touched_services().map(|(old, new)| (old.map(|it| &it.spec), new));
        specs.filter(|(old, new)| *old != Some(&new.spec))
    }

    /// Each service that changes in any way, before (`None` for a new one) and after. Removed services are left
    /// out.
    pub(crate) fn touched_services(&self) -> impl Iterator<Item = (Option<&Service>, &Service)> {
        // A service can have several events, and is returned once.
        let mut seen = BTreeSet::new();
        let objects = self.events.iter().map(Event::object).filter(move |it| seen.insert(*it));
        objects.filter_map(|object| {
            let ObjectId::Service(id) = object else { return None };
            let old = self.before.service(&id).map(|it| &**it);
            let new = self.after.service(&id)?;
            Some((old, &**new))
        })
    }

    /// The new networks.
    pub(crate) fn networks(&self) -> impl Iterator<Item = &NetworkSpec> {
        self.events.iter().filter_map(|event| match event {
            Event::Created(Object::Network(network)) => Some(&network.spec),
            _ => None,
        })
    }
}

/// Whether `spec` differs from `stored` only by having fewer replicas.
pub(crate) fn is_scaled_down(stored: &ServiceSpec, spec: &ServiceSpec) -> bool {
    use swarm_types::spec::service::ServiceMode::Replicated;
    let Replicated { replicas: old } = stored.mode else { return false };
    let Replicated { replicas: new } = spec.mode else { return false };
    if new >= old {
        return false;
    }
    // Nothing else may change. An update that omits the registry login keeps it, so that is no change.
    let mut same = ServiceSpec { mode: stored.mode, ..spec.clone() };
    same.keep_credentials(stored, LoginScope::Repository);
    same == *stored
}
