//! Writes compose files for the objects of a swarm: the reverse of [`crate::convert`].
//!
//! A deploy of a file makes the same objects again. A file cannot express every setting: the caller
//! reads the file back and compares the specs.

mod container;
mod deploy;
mod mounts;
mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_yaml::Value;
use swarm_types::NetworkId;
use swarm_types::defaults::{NETWORK_DRIVER, SHARED_NAMES_LABEL};
use swarm_types::spec::network::{IpamConfig, NetworkSpec};
use swarm_types::spec::secret::{ConfigSpec, FileTarget, SecretSpec};
use swarm_types::spec::service::{PortConfig, ServiceSpec};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};

use self::names::{Named, Names};
use crate::convert::{DEFAULT_NETWORK, PUBLISH_MODES};
use crate::error::ComposeError;
use crate::model::{
    Config, FileObject, FileReference, Ipam, Labels, Network, Pool, Port, Service, ServiceNetwork,
};
use crate::{IMAGE_LABEL, NAMESPACE_LABEL};

pub use names::file_name;

/// Folder for the data of configs, relative to the compose files.
pub const CONFIGS: &str = "configs";

/// Objects of a swarm.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// Services of all stacks, and those without one.
    pub services: Vec<ServiceSpec>,
    /// Networks that services use.
    pub networks: BTreeMap<NetworkId, NetworkSpec>,
    /// Secrets. Their data has no effect.
    pub secrets: Vec<SecretSpec>,
    /// Configs. Their data belongs into files: see [`file_name`].
    pub configs: Vec<ConfigSpec>,
}

impl Objects {
    /// Names of the stacks that have services.
    #[must_use]
    pub fn stacks(&self) -> BTreeSet<&str> {
        let stacks = self.services.iter().map(|service| service.annotations.stack());
        stacks.filter(|stack| !stack.is_empty()).collect()
    }

    /// Makes the services without a stack part of `stack`. On their networks, they keep their names.
    pub fn adopt(&mut self, stack: &str) {
        for service in &mut self.services {
            if service.annotations.stack().is_empty() {
                adopt(service, stack);
            }
        }
    }

    /// The compose file of a stack.
    ///
    /// # Errors
    ///
    /// When a value has no YAML form.
    pub fn write(&self, stack: &str) -> Result<String, ComposeError> {
        let config = File::new(self, stack).config();
        let text = serde_yaml::to_value(config).and_then(|mut value| {
            escape(&mut value);
            serde_yaml::to_string(&value)
        });
        text.map_err(|error| ComposeError {
            file: stack.to_owned(),
            position: None,
            path: String::new(),
            reason: error.to_string(),
        })
    }
}

fn adopt(service: &mut ServiceSpec, stack: &str) {
    let key = service.annotations.name.clone();
    service.annotations.name = format!("{stack}_{key}");
    let label = || (NAMESPACE_LABEL.to_owned(), stack.to_owned());
    service.annotations.labels.extend([label()]);
    for network in &mut service.task.networks {
        if matches!(network.target, NetworkTarget::Network(_)) {
            network.aliases.push(key.clone());
            // Other stacks have resolved the name so far.
            service.annotations.labels.insert(SHARED_NAMES_LABEL.to_owned(), "true".to_owned());
        }
    }
    if let TaskRuntime::Container(container) = &mut service.task.runtime {
        container.labels.extend([label()]);
        // A file creates only its own volumes with a driver or labels.
        for volume in container.mounts.iter_mut().filter_map(|mount| mount.volume.as_mut()) {
            if volume.driver.is_some() || !volume.labels.is_empty() {
                volume.labels.extend([label()]);
            }
        }
        service.annotations.labels.insert(IMAGE_LABEL.to_owned(), container.image.clone());
    }
    swarm_types::labels::derive(service);
}

/// Doubles dollar signs: a single one begins a variable.
fn escape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('$', "$$"),
        Value::Sequence(items) => items.iter_mut().for_each(escape),
        Value::Mapping(map) => map.iter_mut().for_each(|(_, value)| escape(value)),
        _ => {}
    }
}

