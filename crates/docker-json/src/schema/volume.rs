//! The messages of `/volumes`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Time, or_null};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Volume {
    pub created_at: Time,
    pub driver: String,
    #[serde(serialize_with = "or_null")]
    pub labels: BTreeMap<String, String>,
    pub mountpoint: String,
    pub name: String,
    #[serde(serialize_with = "or_null")]
    pub options: BTreeMap<String, String>,
    pub scope: &'static str,
}

/// The body of `POST /volumes/create`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Create {
    pub cluster_volume_spec: Map<String, Value>,
    pub driver: String,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub name: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct List {
    pub volumes: Vec<Volume>,
    #[serde(serialize_with = "or_null")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pruned {
    pub volumes_deleted: Vec<String>,
    pub space_reclaimed: u64,
}
