//! A task, with its networks in the form that only tasks show.

use std::collections::BTreeMap;

use serde::Serialize;

use super::service::PortConfig;
use super::task_spec::{GenericResource, TaskSpec};
use super::{Driver, Empty, ObjectVersion, Time, omit_empty};

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: Time,
    pub updated_at: Time,
    #[serde(serialize_with = "omit_empty")]
    pub name: String,
    pub labels: BTreeMap<String, String>,
    #[serde(serialize_with = "omit_empty")]
    pub spec: Option<TaskSpec>,
    #[serde(rename = "ServiceID", serialize_with = "omit_empty")]
    pub service_id: String,
    #[serde(serialize_with = "omit_empty")]
    pub slot: u64,
    #[serde(rename = "NodeID", serialize_with = "omit_empty")]
    pub node_id: String,
    pub status: TaskStatus,
    pub desired_state: String,
    #[serde(serialize_with = "omit_empty")]
    pub networks_attachments: Vec<NetworkAttachment>,
    #[serde(serialize_with = "omit_empty")]
    pub generic_resources: Vec<GenericResource>,
    #[serde(serialize_with = "omit_empty")]
    pub job_iteration: Option<ObjectVersion>,
    /// Volumes of CSI plugins, which no task has.
    pub volumes: Option<Vec<Empty>>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskStatus {
    pub timestamp: Time,
    pub state: String,
    #[serde(serialize_with = "omit_empty")]
    pub message: String,
    #[serde(serialize_with = "omit_empty")]
    pub err: String,
    #[serde(serialize_with = "omit_empty")]
    pub container_status: Option<ContainerStatus>,
    pub port_status: PortStatus,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerStatus {
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    #[serde(rename = "PID")]
    pub pid: u32,
    pub exit_code: i32,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortStatus {
    #[serde(serialize_with = "omit_empty")]
    pub ports: Vec<PortConfig>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkAttachment {
    pub network: Network,
    pub addresses: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Network {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(serialize_with = "omit_empty")]
    pub version: ObjectVersion,
    #[serde(serialize_with = "omit_empty")]
    pub created_at: Time,
    #[serde(serialize_with = "omit_empty")]
    pub updated_at: Time,
    #[serde(serialize_with = "omit_empty")]
    pub spec: Option<NetworkSpec>,
    #[serde(serialize_with = "omit_empty")]
    pub driver_state: Driver,
    #[serde(rename = "IPAMOptions", serialize_with = "omit_empty")]
    pub ipam_options: Option<IpamOptions>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub driver_configuration: Driver,
    #[serde(rename = "IPv6Enabled", serialize_with = "omit_empty")]
    pub ipv6_enabled: bool,
    #[serde(serialize_with = "omit_empty")]
    pub internal: bool,
    #[serde(serialize_with = "omit_empty")]
    pub attachable: bool,
    #[serde(serialize_with = "omit_empty")]
    pub ingress: bool,
    #[serde(rename = "IPAMOptions", serialize_with = "omit_empty")]
    pub ipam_options: Option<IpamOptions>,
    pub scope: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct IpamOptions {
    pub driver: Driver,
    #[serde(serialize_with = "omit_empty")]
    pub configs: Vec<IpamConfig>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct IpamConfig {
    pub subnet: String,
    #[serde(serialize_with = "omit_empty")]
    pub gateway: String,
}