/// Labels without those that a deploy adds.
fn own_labels(labels: &Labels) -> Labels {
    let added = [NAMESPACE_LABEL, IMAGE_LABEL];
    let own = labels.iter().filter(|(key, _)| !added.contains(&key.as_str()));
    own.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// The word of a value in a table of words.
fn word_of<T: PartialEq>(value: &T, words: &[(&str, T)]) -> String {
    let found = words.iter().find(|(word, it)| !word.is_empty() && it == value);
    found.map(|(word, _)| (*word).to_owned()).unwrap_or_default()
}

/// A file that is being written. Services add the objects that they use.
struct File<'a> {
    objects: &'a Objects,
    services: Vec<&'a ServiceSpec>,
    stack: &'a str,
    networks: Names<'a>,
    volumes: Names<'a>,
    secrets: Names<'a>,
    configs: Names<'a>,
    config: Config,
}

impl<'a> File<'a> {
    fn new(objects: &'a Objects, stack: &'a str) -> Self {
        let services: Vec<&ServiceSpec> =
            objects.services.iter().filter(|it| it.annotations.stack() == stack).collect();
        let volumes = services.iter().filter_map(|it| it.task.container());
        let volumes = volumes.flat_map(|it| &it.mounts).filter(|mount| {
            let options = mount.volume.as_ref();
            options.and_then(|it| it.labels.get(NAMESPACE_LABEL)).is_some_and(|it| it == stack)
        });
        let names = |all: Vec<&'a swarm_types::spec::Annotations>| {
            let own = all.into_iter().filter(|it| it.stack() == stack);
            Names::new(stack, own.map(|it| it.name.as_str()))
        };
        Self {
            objects,
            stack,
            networks: names(objects.networks.values().map(|it| &it.annotations).collect()),
            volumes: Names::new(stack, volumes.map(|mount| mount.source.as_str())),
            secrets: names(objects.secrets.iter().map(|it| &it.annotations).collect()),
            configs: names(objects.configs.iter().map(|it| &it.annotations).collect()),
            services,
            config: Config::default(),
        }
    }

    fn config(mut self) -> Config {
        for spec in self.services.clone() {
            let name = &spec.annotations.name;
            let prefix = format!("{}_", self.stack);
            let key = name.strip_prefix(&prefix).unwrap_or(name).to_owned();
            let service = self.service(spec, &key);
            self.config.services.insert(key, service);
        }
        for secret in &self.objects.secrets {
            if secret.annotations.stack() == self.stack && secret.driver.is_some() {
                self.secret(&secret.annotations.name);
            }
        }
        for config in &self.objects.configs {
            if config.annotations.stack() == self.stack {
                self.file(&config.annotations.name);
            }
        }
        self.config
    }

    fn service(&mut self, spec: &ServiceSpec, key: &str) -> Service {
        let container = spec.task.container().cloned().unwrap_or_default();
        let secrets = container.secrets.iter();
        let secrets = secrets.map(|it| reference(self.secret(&it.name), &it.target)).collect();
        let configs = container.configs.iter();
        let configs = configs.filter_map(|it| it.target.as_ref().map(|target| (&it.name, target)));
        let configs = configs.map(|(name, target)| reference(self.file(name), target)).collect();
        Service {
            secrets,
            configs,
            volumes: container.mounts.iter().map(|mount| self.volume(mount)).collect(),
            networks: self.attachments(&spec.task.networks, key),
            ports: spec.endpoint.ports.iter().map(port).collect(),
            deploy: deploy::deploy(spec),
            logging: spec.task.log_driver.as_ref().map(deploy::logging),
            ..container::service(&container, spec.annotations.labels.get(IMAGE_LABEL))
        }
    }

    /// Declares a secret; returns its key. Only one with a driver can be created from the file.
    fn secret(&mut self, name: &str) -> String {
        let Named { key, name: full, external } = self.secrets.named(name);
        let known = self.objects.secrets.iter().find(|it| it.annotations.name == name);
        let driver = known.and_then(|it| it.driver.clone());
        let object = match (known, driver) {
            (Some(known), Some(driver)) if !external => FileObject {
                name: full,
                driver: driver.name,
                driver_opts: driver.options,
                labels: own_labels(&known.annotations.labels),
                template_driver: known.templating.clone().unwrap_or_default().name,
                ..FileObject::default()
            },
            _ => FileObject { name: name.to_owned(), external: true, ..FileObject::default() },
        };
        self.config.secrets.insert(key.clone(), object);
        key
    }

    /// Declares a config; returns its key.
    fn file(&mut self, name: &str) -> String {
        let Named { key, name: full, external } = self.configs.named(name);
        let known = self.objects.configs.iter().find(|it| it.annotations.name == name);
        let object = match known {
            Some(known) if !external => FileObject {
                name: full,
                file: format!("./{CONFIGS}/{}", file_name(name)),
                labels: own_labels(&known.annotations.labels),
                template_driver: known.templating.clone().unwrap_or_default().name,
                ..FileObject::default()
            },
            _ => FileObject { name: full, external: true, ..FileObject::default() },
        };
        self.config.configs.insert(key.clone(), object);
        key
    }

    /// Empty if the service is only on the network `default`, which is implied.
    fn attachments(
        &mut self,
        networks: &[NetworkAttachmentConfig],
        service: &str,
    ) -> BTreeMap<String, Option<ServiceNetwork>> {
        let mut attachments = BTreeMap::new();
        if networks.is_empty() {
            // Without any network, the service would join `default`. All tasks are on `bridge`.
            attachments.insert(self.network("bridge", None), None);
        }
        for network in networks {
            let objects = self.objects;
            let (name, spec) = match &network.target {
                NetworkTarget::Host => ("host", None),
                NetworkTarget::None => ("none", None),
                NetworkTarget::Network(id) => {
                    let spec = objects.networks.get(id);
                    (spec.map_or(id.as_str(), |it| it.annotations.name.as_str()), spec)
                }
            };
            let mut aliases = network.aliases.clone();
            if let Some(at) = aliases.iter().rposition(|alias| alias == service) {
                aliases.remove(at);
            }
            let address =
                |version: fn(&IpAddr) -> bool| network.address(version).map(|it| it.to_string());
            let options = ServiceNetwork {
                aliases,
                driver_opts: network.driver_options.clone(),
                ipv4_address: address(IpAddr::is_ipv4).unwrap_or_default(),
                ipv6_address: address(IpAddr::is_ipv6).unwrap_or_default(),
            };
            let options = (options != ServiceNetwork::default()).then_some(options);
            attachments.insert(self.network(name, spec), options);
        }
        let implied = BTreeMap::from([(DEFAULT_NETWORK.to_owned(), None)]);
        if attachments == implied { BTreeMap::new() } else { attachments }
    }

    /// Declares a network; returns its key.
    fn network(&mut self, name: &str, spec: Option<&NetworkSpec>) -> String {
        let Named { key, name: full, external } = self.networks.named(name);
        let network = match spec {
            Some(spec) if !external => Network { name: full, ..own_network(spec) },
            _ => Network { name: full, external: true, ..Network::default() },
        };
        // The network `default` exists without an entry.
        if key != DEFAULT_NETWORK || network != Network::default() {
            self.config.networks.insert(key.clone(), network);
        }
        key
    }
}

