//! `/images/load` and `/images/get`: images as a tar.

use axum::body::Body;
use axum::extract::{Extension, Path};
use axum::http::StatusCode;

use super::super::{Api, Shared};
use super::{platform, reference_of};
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::{ApiError, body, stream};
use crate::schema::image::Message;
use crate::view::short_name;

pub(crate) async fn load(Extension(api): Shared, query: Query, tar: Body) -> Outcome {
    platform::check_own(query.all("platform"))?;
    let mut tar = body::reader(tar);
    let loaded = api.client.load_images(&mut tar, None).await;
    let loaded = match loaded.map_err(ApiError::from) {
        // Docker reports a bad archive within the stream, and clients look for it there.
        Err(error) if error.status != StatusCode::BAD_REQUEST => return Err(error),
        loaded => loaded,
    };
    Ok(stream::answer("application/json", |sender| async move {
        let images = match loaded {
            Ok(images) => images,
            Err(error) => return sender.send_error(&error.message).await,
        };
        for image in images {
            let (label, name) = if image.has_repository() {
                ("Loaded image", short_name(&image.name))
            } else {
                ("Loaded image ID", image.digest)
            };
            let line = Message { stream: format!("{label}: {name}\n"), ..Message::default() };
            sender.send_json(&line).await;
        }
    }))
}

/// `GET /images/get?names=`: several images.
pub(crate) async fn save_all(Extension(api): Shared, query: Query) -> Outcome {
    let names: Vec<String> = query.all("names").map(str::to_owned).collect();
    if names.is_empty() {
        return Err(ApiError::invalid("names: at least one image is required"));
    }
    save(&api, &names, &query).await
}

/// `GET /images/{name}/get`: one image.
pub(crate) async fn save_one(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    save(&api, &[name], &query).await
}

async fn save(api: &Api, names: &[String], query: &Query) -> Outcome {
    let mut references = Vec::new();
    for name in names {
        let reference = reference_of(api, name).await?;
        platform::check(api, &reference, query.all("platform")).await?;
        references.push(reference);
    }
    Ok(stream::tar(api.client.save_images(&references).await?))
}
