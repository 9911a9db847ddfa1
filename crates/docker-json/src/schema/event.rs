//! A message of `/events`, as in moby's `api/types/events`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::omit_empty;

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Message {
    /// Before API 1.52, `status`, `id` and `from` repeat fields of containers and images.
    #[serde(serialize_with = "omit_empty")]
    pub status: String,
    #[serde(serialize_with = "omit_empty")]
    pub id: String,
    #[serde(serialize_with = "omit_empty")]
    pub from: String,
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(rename = "Action")]
    pub action: String,
    #[serde(rename = "Actor")]
    pub actor: Actor,
    pub scope: String,
    pub time: i64,
    #[serde(rename = "timeNano")]
    pub time_nano: i64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize)]
pub struct Actor {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Attributes")]
    pub attributes: BTreeMap<String, String>,
}
