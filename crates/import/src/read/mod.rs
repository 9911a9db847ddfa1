//! Compose files for the services of another swarm, made of what its Docker API answers.
//!
//! [`Import::read`] turns the answers into specs, as if a client had sent them to our Docker API.
//! `swarm_compose` writes files for these specs. [`Import::files`] then reads each file back, as a
//! deploy does, and warns of every value of the answers that is missing or different ([`lost`]).

mod lost;
mod nodes;
mod volumes;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde_json::{Value, json};
use swarm_compose::{ClientHost, Dialect, Ids, Objects, Source, file_name};
use swarm_docker_json::specs::{self, ReadError};
use swarm_types::spec::network::{IpamConfig, NetworkSpec};
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{IdSource, NetworkId, SecretId, unsupported, validate};

use crate::listed::{self, Service};

pub use crate::listed::STOPPED_LABEL;
pub use nodes::ImportedNode;
pub use volumes::{ImportedVolume, volumes};

/// Name of the stack for services that belong to none.
const STANDALONE: &str = "standalone";
/// An option of each network that Docker chose by itself.
const VXLAN_IDS: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// Names of the networks that all nodes have. A swarm of Docker has an object for them.
const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// Answers of a manager to `GET /services`, `/networks` and so on.
#[derive(Clone, Debug, Default)]
pub struct Answers {
    /// Services.
    pub services: Value,
    /// Networks, also those of single nodes.
    pub networks: Value,
    /// Secrets, which have no data.
    pub secrets: Value,
    /// Configs with their data.
    pub configs: Value,
    /// Nodes.
    pub nodes: Value,
    /// Tasks. They show the settings of networks as they were given.
    pub tasks: Value,
}

impl Answers {
    /// Checks that the services, tasks, nodes and networks can be parsed. Call this first, because
    /// the import uses them to decide what to stop and copy.
    ///
    /// # Errors
    ///
    /// An object cannot be parsed. The error names the first such object.
    pub fn check(&self) -> anyhow::Result<()> {
        listed::try_all::<Service>("service", &self.services)?;
        listed::try_all::<listed::Task>("task", &self.tasks)?;
        listed::try_all::<listed::Node>("node", &self.nodes)?;
        listed::try_all::<listed::Network>("network", &self.networks)?;
        Ok(())
    }
}

/// The objects of another swarm.
#[derive(Clone, Debug, Default)]
pub struct Import {
    /// Its services and what they use.
    pub objects: Objects,
    /// Its nodes.
    pub nodes: Vec<ImportedNode>,
    /// Warnings about objects that the import could not read or has changed. Each names its object.
    pub warnings: Vec<String>,
    /// Specs of services as answered, by the name that the service has here.
    answered: BTreeMap<String, Value>,
    /// Ids of networks, secrets and configs by name.
    ids: Ids,
}

/// The compose file of a stack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StackFile {
    /// Name of the stack.
    pub stack: String,
    /// The file.
    pub text: String,
    /// Settings that a deploy of the file would lose or refuse.
    pub warnings: Vec<String>,
}

impl StackFile {
    /// Name of the file. The name of a stack can contain slashes.
    #[must_use]
    pub fn file_name(&self) -> String {
        format!("{}.yml", file_name(&self.stack))
    }
}

impl Import {
    /// Reads the answers. Skips each unreadable object with a warning.
    #[must_use]
    pub fn read(answers: &Answers) -> Self {
        let mut import = Self { nodes: nodes::nodes(answers), ..Self::default() };
        import.networks(answers);
        for secret in rows(&answers.secrets) {
            let spec = specs::secret(&secret["Spec"]);
            if let Some(spec) = import.known("secret", secret, spec) {
                if let Ok(id) = listed::one::<listed::Object>(secret).id.parse() {
                    import.ids.secrets.insert(spec.annotations.name.clone(), id);
                }
                import.objects.secrets.push(spec);
            }
        }
        for config in rows(&answers.configs) {
            let spec = specs::config(&config["Spec"]);
            if let Some(spec) = import.known("config", config, spec) {
                if let Ok(id) = listed::one::<listed::Object>(config).id.parse() {
                    import.ids.configs.insert(spec.annotations.name.clone(), id);
                }
                import.objects.configs.push(spec);
            }
        }
        import.services(answers);
        import.warn_of_unlocated_volumes(answers);
        import
    }

