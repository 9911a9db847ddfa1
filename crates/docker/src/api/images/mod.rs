//! `/images`: the images of this node.

pub(crate) mod archive;
pub(crate) mod pull;
pub(crate) mod push;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde_json::{Value, json as object};
use swarm_client::{Image, ImageRemoval};
use swarm_types::Timestamp;
use swarm_types::image::ImageRef;

use super::{Api, Shared, list as list_of};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::view::filter::Filters;
use crate::view::json;

const KEYS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

pub(crate) async fn list(State(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(KEYS)?;
    let dangling = filters.flag("dangling")?.unwrap_or_default();
    let images = api.client.images_with_containers().await?;
    let named = |key| match filters.values(key).last() {
        Some(name) => find(&images, name).map(|image| image.created_at_ns),
        None => Ok(None),
    };
    let (since, before) = (named("since")?, named("before")?);
    let until = filters.until(Timestamp::now())?.map(|until| until.0);
    let is_between = |image: &Image| {
        let at = image.created_at_ns.unwrap_or_default();
        since.is_none_or(|since| at > since)
            && before.is_none_or(|before| at < before)
            && until.is_none_or(|until| at < until)
    };
    let view = summaries(&images);
    list_of(view.into_iter().filter(|it| {
        let tags = it["RepoTags"].as_array().map_or(&[][..], Vec::as_slice);
        let image = images.iter().find(|image| it["Id"] == image.digest.as_str());
        (!dangling || tags.is_empty())
            && image.is_none_or(is_between)
            && matches(it, tags, &images, &filters)
    }))
}

fn matches(view: &Value, tags: &[Value], images: &[Image], filters: &Filters) -> bool {
    let image = images.iter().find(|image| view["Id"] == image.digest.as_str());
    let tagged =
        |wanted: &str| tags.iter().any(|tag| tag.as_str().is_some_and(|it| is(it, wanted)));
    filters.any("reference", tagged)
        && image.is_none_or(|image| filters.labels("label", &image.labels))
}

/// Whether a name matches a filter; a filter without a tag matches all tags.
fn is(name: &str, wanted: &str) -> bool {
    name == wanted || name.rsplit_once(':').is_some_and(|(repository, _)| repository == wanted)
}

/// Each image once, with all its names.
pub(crate) fn summaries(images: &[Image]) -> Vec<Value> {
    let mut view = Vec::<Value>::new();
    for image in images {
        if view.iter().all(|it| it["Id"] != image.digest.as_str()) {
            view.push(json::image_summary(image, images));
        }
    }
    view
}

pub(crate) async fn inspect(State(api): Shared, Path(name): Path<String>) -> Outcome {
    let images = api.client.images().await?;
    let image = find(&images, &name)?;
    reply::json(&json::image_with(image, &images, &document(&api, image).await?))
}

/// The configuration that the image was built with.
async fn document(api: &Api, image: &Image) -> Result<Value, ApiError> {
    let document = api.client.image_document(&image.name).await?;
    serde_json::from_slice(&document).map_err(|error| {
        let text = format!("read the configuration of {}: {error}", image.name);
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    })
}

pub(crate) async fn history(State(api): Shared, Path(name): Path<String>) -> Outcome {
    let images = api.client.images().await?;
    let image = find(&images, &name)?;
    reply::json(&json::image_history(image, &images, &document(&api, image).await?))
}

pub(crate) async fn tag(State(api): Shared, Path(name): Path<String>, query: Query) -> Outcome {
    let images = api.client.images().await?;
    let image = find(&images, &name)?;
    let target = pull::reference(query.text("repo"), query.text("tag"));
    api.client.tag_image(&image.name, &target).await?;
    api.events.local("image", "tag", &target);
    reply::created_empty()
}

/// A name or digest as the node's store takes it.
fn reference_of(images: &[Image], name: &str) -> Result<String, ApiError> {
    let image = find(images, name)?;
    let is_name = name.parse::<ImageRef>().is_ok_and(|it| it.canonical() == image.name);
    Ok(if is_name { image.name.clone() } else { image.digest.clone() })
}

/// The image of that name, or whose digest begins so.
pub(crate) fn find<'a>(images: &'a [Image], name: &str) -> Result<&'a Image, ApiError> {
    let canonical = name.parse::<ImageRef>().map(|it| it.canonical()).unwrap_or_default();
    let named = |image: &&Image| canonical == image.name;
    let hex = name.strip_prefix("sha256:").unwrap_or(name);
    let begins = |image: &&Image| {
        let digest = image.digest.strip_prefix("sha256:").unwrap_or(&image.digest);
        !hex.is_empty() && digest.starts_with(hex)
    };
    let digested = |image: &&Image| image.repo_digests.contains(&canonical);
    let found = images.iter().find(named).or_else(|| images.iter().find(digested));
    if let Some(found) = found {
        return Ok(found);
    }
    // One image is listed once for each of its names.
    let mut found = images.iter().filter(begins);
    let missing = || ApiError::new(StatusCode::NOT_FOUND, format!("No such image: {name}"));
    let first = found.next().ok_or_else(missing)?;
    match found.all(|image| image.digest == first.digest) {
        true => Ok(first),
        false => Err(ApiError::invalid(format!("multiple IDs found with provided prefix: {name}"))),
    }
}

