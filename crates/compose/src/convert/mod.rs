//! Converts the long form of a compose file to specs, with Docker's names and labels.

mod gpus;
pub(crate) mod host;
mod mounts;
pub(crate) mod objects;
mod rollout;
mod service;
mod unsupported;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::spec::Annotations;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::secret::{
    ConfigReference, ConfigSpec, FileTarget, SecretReference, SecretSpec,
};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{StackNetwork, StackServiceSpec, StackSpec, TagLookup};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};
use swarm_types::{ConfigId, IdSource, NetworkId, SecretId};

use crate::fields::Read;
use crate::model::{Config, Labels, Service};
use crate::{ClientHost, NAMESPACE_LABEL};

pub(crate) use objects::DEFAULT_NETWORK;
pub(crate) use rollout::{CONDITIONS, FAILURE_ACTIONS, UPDATE_ORDERS};
pub(crate) use service::{ISOLATIONS, PUBLISH_MODES};
pub(crate) use warnings::applied_unlike_docker;

/// Everything that a stack consists of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stack {
    /// Its name, the prefix of all others.
    pub name: String,
    /// Networks that a service uses.
    pub networks: Vec<Object<NetworkSpec>>,
    /// All secrets, including unused ones.
    pub secrets: Vec<Object<SecretSpec>>,
    /// All configs, including unused ones.
    pub configs: Vec<Object<ConfigSpec>>,
    /// Names of the volumes that the stack doesn't create.
    pub external_volumes: Vec<String>,
    /// Services by name.
    pub services: Vec<StackService>,
    /// Names of services that the chosen profiles leave out.
    pub disabled: BTreeSet<String>,
    /// Keys that have no effect, and other remarks for people.
    pub warnings: Vec<String>,
}

impl Stack {
    /// The request for the managers. Its references have random ids, which the managers replace.
    #[must_use]
    pub fn into_spec(self, source: &mut IdSource) -> StackSpec {
        let mut ids = Ids::default();
        for service in &self.services {
            let networks = service.networks.iter().filter(|it| !is_predefined(&it.network));
            ids.networks.extend(networks.map(|it| (it.network.clone(), source.draw())));
            ids.secrets.extend(service.secrets.iter().map(|it| (it.0.clone(), source.draw())));
            ids.configs.extend(service.configs.iter().map(|it| (it.0.clone(), source.draw())));
        }
        let network = |network: Object<NetworkSpec>| {
            let (spec, is_external) = match network {
                Object::Own(spec) => (spec, false),
                Object::External(name) => {
                    let annotations = Annotations { name, ..Annotations::default() };
                    (NetworkSpec { annotations, ..NetworkSpec::default() }, true)
                }
            };
            Some(StackNetwork { id: *ids.networks.get(&spec.annotations.name)?, spec, is_external })
        };
        let service = |it: &StackService| StackServiceSpec {
            spec: it.bind(&ids).unwrap_or_else(|_| unreachable!("each reference has an id")),
            keeps_scale: it.keeps_scale,
            keeps_image: it.keeps_image,
            names_failure_action: it.names_failure_action,
            move_to: String::new(),
            tag_lookup: it.tag_lookup.clone(),
        };
        StackSpec {
            name: self.name,
            networks: self.networks.into_iter().filter_map(network).collect(),
            secrets: self.secrets.into_iter().filter_map(Object::own).collect(),
            configs: self.configs.into_iter().filter_map(Object::own).collect(),
            services: self.services.iter().map(service).collect(),
            inactive_services: self.disabled.into_iter().collect(),
            external_volumes: self.external_volumes,
            ..StackSpec::default()
        }
    }
}

/// An object that services refer to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Object<S> {
    /// Belongs to the stack; created when it is missing.
    Own(S),
    /// Not created by the stack: an object with this name must exist.
    External(String),
}

impl<S> Object<S> {
    fn own(self) -> Option<S> {
        match self {
            Self::Own(spec) => Some(spec),
            Self::External(_) => None,
        }
    }
}

/// A service whose references are still names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StackService {
    /// The spec without networks, secrets and configs.
    pub spec: ServiceSpec,
    /// Networks in the order of their names.
    pub networks: Vec<Attachment>,
    /// Secrets by name, with the file they appear as.
    pub secrets: Vec<(String, FileTarget)>,
    /// Configs by name, with the file they appear as.
    pub configs: Vec<(String, FileTarget)>,
    /// The files say nothing about the number of replicas.
    pub keeps_scale: bool,
    /// As [`StackServiceSpec::keeps_image`]. The files alone never set it.
    pub keeps_image: bool,
    /// The files say `pull_policy: always`.
    pub always_pulls: bool,
    /// The files say `pull_policy: never`.
    pub never_pulls: bool,
    /// As [`StackServiceSpec::tag_lookup`]. The files alone never set it.
    pub tag_lookup: Option<TagLookup>,
    /// The files name a `failure_action` for updates.
    pub names_failure_action: bool,
}

