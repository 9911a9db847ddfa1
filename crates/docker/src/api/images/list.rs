//! `GET /images/json`

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use serde_json::Value;
use swarm_client::Image;
use swarm_types::Timestamp;

use super::super::{Shared, list as list_of};
use super::find;
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::view::patterns::Patterns;
use crate::view::{json, repository};

const KEYS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

pub(crate) async fn list(State(api): Shared, query: Query, version: Version) -> Outcome {
    let filters = query.filters(KEYS)?;
    let (dangling, references) = (filters.flag("dangling")?, filters.globs("reference")?);
    let has_reference = filters.values("reference").next().is_some();
    let images = api.client.images_with_containers().await?;
    let created = |key| -> Result<Vec<i64>, ApiError> {
        let one = |name| Ok(find(&images, name)?.created_at_ns.unwrap_or_default());
        filters.values(key).map(one).collect()
    };
    let (since, mut before) = (created("since")?, created("before")?);
    before.extend(filters.until(Timestamp::now())?.map(|until| until.0));
    let is_wanted = |image: &&Image| {
        let at = image.created_at_ns.unwrap_or_default();
        since.iter().all(|since| at > *since)
            && before.iter().all(|before| at < *before)
            && dangling.is_none_or(|dangling| dangling == image.is_untagged(&images))
            && filters.labels("label", &image.labels)
    };
    let shared = query.flag("shared-size").then(|| SharedLayers::of(&images));
    list_of(distinct(&images).into_iter().filter(is_wanted).filter_map(|image| {
        let mut view = summary(image, &images, shared.as_ref(), version);
        if version.0 < 51 {
            view["Containers"] = (-1).into();
        }
        (keep_names(&mut view, &references) || !has_reference).then_some(view)
    }))
}

/// Removes the names of a summary that do not match, with or without their tag. False if none is left.
fn keep_names(summary: &mut Value, references: &Patterns) -> bool {
    let matches = |name: &str| references.matches(name) || references.matches(repository(name));
    let mut has_name = false;
    for key in ["RepoTags", "RepoDigests"] {
        if let Some(names) = summary[key].as_array_mut() {
            names.retain(|name| name.as_str().is_some_and(matches));
            has_name |= !names.is_empty();
        }
    }
    has_name
}

/// Each image once, the newest first. A node lists an image once for each of its names.
pub(crate) fn distinct(images: &[Image]) -> Vec<&Image> {
    let mut seen = BTreeSet::new();
    let mut distinct: Vec<&Image> = images.iter().filter(|it| seen.insert(&it.digest)).collect();
    distinct.sort_by_key(|image| std::cmp::Reverse(image.created_at_ns));
    distinct
}

/// An entry of the list. `images` are all images of the node.
pub(crate) fn summary(
    image: &Image,
    images: &[Image],
    shared: Option<&SharedLayers<'_>>,
    version: Version,
) -> Value {
    let mut view = json::image_summary(image, images);
    if let Some(shared) = shared {
        view["SharedSize"] = shared.bytes_of(image).into();
    }
    if version.0 < 44 {
        view["VirtualSize"] = image.size_bytes.into();
    }
    view
}

/// The layers that several images have: their bytes by their digest.
pub(crate) struct SharedLayers<'a>(BTreeMap<&'a str, u64>);

impl<'a> SharedLayers<'a> {
    pub(crate) fn of(images: &'a [Image]) -> Self {
        let (mut owners, mut shared) = (BTreeMap::new(), BTreeMap::new());
        for image in images {
            for layer in &image.layers {
                if *owners.entry(&layer.digest).or_insert(&image.digest) != &image.digest {
                    shared.insert(layer.digest.as_str(), layer.size_bytes);
                }
            }
        }
        Self(shared)
    }

    /// The bytes that an image shares with others.
    pub(crate) fn bytes_of(&self, image: &Image) -> u64 {
        let sizes = image.layers.iter().filter_map(|layer| self.0.get(layer.digest.as_str()));
        sizes.copied().fold(0, u64::saturating_add)
    }

    /// The bytes of these layers, each counted once.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().copied().fold(0, u64::saturating_add)
    }
}
