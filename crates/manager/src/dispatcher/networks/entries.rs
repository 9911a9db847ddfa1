//! The entries of a network as nodes receive them: endpoints and services. Pure.

use std::net::IpAddr;

use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_template::Placeholders;
use swarm_types::route::Scheme;
use swarm_types::spec::service::{PortConfig, PublishMode};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{NetworkId, Node, ObjectId, Service, ServiceId, Task, TaskState};

use super::health::ServiceHealth;
use crate::dispatcher::proxy;

/// The container or node with an address, as other nodes need it; `None` if the address is unused.
pub(super) fn endpoint(
    view: &Snapshot,
    health: &ServiceHealth,
    network: NetworkId,
    address: IpAddr,
) -> Option<v1::NetworkEndpoint> {
    let endpoint = match view.address_holder(network, address)? {
        ObjectId::Task(task) => task_endpoint(view, health, view.task(&task)?, network, address)?,
        ObjectId::Node(node) => v1::NetworkEndpoint {
            address: address.to_string(),
            node_addr: data_path_addr(view.node(&node)?),
            other_node_addrs: other_addrs(view.node(&node)?),
            ..v1::NetworkEndpoint::default()
        },
        _ => return None,
    };
    // A node has no address before its first session.
    (!endpoint.node_addr.is_empty()).then_some(endpoint)
}

/// A node's published ports answer at these addresses too, so forks must not reach them.
fn other_addrs(node: &Node) -> Vec<String> {
    let known =
        [node.status.addr.parse().ok(), node.spec.public_addr, node.description.outbound_addr];
    let data_path = data_path_addr(node);
    known.iter().flatten().map(IpAddr::to_string).filter(|it| *it != data_path).collect()
}

/// The host name of the task's container. Programs announce it to other members of their cluster.
fn host_name(task: &Task, node: &Node) -> Option<String> {
    let wanted = &task.spec().container()?.hostname;
    if wanted.is_empty() {
        return Some(task.default_hostname());
    }
    let description = &node.description;
    let placeholders = Placeholders {
        node_hostname: description.hostname.clone(),
        node_os: description.platform.os.clone(),
        node_architecture: description.platform.architecture.clone(),
        ..Placeholders::of(task)
    };
    placeholders.fill(wanted).ok()
}

fn task_endpoint(
    view: &Snapshot,
    health: &ServiceHealth,
    task: &Task,
    network: NetworkId,
    address: IpAddr,
) -> Option<v1::NetworkEndpoint> {
    let node = view.node(&task.node?)?;
    // Once the endpoint is removed, other nodes reset their connections to the task.
    if !task.may_run() || !node.may_run_tasks() {
        return None;
    }
    let is_behind_proxy = view.proxy_network().is_some_and(|it| it.id == network);
    let ports = if view.ingress().is_some_and(|it| it.id == network) {
        mesh_ports(view, task)
    } else if is_behind_proxy {
        Vec::from_iter(proxy::port(task))
    } else {
        Vec::new()
    };
    let state = task.status.state;
    let is_led_to = may_get_traffic(health, task, node, is_behind_proxy);
    let not_ready = task.fails_readiness();
    let runs = is_led_to && state == TaskState::Running && !not_ready;
    // An unhealthy task serves only if it is the last one of its service.
    let serving = runs && (!task.status.unhealthy || health.is_last(task));
    let own = task.networks.iter().filter(|it| it.network == network);
    let ipv6 = own.flat_map(|it| &it.addresses).find(|it| it.is_ipv6());
    Some(v1::NetworkEndpoint {
        address: address.to_string(),
        ipv6_address: ipv6.map(|it| it.ip().to_string()).unwrap_or_default(),
        node_addr: data_path_addr(node),
        other_node_addrs: Vec::new(),
        task: field::put_id(task.id),
        service: task.service().map(field::put_id).unwrap_or_default(),
        names: task_names(task, node, network),
        serving,
        running: is_led_to && matches!(state, TaskState::Starting | TaskState::Running),
        awaits_health: awaits_health(task) && !not_ready,
        not_ready,
        stack: task.template.service_annotations.stack().to_owned(),
        ports,
        speaks_tls: is_behind_proxy && task.template.scheme() == Scheme::Https,
    })
}

