//! Finds the services through which a deployer reaches something that has host access.
//!
//! This is the one rule for services, plain containers and privileged commands. A deployer's service must not
//! write to their volumes, from which they may run a script, and must not share their namespaces.

use swarm_types::host_access::{Exposure, service_host_access};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_names::{PLACEHOLDER, SLOT, derived_prefix, original, overlap};
use swarm_types::{ObjectId, Service};

use crate::Snapshot;
use crate::attributes::possible_primaries;
use crate::claims::{Claim, NameOf};
use crate::index::Tables;

/// Something with host access.
pub(crate) struct Exposed<'t> {
    /// The settings that give it host access.
    pub(crate) settings: &'t [String],
    /// The sources of its volume mounts.
    pub(crate) volumes: Vec<&'t str>,
    /// The services that share its namespaces.
    pub(crate) joined: Vec<&'t Service>,
}

/// A service that a deployer wrote, and that reaches something with host access.
pub(crate) struct Intruder<'t> {
    pub(crate) name: &'t str,
    /// Such as `service blog_web (by user dora) writes to its volume blog_data`.
    pub(crate) reason: String,
}

impl Tables {
    /// The services that would get host access from `exposed`, by name. Those that have it already do not count.
    pub(crate) fn intruders(&self, exposed: &Exposed<'_>) -> Vec<Intruder<'_>> {
        let mut all = Vec::new();
        for other in self.services.values().filter(|it| !it.deployer.is_empty()) {
            let how = if exposed.joined.iter().any(|it| it.id == other.id) {
                "shares its namespaces, now or after a rollback".to_owned()
            } else if let Some(volume) = exposed.volumes.iter().find(|it| writes(other, it)) {
                format!("writes to its volume {volume}")
            } else {
                continue;
            };
            let own = settings(&other.spec);
            if exposed.settings.iter().any(|it| !own.contains(it)) {
                let reason = format!("service {} (by {}) {how}", name(other), other.deployer);
                all.push(Intruder { name: name(other), reason });
            }
        }
        all.sort_by_key(|it| it.name);
        all
    }

    pub(crate) fn service_named(&self, name: &str) -> Option<&Service> {
        match self.claims.get(&Claim::name(NameOf::Service, name))? {
            ObjectId::Service(id) => self.services.get(id).map(AsRef::as_ref),
            _ => None,
        }
    }

    /// The services that share namespaces with `service`, also through others, and that service.
    pub(crate) fn family<'t>(&'t self, service: &'t Service) -> Vec<&'t Service> {
        let mut members = vec![service];
        let mut visited = 0;
        while let Some(&member) = members.get(visited) {
            visited += 1;
            let primaries = possible_primaries(member).filter_map(|it| self.service_named(it));
            for other in primaries.chain(self.possible_sidecars(name(member))) {
                if members.iter().all(|it| it.id != other.id) {
                    members.push(other);
                }
            }
        }
        members
    }
}

impl Snapshot {
    /// Says for each service of a deployer how it would get the host access of a container or command.
    #[must_use]
    pub fn intrusions(&self, exposure: &Exposure) -> Vec<String> {
        let tables = self.tables();
        let services =
            exposure.tasks.iter().filter_map(|id| self.service(&self.task(id)?.service()?));
        let exposed = Exposed {
            settings: &exposure.settings,
            volumes: exposure.volumes.iter().map(String::as_str).collect(),
            joined: services.flat_map(|it| tables.family(it)).collect(),
        };
        tables.intruders(&exposed).into_iter().map(|it| it.reason).collect()
    }
}

/// Whether the service writes to the volume with this source, or to the volume of which it is a copy.
fn writes(service: &Service, source: &str) -> bool {
    let mut written = volumes(&service.spec).filter(|it| !it.read_only);
    // A source such as `{{.Service.Name}}` would overlap with every volume.
    if source.replace(SLOT, "").contains(PLACEHOLDER) {
        return written.any(|it| it.source == source);
    }
    let is_anonymous = source.starts_with(&derived_prefix(name(service)));
    let mut sources = written.map(|it| it.source.as_str());
    is_anonymous
        || sources
            .any(|it| overlap(it, source) || original(source).is_some_and(|of| overlap(it, of)))
}

/// The settings that give a service host access.
pub(crate) fn settings(spec: &ServiceSpec) -> Vec<String> {
    service_host_access(spec).into_iter().map(|it| it.setting).collect()
}

pub(crate) fn name(service: &Service) -> &str {
    &service.spec.annotations.name
}

pub(crate) fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty())
}
