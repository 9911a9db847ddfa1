//! `POST /images/{name}/push`: an upload, with its progress.

use axum::extract::{Extension, Path};
use axum::http::HeaderMap;
use swarm_client::{Client, Image};
use swarm_proto::v1::pull_progress::Phase;
use swarm_proto::v1::{PullProgress, PushedImage};
use swarm_types::Sensitive;
use swarm_types::image::ImageRef;
use tokio::sync::mpsc;

use super::super::Shared;
use super::pull::{STEPS, line, login};
use super::{is_repository, platform, reference};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Sender};
use crate::schema::image::{Message, Progress, PushResult};
use crate::view::repository;

pub(crate) async fn push(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    headers: HeaderMap,
) -> Outcome {
    let wanted = reference(&name, query.text("tag"))?;
    let auth = login(&headers);
    if !api.is_admin() {
        // The node refuses it, and the refusal has to precede the stream.
        api.client.push_image(&wanted.to_string(), &auth, drop).await?;
    }
    let full = format!("{}/{}", wanted.domain(), wanted.path());
    let is_all = is_repository(&name, query.text("tag"));
    let mut images = api.client.images().await?;
    images.retain(|it| {
        it.has_tag() && (it.name == wanted.canonical() || (is_all && repository(&it.name) == full))
    });
    for image in &images {
        platform::check(&api, &image.name, query.all("platform")).await?;
    }
    Ok(stream::answer("application/json", |sender| async move {
        sender.send_json(&Message::status(format!("The push refers to repository [{full}]"))).await;
        if images.is_empty() {
            let text = format!(
                "An image does not exist locally with the tag: {}",
                repository(&wanted.to_string())
            );
            sender.send_error(&text).await;
        }
        for image in images {
            if let Err(error) = push_one(&api.client, &image, &auth, &sender).await {
                return sender.send_error(&error.message).await;
            }
        }
    }))
}

/// Pushes one tag, and sends the progress of its layers and its digest.
async fn push_one(
    client: &Client,
    image: &Image,
    auth: &Sensitive,
    sender: &Sender,
) -> Result<(), ApiError> {
    let (steps, mut progress) = mpsc::channel::<PullProgress>(STEPS);
    let push = client.push_image(&image.name, auth, move |step| drop(steps.try_send(step)));
    let report = async {
        while let Some(step) = progress.recv().await {
            if image.layers.iter().any(|layer| layer.digest == step.digest) {
                sender.send_json(&push_line(&step)).await;
            }
        }
    };
    let PushedImage { digest, size_bytes: size } = tokio::join!(push, report).0?;
    let name = image.name.parse::<ImageRef>().ok();
    let tag = name.as_ref().and_then(ImageRef::tag).unwrap_or_default().to_owned();
    sender.send_json(&Message::status(format!("{tag}: digest: {digest} size: {size}"))).await;
    let progress_detail = Some(Progress::default());
    let aux = Some(PushResult { tag, digest, size });
    sender.send_json(&Message { progress_detail, aux, ..Message::default() }).await;
    Ok(())
}

/// Docker has other words for two phases of a push than for those of a pull.
fn push_line(step: &PullProgress) -> Message {
    let status = match step.phase() {
        Phase::Waiting => "Preparing",
        Phase::Present => "Layer already exists",
        _ => return line(step),
    };
    Message { status: status.to_owned(), ..line(step) }
}
