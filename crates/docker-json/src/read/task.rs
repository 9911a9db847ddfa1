//! The template of a service's tasks.

use swarm_types::NetworkId;
use swarm_types::lookup::{self, Match};
use swarm_types::spec::task::{
    GenericResource, Limits, NetworkAttachmentConfig, NetworkTarget, Placement,
    PlacementPreference, Platform, Reservations, Resources, RestartCondition, RestartPolicy,
    TaskRuntime, TaskSpec,
};

use super::ReadError;
use super::container::container;
use super::service::{invalid, word};
use crate::schema::service::ServiceSpec;
use crate::schema::task_spec as docker;
use crate::view::json::words::{self, NamedNetwork};

/// Networks of the cluster by id and name.
#[derive(Clone, Debug, Default)]
pub struct Networks(pub Vec<(NetworkId, String)>);

impl Networks {
    /// The network of that id, name or unique start of an id.
    fn find(&self, wanted: &str) -> Option<NetworkId> {
        let matches = |(id, name): &&(NetworkId, String)| {
            Match::of(wanted, id.as_str(), name.eq_ignore_ascii_case(wanted))
        };
        lookup::find(&self.0, matches).ok().map(|((id, _), _)| *id)
    }
}

/// Whether the spec names networks of the cluster, so that they must be known to read it.
pub fn named_networks(spec: &ServiceSpec) -> bool {
    let mut all = spec.task_template.networks.iter().chain(&spec.networks);
    all.any(|it| words::named_network(&it.target) == NamedNetwork::Cluster)
}

/// The networks `beside` the template count if it has none.
pub(super) fn task(
    spec: docker::TaskSpec,
    beside: Vec<docker::NetworkAttachmentConfig>,
    known: &Networks,
) -> Result<TaskSpec, ReadError> {
    for (key, other) in
        [("PluginSpec", spec.plugin_spec), ("NetworkAttachmentSpec", spec.network_attachment_spec)]
    {
        if other.is_some_and(|fields| !fields.is_empty()) {
            return Err(ReadError::Unsupported { field: format!("TaskTemplate.{key}"), hint: "" });
        }
    }
    if !matches!(spec.runtime.as_str(), "" | "container") {
        return Err(invalid("TaskTemplate", "Runtime", "container"));
    }
    let (attachments, path) = if spec.networks.is_empty() {
        (beside, "Networks")
    } else {
        (spec.networks, "TaskTemplate.Networks")
    };
    let container = container(spec.container_spec.unwrap_or_default())?;
    Ok(TaskSpec {
        runtime: TaskRuntime::Container(Box::new(container)),
        resources: resources(spec.resources),
        restart: restart(&spec.restart_policy)?,
        placement: placement(spec.placement),
        networks: networks(attachments, path, known)?,
        log_driver: spec.log_driver.map(Into::into),
        force_update: spec.force_update,
        ..TaskSpec::default()
    })
}

/// A task that names only `bridge` is on no network of the cluster, as one that names none.
fn networks(
    attachments: Vec<docker::NetworkAttachmentConfig>,
    path: &str,
    known: &Networks,
) -> Result<Vec<NetworkAttachmentConfig>, ReadError> {
    let mut networks = Vec::new();
    for docker::NetworkAttachmentConfig { target: name, aliases, driver_opts } in attachments {
        let target = match words::named_network(&name) {
            NamedNetwork::Bridge => continue,
            NamedNetwork::Node(target) => target,
            NamedNetwork::Cluster => {
                NetworkTarget::Network(known.find(&name).ok_or_else(|| {
                    let expected = format!("a network of the cluster: network {name} not found");
                    invalid(path, "Target", expected)
                })?)
            }
        };
        networks.push(NetworkAttachmentConfig {
            target,
            aliases,
            addresses: Vec::new(),
            driver_options: driver_opts,
        });
    }
    Ok(networks)
}

fn resources(spec: docker::Resources) -> Resources {
    let docker::Limits { nano_cpus, memory_bytes, pids } = spec.limits;
    Resources {
        limits: Limits { nano_cpus, memory_bytes, pids },
        reservations: Reservations {
            nano_cpus: spec.reservations.nano_cpus,
            memory_bytes: spec.reservations.memory_bytes,
            generic: spec.reservations.generic_resources.into_iter().map(resource).collect(),
        },
        swap_bytes: spec.swap_bytes,
        memory_swappiness: spec.memory_swappiness,
    }
}

fn resource(spec: docker::GenericResource) -> GenericResource {
    if let Some(docker::NamedResource { kind, value }) = spec.named_resource_spec {
        return GenericResource::Named { kind, value };
    }
    let docker::DiscreteResource { kind, value } = spec.discrete_resource_spec.unwrap_or_default();
    GenericResource::Discrete { kind, value }
}

fn restart(spec: &docker::RestartPolicy) -> Result<RestartPolicy, ReadError> {
    let path = "TaskTemplate.RestartPolicy";
    let all = [RestartCondition::None, RestartCondition::OnFailure, RestartCondition::Any];
    let default = RestartPolicy::default();
    Ok(RestartPolicy {
        condition: word(path, "Condition", &spec.condition, &all, words::restart_condition)?,
        delay: spec.delay.map_or(default.delay, |it| it.0),
        max_attempts: spec.max_attempts,
        window: spec.window.0,
        ..default
    })
}

fn placement(spec: docker::Placement) -> Placement {
    let preference = |it: docker::PlacementPreference| PlacementPreference::Spread {
        descriptor: it.spread.spread_descriptor,
    };
    let platform = |it: docker::Platform| Platform { architecture: it.architecture, os: it.os };
    Placement {
        constraints: spec.constraints,
        preferences: spec.preferences.into_iter().map(preference).collect(),
        max_replicas: spec.max_replicas,
        platforms: spec.platforms.into_iter().map(platform).collect(),
    }
}
