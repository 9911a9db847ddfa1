//! Applies the options of local networks to a container's published ports.

use std::net::IpAddr;
use std::sync::Arc;

use swarm_proto::v1::CreateContainerRequest;
use swarm_types::spec::network::HOST_BINDING;
use swarm_types::spec::service::PortConfig;
use swarm_types::{Network, Task};

/// The task of a container, with the [`HOST_BINDING`] of its networks in each port without an address.
/// As in Docker, a container with only internal networks publishes no port.
pub(super) fn apply(
    task: &Task,
    request: &CreateContainerRequest,
    local: &[Network],
    is_on_bridge: bool,
) -> Task {
    let own = &task.networks;
    let joined = local.iter().filter(|it| own.iter().any(|own| own.network == it.id));
    let mut task = task.clone();
    let internal = joined.clone().filter(|it| it.spec.internal).count();
    if !is_on_bridge && internal > 0 && internal == task.networks.len() {
        Arc::make_mut(&mut task.template).endpoint.ports.clear();
        return task;
    }
    let options = joined.filter_map(|it| it.spec.driver.options.get(HOST_BINDING));
    let address =
        options.filter_map(|it| it.parse::<IpAddr>().ok()).find(|it| !it.is_unspecified());
    let Some(address) = address else { return task };
    // The task does not record whether a port had an explicit `0.0.0.0`, so this reads the request.
    // The request's ports come first in the task, in the same order.
    let has_address = |index: usize| {
        let port = request.ports.get(index).and_then(|it| PortConfig::try_from(it.clone()).ok());
        port.is_some_and(|it| it.host_ip.is_some())
    };
    for (index, port) in Arc::make_mut(&mut task.template).endpoint.ports.iter_mut().enumerate() {
        if !has_address(index) {
            port.host_ip = Some(address);
        }
    }
    task
}
