//! A task as `GET /tasks/{id}` shows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use swarm_template::VisibleJson;
use swarm_types::object::task::{ContainerStatus, NetworkAttachment};
use swarm_types::spec::network::IpamConfig;
use swarm_types::{Network, Task};

use super::service::{generic, ports, template};
use super::{Fields, each, time};

/// The task with its spec. `networks` are the networks of the cluster.
/// Its version is that of any write, as nobody updates a task.
#[must_use]
pub fn task(task: &Task, networks: &[Network]) -> Value {
    without_spec(task, networks).with("Spec", template(task.spec())).into()
}

/// Tasks as a JSON list. The spec is most of a task and the same for all replicas of a service, so
/// its text is made once.
pub fn tasks<'t>(tasks: impl Iterator<Item = &'t Task>, networks: &[Network]) -> String {
    let mut specs = BTreeMap::new();
    let objects = tasks.map(|task| {
        let spec = specs.entry(Arc::as_ptr(&task.template));
        let spec = spec.or_insert_with(|| VisibleJson(&template(task.spec())).to_string());
        let others = VisibleJson(&without_spec(task, networks).into()).to_string();
        format!("{{\"Spec\":{spec},{}", others.trim_start_matches('{'))
    });
    let objects: Vec<String> = objects.collect();
    format!("[{}]", objects.join(","))
}

fn without_spec(task: &Task, networks: &[Network]) -> Fields {
    let container = task.status.container.as_ref().map(|it| container(task, it));
    let status = Fields::default()
        .with("Timestamp", time(task.status.at))
        .with("State", task.status.state.as_str())
        .with_some("Message", task.status.message.as_str())
        .with_some("Err", task.status.err.as_str())
        .with_some("ContainerStatus", container)
        .with("PortStatus", Fields::default().with_some("Ports", ports(&task.status.ports)));
    let iteration = task.job_iteration.map(|it| Value::from(Fields::default().with("Index", it)));
    // Docker counts the slots of a job from 0, and `docker service create` waits for slot 0.
    let slot = match task.job_iteration {
        Some(_) => task.slot.saturating_sub(1),
        None => task.slot,
    };
    Fields::default()
        .with("ID", task.id.as_str())
        .with("Version", Fields::default().with("Index", task.meta.version))
        .with("CreatedAt", time(task.meta.created_at))
        .with("UpdatedAt", time(task.meta.updated_at))
        .with("Labels", json!({}))
        .with_some("ServiceID", task.service().map(|id| id.to_string()))
        .with_some("Slot", slot)
        .with_some("NodeID", task.node.map(|id| id.to_string()))
        .with("Status", status)
        .with("DesiredState", task.desired.as_str())
        .with_some("NetworksAttachments", each(&task.networks, |it| attached(it, networks)))
        .with_some("GenericResources", generic(&task.generic))
        .with_some("JobIteration", iteration)
        .with("Volumes", Value::Null)
        .without(&["Name"])
}

fn container(task: &Task, status: &ContainerStatus) -> Value {
    Fields::default()
        .with("ContainerID", task.id.to_hex())
        .with("PID", status.pid)
        .with("ExitCode", status.exit_code.unwrap_or_default())
        .into()
}

/// Clients read name and labels of the network here. One that `networks` lacks is only an id.
fn attached(attachment: &NetworkAttachment, networks: &[Network]) -> Fields {
    let addresses: Vec<String> = attachment.addresses.iter().map(ToString::to_string).collect();
    let known = networks.iter().find(|it| it.id == attachment.network);
    let id = Fields::default().with("ID", attachment.network.as_str());
    Fields::default().with("Network", known.map_or(id, network)).with("Addresses", addresses)
}

fn network(network: &Network) -> Fields {
    let spec = &network.spec;
    let driver = |options: Value| {
        Fields::default().with("Name", spec.driver.name.as_str()).with_some("Options", options)
    };
    let requested_subnets = spec.ipam.as_ref().map(|ipam| Value::from(subnets(&ipam.configs)));
    let rendered_spec = Fields::default()
        .with("Name", spec.annotations.name.as_str())
        .with("Labels", json!(spec.annotations.labels))
        .with("DriverConfiguration", driver(json!(spec.driver.options)))
        .with_some("IPAMOptions", requested_subnets)
        .with_some("IPv6Enabled", spec.ipv6)
        .with_some("Internal", spec.internal)
        .with_some("Attachable", spec.attachable)
        .with_some("Ingress", spec.ingress)
        .with("Scope", "swarm");
    Fields::default()
        .with("ID", network.id.as_str())
        .with_meta(&network.meta)
        .with("Spec", rendered_spec)
        .with("DriverState", driver(json!(network.driver_options)))
        .with("IPAMOptions", subnets(&network.ipam))
}

fn subnets(configs: &[IpamConfig]) -> Fields {
    let configs = each(configs, |it| {
        let gateway = it.gateway.map(|it| it.to_string());
        Fields::default().with("Subnet", it.subnet.to_string()).with_some("Gateway", gateway)
    });
    Fields::default()
        .with("Driver", Fields::default().with("Name", "default"))
        .with_some("Configs", configs)
}
