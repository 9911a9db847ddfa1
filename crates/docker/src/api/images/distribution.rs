//! `GET /distribution/{name}/json`: an image in its registry.

use axum::extract::{Extension, Path};
use axum::http::{HeaderMap, StatusCode};
use swarm_client::ResolvedImage;

use super::super::Shared;
use super::super::services::registry_auth;
use crate::http::ApiError;
use crate::http::reply::{self, Outcome};
use crate::schema::image::{Descriptor, Distribution, Platform};

/// The digest that a reference has now: `docker service create` stores it with the service.
pub(crate) async fn inspect(
    Extension(api): Shared,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Outcome {
    let resolved = api.client.resolve_image(&name, &registry_auth(&headers)).await?;
    let ResolvedImage { digest, platforms, media_type, size_bytes, is_loaded: false, .. } =
        resolved
    else {
        let text = format!("image {name} was loaded from an archive: it has no registry");
        return Err(ApiError::new(StatusCode::NOT_FOUND, text));
    };
    // Attestations of an image have the platform `unknown`.
    let runs = platforms.into_iter().filter(|it| it.os != "unknown");
    let platforms = runs.map(|it| Platform {
        architecture: it.architecture,
        os: it.os,
        variant: String::new(),
    });
    reply::json(&Distribution {
        descriptor: Descriptor { media_type, digest, size: size_bytes },
        platforms: platforms.collect(),
    })
}
