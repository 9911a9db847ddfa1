//! `GET /system/df`

use axum::extract::State;
use serde_json::{Value, json as object};
use swarm_client::LocalVolume;

use super::images::list::{SharedLayers, distinct, summary};
use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::view::json;

/// Each type as the query names it, with its key before version 1.52 and its key since.
const TYPES: [(&str, &str, &str); 4] = [
    ("image", "Images", "ImageUsage"),
    ("container", "Containers", "ContainerUsage"),
    ("volume", "Volumes", "VolumeUsage"),
    ("build-cache", "BuildCache", "BuildCacheUsage"),
];

/// The objects of one type.
#[derive(Default)]
struct Usage {
    items: Vec<Value>,
    active: usize,
    bytes: u64,
    /// The bytes of the objects that are not in use.
    reclaimable: u64,
}

impl Usage {
    fn add(&mut self, item: Value, bytes: u64, is_active: bool) {
        self.items.push(item);
        self.bytes = self.bytes.saturating_add(bytes);
        match is_active {
            true => self.active += 1,
            false => self.reclaimable = self.reclaimable.saturating_add(bytes),
        }
    }
}

/// Sizes of what the node holds, of the given types or of all.
pub(crate) async fn disk_usage(State(api): Shared, query: Query, version: Version) -> Outcome {
    let wanted: Vec<&str> = query.all("type").collect();
    if let Some(unknown) = wanted.iter().find(|it| TYPES.iter().all(|(kind, ..)| kind != *it)) {
        return Err(ApiError::invalid(format!("unknown object type: {unknown}")));
    }
    let is_verbose = version.0 >= 52 && query.flag("verbose");
    let mut answer = match version.0 >= 52 {
        true => object!({}),
        false => {
            object!({ "LayersSize": 0, "Images": null, "Containers": null, "Volumes": null, "BuildCache": null })
        }
    };
    for (kind, old_key, key) in TYPES {
        let usage = match kind {
            _ if !wanted.is_empty() && !wanted.contains(&kind) => continue,
            "image" => images(&api, version).await?,
            "container" => containers(&api).await?,
            "volume" => volumes(&api.client.measured_volumes().await?),
            _ => Usage::default(),
        };
        if version.0 >= 52 {
            answer[key] = object!({
                "ActiveCount": usage.active,
                "TotalCount": usage.items.len(),
                "TotalSize": usage.bytes,
                "Reclaimable": usage.reclaimable,
            });
        }
        if is_verbose {
            answer[key]["Items"] = usage.items.into();
            continue;
        }
        if kind == "image" {
            answer["LayersSize"] = usage.bytes.into();
        }
        answer[old_key] = usage.items.into();
    }
    reply::json(&answer)
}

async fn images(api: &Api, version: Version) -> Result<Usage, ApiError> {
    let images = api.client.images_with_containers().await?;
    let shared = SharedLayers::of(&images);
    let mut usage = Usage { bytes: shared.bytes(), ..Usage::default() };
    for image in distinct(&images) {
        let own = image.size_bytes.saturating_sub(shared.bytes_of(image));
        usage.add(summary(image, &images, Some(&shared), version), own, image.containers > 0);
    }
    Ok(usage)
}

async fn containers(api: &Api) -> Result<Usage, ApiError> {
    let mut usage = Usage::default();
    for item in super::containers::list::select(api, &Query::parse("all=1&size=1")).await? {
        let bytes = item["SizeRw"].as_u64().unwrap_or_default();
        let is_active = matches!(item["State"].as_str(), Some("running" | "paused" | "restarting"));
        usage.add(item, bytes, is_active);
    }
    Ok(usage)
}

fn volumes(volumes: &[LocalVolume]) -> Usage {
    let mut usage = Usage::default();
    for volume in volumes {
        let mut view = json::volume(volume);
        // -1 means that the size is not known.
        let size = volume.content_bytes.map_or(Value::from(-1), Value::from);
        view["UsageData"] = object!({ "Size": size, "RefCount": volume.containers });
        usage.add(view, volume.content_bytes.unwrap_or_default(), volume.containers > 0);
    }
    usage
}
