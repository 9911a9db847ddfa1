//! `GET /system/df`

use axum::extract::Extension;
use serde::Serialize;
use swarm_client::LocalVolume;

use super::images::list::{SharedLayers, distinct, summary};
use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::schema::encode;
use crate::schema::system::{DiskUsage, MeasuredVolume, Usage, UsageData, UsageLists};
use crate::view::json;

const TYPES: [&str; 4] = ["image", "container", "volume", "build-cache"];

/// Sizes of what the node holds, of the given types or of all.
pub(crate) async fn disk_usage(Extension(api): Shared, query: Query, version: Version) -> Outcome {
    let wanted: Vec<&str> = if version.0 >= 42 { query.all("type").collect() } else { Vec::new() };
    if let Some(unknown) = wanted.iter().find(|it| !TYPES.contains(it)) {
        return Err(ApiError::invalid(format!("unknown object type: {unknown}")));
    }
    let wants = |kind: &str| wanted.is_empty() || wanted.contains(&kind);
    let mut all = DiskUsage::default();
    if wants("image") {
        all.image_usage = Some(images(&api, version).await?);
    }
    if wants("container") {
        all.container_usage = Some(containers(&api).await?);
    }
    if wants("volume") {
        all.volume_usage = Some(volumes(&api.client.measured_volumes().await?));
    }
    if wants("build-cache") {
        all.build_cache_usage = Some(build_cache(&api).await?);
    }
    reply::json(&for_version(all, version, query.flag("verbose")))
}

/// Since API 1.52, each type has its totals. They contain the items only for a verbose caller.
fn for_version(mut all: DiskUsage, version: Version, is_verbose: bool) -> DiskUsage {
    if version.0 >= 52 && is_verbose {
        return all;
    }
    let items = |usage: &mut Option<Usage>| usage.as_mut().map(|it| std::mem::take(&mut it.items));
    let lists = Some(UsageLists {
        layers_size: all.image_usage.as_ref().map_or(0, |it| it.total_size),
        images: items(&mut all.image_usage),
        containers: items(&mut all.container_usage),
        volumes: items(&mut all.volume_usage),
        build_cache: items(&mut all.build_cache_usage),
    });
    let totals = if version.0 >= 52 { all } else { DiskUsage::default() };
    DiskUsage { lists, ..totals }
}

fn add(usage: &mut Usage, item: &impl Serialize, bytes: u64, is_active: bool) {
    usage.items.push(encode(item));
    usage.total_count += 1;
    usage.total_size = usage.total_size.saturating_add(bytes);
    if is_active {
        usage.active_count += 1
    } else {
        usage.reclaimable = usage.reclaimable.saturating_add(bytes);
    }
}

async fn images(api: &Api, version: Version) -> Result<Usage, ApiError> {
    let images = api.client.images_with_containers().await?;
    let shared = SharedLayers::of(&images);
    let mut usage = Usage { total_size: shared.bytes(), ..Usage::default() };
    for image in distinct(&images) {
        let own = image.size_bytes.saturating_sub(shared.bytes_of(image));
        let mut item = encode(&summary(image, &images, Some(&shared), version));
        // Unlike in its list of images, Docker writes `null` here if there are no names.
        for key in ["RepoTags", "RepoDigests"] {
            let names = item.get_mut(key).filter(|it| it.as_array().is_some_and(Vec::is_empty));
            if let Some(names) = names {
                names.take();
            }
        }
        add(&mut usage, &item, own, image.containers > 0);
    }
    Ok(usage)
}

async fn containers(api: &Api) -> Result<Usage, ApiError> {
    let mut usage = Usage::default();
    for item in super::containers::list::select(api, &Query::parse("all=1&size=1")).await? {
        let bytes = item["SizeRw"].as_u64().unwrap_or_default();
        let is_active = matches!(item["State"].as_str(), Some("running" | "paused" | "restarting"));
        add(&mut usage, &item, bytes, is_active);
    }
    Ok(usage)
}

async fn build_cache(api: &Api) -> Result<Usage, ApiError> {
    let mut usage = Usage::default();
    if !api.is_admin() {
        return Ok(usage);
    }
    for (stack, size) in api.client.build_caches().await? {
        let item = serde_json::json!({
            "ID": super::build::cache_id(&stack), "Type": "regular", "Size": size,
            "Description": "cache of one builder", "CreatedAt": swarm_docker_json::view::moment::nine_digits(api.started),
        });
        add(&mut usage, &item, size, false);
    }
    Ok(usage)
}

fn volumes(volumes: &[LocalVolume]) -> Usage {
    let mut usage = Usage::default();
    for volume in volumes {
        let size = volume.content_bytes.map_or(-1, |it| i64::try_from(it).unwrap_or(i64::MAX));
        let usage_data = UsageData { ref_count: volume.containers.into(), size };
        let item = MeasuredVolume { volume: json::volume(volume), usage_data };
        add(&mut usage, &item, volume.content_bytes.unwrap_or_default(), volume.containers > 0);
    }
    usage
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_template::VisibleJson;

    use super::*;

    fn answer(version: u16, is_verbose: bool) -> serde_json::Value {
        let mut usage = Usage::default();
        add(&mut usage, &"a", u64::MAX, true);
        add(&mut usage, &"b", 2, false);
        let all = DiskUsage { volume_usage: Some(usage), ..DiskUsage::default() };
        let all = encode(&for_version(all, Version(version), is_verbose));
        serde_json::to_value(VisibleJson(&all)).unwrap()
    }

    #[test]
    fn totals_come_with_api_1_52_and_saturate() {
        let old = answer(51, true);
        let brief = answer(52, false);
        let verbose = answer(52, true);

        assert_eq!((&old["Volumes"], old.get("VolumeUsage")), (&json!(["a", "b"]), None));
        assert_eq!(brief["Volumes"], old["Volumes"]);
        assert_eq!(
            brief["VolumeUsage"],
            json!({ "ActiveCount": 1, "Reclaimable": 2, "TotalCount": 2, "TotalSize": u64::MAX })
        );
        assert_eq!(
            (&verbose["VolumeUsage"]["Items"], verbose.get("Volumes")),
            (&old["Volumes"], None)
        );
    }
}
