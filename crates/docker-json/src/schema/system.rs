//! The messages of `/version`, `/auth`, `/system/df` and `/build/prune`, and those of errors.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{is_zero, omit_empty, or_null};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Versions {
    pub platform: Product,
    pub components: Vec<Component>,
    pub version: &'static str,
    pub api_version: String,
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    pub git_commit: &'static str,
    pub go_version: &'static str,
    pub os: &'static str,
    pub arch: &'static str,
    pub kernel_version: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Product {
    pub name: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Component {
    pub name: &'static str,
    pub version: String,
    #[serde(serialize_with = "omit_empty")]
    pub details: BTreeMap<&'static str, String>,
}

/// The body of `POST /auth`. It holds secrets, so it is not `Debug`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    #[serde(skip_serializing_if = "is_zero")]
    pub username: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub password: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub auth: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub serveraddress: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub identitytoken: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub registrytoken: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LoggedIn {
    pub identity_token: &'static str,
    pub status: &'static str,
}

/// The answer of `GET /system/df`. The fields after `lists` exist since API 1.52.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DiskUsage {
    #[serde(flatten)]
    pub lists: Option<UsageLists>,
    #[serde(serialize_with = "omit_empty")]
    pub image_usage: Option<Usage>,
    #[serde(serialize_with = "omit_empty")]
    pub container_usage: Option<Usage>,
    #[serde(serialize_with = "omit_empty")]
    pub volume_usage: Option<Usage>,
    #[serde(serialize_with = "omit_empty")]
    pub build_cache_usage: Option<Usage>,
}

/// `None` for a type that the caller did not ask for.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageLists {
    pub layers_size: u64,
    pub images: Option<Vec<Value>>,
    pub containers: Option<Vec<Value>>,
    pub volumes: Option<Vec<Value>>,
    pub build_cache: Option<Vec<Value>>,
}

/// The objects of one type. Sizes are in bytes.
#[derive(PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Usage {
    #[serde(serialize_with = "omit_empty")]
    pub active_count: usize,
    /// Encoded as in the list of their type.
    #[serde(serialize_with = "omit_empty")]
    pub items: Vec<Value>,
    #[serde(serialize_with = "omit_empty")]
    pub reclaimable: u64,
    #[serde(serialize_with = "omit_empty")]
    pub total_count: usize,
    #[serde(serialize_with = "omit_empty")]
    pub total_size: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MeasuredVolume<V> {
    #[serde(flatten)]
    pub volume: V,
    pub usage_data: UsageData,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageData {
    pub ref_count: u64,
    /// -1 means that the size is not known.
    pub size: i64,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PrunedBuilds {
    #[serde(serialize_with = "or_null")]
    pub caches_deleted: Vec<String>,
    pub space_reclaimed: u64,
}

/// The body of a refusal.
#[derive(Debug, Serialize)]
pub struct Refusal<'a> {
    pub message: &'a str,
}

/// The last message of a stream of progress that failed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StreamError<'a> {
    pub error_detail: Refusal<'a>,
    pub error: &'a str,
}
