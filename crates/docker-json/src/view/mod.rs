//! Objects as Docker's API shows them, and the filters of its lists.

pub mod differences;
pub mod filter;
#[doc(hidden)]
pub mod fixture;
pub mod json;
pub mod moment;
pub mod patterns;
pub mod spec;

use swarm_client::Standing;
use swarm_types::Service;
use swarm_types::image::ImageRef;
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceSpec};

/// The spec with the update and rollback settings that apply when it has none.
#[must_use]
pub fn with_defaults(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    if !spec.mode.is_job() {
        spec.update.get_or_insert_default();
        spec.rollback.get_or_insert_default();
    }
    spec
}

/// All ports of a service: those the cluster has chosen numbers for, and those of its nodes.
#[must_use]
pub fn published(service: &Service) -> Vec<PortConfig> {
    let mut ports = service.endpoint.ports.clone();
    for port in &service.spec.endpoint.ports {
        // The cluster allocates no ports of mode `host`: they are in the spec only.
        if port.mode == PublishMode::Host && !ports.contains(port) {
            ports.push(port.clone());
        }
    }
    ports
}

/// A full name of an image in its short form, with its digest if it has one.
#[must_use]
pub fn short_name(image: &str) -> String {
    image.parse::<ImageRef>().map_or_else(|_| image.to_owned(), |parsed| parsed.to_string())
}

/// A name of an image without its tag and digest.
pub fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// Docker's word for how a manager is reached; the leader is reachable.
#[must_use]
pub const fn reachability(standing: Standing) -> &'static str {
    match standing {
        Standing::Leader | Standing::Reachable => "reachable",
        Standing::Unreachable => "unreachable",
    }
}