    /// The object, or `None` with a warning.
    fn known<T>(&mut self, kind: &str, answer: &Value, read: Result<T, ReadError>) -> Option<T> {
        let why = match read {
            Ok(object) => return Some(object),
            Err(ReadError::Invalid { field, expected }) => format!("{field} is not {expected}"),
            Err(ReadError::Unsupported { field, .. }) => format!("{field} is not supported yet"),
            Err(ReadError::Refused(why)) => why.to_string(),
        };
        self.warnings.push(format!("{kind} {} is left out: {why}", listed::name(answer)));
        None
    }

    fn networks(&mut self, answers: &Answers) {
        let given: BTreeMap<_, _> = attached_networks(answers).map(|it| (it.id, it.spec)).collect();
        for network in rows(&answers.networks) {
            let there: listed::Network = listed::one(network);
            let is_used = there.scope == "swarm" && !there.ingress;
            let Ok(id) = there.id.parse::<NetworkId>() else { continue };
            if !is_used || PREDEFINED.contains(&there.name.as_str()) {
                continue;
            }
            let spec = specs::network(network);
            if let Some(mut spec) = self.known("network", network, spec) {
                as_given(&mut spec, given.get(&there.id));
                self.ids.networks.insert(spec.annotations.name.clone(), id);
                self.objects.networks.insert(id, spec);
            }
        }
    }

    fn services(&mut self, answers: &Answers) {
        let predefined = predefined(answers);
        let known = self.ids.networks.iter().map(|(name, id)| (*id, name.clone()));
        let known: Vec<_> = known.collect();
        let holders = volumes::per_node_holders(answers);
        for service in rows(&answers.services) {
            let there: Service = listed::one(service);
            let given = if there.spec_before_stop().is_some() { "PreviousSpec" } else { "Spec" };
            let mut answered = service[given].clone();
            name_predefined(&mut answered, &predefined);
            nodes::localize(&mut answered, &self.nodes);
            if let Some(holders) = holders.get(&there.id) {
                self.pin(&mut answered, holders);
            }
            let spec = specs::service(&answered, &known);
            if let Some(spec) = self.known("service", service, spec) {
                self.answered.insert(spec.annotations.name.clone(), answered);
                self.objects.services.push(spec);
            }
        }
        let taken = self.objects.stacks();
        let mut standalone = STANDALONE.to_owned();
        while taken.contains(standalone.as_str()) {
            standalone.push_str("-1");
        }
        for spec in &self.objects.services {
            let name = &spec.annotations.name;
            if spec.annotations.stack().is_empty()
                && let Some(answered) = self.answered.remove(name)
            {
                self.answered.insert(format!("{standalone}_{name}"), answered);
            }
        }
        self.objects.adopt(&standalone);
    }

    /// The name in the Docker swarm of the service that is called `here` in this cluster.
    pub(crate) fn name_there(&self, here: &str) -> Option<&str> {
        self.answered.get(here)?["Name"].as_str()
    }

    /// The secrets with their ids in the Docker swarm.
    pub fn secrets(&self) -> impl Iterator<Item = (SecretId, &SecretSpec)> {
        self.objects.secrets.iter().filter_map(|spec| {
            let id = self.ids.secrets.get(&spec.annotations.name)?;
            Some((*id, spec))
        })
    }

    /// The stacks in an order in which they can be deployed: each after those whose networks it uses.
    fn deploy_order(&self) -> Vec<&str> {
        let mut left = self.objects.stacks();
        let mut ordered = Vec::new();
        let owner = |network: &NetworkAttachmentConfig| match network.target {
            NetworkTarget::Network(id) => Some(self.objects.networks.get(&id)?.annotations.stack()),
            NetworkTarget::Host | NetworkTarget::None => None,
        };
        while let Some(first) = left.first().copied() {
            let waits = |stack: &&&str| {
                let services = self.objects.services.iter();
                let services = services.filter(|service| service.annotations.stack() == **stack);
                let mut owners = services.flat_map(|it| &it.task.networks).filter_map(owner);
                owners.any(|owner| owner != **stack && left.contains(owner))
            };
            // If all wait, they use each other's networks. No order is right then.
            let next = left.iter().find(|stack| !waits(stack)).copied().unwrap_or(first);
            left.remove(next);
            ordered.push(next);
        }
        ordered
    }

