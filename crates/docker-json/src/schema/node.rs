//! The messages of `/nodes`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cluster::TlsInfo;
use super::{Empty, ObjectVersion, Time, omit_empty};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: Time,
    pub updated_at: Time,
    pub spec: Spec,
    pub description: Description,
    pub status: Status,
    #[serde(serialize_with = "omit_empty")]
    pub manager_status: Option<ManagerStatus>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Spec {
    #[serde(serialize_with = "omit_empty")]
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub role: String,
    pub availability: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Description {
    pub hostname: String,
    pub platform: Platform,
    pub resources: Resources,
    pub engine: Engine,
    #[serde(rename = "TLSInfo")]
    pub tls_info: TlsInfo,
    #[serde(serialize_with = "omit_empty")]
    pub warnings: Vec<String>,
    #[serde(rename = "CSIInfo", serialize_with = "omit_empty")]
    pub csi_info: Option<Empty>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Platform {
    pub architecture: String,
    #[serde(rename = "OS")]
    pub os: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Resources {
    #[serde(rename = "NanoCPUs")]
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    #[serde(rename = "GenericResources", serialize_with = "omit_empty")]
    pub generic: Vec<super::task_spec::GenericResource>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Engine {
    #[serde(rename = "EngineVersion")]
    pub version: String,
    #[serde(serialize_with = "omit_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(serialize_with = "omit_empty")]
    pub plugins: Vec<Plugin>,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plugin {
    #[serde(rename = "Type")]
    pub kind: String,
    pub name: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    pub state: &'static str,
    #[serde(serialize_with = "omit_empty")]
    pub message: String,
    #[serde(serialize_with = "omit_empty")]
    pub addr: String,
    /// Only Swarm has this field.
    #[serde(serialize_with = "omit_empty")]
    pub public_addr: String,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerStatus {
    #[serde(serialize_with = "omit_empty")]
    pub leader: bool,
    pub reachability: &'static str,
    pub addr: String,
}