pub(crate) async fn remove(State(api): Shared, Path(name): Path<String>, query: Query) -> Outcome {
    let images = api.client.images().await?;
    find(&images, &name)?;
    let removal = if query.flag("force") { ImageRemoval::Forced } else { ImageRemoval::Careful };
    let removed = api.client.remove_image(&name, removal).await.map_err(|error| {
        let in_use = error.is_in_the_way();
        let error = ApiError::from(error);
        if in_use { ApiError::new(StatusCode::CONFLICT, error.message) } else { error }
    })?;
    for name in &removed.untagged {
        api.events.local("image", "untag", &crate::view::short_name(name));
    }
    let untagged =
        removed.untagged.iter().map(|it| object!({ "Untagged": crate::view::short_name(it) }));
    let deleted = removed.deleted.iter().map(|it| object!({ "Deleted": it }));
    list_of(untagged.chain(deleted))
}

pub(crate) async fn prune(State(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(&["dangling", "label", "label!", "until"])?;
    let until = filters.until(Timestamp::now())?;
    // Without the filter only untagged images are pruned.
    let all = filters.flag("dangling")? == Some(false);
    let (mut removed, mut freed) = (Vec::new(), 0);
    let images = api.client.images_with_containers().await?;
    for image in images.iter().filter(|it| it.containers == 0 && (all || it.is_untagged(&images))) {
        let is_meant = filters.labels("label", &image.labels)
            && filters.without("label!", &image.labels)
            && until.is_none_or(|until| image.created_at_ns.unwrap_or_default() < until.0);
        if !is_meant {
            continue;
        }
        match api.client.remove_image(&image.name, ImageRemoval::Careful).await {
            Ok(it) => {
                freed += it.freed_bytes;
                removed.extend(it.untagged.iter().map(|name| object!({ "Untagged": name })));
                removed.extend(it.deleted.iter().map(|digest| object!({ "Deleted": digest })));
            }
            Err(error) if error.is_in_the_way() || error.is_missing() => {}
            Err(error) => return Err(error.into()),
        }
    }
    reply::json(&object!({ "ImagesDeleted": removed, "SpaceReclaimed": freed }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_prefix_of_two_images_is_refused() {
        let images = [("a:1", "ab1"), ("a:2", "ab1"), ("b:1", "ab2")].map(|(name, hex)| Image {
            name: format!("docker.io/library/{name}"),
            digest: format!("sha256:{hex}"),
            size_bytes: 0,
            created_at_ns: None,
            repo_digests: Vec::new(),
            labels: [].into(),
            containers: 0,
        });

        assert_eq!(find(&images, "ab1"), Ok(&images[0]));
        assert_eq!(find(&images, "ab").unwrap_err().status, StatusCode::BAD_REQUEST);
    }
}
