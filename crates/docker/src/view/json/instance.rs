//! The container of a task, as `/containers` shows it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde_json::{Map, Value, json};
use swarm_client::{Image, LocalTask, LocalVolume};
use swarm_proto::v1::container_health;
use swarm_proto::v1::local_container::Phase;
use swarm_types::image::ImageRef;
use swarm_types::spec::mount::{Mount, MountKind, Propagation};
use swarm_types::spec::service::{PortConfig, PublishMode};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::text::human_duration;
use swarm_types::{NetworkId, Task, TaskState, Timestamp};

use super::inspected::program;
use super::{image_id, words};
use crate::view::short_name;

/// Names of the cluster's networks.
pub(crate) type NetworkNames = BTreeMap<NetworkId, String>;

/// `GET /containers/json`
pub(crate) fn container_summary(
    local: &LocalTask,
    networks: &NetworkNames,
    images: &[Image],
    image_config: &Value,
) -> Value {
    let task = &local.task;
    let spec = task.spec().container();
    let command = spec.map(|it| command_line(&program(it, image_config)));
    let ports = host_ports(task).map(|port| {
        json!({
            "IP": port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), "PrivatePort": port.target, "PublicPort": port.published,
            "Type": port.protocol.as_str()
        })
    });
    json!({
        "Id": task.id.to_hex(),
        "Names": [format!("/{}", task.name())],
        "Image": image(task),
        "ImageID": image_id(spec.map_or("", |it| &it.image), images),
        "Command": command.unwrap_or_default(),
        "Created": task.meta.created_at.0 / 1_000_000_000,
        "Ports": ports.collect::<Vec<_>>(),
        "Labels": container_labels(task),
        "State": container_state(local),
        "Status": status(local, Timestamp::now()),
        "HostConfig": { "NetworkMode": first_network(local).unwrap_or_else(|| network_mode(task)) },
        "NetworkSettings": { "Networks": attached(local, networks) },
        "Mounts": mounts(task, &[]),
    })
}

/// A command in one line, as Docker shows it. It is not for a shell: quotes in a word stay as they are.
fn command_line(words: &[String]) -> String {
    let quoted =
        |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

/// The image's short name; a digest stands for itself when there is no tag.
fn image(task: &Task) -> String {
    task.spec().container().map(|it| short_name(&it.image)).unwrap_or_default()
}

/// Whether an image is the one that is meant, by a name without a tag too.
pub(crate) fn is_image(image: &str, wanted: &str) -> bool {
    let bare = image.split('@').next().unwrap_or_default();
    let full = |name: &str| name.parse::<ImageRef>().map(|it| it.to_string()).ok();
    let known = full(bare);
    known.is_some() && known == full(wanted)
}

/// The user's labels, and those that tell whose container it is.
pub(crate) fn container_labels(task: &Task) -> BTreeMap<String, String> {
    let mut labels = task.spec().container().map(|it| it.labels.clone()).unwrap_or_default();
    if task.service().is_none() {
        return labels;
    }
    let service = task.service().map(|id| id.to_string()).unwrap_or_default();
    let node = task.node.map(|id| id.to_string()).unwrap_or_default();
    for (key, value) in [
        ("com.docker.swarm.node.id", node),
        ("com.docker.swarm.service.id", service),
        ("com.docker.swarm.service.name", task.template.service_annotations.name.clone()),
        ("com.docker.swarm.task", String::new()),
        ("com.docker.swarm.task.id", task.id.to_string()),
        ("com.docker.swarm.task.name", task.name()),
    ] {
        labels.insert(key.to_owned(), value);
    }
    labels
}

/// Docker's word for how far the container came.
pub(crate) fn container_state(local: &LocalTask) -> &'static str {
    if let Some(container) = &local.container {
        return match container.phase() {
            Phase::Created | Phase::Unspecified => "created",
            Phase::Running => "running",
            Phase::Paused => "paused",
            Phase::Restarting => "restarting",
            Phase::Exited => "exited",
            Phase::Removing => "removing",
        };
    }
    let task = &local.task;
    match task.status.state {
        TaskState::Running => "running",
        // A task is Starting until the first successful health check of its container. Only the node of the
        // container knows its process before that.
        TaskState::Starting if task.status.container.as_ref().is_some_and(|it| it.pid > 0) => {
            "running"
        }
        state if state.is_terminal() => "exited",
        _ => "created",
    }
}

pub(super) fn exit_code(task: &Task) -> i32 {
    task.status.container.as_ref().and_then(|it| it.exit_code).unwrap_or_default()
}

/// Docker's word for the health of a container; `None` when nothing checks it. Of containers on other nodes
/// only the check of the service is known, and not that of the image.
pub(crate) fn health(local: &LocalTask) -> Option<&'static str> {
    use container_health::State;
    let task = &local.task;
    if let Some(health) = &local.health {
        return Some(match health.state() {
            State::Healthy => "healthy",
            State::Unhealthy => "unhealthy",
            State::Starting | State::Unspecified => "starting",
        });
    }
    if local.container.is_some() {
        return None;
    }
    let check = task.spec().container()?.healthcheck.as_ref()?;
    let is_checked = check.test.first().is_some_and(|kind| kind != "NONE");
    is_checked.then_some(match task.status.state {
        TaskState::Running if !task.status.unready => "healthy",
        TaskState::Running => "unhealthy",
        state if state.is_terminal() => return None,
        _ => "starting",
    })
}

