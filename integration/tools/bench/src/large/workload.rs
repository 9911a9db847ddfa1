//! The objects of the large cluster. Each service has its own image, overlay network and user.

use swarm_proto::{field, v1};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::network::{IpamConfig, IpamSpec, NetworkSpec};
use swarm_types::spec::service::{PortConfig, ServiceMode, ServiceSpec, UpdateConfig};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};
use swarm_types::{Network, NetworkId, RequestId, Rights, Role, Service, Stacks};

use crate::agents::simulated::Failure;
use crate::control::{self, Control};

/// Tasks for each node.
pub(super) const TASKS_PER_NODE: u32 = 30;
/// One service in so many publishes a port.
const PUBLISHING: u32 = 200;
/// Services of a stack.
const STACK_SIZE: u32 = 10;

/// Number of services, and also of networks, volumes and users.
pub(super) fn services(nodes: u32) -> u32 {
    nodes * 2 / 5
}

/// The first service has a task for each node, and the second a volume for each task. The others share the
/// remaining tasks.
pub(super) fn replicas(nodes: u32, number: u32) -> u32 {
    let others = services(nodes) - 2;
    let rest = nodes * TASKS_PER_NODE - nodes - services(nodes);
    match number {
        0 => nodes,
        1 => services(nodes),
        _ => rest / others + u32::from(number - 2 < rest % others),
    }
}

/// The default ingress network has addresses for only 4,094 nodes and tasks.
pub(super) async fn remove_ingress(control: &mut Control) -> Result<(), Failure> {
    let listed = control.client.list_networks(v1::ListNetworksRequest::default()).await?;
    for network in listed.into_inner().networks {
        let request = v1::RemoveNetworkRequest {
            request_id: request_id(control),
            id: network.id,
            prune: false,
        };
        control.client.remove_network(request).await?;
    }
    Ok(())
}

pub(super) async fn create_ingress(control: &mut Control) -> Result<(), Failure> {
    let spec = NetworkSpec { ingress: true, ..network_spec("ingress", Some("100.64.0.0/16"))? };
    create_network(control, &spec).await.map(drop)
}

/// Creates the service with that number, its network and its user.
pub(super) async fn create(
    control: &mut Control,
    nodes: u32,
    number: u32,
) -> Result<Service, Failure> {
    let name = format!("s{number}");
    let subnet = ["100.65.0.0/16", "100.66.0.0/16"].get(number as usize).copied();
    let network = create_network(control, &network_spec(&name, subnet)?).await?;
    let spec = service_spec(control::spec(&control.ids.draw()), nodes, number, network);
    let stacks = Stacks::Only([spec.annotations.stack().to_owned()].into());
    let user = v1::CreateUserRequest {
        request_id: request_id(control),
        name,
        rights: Some((&Rights::new(Role::Deployer, stacks)).into()),
        token_hash: format!("{number:032}").into_bytes(),
        ..v1::CreateUserRequest::default()
    };
    control.client.create_user(user).await?;
    let request = v1::CreateServiceRequest {
        request_id: request_id(control),
        spec: Some((&spec).into()),
        ..Default::default()
    };
    let created = control.client.create_service(request).await?.into_inner();
    Ok(field::part(created.service, "service")?)
}

pub(super) async fn update(
    control: &mut Control,
    service: &Service,
    change: impl FnOnce(&mut ServiceSpec),
) -> Result<(), Failure> {
    let mut spec = service.spec.clone();
    change(&mut spec);
    let request = v1::UpdateServiceRequest {
        request_id: request_id(control),
        id: field::put_id(service.id),
        spec_version: service.meta.spec_version,
        spec: Some((&spec).into()),
        allow_port_conflict: false,
        allow_second_writer: false,
        allow_older_image: false,
        allow_downgrade: false,
    };
    control.client.update_service(request).await?;
    Ok(())
}

fn service_spec(mut spec: ServiceSpec, nodes: u32, number: u32, network: NetworkId) -> ServiceSpec {
    spec.annotations.name = format!("s{number}");
    let stack = format!("stack{}", number / STACK_SIZE);
    spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), stack);
    swarm_types::labels::derive(&mut spec);
    spec.mode = ServiceMode::Replicated { replicas: replicas(nodes, number).into() };
    let target = NetworkTarget::Network(network);
    spec.task.networks = vec![NetworkAttachmentConfig { target, ..Default::default() }];
    spec.update = Some(UpdateConfig {
        parallelism: (nodes / 10).max(10).into(),
        monitor: std::time::Duration::from_secs(1),
        ..UpdateConfig::default()
    });
    if number % PUBLISHING == 2 {
        spec.endpoint.ports = vec![PortConfig { target: 80, ..PortConfig::default() }];
    }
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        container.image = format!("registry.example.com/team/s{number}:1@sha256:{number:064}");
        if number == 1 {
            let source = "data-{{.Task.Slot}}".to_owned();
            let target = "/data".to_owned();
            container.mounts = vec![Mount { source, target, ..Mount::default() }];
        }
    }
    spec
}

fn network_spec(name: &str, subnet: Option<&str>) -> Result<NetworkSpec, Failure> {
    let mut spec = NetworkSpec::default();
    name.clone_into(&mut spec.annotations.name);
    "overlay".clone_into(&mut spec.driver.name);
    if let Some(subnet) = subnet {
        let subnet = subnet.parse()?;
        let reserved = Default::default();
        let configs = vec![IpamConfig { subnet, range: None, gateway: None, reserved }];
        spec.ipam = Some(IpamSpec { configs, ..IpamSpec::default() });
    }
    Ok(spec)
}

async fn create_network(control: &mut Control, spec: &NetworkSpec) -> Result<NetworkId, Failure> {
    let request =
        v1::CreateNetworkRequest { request_id: request_id(control), spec: Some(spec.into()) };
    let created = control.client.create_network(request).await?.into_inner();
    let network: Network = field::part(created.network, "network")?;
    Ok(network.id)
}

fn request_id(control: &mut Control) -> Vec<u8> {
    let id: RequestId = control.ids.draw();
    id.as_str().into()
}