fn own_network(spec: &NetworkSpec) -> Network {
    let driver = spec.driver.name.clone();
    let ipam = spec.ipam.clone().unwrap_or_default();
    Network {
        driver: if driver == NETWORK_DRIVER { String::new() } else { driver },
        driver_opts: spec.driver.options.clone(),
        ipam: Ipam { driver: ipam.driver.name, config: ipam.configs.iter().map(pool).collect() },
        internal: spec.internal,
        attachable: spec.attachable,
        enable_ipv6: spec.ipv6,
        labels: own_labels(&spec.annotations.labels),
        ..Network::default()
    }
}

fn pool(config: &IpamConfig) -> Pool {
    let reserved = config.reserved.iter();
    Pool {
        subnet: config.subnet.to_string(),
        gateway: config.gateway.map(|it| it.to_string()).unwrap_or_default(),
        ip_range: config.range.map(|it| it.to_string()).unwrap_or_default(),
        aux_addresses: reserved.map(|(name, it)| (name.clone(), it.to_string())).collect(),
    }
}

fn reference(source: String, target: &FileTarget) -> FileReference {
    let unless = |value: &str, default: &str| {
        if value == default { String::new() } else { value.to_owned() }
    };
    FileReference {
        target: unless(&target.name, &source),
        uid: unless(&target.uid, "0"),
        gid: unless(&target.gid, "0"),
        mode: Some(target.mode).filter(|mode| *mode != 0o444),
        source,
    }
}

fn port(port: &PortConfig) -> Port {
    Port {
        mode: word_of(&port.mode, &PUBLISH_MODES),
        host_ip: String::new(),
        target: port.target,
        published: port.published,
        protocol: port.protocol.as_str().to_owned(),
    }
}

#[cfg(test)]
mod tests;