    /// A compose file for each stack, and one for the services that are in none. The order is that of a
    /// deploy.
    #[must_use]
    pub fn files(&self) -> Vec<StackFile> {
        let stacks = self.deploy_order().into_iter();
        let file = |stack: &str| match self.objects.write(stack) {
            Ok(text) => {
                let warnings = self.check(stack, &text);
                StackFile { stack: stack.to_owned(), text, warnings }
            }
            Err(why) => {
                let warnings = vec![format!("the file could not be written: {why}")];
                StackFile { stack: stack.to_owned(), text: String::new(), warnings }
            }
        };
        stacks.map(file).collect()
    }

    /// Reads the file as a deploy does, and returns a warning for each difference from Docker's
    /// answers.
    fn check(&self, stack: &str, text: &str) -> Vec<String> {
        let files = ConfigFiles(&self.objects.configs);
        let source = Source { name: format!("{stack}.yml"), text: text.as_bytes().to_vec() };
        let read = swarm_compose::load(vec![source], Path::new("/"), &files, Dialect::Stack, true);
        let deployed = match read.and_then(|project| project.stack(stack, &files)) {
            Ok(deployed) => deployed,
            Err(why) => return vec![format!("a deploy will fail: {why}")],
        };
        let mut warnings = Vec::new();
        for service in &deployed.services {
            let name = &service.spec.annotations.name;
            let mut warn = |what: String| warnings.push(format!("service {name}: {what}"));
            match service.bind(&self.ids) {
                Ok(spec) => {
                    let answered = self.answered.get(name).unwrap_or(&Value::Null);
                    lost::lost(answered, &specs::service_json(&spec))
                        .into_iter()
                        .for_each(&mut warn);
                    refused(spec).into_iter().for_each(&mut warn);
                }
                Err(missing) => warn(format!("there is no {} {}", missing.kind, missing.name)),
            }
        }
        warnings
    }
}

/// Reasons for which this version would refuse a service.
fn refused(spec: ServiceSpec) -> Vec<String> {
    match validate(spec, &mut IdSource::seeded(0)) {
        Ok(valid) => unsupported::unsupported(&valid).iter().map(ToString::to_string).collect(),
        Err(invalid) => invalid.violations.iter().map(ToString::to_string).collect(),
    }
}

/// The data of configs as the files that a compose file names.
struct ConfigFiles<'a>(&'a [ConfigSpec]);

impl ClientHost for ConfigFiles<'_> {
    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let found = self.0.iter().find(|config| file_name(&config.annotations.name) == name);
        found.map(|config| config.data.clone()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The networks of all tasks, with their settings as they were given.
fn attached_networks(answers: &Answers) -> impl Iterator<Item = listed::Network> {
    let tasks = listed::all::<listed::Task>(&answers.tasks).into_iter();
    tasks.flat_map(|task| task.networks_attachments).map(|it| it.network)
}

/// Ids of the networks that all nodes have, with their names.
fn predefined(answers: &Answers) -> BTreeMap<String, String> {
    let attached = attached_networks(answers).map(|it| (it.id, it.spec.name));
    let networks = listed::all::<listed::Network>(&answers.networks);
    let all = attached.chain(networks.into_iter().map(|it| (it.id, it.name)));
    all.filter(|(_, name)| PREDEFINED.contains(&name.as_str())).collect()
}

/// Replaces the ids of predefined networks by their names, because the ids differ in this cluster.
fn name_predefined(spec: &mut Value, predefined: &BTreeMap<String, String>) {
    for network in rows_mut(spec, "/TaskTemplate/Networks") {
        if let Some(target) = network.get_mut("Target")
            && let Some(name) = predefined.get(text(target))
        {
            *target = json!(name);
        }
    }
}

fn rows_mut<'v>(value: &'v mut Value, path: &str) -> impl Iterator<Item = &'v mut Value> {
    value.pointer_mut(path).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Leaves out what Docker chose by itself. `given` has the settings as its user gave them; `None`
/// if no task has shown them.
fn as_given(network: &mut NetworkSpec, given: Option<&listed::NetworkSpec>) {
    network.driver.options.remove(VXLAN_IDS);
    let is_chosen = given.is_some_and(|given| given.ipam_options.configs.is_empty());
    if let Some(ipam) = &mut network.ipam {
        if is_chosen {
            ipam.configs.clear();
        }
        for config in &mut ipam.configs {
            config.gateway = config.gateway.filter(|it| Some(*it) != first_address(config));
        }
    }
    network.ipam = network.ipam.take().filter(|ipam| *ipam != Default::default());
}

/// The gateway of a network that names none.
fn first_address(config: &IpamConfig) -> Option<std::net::IpAddr> {
    config.subnet.iter().nth(1)
}

#[cfg(test)]
mod tests;