/// The names that resolve to a task on a network.
fn task_names(task: &Task, node: &Node, network: NetworkId) -> Vec<String> {
    let mut names = vec![task.name()];
    names.extend(host_name(task, node));
    // The aliases of a service's task belong to the entry of the service.
    if task.service().is_none() {
        let attachments = task.networks.iter().filter(|it| it.network == network);
        names.extend(attachments.flat_map(|it| it.aliases.iter().cloned()));
    }
    names
}

/// Whether new connections may go to the task, as far as its end is concerned.
fn may_get_traffic(
    health: &ServiceHealth,
    task: &Task,
    node: &Node,
    is_behind_proxy: bool,
) -> bool {
    // Its node has begun to stop it, or the host shuts down.
    if task.status.stopping || node.status.host_stops {
        return false;
    }
    if task.wanted() {
        return true;
    }
    // The proxy holds requests for the next task, so it stops routing to a stopping task even if that is the
    // last one.
    if is_behind_proxy {
        return false;
    }
    // The last task of a service serves to its end.
    task.desired == TaskState::Shutdown && health.is_last(task)
}

/// Whether the task has yet to pass its health check or its port probe.
fn awaits_health(task: &Task) -> bool {
    if task.template.keeps_unhealthy() && !task.status.is_healthy() {
        return true;
    }
    task.has_port_probe() && task.status.state < TaskState::Running
}

/// The published ports of its service that lead to a task.
fn mesh_ports(view: &Snapshot, task: &Task) -> Vec<v1::PortConfig> {
    let Some(id) = task.service() else { return Vec::new() };
    let own = &task.template.endpoint.ports;
    let ports = match view.service(&id) {
        Some(service) => known_ports(own, &service.endpoint.ports),
        None => own.iter().filter(|port| is_handed_over(view, id, port)).cloned().collect(),
    };
    ports.iter().map(Into::into).collect()
}

/// Whether the successor of a removed service publishes the port in the mesh.
fn is_handed_over(view: &Snapshot, removed: ServiceId, port: &PortConfig) -> bool {
    let holder = view.port_holder(port.protocol, port.published).and_then(|id| view.service(&id));
    port.mode == PublishMode::Ingress
        && holder.is_some_and(|holder| {
            let mut ports = holder.spec.endpoint.ports.iter();
            holder.predecessors.contains(&removed)
                && ports.any(|it| it.mode == port.mode && it.published == port.published)
        })
}

/// The ports with which a task was created, as far as the service still publishes them. So an older
/// task keeps its target port during an update, and gets no connections for a port that it does not
/// know.
pub(super) fn known_ports(own: &[PortConfig], published: &[PortConfig]) -> Vec<PortConfig> {
    let own = own.iter().filter(|own| own.mode == PublishMode::Ingress);
    // Several ports can have the same target. Each port that the managers chose needs a distinct number.
    let mut taken: Vec<_> = own.clone().map(|own| (own.protocol, own.published)).collect();
    let known = own.filter_map(|own| {
        let mut ports = published.iter().filter(|port| port.protocol == own.protocol);
        let port = ports.find(|port| match own.published {
            0 => port.target == own.target && !taken.contains(&(port.protocol, port.published)),
            number => port.published == number,
        })?;
        taken.push((port.protocol, port.published));
        Some(PortConfig { published: port.published, ..own.clone() })
    });
    known.collect()
}

/// The address to which other nodes send VXLAN packets.
pub(super) fn data_path_addr(node: &Node) -> String {
    let own = node.description.data_path_addr.map(|addr| addr.to_string());
    own.unwrap_or_else(|| node.status.addr.clone())
}

/// The service's entry on a network; `None` if the service is not attached to it.
pub(super) fn network_service(id: NetworkId, service: &Service) -> Option<v1::NetworkService> {
    let mut attachments = service.spec.task.networks.iter();
    let attachment = attachments.find(|it| it.target == NetworkTarget::Network(id))?;
    let virtual_ip = |is_ipv6: bool| {
        let mut all = service.endpoint.virtual_ips.iter();
        let found = all.find(|vip| vip.network == id && vip.address.is_ipv6() == is_ipv6);
        found.map(|vip| vip.address.ip().to_string()).unwrap_or_default()
    };
    Some(v1::NetworkService {
        id: field::put_id(service.id),
        name: service.spec.annotations.name.clone(),
        virtual_ip: virtual_ip(false),
        virtual_ipv6: virtual_ip(true),
        aliases: attachment.aliases.clone(),
        stack: if service.spec.annotations.fields.shares_names {
            String::new()
        } else {
            service.spec.annotations.stack().to_owned()
        },
    })
}
