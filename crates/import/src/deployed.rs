//! The part of the Docker swarm that the files deploy here. The import or the user may have left out
//! services. These keep running there.

use std::collections::BTreeSet;

use serde_json::Value;
use swarm_types::spec::service::ServiceSpec;

use crate::read::{Import, ImportedVolume};

/// The services that the files deploy.
#[derive(Clone, Debug, Default)]
pub struct Deployed {
    /// Their ids there.
    pub(crate) ids: BTreeSet<String>,
    /// The volumes and host folders that they mount. They also identify a service that the user renamed.
    pub(crate) sources: BTreeSet<String>,
}

impl Deployed {
    /// `services` is Docker's list, and `specs` are the services of the files.
    #[must_use]
    pub fn new(import: &Import, services: &Value, specs: &[&ServiceSpec]) -> Self {
        let names: BTreeSet<&str> =
            specs.iter().filter_map(|spec| import.name_there(&spec.annotations.name)).collect();
        let services = services.as_array().into_iter().flatten();
        let services = services
            .filter(|it| it["Spec"]["Name"].as_str().is_some_and(|name| names.contains(name)));
        let mounts =
            specs.iter().filter_map(|spec| spec.task.container()).flat_map(|it| &it.mounts);
        Self {
            ids: services.filter_map(|it| it["ID"].as_str().map(str::to_owned)).collect(),
            sources: mounts.map(|mount| mount.source.clone()).collect(),
        }
    }

    /// Whether one of the services mounts the volume.
    #[must_use]
    pub fn needs(&self, volume: &ImportedVolume) -> bool {
        self.sources.contains(&volume.name) || !self.ids.is_disjoint(&volume.services)
    }
}
