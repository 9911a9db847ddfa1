//! A volume of a node as `GET /volumes/{name}` shows it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_client::LocalVolume;

use super::time;

/// The volume.
#[must_use]
pub fn volume(volume: &LocalVolume) -> Value {
    let or_null = |pairs: &BTreeMap<String, String>| {
        if pairs.is_empty() { Value::Null } else { json!(pairs) }
    };
    json!({
        "CreatedAt": time(volume.created_at),
        "Driver": volume.driver,
        "Labels": or_null(&volume.labels),
        "Mountpoint": volume.mountpoint,
        "Name": volume.name,
        "Options": or_null(&volume.options),
        "Scope": "local",
    })
}