fn status(local: &LocalTask, now: Timestamp) -> String {
    let task = &local.task;
    let since = human_duration(now.since(task.status.at));
    match (container_state(local), health(local)) {
        ("paused", _) => format!("Up {since} (Paused)"),
        ("restarting", _) => format!("Restarting ({}) {since} ago", exit_code(task)),
        ("removing", _) => "Removal In Progress".to_owned(),
        ("running", Some("starting")) => format!("Up {since} (health: starting)"),
        ("running", Some(health)) => format!("Up {since} ({health})"),
        ("running", None) => format!("Up {since}"),
        ("exited", _) => format!("Exited ({}) {} ago", exit_code(task), since),
        _ => "Created".to_owned(),
    }
}

fn host_ports(task: &Task) -> impl Iterator<Item = &PortConfig> {
    task.status.ports.iter().filter(|port| port.mode == PublishMode::Host)
}

/// The published ports of the host by port of the container, which may have several.
pub(super) fn ports(task: &Task) -> Value {
    let mut all = BTreeMap::<String, Vec<Value>>::new();
    for port in host_ports(task) {
        let key = format!("{}/{}", port.target, port.protocol.as_str());
        let published = port.published.to_string();
        let address = port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        all.entry(key).or_default().push(json!({ "HostIp": address, "HostPort": published }));
    }
    json!(all)
}

pub(super) fn network_mode(task: &Task) -> String {
    let first = task.spec().networks.first();
    first.map_or_else(|| "default".to_owned(), |it| words::network(it.target))
}

/// The name of the first network that a container outside of services asks for.
fn first_network(local: &LocalTask) -> Option<String> {
    let request = local.container.as_ref()?.request.as_ref()?;
    Some(request.networks.first()?.network.clone())
}

/// The networks of a container by name; by id where the name is not known, as on a worker.
pub(crate) fn attached(local: &LocalTask, names: &NetworkNames) -> Value {
    let task = &local.task;
    let mut networks = Map::new();
    // A stopped container has no addresses, so take its networks from the request that created it.
    let request = local.container.as_ref().and_then(|container| container.request.as_ref());
    for asked in request.into_iter().flat_map(|request| &request.networks) {
        let id = names.iter().find(|(_, name)| **name == asked.network).map(|(id, _)| id.as_str());
        let settings = json!({
            "NetworkID": id.unwrap_or_default(), "Aliases": asked.aliases, "Gateway": "",
            "IPAddress": "", "IPPrefixLen": 0
        });
        networks.insert(asked.network.clone(), settings);
    }
    // Clients in containers reach published ports there.
    let gateway = local.container.as_ref().map_or("", |container| &container.gateway);
    for attachment in &task.networks {
        let address = attachment.addresses.first();
        let name = names.get(&attachment.network).cloned();
        let settings = json!({
            "NetworkID": attachment.network.as_str(),
            "Aliases": attachment.aliases,
            "Gateway": gateway,
            "IPAddress": address.map(|it| it.ip().to_string()).unwrap_or_default(),
            "IPPrefixLen": address.map_or(0, |it| it.prefix()),
        });
        networks.insert(name.unwrap_or_else(|| attachment.network.to_string()), settings);
    }
    if networks.is_empty() || networks.contains_key("bridge") {
        let name = match task.spec().networks.first().map(|it| it.target) {
            Some(target @ (NetworkTarget::Host | NetworkTarget::None)) => words::network(target),
            _ => "bridge".to_owned(),
        };
        let address = local.container.as_ref().map_or("", |container| &container.address);
        networks.insert(
            name.clone(),
            json!({ "NetworkID": name, "Gateway": gateway, "IPAddress": address }),
        );
    }
    Value::Object(networks)
}

pub(super) fn mounts(task: &Task, volumes: &[LocalVolume]) -> Vec<Value> {
    let one = |mount: &Mount| {
        let propagation = mount.bind.as_ref().map_or(Propagation::default(), |it| it.propagation);
        let volume =
            volumes.iter().find(|it| mount.kind == MountKind::Volume && it.name == mount.source);
        let source = volume.map_or(&mount.source, |volume| &volume.mountpoint);
        let name = if mount.kind == MountKind::Volume { mount.source.as_str() } else { "" };
        json!({
            "Type": words::mount_kind(mount.kind),
            "Name": name,
            "Driver": volume.map_or("", |volume| &volume.driver),
            "Source": source,
            "Destination": mount.target,
            "Mode": "",
            "RW": !mount.read_only,
            "Propagation": words::propagation(propagation),
        })
    };
    task.spec().container().map_or_else(Vec::new, |it| it.mounts.iter().map(one).collect())
}
