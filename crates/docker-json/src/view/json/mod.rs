//! Objects in the JSON shape of Docker's API: its keys, nanoseconds, and nothing where Docker
//! leaves a key out.

mod cluster;
mod container;
mod container_mounts;
mod container_networks;
mod host_config;
mod image;
mod inspected;
mod instance;
mod network;
mod node;
mod node_info;
mod node_network;
mod payload;
mod service;
mod surroundings;
mod task;
mod volume;
pub mod words;

use serde_json::Value;
use swarm_types::Timestamp;

use crate::schema::{Time, encode};

pub(super) use cluster::https_settings;
pub use cluster::{cluster, cluster_spec};
pub use image::{image, image_history, image_id, image_summary};
pub use inspected::container;
pub use instance::{
    Instance, container_labels, container_state, container_summary, health, is_image,
};
pub use network::{cluster_network, local_network, network};
pub use node::node;
pub use node_info::info;
pub use node_network::{node_network_id, node_networks};
pub use payload::{config, secret};
pub(crate) use service::spec as service_spec;
pub use service::{service, service_as_stored, service_with_status};
pub use surroundings::{NetworkNames, Surroundings};
pub use task::{task, tasks};
pub use volume::volume;

/// RFC 3339 with nanoseconds, in UTC.
pub fn time(at: Timestamp) -> Value {
    encode(&Time::from(at))
}
