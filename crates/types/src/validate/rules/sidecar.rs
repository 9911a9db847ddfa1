//! Rules about services that join the namespaces of another service.

use super::Rule;
use super::form::quote_value;
use crate::spec::service::ServiceSpec;
use crate::spec::sidecar::service_of;
use crate::spec::task::TaskRuntime;

pub(super) const RULES: &[Rule<ServiceSpec>] = &[
    Rule {
        id: "network-mode",
        field: "TaskTemplate.ContainerSpec.NetworkMode",
        says: "the network mode of a service can be service:NAME; host and none are networks",
        found: |spec| {
            let mode = &spec.task.container()?.network_mode;
            (!mode.is_empty() && service_of(mode).is_none()).then(|| quote_value(mode))
        },
        breaks: |spec| {
            spec.task.networks.clear();
            set_modes(spec, "container:vpn", "");
        },
    },
    Rule {
        id: "one-primary",
        field: "TaskTemplate.ContainerSpec",
        says: "the modes for network, PID and IPC can name only one service, and not the service itself",
        found: |spec| {
            let is_bad = |name: &&str| {
                !spec.task.is_sidecar_of(name) || name.eq_ignore_ascii_case(&spec.annotations.name)
            };
            spec.task.container()?.joined_services().find(is_bad).map(quote_value)
        },
        breaks: |spec| {
            spec.task.networks.clear();
            set_modes(spec, "service:vpn", "service:db");
        },
    },
    Rule {
        id: "shared-network",
        field: "TaskTemplate.ContainerSpec.NetworkMode",
        says: "conflicting options: a service in the network of another one has no network settings \
               of its own; move them to that service",
        found: |spec| spec.own_network_setting().map(str::to_owned),
        breaks: |spec| set_modes(spec, "service:vpn", ""),
    },
];

fn set_modes(spec: &mut ServiceSpec, network: &str, pid: &str) {
    if let TaskRuntime::Container(it) = &mut spec.task.runtime {
        it.network_mode = network.to_owned();
        it.pid = pid.to_owned();
    }
}
