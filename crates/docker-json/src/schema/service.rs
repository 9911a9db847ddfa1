//! A service and its spec.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use super::nanos::Nanos;
use super::task_spec::{NetworkAttachmentConfig, TaskSpec};
use super::{Empty, ObjectVersion, Time, omit_empty, or_null};

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: Time,
    pub updated_at: Time,
    pub spec: ServiceSpec,
    #[serde(serialize_with = "omit_empty")]
    pub previous_spec: Option<ServiceSpec>,
    pub endpoint: Endpoint,
    #[serde(serialize_with = "omit_empty")]
    pub update_status: Option<UpdateStatus>,
    #[serde(rename = "ServiceStatus", serialize_with = "omit_empty")]
    pub status: Option<ServiceStatus>,
    #[serde(serialize_with = "omit_empty")]
    pub job_status: Option<JobStatus>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub task_template: TaskSpec,
    pub mode: ServiceMode,
    #[serde(serialize_with = "omit_empty")]
    pub update_config: Option<UpdateConfig>,
    #[serde(serialize_with = "omit_empty")]
    pub rollback_config: Option<UpdateConfig>,
    /// Clients before API 1.44 put the networks here, beside the template.
    #[serde(serialize_with = "omit_empty")]
    pub networks: Vec<NetworkAttachmentConfig>,
    pub endpoint_spec: EndpointSpec,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceMode {
    #[serde(serialize_with = "omit_empty")]
    pub replicated: Option<Replicated>,
    #[serde(serialize_with = "omit_empty")]
    pub global: Option<Empty>,
    #[serde(serialize_with = "omit_empty")]
    pub replicated_job: Option<ReplicatedJob>,
    #[serde(serialize_with = "omit_empty")]
    pub global_job: Option<Empty>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Replicated {
    pub replicas: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicatedJob {
    pub max_concurrent: Option<u64>,
    pub total_completions: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateConfig {
    pub parallelism: u64,
    #[serde(serialize_with = "omit_empty")]
    pub delay: Nanos,
    pub failure_action: String,
    #[serde(serialize_with = "omit_empty")]
    pub monitor: Nanos,
    pub max_failure_ratio: Ratio,
    pub order: String,
}

/// A number from 0 to 1. Go writes both ends without decimals.
#[derive(Clone, Copy, PartialEq, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct Ratio(pub f64);

impl Serialize for Ratio {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.0.fract() == 0.0 {
            to.serialize_u8(u8::from(self.0 > 0.0))
        } else {
            to.serialize_f64(self.0)
        }
    }
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndpointSpec {
    pub mode: String,
    #[serde(serialize_with = "omit_empty")]
    pub ports: Vec<PortConfig>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortConfig {
    #[serde(serialize_with = "omit_empty")]
    pub name: String,
    pub protocol: String,
    pub target_port: u16,
    #[serde(serialize_with = "omit_empty")]
    pub published_port: u16,
    pub publish_mode: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Endpoint {
    pub spec: EndpointSpec,
    #[serde(serialize_with = "omit_empty")]
    pub ports: Vec<PortConfig>,
    #[serde(rename = "VirtualIPs", serialize_with = "omit_empty")]
    pub virtual_ips: Vec<VirtualIp>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VirtualIp {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    pub addr: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateStatus {
    pub state: String,
    #[serde(serialize_with = "omit_empty")]
    pub started_at: Option<Time>,
    #[serde(serialize_with = "omit_empty")]
    pub completed_at: Option<Time>,
    pub message: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceStatus {
    #[serde(rename = "RunningTasks")]
    pub running: u64,
    #[serde(rename = "DesiredTasks")]
    pub desired: u64,
    #[serde(rename = "CompletedTasks")]
    pub completed: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct JobStatus {
    pub job_iteration: ObjectVersion,
    pub last_execution: Time,
}

/// The answer to a creation, or without an id to an update.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Accepted {
    #[serde(rename = "ID", serialize_with = "omit_empty")]
    pub id: String,
    #[serde(rename = "Warnings", serialize_with = "or_null")]
    pub warnings: Vec<String>,
}
