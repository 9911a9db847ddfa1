//! A task as `GET /tasks/{id}` shows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use swarm_template::VisibleJson;
use swarm_types::object::task::NetworkAttachment;
use swarm_types::spec::network::IpamConfig;
use swarm_types::{Network, Task};

use super::service::{generic, ports, template};
use crate::schema::{Driver, ObjectVersion, encode, task as docker};

/// The task with its spec. `networks` are the networks of the cluster.
/// Its version is that of any write, as clients never update a task.
#[must_use]
pub fn task(task: &Task, networks: &[Network]) -> Value {
    encode(&docker::Task { spec: Some(template(task.spec())), ..without_spec(task, networks) })
}

/// Tasks as a JSON list. The spec is most of a task and the same for all replicas of a service, so
/// its text is made once.
pub fn tasks<'t>(tasks: impl Iterator<Item = &'t Task>, networks: &[Network]) -> String {
    let mut specs = BTreeMap::new();
    let objects = tasks.map(|task| {
        let spec = specs.entry(Arc::as_ptr(&task.template));
        let spec = spec.or_insert_with(|| VisibleJson(&encode(&template(task.spec()))).to_string());
        let others = VisibleJson(&encode(&without_spec(task, networks))).to_string();
        format!("{{\"Spec\":{spec},{}", others.trim_start_matches('{'))
    });
    let objects: Vec<String> = objects.collect();
    format!("[{}]", objects.join(","))
}

fn without_spec(task: &Task, networks: &[Network]) -> docker::Task {
    let status = docker::TaskStatus {
        timestamp: task.status.at.into(),
        state: task.status.state.as_str().to_owned(),
        message: task.status.message.clone(),
        err: task.status.docker_error(),
        container_status: task.status.container.as_ref().map(|it| docker::ContainerStatus {
            container_id: task.id.to_hex(),
            pid: it.pid,
            exit_code: it.exit_code.unwrap_or_default(),
        }),
        port_status: docker::PortStatus { ports: ports(&task.status.ports) },
    };
    // Docker counts the slots of a job from 0, and `docker service create` waits for slot 0.
    let slot = match task.job_iteration {
        Some(_) => task.slot.saturating_sub(1),
        None => task.slot,
    };
    docker::Task {
        id: task.id.to_string(),
        version: ObjectVersion { index: task.meta.version },
        created_at: task.meta.wall_created_at().into(),
        updated_at: task.meta.wall_updated_at().into(),
        service_id: task.service().map(|id| id.to_string()).unwrap_or_default(),
        slot,
        node_id: task.node.map(|id| id.to_string()).unwrap_or_default(),
        status,
        desired_state: task.desired.as_str().to_owned(),
        networks_attachments: task.networks.iter().map(|it| attached(it, networks)).collect(),
        generic_resources: generic(&task.generic),
        job_iteration: task.job_iteration.map(|index| ObjectVersion { index }),
        ..docker::Task::default()
    }
}

/// Clients read name and labels of the network here. One that `networks` lacks is only an id.
fn attached(attachment: &NetworkAttachment, networks: &[Network]) -> docker::NetworkAttachment {
    let known = networks.iter().find(|it| it.id == attachment.network);
    let only_id =
        || docker::Network { id: attachment.network.to_string(), ..docker::Network::default() };
    docker::NetworkAttachment {
        network: known.map_or_else(only_id, network),
        addresses: attachment.addresses.iter().map(ToString::to_string).collect(),
    }
}

fn network(network: &Network) -> docker::Network {
    let spec = &network.spec;
    docker::Network {
        id: network.id.to_string(),
        version: ObjectVersion { index: network.meta.spec_version },
        created_at: network.meta.wall_created_at().into(),
        updated_at: network.meta.wall_updated_at().into(),
        spec: Some(docker::NetworkSpec {
            name: spec.annotations.name.clone(),
            labels: spec.annotations.labels.clone(),
            driver_configuration: Driver::from(&spec.driver),
            ipv6_enabled: spec.ipv6,
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            ipam_options: spec.ipam.as_ref().map(|ipam| subnets(&ipam.configs)),
            scope: "swarm".to_owned(),
        }),
        driver_state: Driver {
            name: spec.driver.name.clone(),
            options: network.driver_options.clone(),
        },
        ipam_options: Some(subnets(&network.ipam)),
    }
}

fn subnets(configs: &[IpamConfig]) -> docker::IpamOptions {
    let configs = configs.iter().map(|it| docker::IpamConfig {
        subnet: it.subnet.to_string(),
        gateway: it.gateway.map(|it| it.to_string()).unwrap_or_default(),
    });
    let driver = Driver { name: "default".to_owned(), ..Driver::default() };
    docker::IpamOptions { driver, configs: configs.collect() }
}
