//! The template of a service's tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::container_spec::ContainerSpec;
use super::nanos::Nanos;
use super::{Driver, omit_empty};

/// The specs of plugins and attachments are only read to refuse them.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskSpec {
    #[serde(serialize_with = "omit_empty")]
    pub container_spec: Option<ContainerSpec>,
    #[serde(serialize_with = "omit_empty")]
    pub plugin_spec: Option<Map<String, Value>>,
    #[serde(serialize_with = "omit_empty")]
    pub network_attachment_spec: Option<Map<String, Value>>,
    pub resources: Resources,
    pub restart_policy: RestartPolicy,
    pub placement: Placement,
    #[serde(serialize_with = "omit_empty")]
    pub networks: Vec<NetworkAttachmentConfig>,
    #[serde(serialize_with = "omit_empty")]
    pub log_driver: Option<Driver>,
    pub force_update: u64,
    pub runtime: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Resources {
    pub limits: Limits,
    pub reservations: Reservations,
    #[serde(serialize_with = "omit_empty")]
    pub swap_bytes: Option<i64>,
    #[serde(serialize_with = "omit_empty")]
    pub memory_swappiness: Option<i64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Limits {
    #[serde(rename = "NanoCPUs", serialize_with = "omit_empty")]
    pub nano_cpus: i64,
    #[serde(serialize_with = "omit_empty")]
    pub memory_bytes: i64,
    #[serde(serialize_with = "omit_empty")]
    pub pids: i64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Reservations {
    #[serde(rename = "NanoCPUs", serialize_with = "omit_empty")]
    pub nano_cpus: i64,
    #[serde(serialize_with = "omit_empty")]
    pub memory_bytes: i64,
    #[serde(serialize_with = "omit_empty")]
    pub generic_resources: Vec<GenericResource>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GenericResource {
    #[serde(serialize_with = "omit_empty")]
    pub named_resource_spec: Option<NamedResource>,
    #[serde(serialize_with = "omit_empty")]
    pub discrete_resource_spec: Option<DiscreteResource>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamedResource {
    pub kind: String,
    pub value: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DiscreteResource {
    pub kind: String,
    pub value: i64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RestartPolicy {
    pub condition: String,
    pub delay: Option<Nanos>,
    pub max_attempts: u64,
    pub window: Nanos,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Placement {
    #[serde(serialize_with = "omit_empty")]
    pub constraints: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub preferences: Vec<PlacementPreference>,
    #[serde(serialize_with = "omit_empty")]
    pub max_replicas: u64,
    #[serde(serialize_with = "omit_empty")]
    pub platforms: Vec<Platform>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlacementPreference {
    pub spread: SpreadOver,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SpreadOver {
    pub spread_descriptor: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Platform {
    pub architecture: String,
    #[serde(rename = "OS")]
    pub os: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkAttachmentConfig {
    pub target: String,
    #[serde(serialize_with = "omit_empty")]
    pub aliases: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub driver_opts: BTreeMap<String, String>,
}
