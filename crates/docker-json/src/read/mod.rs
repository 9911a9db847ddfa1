//! Specs of Docker's API as the cluster's own types.
//!
//! A spec that was shown by [`crate::view::json`] reads back as it was: clients change a service by
//! sending all of it, and a field that came back changed would replace the service's tasks.

mod cluster;
mod container;
mod error;
mod image_config;
mod mount;
mod network;
mod node;
mod plain;
mod plain_limits;
mod plain_network;
mod secret;
mod service;
mod task;
mod update;

pub use cluster::cluster;
pub use error::ReadError;
pub use image_config::image_config;
pub use network::network;
pub use node::{availability, node};
pub(crate) use plain::image_defaults;
pub use plain::{Creation, plain};
pub use plain_network::endpoint;
pub use secret::{config, secret};
pub(crate) use service::SPEC_NETWORKS_LABEL;
pub use service::{names_replicas, service};
pub use task::{Networks, named_networks};
pub use update::update;

#[cfg(test)]
mod tests;
