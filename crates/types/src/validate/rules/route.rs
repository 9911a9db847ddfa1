//! Rules about the routes of a service.

use super::Rule;
use super::form::quote_value;
use crate::route::{self, LABEL, Route};
use crate::spec::service::{ServiceMode, ServiceSpec};
use crate::spec::task::{NetworkTarget, TaskRuntime};

pub(super) const RULES: &[Rule<ServiceSpec>] = &[
    Rule {
        id: "https-labels",
        field: "Labels",
        says: "label swarm.https lists addresses such as shop.example.com or example.com/shop",
        found: |spec| Route::parse(&spec.annotations.labels).err().map(|error| error.to_string()),
        breaks: |spec| {
            spec.task.networks.clear();
            set_label(spec, "*.example.com");
        },
    },
    Rule {
        id: "https-container-label",
        field: "TaskTemplate.ContainerSpec.Labels",
        says: "swarm.https is a label of a service, not of a container: use deploy.labels in a \
               compose file, or `swarm service create --label`",
        found: |spec| {
            let mut keys = spec.task.container()?.labels.keys();
            keys.find(|key| route::is_label(key)).map(|key| quote_value(key))
        },
        breaks: |spec| {
            if let TaskRuntime::Container(it) = &mut spec.task.runtime {
                it.labels.insert(LABEL.to_owned(), "shop.example.com".to_owned());
            }
        },
    },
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
            let container = spec.task.container().filter(|_| spec.is_routed())?;
            let local = spec.task.networks.iter().find_map(|it| match it.target {
                NetworkTarget::Host => Some("host"),
                NetworkTarget::None => Some("none"),
                NetworkTarget::Network(_) => None,
            });
            let shared = spec.task.shares_network().then_some(container.network_mode.as_str());
            local.or(shared).map(quote_value)
        },
        breaks: |spec| set_label(spec, "shop.example.com"),
    },
];

fn set_label(spec: &mut ServiceSpec, addresses: &str) {
    spec.annotations.labels.insert(LABEL.to_owned(), addresses.to_owned());
}
