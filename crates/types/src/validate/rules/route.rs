//! Rules about the routes of a service.

use super::Rule;
use super::form::quote_value;
use crate::route::LABEL;
use crate::spec::service::{ServiceMode, ServiceSpec};
use crate::spec::task::NetworkTarget;

pub(super) const RULES: &[Rule<ServiceSpec>] = &[
    Rule {
        id: "https-mode",
        field: "Mode",
        says: "a service with the label swarm.https must have the mode replicated or global",
        found: |spec| {
            (spec.is_routed() && spec.mode.is_job()).then(|| spec.mode.as_str().to_owned())
        },
        breaks: |spec| {
            spec.task.networks.clear();
            spec.mode = ServiceMode::GlobalJob;
            set_label(spec, "shop.example.com");
        },
    },
    Rule {
        id: "https-network",
        field: "TaskTemplate.Networks",
        says: "the proxy cannot reach a service with the label swarm.https on this network: remove \
               the network mode, or for service:NAME put the label on that service",
        found: |spec| {
            if !spec.is_routed() {
                return None;
            }
            unmanaged_network(spec).map(quote_value)
        },
        breaks: |spec| set_label(spec, "shop.example.com"),
    },
    Rule {
        id: "https-wildcard",
        field: "Labels",
        says: "a wildcard name needs your own certificate: set the label swarm.https.certificate",
        found: |spec| {
            let mut routes = spec.annotations.fields.routes.iter();
            let route = routes.find(|it| it.host.is_wildcard() && it.certificate.is_none())?;
            Some(quote_value(route.host.as_str()))
        },
        breaks: |spec| {
            spec.task.networks.clear();
            set_label(spec, "*.example.com");
        },
    },
];

/// The network mode of a service whose tasks get no address of their own.
pub(super) fn unmanaged_network(spec: &ServiceSpec) -> Option<&str> {
    let container = spec.task.container()?;
    let local = spec.task.networks.iter().find_map(|it| match it.target {
        NetworkTarget::Host => Some("host"),
        NetworkTarget::None => Some("none"),
        NetworkTarget::Network(_) => None,
    });
    local.or(spec.task.shares_network().then_some(container.network_mode.as_str()))
}

fn set_label(spec: &mut ServiceSpec, addresses: &str) {
    spec.annotations.labels.insert(LABEL.to_owned(), addresses.to_owned());
}
