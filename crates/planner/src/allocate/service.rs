//! Published ports and virtual addresses of a service.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::service::{Endpoint, VirtualIp};
use swarm_types::spec::service::{EndpointMode, PortConfig, Protocol, PublishMode};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{Change, NetworkId, ObjectId, Reason, Service};

use super::address::take_all;
use super::task::holds;
use crate::plan::builder::{Missing, PlanBuilder, decided_service};

/// Range of published ports for services that do not choose one.
const CHOSEN_PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// Outcome of allocating a service's ports and addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Allocated {
    /// The service has all of its ports and addresses.
    Ready,
    /// This plan changes the endpoint. New tasks must have its new version, so they are planned in
    /// the next round.
    Changed,
    /// A pool is exhausted or a port is in use. New tasks stay in state NEW and show the fault.
    Missing(Missing),
}

/// Updates the endpoint of a service according to its spec.
pub(crate) fn service(builder: &mut PlanBuilder<'_>, service: &Service) -> Allocated {
    let endpoint = match endpoint(builder, service) {
        Ok(endpoint) => endpoint,
        Err(missing) => return Allocated::Missing(missing),
    };
    if endpoint == service.endpoint {
        return Allocated::Ready;
    }
    let about = ObjectId::Service(service.id);
    let change = Change::SetEndpoint(service.id, Box::new(endpoint));
    builder.decide(Reason::Allocated, about, decided_service(service).into(), vec![change]);
    Allocated::Changed
}

/// The published ports and virtual addresses that the service should have. Takes those that it lacks.
fn endpoint(builder: &mut PlanBuilder<'_>, service: &Service) -> Result<Endpoint, Missing> {
    let mut ports: Vec<PortConfig> = Vec::new();
    // Each node handles its host-mode ports itself.
    let published = service.spec.endpoint.ports.iter();
    for wanted in published.filter(|port| port.mode == PublishMode::Ingress) {
        let port = port(builder, service, wanted, &ports)?;
        ports.push(port);
    }
    let mut virtual_ips = Vec::new();
    if service.spec.endpoint.mode == EndpointMode::Vip {
        for network in networks(builder.view, service) {
            virtual_ips.extend(virtual_ips_on(builder, service, network)?);
        }
    }
    Ok(Endpoint { ports, virtual_ips })
}

/// Networks on which the service has an address. As in Docker, published ports put it on the ingress
/// network too, where Prometheus and others look for it.
fn networks(view: &Snapshot, service: &Service) -> BTreeSet<NetworkId> {
    let mut networks = BTreeSet::new();
    for attachment in &service.spec.task.networks {
        let NetworkTarget::Network(id) = attachment.target else { continue };
        // On a macvlan network, a virtual address would take one that other hosts can use, and serve none of them.
        if view.network(&id).is_some_and(|network| network.spec.is_macvlan()) {
            continue;
        }
        networks.insert(id);
    }
    let is_published =
        service.spec.endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress);
    if is_published && let Some(ingress) = view.ingress() {
        networks.insert(ingress.id);
    }
    networks
}

/// The `wanted` port with its published number. `allocated` are the service's ports that precede it.
fn port(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    wanted: &PortConfig,
    allocated: &[PortConfig],
) -> Result<PortConfig, TaskFault> {
    // The user has chosen the number; 0 leaves the choice to the cluster.
    if wanted.published != 0 {
        return Ok(wanted.clone());
    }
    let is_used_by_service = |number: u16| {
        let mut own_ports = allocated.iter().chain(&service.spec.endpoint.ports);
        own_ports.any(|port| port.protocol == wanted.protocol && port.published == number)
    };
    // Keep the port that was chosen earlier, so that clients can continue to use it.
    let current = service.endpoint.ports.iter().find(|port| {
        (port.protocol, port.target) == (wanted.protocol, wanted.target)
            && CHOSEN_PORTS.contains(&port.published)
            && !is_used_by_service(port.published)
    });
    let published = match current {
        Some(current) => current.published,
        None => free_port(builder, wanted.protocol, is_used_by_service)?,
    };
    Ok(PortConfig { published, ..wanted.clone() })
}

/// Takes the lowest free port in [`CHOSEN_PORTS`], if possible one on which no host listens.
fn free_port(
    builder: &mut PlanBuilder<'_>,
    protocol: Protocol,
    is_used_by_service: impl Fn(u16) -> bool,
) -> Result<u16, TaskFault> {
    // Exclude the port of VXLAN, which can be in this range.
    let vxlan = builder.view.cluster().map(|cluster| (Protocol::Udp, cluster.data_path_port));
    let mut free = CHOSEN_PORTS.filter(|port| {
        !is_used_by_service(*port)
            && vxlan != Some((protocol, *port))
            && !builder.given.ports.contains(&(protocol, *port))
            && builder.view.port_holder(protocol, *port).is_none()
    });
    let has_listener = |port: &u16| {
        builder.view.nodes().any(|node| node.description.host.listens(protocol, *port))
    };
    // If processes of nodes listen on every port, take one of them anyway. Otherwise a few nodes
    // could prevent all new services.
    let without_listener = free.clone().find(|port| !has_listener(port));
    let Some(port) = without_listener.or_else(|| free.next()) else {
        let (first, last) = CHOSEN_PORTS.into_inner();
        return Err(TaskFault::NoPublishedPort { first, last });
    };
    builder.given.ports.insert((protocol, port));
    Ok(port)
}

/// Keeps or takes the service's virtual addresses on a network.
///
/// A fixed address is the virtual address of a service with several tasks. A service whose task has the
/// fixed address gets none on that network, so that its name resolves to the task.
fn virtual_ips_on(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    id: NetworkId,
) -> Result<Vec<VirtualIp>, Missing> {
    let Some(network) = builder.view.network(&id).cloned() else {
        return Err(Some(TaskFault::NetworkRemoved { network: id.to_string() }));
    };
    if has_task_with_fixed_address(builder.view, service, id) {
        return Ok(Vec::new());
    }
    let current = service.endpoint.virtual_ips.iter().filter(|vip| vip.network == id);
    let had: Vec<_> = current.map(|vip| vip.address).collect();
    let target = NetworkTarget::Network(id);
    let attachment = service.spec.task.networks.iter().find(|config| config.target == target);
    let addresses = take_all(builder, &network, attachment, &had)?;
    Ok(addresses.into_iter().map(|address| VirtualIp { network: id, address }).collect())
}

/// Whether the service has a fixed address on the network that belongs to its task.
fn has_task_with_fixed_address(view: &Snapshot, service: &Service, id: NetworkId) -> bool {
    for (network, address) in service.spec.task.fixed_addresses() {
        if network != id {
            continue;
        }
        // A single replica has the fixed address itself, as in Compose.
        if service.spec.has_one_task() {
            return true;
        }
        // After a scale-up, the only task keeps the address until it is replaced.
        if view.tasks_of_service(&service.id).any(|task| holds(task, id, address)) {
            return true;
        }
    }
    false
}
