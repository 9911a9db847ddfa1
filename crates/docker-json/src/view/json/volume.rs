//! A volume of a node as `GET /volumes/{name}` shows it.

use serde_json::Value;
use swarm_client::LocalVolume;

use crate::schema::volume::Volume;

/// The volume. Templates may name keys that it lacks, because a volume of the cluster has more.
#[must_use]
pub fn volume(volume: &LocalVolume) -> Value {
    serde_json::to_value(Volume::from(volume)).unwrap_or_default()
}

impl From<&LocalVolume> for Volume {
    fn from(volume: &LocalVolume) -> Self {
        Self {
            created_at: volume.created_at.into(),
            driver: volume.driver.clone(),
            labels: volume.labels.clone(),
            mountpoint: volume.mountpoint.clone(),
            name: volume.name.clone(),
            options: volume.options.clone(),
            scope: "local",
        }
    }
}
