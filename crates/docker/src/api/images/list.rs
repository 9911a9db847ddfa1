//! `GET /images/json`

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Extension;
use serde_json::Value;
use swarm_client::Image;
use swarm_types::Timestamp;

use super::super::Shared;
use super::find;
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::schema::encode;
use crate::schema::image::Summary;
use crate::view::patterns::Patterns;
use crate::view::{json, repository};

const KEYS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

pub(crate) async fn list(Extension(api): Shared, query: Query, version: Version) -> Outcome {
    let filters = query.filters(KEYS)?;
    let dangling = filters.flag("dangling")?;
    let references = filters.globs("reference")?;
    let has_reference = filters.values("reference").next().is_some();
    let images = api.client.images_with_containers().await?;
    let created = |key| -> Result<Vec<i64>, ApiError> {
        let one = |name| Ok(find(&images, name)?.created_at_ns.unwrap_or_default());
        filters.values(key).map(one).collect()
    };
    let since = created("since")?;
    let mut before = created("before")?;
    before.extend(filters.until(Timestamp::now())?.map(|until| until.0));
    let is_wanted = |image: &&Image| {
        let at = image.created_at_ns.unwrap_or_default();
        since.iter().all(|since| at > *since)
            && before.iter().all(|before| at < *before)
            && dangling.is_none_or(|dangling| dangling == image.is_untagged(&images))
            && filters.labels("label", &image.labels)
    };
    let shared = query.flag("shared-size").then(|| SharedLayers::of(&images));
    let listed = distinct(&images).into_iter().filter(is_wanted).filter_map(|image| {
        let mut view = entry(image, &images, shared.as_ref(), version);
        if version.0 < 51 {
            view.containers = -1;
        }
        (keep_names(&mut view, &references) || !has_reference).then_some(view)
    });
    reply::json(&listed.collect::<Vec<_>>())
}

/// Removes the names of a summary that do not match, with or without their tag. False if none is left.
fn keep_names(summary: &mut Summary, references: &Patterns) -> bool {
    for names in [&mut summary.repo_tags, &mut summary.repo_digests] {
        names.retain(|name| references.matches(name) || references.matches(repository(name)));
    }
    !summary.repo_tags.is_empty() || !summary.repo_digests.is_empty()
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
    encode(&entry(image, images, shared, version))
}

fn entry(
    image: &Image,
    images: &[Image],
    shared: Option<&SharedLayers<'_>>,
    version: Version,
) -> Summary {
    Summary {
        shared_size: shared.and_then(|it| i64::try_from(it.bytes_of(image)).ok()).unwrap_or(-1),
        virtual_size: (version.0 < 44).then_some(image.size_bytes),
        ..json::image_summary(image, images)
    }
}

/// The layers that several images have: their bytes by their digest.
pub(crate) struct SharedLayers<'a>(BTreeMap<&'a str, u64>);

impl<'a> SharedLayers<'a> {
    pub(crate) fn of(images: &'a [Image]) -> Self {
        let mut owners = BTreeMap::new();
        let mut shared = BTreeMap::new();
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
