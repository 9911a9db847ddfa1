//! Docker's messages, as types that are both read and written.
//!
//! Fields and their order are those of moby's `api/types`. An `Option` is a nil-able Go value.
#![expect(clippy::struct_excessive_bools, reason = "the fields of Docker's API")]

pub mod cluster;
mod config;
mod container;
pub mod container_calls;
pub mod container_spec;
mod decode;
mod encode;
pub mod event;
pub mod exec;
mod host_config;
pub mod image;
pub mod info;
mod meta;
pub mod mount;
pub mod nanos;
pub mod network;
pub mod node;
pub mod node_info;
pub mod payload;
pub mod service;
pub mod stats;
pub mod system;
pub mod task;
pub mod task_spec;
pub mod volume;

pub use config::{
    Config, Connect, Create, Empty, EndpointIpam, EndpointSettings, NetworkingConfig, Words,
};
pub use container::{
    Container, DefaultNetwork, GraphDriver, Health, MountPoint, NetworkSettings, Port, Probe,
    State, Summary, SummaryHostConfig, SummaryNetworks,
};
pub use decode::decode;
pub(crate) use decode::decode_noting_unknown;
pub use encode::encode;
use encode::omit_empty;
pub use host_config::{
    DeviceMapping, DeviceRequest, HostConfig, LogConfig, PortBinding, RestartPolicy,
    ThrottleDevice, Ulimit, WeightDevice,
};
pub use meta::{Driver, ObjectVersion, Time};
use serde::{Serialize, Serializer};

/// For fields that Go leaves out when they are zero.
fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// For lists and maps that Go writes as `null` when they have no items.
fn or_null<T: Default + PartialEq + Serialize, S: Serializer>(
    value: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    if is_zero(value) { to.serialize_none() } else { value.serialize(to) }
}
