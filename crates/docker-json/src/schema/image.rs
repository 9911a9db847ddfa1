//! Docker's messages about images, and the OCI documents that they show.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{GraphDriver, Time, omit_empty, or_null};

/// An entry of `GET /images/json`. A count of -1 was not computed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    pub containers: i64,
    pub created: i64,
    pub id: String,
    #[serde(serialize_with = "or_null")]
    pub labels: BTreeMap<String, String>,
    pub parent_id: String,
    pub repo_digests: BTreeSet<String>,
    pub repo_tags: BTreeSet<String>,
    pub shared_size: i64,
    pub size: u64,
    #[serde(serialize_with = "omit_empty")]
    pub virtual_size: Option<u64>,
}

/// `GET /images/{name}/json`. Some versions of the API leave out the optional fields.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Inspect {
    pub id: String,
    pub repo_tags: BTreeSet<String>,
    pub repo_digests: BTreeSet<String>,
    #[serde(serialize_with = "omit_empty")]
    pub parent: Option<String>,
    #[serde(serialize_with = "omit_empty")]
    pub comment: Option<String>,
    #[serde(serialize_with = "omit_empty")]
    pub created: Time,
    #[serde(serialize_with = "omit_empty")]
    pub docker_version: Option<String>,
    #[serde(serialize_with = "omit_empty")]
    pub author: Option<String>,
    pub config: Map<String, Value>,
    pub architecture: String,
    #[serde(serialize_with = "omit_empty")]
    pub variant: String,
    pub os: String,
    pub size: u64,
    #[serde(serialize_with = "omit_empty")]
    pub virtual_size: Option<u64>,
    pub graph_driver: GraphDriver,
    #[serde(rename = "RootFS")]
    pub root_fs: RootFs,
    pub metadata: Metadata,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RootFs {
    pub r#type: &'static str,
    pub layers: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Metadata {
    pub last_tag_time: Time,
}

/// An entry of `GET /images/{name}/history`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HistoryItem {
    pub comment: String,
    pub created: i64,
    pub created_by: String,
    pub id: String,
    #[serde(serialize_with = "or_null")]
    pub tags: BTreeSet<String>,
    pub size: u64,
}

/// A step of a removal. It has one of the fields.
#[derive(PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Deletion {
    #[serde(serialize_with = "omit_empty")]
    pub deleted: String,
    #[serde(serialize_with = "omit_empty")]
    pub untagged: String,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PruneReport {
    #[serde(serialize_with = "or_null")]
    pub images_deleted: Vec<Deletion>,
    pub space_reclaimed: u64,
}

/// The answer to `POST /commit`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Committed {
    pub id: String,
}

/// A line in the answer to a pull, push, load or import.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Message {
    #[serde(serialize_with = "omit_empty")]
    pub stream: String,
    #[serde(serialize_with = "omit_empty")]
    pub status: String,
    #[serde(serialize_with = "omit_empty")]
    pub progress_detail: Option<Progress>,
    #[serde(serialize_with = "omit_empty")]
    pub id: String,
    #[serde(serialize_with = "omit_empty")]
    pub aux: Option<PushResult>,
}

impl Message {
    pub fn status(status: String) -> Self {
        Self { status, ..Self::default() }
    }
}

/// Bytes of a layer.
#[derive(PartialEq, Debug, Default, Serialize)]
pub struct Progress {
    #[serde(serialize_with = "omit_empty")]
    pub current: u64,
    #[serde(serialize_with = "omit_empty")]
    pub total: u64,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PushResult {
    pub tag: String,
    pub digest: String,
    pub size: u64,
}

/// `GET /distribution/{name}/json`
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Distribution {
    pub descriptor: Descriptor,
    #[serde(serialize_with = "or_null")]
    pub platforms: Vec<Platform>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    #[serde(serialize_with = "omit_empty")]
    pub media_type: String,
    pub digest: String,
    #[serde(serialize_with = "omit_empty")]
    pub size: u64,
}

/// A platform as OCI writes it. The configuration of an image has the same keys.
#[derive(PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    pub architecture: String,
    pub os: String,
    #[serde(serialize_with = "omit_empty")]
    pub variant: String,
}

/// The configuration that an image was built with.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Document {
    pub architecture: String,
    pub os: String,
    pub variant: String,
    pub author: String,
    pub parent: String,
    /// Shown as the builder wrote it, also with keys that no version of the API knows.
    pub config: Map<String, Value>,
    pub rootfs: Layers,
    pub history: Vec<Step>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Layers {
    pub diff_ids: Vec<String>,
}

/// A step of a build.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Step {
    pub created: String,
    pub created_by: String,
    pub comment: String,
    pub empty_layer: bool,
}
