//! `POST /images/create`: a pull, with its progress.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Value, json as object};
use swarm_client::Image;
use swarm_proto::v1::PullProgress;
use swarm_proto::v1::pull_progress::Phase;
use swarm_types::Sensitive;
use swarm_types::image::ImageRef;
use tokio::sync::mpsc;

use super::super::Shared;
use super::super::services::registry_auth;
use super::import::import;
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Sender};
use crate::view::repository;

/// Progress messages that wait for a slow client; further ones are dropped.
pub(super) const STEPS: usize = 64;

pub(crate) async fn create(
    State(api): Shared,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    if query.text("fromImage").is_empty() && !query.text("fromSrc").is_empty() {
        return import(&api, &query, body).await;
    }
    let name = reference(query.text("fromImage"), query.text("tag"));
    let parsed: Result<ImageRef, _> = name.parse();
    let parsed = parsed.map_err(|why| super::invalid_name(&name, why))?;
    let before = api.client.images().await?;
    let before = super::find(&before, &name).ok().map(|image| image.digest.clone());
    let (client, auth) = (api.client.clone(), login(&headers));
    let (platform, (steps, mut progress)) =
        (query.text("platform").to_owned(), mpsc::channel(STEPS));
    let mut pull = Box::pin(async move {
        client.pull_image(&name, &platform, &auth, move |step| drop(steps.try_send(step))).await
    });
    // Clients see a failure only by the status, so the answer begins with the first download.
    let mut early = Vec::new();
    let pulled = loop {
        tokio::select! {
            biased;
            Some(step) = progress.recv() => {
                let is_slow = matches!(step.phase(), Phase::Downloading | Phase::Unpacking);
                early.push(step);
                if is_slow {
                    break None;
                }
            }
            pulled = &mut pull => break Some(pulled.map_err(|error| failure(&parsed, error.into()))?),
        }
    };
    if pulled.as_ref().is_some_and(|image| before.as_ref() == Some(&image.digest)) {
        early.clear();
        while progress.try_recv().is_ok() {}
    }
    Ok(stream::answer("application/json", |sender| async move {
        let id = parsed.digest().or(parsed.tag());
        sender
            .send_json(&object!({ "status": format!("Pulling from {}", parsed.path()), "id": id }))
            .await;
        for step in early {
            sender.send_json(&line(&step)).await;
        }
        let pull = async { if let Some(image) = pulled { Ok(image) } else { pull.await } };
        match tokio::join!(pull, send_progress(progress, &sender)).0 {
            Ok(image) => {
                for status in outcome(&parsed, &image, before.as_deref()) {
                    sender.send_json(&object!({ "status": status })).await;
                }
            }
            Err(error) => sender.send_error(&ApiError::from(error).message).await,
        }
    }))
}

/// The last lines of a pull. `before` is the id of the image that had the name.
fn outcome(name: &ImageRef, image: &Image, before: Option<&str>) -> [String; 2] {
    let digest = image.repo_digests.first().and_then(|it| it.split_once('@'));
    let digest = digest.map_or(image.digest.as_str(), |(_, digest)| digest);
    let status = match before == Some(&image.digest) {
        true => "Image is up to date",
        false => "Downloaded newer image",
    };
    [format!("Digest: {digest}"), format!("Status: {status} for {name}")]
}

/// Docker's status for a pull that has not begun. Clients take 503 for a node that is no manager.
fn failure(name: &ImageRef, error: ApiError) -> ApiError {
    match error.status {
        StatusCode::NOT_FOUND => {
            ApiError::new(error.status, format!("manifest for {name} not found: {}", error.message))
        }
        StatusCode::BAD_REQUEST | StatusCode::SERVICE_UNAVAILABLE => {
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.message)
        }
        _ => error,
    }
}

/// The credentials for a pull or push. As in Docker, a header that cannot be read counts as none.
pub(super) fn login(headers: &HeaderMap) -> Sensitive {
    let auth = registry_auth(headers);
    let config =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let is_object = |alphabet| {
        let json = Sensitive::new(
            GeneralPurpose::new(alphabet, config).decode(auth.expose()).unwrap_or_default(),
        );
        serde_json::from_slice::<Value>(json.expose()).is_ok_and(|it| it.is_object())
    };
    if is_object(&URL_SAFE) || is_object(&STANDARD) { auth } else { Sensitive::default() }
}

/// The name of an image whose tag or digest clients give beside it. It replaces that in the name.
pub(crate) fn reference(image: &str, tag: &str) -> String {
    match tag {
        "" => image.trim_end_matches(':').to_owned(),
        digest if digest.contains(':') => format!("{}@{digest}", repository(image)),
        tag => format!("{}:{tag}", repository(image)),
    }
}

/// Sends the steps of a pull or push as Docker does.
pub(super) async fn send_progress(mut steps: mpsc::Receiver<PullProgress>, sender: &Sender) {
    while let Some(step) = steps.recv().await {
        if !sender.send_json(&line(&step)).await {
            return;
        }
    }
}

fn line(step: &PullProgress) -> Value {
    let status = match step.phase() {
        Phase::Waiting | Phase::Unspecified => "Waiting",
        Phase::Downloading => "Downloading",
        Phase::Downloaded => "Download complete",
        Phase::Unpacking => "Extracting",
        Phase::Done => "Pull complete",
        Phase::Present => "Already exists",
        Phase::Uploading => "Pushing",
        Phase::Uploaded => "Pushed",
        Phase::Mounted => "Mounted from another repository",
    };
    let digest = step.digest.strip_prefix("sha256:").unwrap_or(&step.digest);
    let mut line = object!({ "status": status, "id": digest.get(..12), "progressDetail": {} });
    if matches!(step.phase(), Phase::Downloading | Phase::Uploading) {
        line["progressDetail"] = object!({ "current": step.done_bytes, "total": step.total_bytes });
    }
    line
}
