//! A mount in its long form, which services and plain containers share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Driver, Empty, omit_empty};

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mount {
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(serialize_with = "omit_empty")]
    pub source: String,
    pub target: String,
    #[serde(serialize_with = "omit_empty")]
    pub read_only: bool,
    #[serde(serialize_with = "omit_empty")]
    pub consistency: String,
    #[serde(serialize_with = "omit_empty")]
    pub bind_options: Option<BindOptions>,
    #[serde(serialize_with = "omit_empty")]
    pub volume_options: Option<VolumeOptions>,
    #[serde(serialize_with = "omit_empty")]
    pub image_options: Option<ImageOptions>,
    #[serde(serialize_with = "omit_empty")]
    pub tmpfs_options: Option<TmpfsOptions>,
    #[serde(serialize_with = "omit_empty")]
    pub cluster_options: Option<Empty>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindOptions {
    #[serde(serialize_with = "omit_empty")]
    pub propagation: String,
    #[serde(serialize_with = "omit_empty")]
    pub non_recursive: bool,
    #[serde(serialize_with = "omit_empty")]
    pub create_mountpoint: bool,
    #[serde(serialize_with = "omit_empty")]
    pub read_only_non_recursive: bool,
    #[serde(serialize_with = "omit_empty")]
    pub read_only_force_recursive: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeOptions {
    #[serde(serialize_with = "omit_empty")]
    pub no_copy: bool,
    #[serde(serialize_with = "omit_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(serialize_with = "omit_empty")]
    pub subpath: String,
    #[serde(serialize_with = "omit_empty")]
    pub driver_config: Option<Driver>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageOptions {
    #[serde(serialize_with = "omit_empty")]
    pub subpath: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TmpfsOptions {
    #[serde(serialize_with = "omit_empty")]
    pub size_bytes: i64,
    #[serde(serialize_with = "omit_empty")]
    pub mode: u32,
    #[serde(serialize_with = "omit_empty")]
    pub options: Vec<Vec<String>>,
}
