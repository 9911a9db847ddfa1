//! A volume of a node as `GET /volumes/{name}` shows it.

use serde_json::Value;
use swarm_client::LocalVolume;
use swarm_template::UNSET;

use crate::schema::encode;
use crate::schema::volume::Volume;

/// The volume. Templates may also name `Cluster`, which only a volume of the cluster shows.
#[must_use]
pub fn volume(volume: &LocalVolume) -> Value {
    let mut view = encode(&Volume::from(volume));
    view[UNSET]["Cluster"] = Value::Null;
    view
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
