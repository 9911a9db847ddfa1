//! The CDI devices of a container. Pure.

use swarm_runtime::ContainerConfig;
use swarm_types::Task;
use swarm_types::cdi::{self, DeviceRequest};
use swarm_types::spec::task::GenericResource;

/// Adds the requests of a task, and the units that the scheduler has assigned to it.
pub(super) fn apply(config: &mut ContainerConfig, task: &Task) {
    let spec = task.spec();
    let units = task.generic.iter().filter_map(|it| match it {
        GenericResource::Named { kind, value } => Some((kind.as_str(), value.as_str())),
        GenericResource::Discrete { .. } => None,
    });
    let units: Vec<(&str, &str)> = units.collect();
    let full_name = |(kind, name): &(&str, &str)| format!("{kind}={name}");
    for wanted in spec.resources.reservations.generic.iter().map(GenericResource::kind) {
        let own = || units.iter().filter(|(kind, _)| cdi::is_of_kind(wanted, kind));
        config.device_requests.push(DeviceRequest::named(own().map(full_name).collect()));
        // As in Docker, this variable lists the names of the task's reserved devices.
        let names: Vec<&str> = own().map(|(_, name)| *name).collect();
        config.env.push(format!("DOCKER_RESOURCE_{}={}", wanted.to_uppercase(), names.join(",")));
    }
    let requests = spec.container().into_iter().flat_map(|it| &it.device_requests);
    config.device_requests.extend(requests.cloned());
    // No scheduler has seen a container without a service.
    config.assigned_devices = task.service().map(|_| units.iter().map(full_name).collect());
}

/// Adds the GPUs that NVIDIA's runtime would give to a container. As in Docker, `--gpus` wins.
pub(super) fn apply_nvidia_runtime(config: &mut ContainerConfig) {
    if config.device_requests.iter().any(DeviceRequest::is_for_gpus) {
        return;
    }
    let value = config.env.iter().rev().find_map(|it| it.strip_prefix("NVIDIA_VISIBLE_DEVICES="));
    config.device_requests.extend(value.and_then(DeviceRequest::of_visible_devices));
}
