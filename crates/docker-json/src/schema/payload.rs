//! The messages of `/secrets` and `/configs`. Those that can hold data are not `Debug`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Driver, ObjectVersion, Time, omit_empty};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Payload {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: Time,
    pub updated_at: Time,
    pub spec: Spec,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Spec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// In base64.
    #[serde(serialize_with = "omit_empty")]
    pub data: String,
    /// Only secrets have one.
    #[serde(serialize_with = "omit_empty")]
    pub driver: Option<Driver>,
    #[serde(serialize_with = "omit_empty")]
    pub templating: Option<Driver>,
}

#[derive(Debug, Serialize)]
pub struct Created {
    #[serde(rename = "ID")]
    pub id: String,
}
