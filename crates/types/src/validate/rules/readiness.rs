//! Rules about readiness checks. They refuse settings whose traffic a check cannot control.

use super::Rule;
use super::form::quote_value;
use super::route::unmanaged_network;
use crate::readiness::COMMAND_LABEL;
use crate::spec::service::{PortConfig, PublishMode, ServiceMode, ServiceSpec};

pub(super) const RULES: &[Rule<ServiceSpec>] = &[
    Rule {
        id: "readiness-mode",
        field: "Mode",
        says: "a service with the label swarm.readiness.command must have the mode replicated or global",
        found: |spec| {
            (has_check(spec) && spec.mode.is_job()).then(|| spec.mode.as_str().to_owned())
        },
        breaks: |spec| {
            spec.task.networks.clear();
            spec.mode = ServiceMode::GlobalJob;
            set_label(spec);
        },
    },
    Rule {
        id: "readiness-network",
        field: "TaskTemplate.Networks",
        says: "the label swarm.readiness.command cannot direct traffic on this network: remove the \
               network mode, or for service:NAME put the label on that service",
        found: |spec| {
            if !has_check(spec) {
                return None;
            }
            unmanaged_network(spec).map(quote_value)
        },
        breaks: set_label,
    },
    Rule {
        id: "readiness-host-port",
        field: "EndpointSpec.Ports",
        says: "a port in host mode cannot follow the label swarm.readiness.command: publish it in \
               ingress mode, without an address of the host",
        found: |spec| {
            let port = spec.endpoint.ports.iter().find(|port| port.mode == PublishMode::Host)?;
            has_check(spec).then(|| format!("target port {}", port.target))
        },
        breaks: |spec| {
            let port = PortConfig { target: 80, mode: PublishMode::Host, ..PortConfig::default() };
            spec.task.networks.clear();
            spec.endpoint.ports = vec![port];
            set_label(spec);
        },
    },
];

fn has_check(spec: &ServiceSpec) -> bool {
    spec.annotations.fields.readiness.is_some()
}

fn set_label(spec: &mut ServiceSpec) {
    spec.annotations.labels.insert(COMMAND_LABEL.to_owned(), "true".to_owned());
}
