//! The rules of `docker compose up`, where they differ from those of `docker stack deploy`.
//!
//! [`stack`] rewrites the merged files so that their conversion to specs means what Compose means.

mod addresses;
mod bridges;
mod identity;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use swarm_types::health::RESTART_LABEL;
use swarm_types::spec::macvlan::{PARENT, PARENTS_LABEL};
use swarm_types::spec::task::{RestartCondition, RestartPolicy};

use crate::ClientHost;
use crate::convert::{self, DEFAULT_NETWORK, Object, Stack, host};
use crate::error::Path;
use crate::fields::Read;
use crate::model::{Config, FileObject, Service};
use crate::sharing::names_other;

/// The program whose rules apply to a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// `docker stack deploy`
    Stack,
    /// `docker compose up`
    Compose,
}

/// The specs of merged files under Compose's rules.
pub(crate) fn stack(
    mut config: Config,
    disabled: &BTreeSet<String>,
    name: &str,
    host: &dyn ClientHost,
) -> Read<Stack> {
    for (key, service) in &mut config.services {
        if matches!(service.network_mode.as_str(), "host" | "none") {
            if !service.networks.is_empty() {
                let path = Path::of(&["services", key, "network_mode"]);
                return Err(path.fault("must not be set together with networks"));
            }
            // The container listens on its node itself, or nowhere.
            service.ports.clear();
        }
        service.expose.clear();
    }
    bridges::use_default_bridge(&mut config);
    order_starts(&mut config);
    identity::label_containers(&mut config, name)?;
    add_aliases(&mut config);
    let warnings = bridges::translate(&mut config)?;
    drop_unused_files(&mut config, host);
    let mut stack = convert::stack(&config, disabled, name, host)?;
    addresses::check(&config)?;
    stack.warnings.extend(warnings.lines());
    identity::allow_names(&mut stack);
    label_parents(&mut stack);
    for (converted, service) in stack.services.iter_mut().zip(config.services.values()) {
        let spec = &mut converted.spec;
        if !service.labels.contains_key(RESTART_LABEL)
            && !spec.annotations.labels.contains_key(RESTART_LABEL)
        {
            spec.annotations.labels.insert(RESTART_LABEL.to_owned(), false.to_string());
            swarm_types::labels::derive(spec);
        }
        if is_never_restarted(service) {
            converted.spec.task.restart = RestartPolicy {
                condition: RestartCondition::None,
                replace_lost: true,
                ..RestartPolicy::default()
            };
        }
    }
    Ok(stack)
}

/// Lists the parents of each service's macvlan networks in a label. The file names interfaces of one host, so
/// the managers keep the service there.
fn label_parents(stack: &mut Stack) {
    let parent = |name: &str| {
        stack.networks.iter().find_map(|network| match network {
            Object::Own(it) if it.is_macvlan() && it.annotations.name == name => {
                it.driver.options.get(PARENT).map(String::as_str)
            }
            _ => None,
        })
    };
    for service in &mut stack.services {
        let parents = Vec::from_iter(service.networks.iter().filter_map(|it| parent(&it.network)));
        if !parents.is_empty() {
            service.spec.annotations.labels.insert(PARENTS_LABEL.to_owned(), parents.join(","));
            swarm_types::labels::derive(&mut service.spec);
        }
    }
}

/// Compose reads a secret or config only for a service that it starts.
fn drop_unused_files(config: &mut Config, host: &dyn ClientHost) {
    let has_data = |it: &FileObject| {
        (it.file.is_empty() || host.read(it.file.as_ref()).is_ok())
            && (it.environment.is_empty() || host.variable(&it.environment).is_some())
    };
    let services = config.services.values();
    let secrets = services.clone().flat_map(|it| &it.secrets);
    let secrets: BTreeSet<_> = secrets.map(|it| &it.source).collect();
    let configs: BTreeSet<_> = services.flat_map(|it| &it.configs).map(|it| &it.source).collect();
    config.secrets.retain(|key, it| secrets.contains(key) || has_data(it));
    config.configs.retain(|key, it| configs.contains(key) || has_data(it));
}

fn is_never_restarted(service: &Service) -> bool {
    service.deploy.restart_policy.is_none() && matches!(service.restart.as_str(), "" | "no")
}

/// A service starts after those that it depends on or links to, also without a condition.
fn order_starts(config: &mut Config) {
    let services = config.services.iter();
    let absent: BTreeSet<String> = services
        .filter(|(_, service)| service.deploy.replicas == Some(0))
        .map(|(key, _)| key.clone())
        .collect();
    for service in config.services.values_mut() {
        for link in &service.links {
            let target = link.split(':').next().unwrap_or_default();
            service.depends_on.entry(target.to_owned()).or_default();
        }
        for (target, dependency) in &mut service.depends_on {
            if dependency.condition.is_empty() && !absent.contains(target) {
                "service_started".clone_into(&mut dependency.condition);
            }
        }
    }
}

/// The name of a container and the names in links become aliases on the service's networks.
fn add_aliases(config: &mut Config) {
    let mut aliases = BTreeMap::<String, BTreeSet<String>>::new();
    for (key, service) in &mut config.services {
        let name = take(&mut service.container_name);
        aliases.entry(key.clone()).or_default().extend((!name.is_empty()).then_some(name));
        for link in take(&mut service.links) {
            if let Some((target, alias)) = link.split_once(':') {
                aliases.entry(target.to_owned()).or_default().insert(alias.to_owned());
            }
        }
    }
    for (key, service) in &mut config.services {
        let aliases = aliases.remove(key).unwrap_or_default();
        if aliases.is_empty()
            || host::network(service).is_some()
            || names_other(&service.network_mode)
        {
            continue;
        }
        if service.networks.is_empty() {
            service.networks.insert(DEFAULT_NETWORK.to_owned(), None);
        }
        for network in service.networks.values_mut() {
            network.get_or_insert_default().aliases.extend(aliases.iter().cloned());
        }
    }
}

#[cfg(test)]
mod as_written;
#[cfg(test)]
mod tests;