/// A network by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attachment {
    /// Name of the network.
    pub network: String,
    /// Further names of the service on it.
    pub aliases: Vec<String>,
    /// Options for the network's driver.
    pub driver_options: BTreeMap<String, String>,
    /// Addresses that the service has there, one of each IP version at most; empty for any.
    pub addresses: Vec<String>,
}

/// Ids of the objects that services refer to, by name.
#[derive(Clone, Debug, Default)]
pub struct Ids {
    /// Networks of the cluster.
    pub networks: BTreeMap<String, NetworkId>,
    /// Secrets.
    pub secrets: BTreeMap<String, SecretId>,
    /// Configs.
    pub configs: BTreeMap<String, ConfigId>,
}

/// An object that a service refers to, and that does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingObject {
    /// `network`, `secret` or `config`.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
}

impl MissingObject {
    fn new(kind: &'static str, name: &str) -> Self {
        Self { kind, name: name.to_owned() }
    }
}

impl StackService {
    /// The whole spec, with ids in place of names.
    ///
    /// # Errors
    ///
    /// For the first object that `ids` does not know.
    pub fn bind(&self, ids: &Ids) -> Result<ServiceSpec, MissingObject> {
        let mut spec = self.spec.clone();
        for attachment in &self.networks {
            spec.task.networks.extend(attachment.bind(ids)?);
        }
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return Ok(spec) };
        for (name, target) in &self.secrets {
            let id = *ids.secrets.get(name).ok_or_else(|| MissingObject::new("secret", name))?;
            let name = name.clone();
            let target = target.clone();
            container.secrets.push(SecretReference { id, name, target });
        }
        for (name, target) in &self.configs {
            let id = *ids.configs.get(name).ok_or_else(|| MissingObject::new("config", name))?;
            let name = name.clone();
            let target = Some(target.clone());
            container.configs.push(ConfigReference { id, name, target });
        }
        Ok(spec)
    }
}

impl Attachment {
    /// `None` for `bridge`, which every task has.
    fn bind(&self, ids: &Ids) -> Result<Option<NetworkAttachmentConfig>, MissingObject> {
        let target = match self.network.as_str() {
            "bridge" => return Ok(None),
            "host" => NetworkTarget::Host,
            "none" => NetworkTarget::None,
            name => {
                let id = ids.networks.get(name);
                let id = id.ok_or_else(|| MissingObject::new("network", name))?;
                NetworkTarget::Network(*id)
            }
        };
        Ok(Some(NetworkAttachmentConfig {
            target,
            aliases: self.aliases.clone(),
            driver_options: self.driver_options.clone(),
            addresses: self.addresses.clone(),
        }))
    }
}

/// Whether every node has this network by itself, so that the cluster stores no object for it.
pub(crate) fn is_predefined(network: &str) -> bool {
    matches!(network, "host" | "none" | "bridge")
}

/// Names and labels of a stack's objects.
pub(crate) struct Namespace<'a>(pub(crate) &'a str);

impl Namespace<'_> {
    /// The given name, or the key with the stack's name in front.
    pub(crate) fn name(&self, given: &str, key: &str) -> String {
        if given.is_empty() { format!("{}_{key}", self.0) } else { given.to_owned() }
    }

    fn labels(&self, labels: &Labels) -> Labels {
        let mut labels = labels.clone();
        labels.insert(NAMESPACE_LABEL.to_owned(), self.0.to_owned());
        labels
    }
}

/// The spec of one service, without references to objects of the cluster.
pub(crate) fn settings(key: &str, service: &Service, config: &Config) -> Read<ServiceSpec> {
    let StackService { mut spec, networks, .. } =
        service::service(key, service, config, &Namespace("STACK"))?;
    let predefined = networks.iter().filter_map(|it| it.bind(&Ids::default()).ok().flatten());
    spec.task.networks.extend(predefined);
    Ok(spec)
}

/// Converts merged files. Services keep their order.
pub(crate) fn stack(
    config: &Config,
    disabled: &BTreeSet<String>,
    name: &str,
    host: &dyn ClientHost,
) -> Read<Stack> {
    let namespace = Namespace(name);
    let services = config.services.iter();
    let services: Vec<StackService> = services
        .map(|(key, it)| service::service(key, it, config, &namespace))
        .collect::<Read<_>>()?;
    let used: BTreeSet<&str> =
        services.iter().flat_map(|it| &it.networks).map(|it| it.network.as_str()).collect();
    let external = config.volumes.iter().filter(|(_, it)| it.external);
    Ok(Stack {
        name: name.to_owned(),
        networks: objects::networks(config, &used, &namespace)?,
        secrets: objects::secrets(config, &namespace, host)?,
        configs: objects::configs(config, &namespace, host)?,
        external_volumes: external.map(|(key, it)| namespace.name(&it.name, key)).collect(),
        warnings: warnings::warnings(config),
        services,
        disabled: disabled.iter().map(|key| namespace.name("", key)).collect(),
    })
}

#[cfg(test)]
mod tests;
