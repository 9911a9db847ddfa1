//! Applies the options of local networks to a container's published ports.

use std::net::IpAddr;
use std::sync::Arc;

use swarm_types::spec::network::HOST_BINDING;
use swarm_types::{Network, Task};

/// The task of a container, with the [`HOST_BINDING`] of its networks in each port without an address.
/// As in Docker, a container with only internal networks publishes no port.
pub(super) fn apply(task: &Task, local: &[Network], is_on_bridge: bool) -> Task {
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
    for port in &mut Arc::make_mut(&mut task.template).endpoint.ports {
        port.host_ip = port.host_ip.or(Some(address));
    }
    task
}
