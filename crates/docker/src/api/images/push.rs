//! `POST /images/{name}/push`: an upload, with its progress.

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use serde_json::json as object;
use swarm_client::Image;
use swarm_types::image::ImageRef;
use tokio::sync::mpsc;

use super::super::Shared;
use super::platform;
use super::pull::{STEPS, login, reference, send_progress};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream;
use crate::view::repository;

pub(crate) async fn push(
    State(api): Shared,
    Path(name): Path<String>,
    query: Query,
    headers: HeaderMap,
) -> Outcome {
    let name = reference(&name, query.text("tag"));
    let wanted: Result<ImageRef, _> = name.parse();
    let wanted = wanted.map_err(|why| super::invalid_name(&name, why))?;
    let auth = login(&headers);
    if !api.is_admin() {
        // The node refuses it, and the refusal has to precede the stream.
        api.client.push_image(&name, &auth, drop).await?;
    }
    let is_all = repository(&name) == name;
    let names = names(&api.client.images().await?, &wanted, is_all);
    for name in &names {
        platform::check(&api, &name.canonical(), query.all("platform")).await?;
    }
    Ok(stream::answer("application/json", |sender| async move {
        let status =
            format!("The push refers to repository [{}/{}]", wanted.domain(), wanted.path());
        sender.send_json(&object!({ "status": status })).await;
        if names.is_empty() {
            let text = format!("An image does not exist locally with the tag: {name}");
            sender.send_error(&text).await;
        }
        for image in names {
            let (steps, progress_rx) = mpsc::channel(STEPS);
            let full = image.canonical();
            let push = api.client.push_image(&full, &auth, move |step| {
                let _ = steps.try_send(step);
            });
            let (pushed, ()) = tokio::join!(push, send_progress(progress_rx, &sender));
            let pushed = match pushed {
                Ok(pushed) => pushed,
                Err(error) => return sender.send_error(&ApiError::from(error).message).await,
            };
            let (tag, digest, size) =
                (image.tag().unwrap_or("latest"), pushed.digest, pushed.size_bytes);
            let status = format!("{tag}: digest: {digest} size: {size}");
            sender.send_json(&object!({ "status": status })).await;
            let aux = object!({ "Tag": tag, "Digest": digest, "Size": size });
            sender.send_json(&object!({ "progressDetail": {}, "aux": aux })).await;
        }
    }))
}

/// The image of that name, or with `is_all` all tags of its repository.
fn names(images: &[Image], wanted: &ImageRef, is_all: bool) -> Vec<ImageRef> {
    let names = images.iter().filter(|it| it.has_tag());
    let names = names.filter_map(|image| image.name.parse::<ImageRef>().ok());
    let is_wanted = |name: &ImageRef| match is_all {
        false => name.canonical() == wanted.canonical(),
        true => (name.domain(), name.path()) == (wanted.domain(), wanted.path()),
    };
    names.filter(is_wanted).collect()
}
