//! The template of a service's tasks.

use swarm_types::NetworkId;
use swarm_types::lookup::{self, Match};
use swarm_types::spec::task::{
    GenericResource, Limits, NetworkAttachmentConfig, NetworkTarget, Placement,
    PlacementPreference, Platform, Reservations, Resources, RestartCondition, RestartPolicy,
    TaskRuntime, TaskSpec,
};

use super::container::container;
use super::{Object, ReadError, driver};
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
pub fn named_networks(spec: &Object<'_>) -> Result<bool, ReadError> {
    let targets = attachments(spec)?;
    let targets: Vec<String> =
        targets.iter().map(|it| it.text("Target")).collect::<Result<_, _>>()?;
    Ok(targets.iter().any(|target| matches!(words::named_network(target), NamedNetwork::Cluster)))
}

/// Clients before API 1.44 put the networks beside the template.
fn attachments<'a>(spec: &Object<'a>) -> Result<Vec<Object<'a>>, ReadError> {
    let own = spec.object("TaskTemplate")?.objects("Networks")?;
    if own.is_empty() { spec.objects("Networks") } else { Ok(own) }
}

/// The `TaskTemplate` of a `ServiceSpec`.
pub(super) fn task(service: &Object<'_>, known: &Networks) -> Result<TaskSpec, ReadError> {
    let spec = service.object("TaskTemplate")?;
    spec.refuse("PluginSpec", "")?;
    spec.refuse("NetworkAttachmentSpec", "")?;
    let runtime = spec.text("Runtime")?;
    if !matches!(runtime.as_str(), "" | "container") {
        return Err(spec.invalid("Runtime", "container"));
    }
    Ok(TaskSpec {
        runtime: TaskRuntime::Container(Box::new(container(&spec.object("ContainerSpec")?)?)),
        resources: resources(&spec.object("Resources")?)?,
        restart: spec
            .some_object("RestartPolicy")?
            .as_ref()
            .map(restart)
            .transpose()?
            .unwrap_or_default(),
        placement: placement(&spec.object("Placement")?)?,
        networks: networks(service, known)?,
        log_driver: driver(&spec, "LogDriver")?,
        force_update: spec.integer("ForceUpdate")?,
        ..TaskSpec::default()
    })
}

/// A task that names only `bridge` is on no network of the cluster, as one that names none.
fn networks(
    service: &Object<'_>,
    known: &Networks,
) -> Result<Vec<NetworkAttachmentConfig>, ReadError> {
    let mut networks = Vec::new();
    for attachment in attachments(service)? {
        let name = attachment.text("Target")?;
        let target = match words::named_network(&name) {
            NamedNetwork::Bridge => continue,
            NamedNetwork::Node(target) => target,
            NamedNetwork::Cluster => {
                NetworkTarget::Network(known.find(&name).ok_or_else(|| {
                    let expected = format!("a network of the cluster: network {name} not found");
                    attachment.invalid("Target", expected)
                })?)
            }
        };
        networks.push(NetworkAttachmentConfig {
            target,
            aliases: attachment.texts("Aliases")?,
            addresses: Vec::new(),
            driver_options: attachment.map("DriverOpts")?,
        });
    }
    Ok(networks)
}

fn resources(spec: &Object<'_>) -> Result<Resources, ReadError> {
    let (limits, reservations) = (spec.object("Limits")?, spec.object("Reservations")?);
    let generic = reservations.objects("GenericResources")?;
    Ok(Resources {
        limits: Limits {
            nano_cpus: limits.integer("NanoCPUs")?,
            memory_bytes: limits.integer("MemoryBytes")?,
            pids: limits.integer("Pids")?,
        },
        reservations: Reservations {
            nano_cpus: reservations.integer("NanoCPUs")?,
            memory_bytes: reservations.integer("MemoryBytes")?,
            generic: generic.iter().map(resource).collect::<Result<_, _>>()?,
        },
        swap_bytes: spec.some_integer("SwapBytes")?,
        memory_swappiness: spec.some_integer("MemorySwappiness")?,
    })
}

fn resource(spec: &Object<'_>) -> Result<GenericResource, ReadError> {
    if let Some(it) = spec.some_object("NamedResourceSpec")? {
        return Ok(GenericResource::Named { kind: it.text("Kind")?, value: it.text("Value")? });
    }
    let it = spec.object("DiscreteResourceSpec")?;
    Ok(GenericResource::Discrete { kind: it.text("Kind")?, value: it.integer("Value")? })
}

fn restart(spec: &Object<'_>) -> Result<RestartPolicy, ReadError> {
    let all = [RestartCondition::None, RestartCondition::OnFailure, RestartCondition::Any];
    let default = RestartPolicy::default();
    Ok(RestartPolicy {
        condition: spec
            .word("Condition", &all, words::restart_condition)?
            .unwrap_or(default.condition),
        delay: spec.some_duration("Delay")?.unwrap_or(default.delay),
        max_attempts: spec.integer("MaxAttempts")?,
        window: spec.duration("Window")?,
        ..default
    })
}

fn placement(spec: &Object<'_>) -> Result<Placement, ReadError> {
    let preference = |it: &Object<'_>| {
        let descriptor = it.object("Spread")?.text("SpreadDescriptor")?;
        Ok(PlacementPreference::Spread { descriptor })
    };
    let platform = |it: &Object<'_>| {
        Ok(Platform { architecture: it.text("Architecture")?, os: it.text("OS")? })
    };
    let preferences = spec.objects("Preferences")?;
    let platforms = spec.objects("Platforms")?;
    Ok(Placement {
        constraints: spec.texts("Constraints")?,
        preferences: preferences.iter().map(preference).collect::<Result<_, ReadError>>()?,
        max_replicas: spec.integer("MaxReplicas")?,
        platforms: platforms.iter().map(platform).collect::<Result<_, ReadError>>()?,
    })
}
