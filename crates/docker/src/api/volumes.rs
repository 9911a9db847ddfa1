//! `/volumes`: the named volumes of this node.

use axum::extract::{Extension, Path};
use swarm_client::{LocalVolume, Missing};

use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read::ReadError;
use crate::schema::decode;
use crate::schema::volume::{Create, List, Pruned, Volume};
use crate::view::filter::Filters;

pub(crate) async fn list(Extension(api): Shared, query: Query) -> Outcome {
    let unreadable =
        |error: ApiError| ApiError::invalid(format!("error reading volume filters: {error}"));
    let pairs = query.filter_pairs().map_err(unreadable)?;
    let filters = Filters::new(pairs, &["dangling", "driver", "label", "name"])?;
    let dangling = filters.flag("dangling")?;
    let names = filters.expressions("name")?;
    let volumes = api.client.volumes().await?;
    let volumes = volumes.iter().filter(|it| {
        names.matches(&it.name)
            && filters.any("driver", |driver| driver == it.driver)
            && filters.labels("label", &it.labels)
            && dangling.is_none_or(|dangling| dangling == (it.containers == 0))
    });
    reply::json(&List { volumes: volumes.map(Volume::from).collect(), warnings: Vec::new() })
}

pub(crate) async fn create(Extension(api): Shared, body: Json) -> Outcome {
    let body: Create = decode(&body.0)?;
    if !body.cluster_volume_spec.is_empty() {
        return Err(
            ReadError::Unsupported { field: "ClusterVolumeSpec".to_owned(), hint: "" }.into()
        );
    }
    if !matches!(body.driver.as_str(), "" | "local") {
        let Create { name, driver, .. } = body;
        let text = format!(
            "create {name}: error looking up volume plugin {driver}: plugin {driver:?} not found"
        );
        return Err(ApiError::new(axum::http::StatusCode::NOT_FOUND, text));
    }
    let wanted = LocalVolume {
        name: body.name,
        driver: body.driver,
        labels: body.labels,
        options: body.driver_opts,
        ..LocalVolume::default()
    };
    let volume = api.client.create_volume(&wanted).await?;
    reply::created(&Volume::from(&volume))
}

pub(crate) async fn inspect(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    reply::json(&Volume::from(&find(&api, &name).await?))
}

async fn find(api: &Api, name: &str) -> Result<LocalVolume, ApiError> {
    let volumes = api.client.volumes().await?;
    let found = volumes.into_iter().find(|volume| volume.name == name);
    found.ok_or_else(|| no_such(name))
}

fn no_such(name: &str) -> ApiError {
    ApiError::new(axum::http::StatusCode::NOT_FOUND, format!("get {name}: no such volume"))
}

pub(crate) async fn remove(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let missing = if query.flag("force") { Missing::Ignore } else { Missing::Refuse };
    match api.client.remove_volume(&name, missing).await.map(drop) {
        Ok(()) => reply::no_content(),
        Err(error) if error.is_missing() => Err(no_such(&name)),
        Err(error) if error.is_in_the_way() => {
            Err(ApiError::new(axum::http::StatusCode::CONFLICT, error.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn prune(Extension(api): Shared, query: Query, version: Version) -> Outcome {
    let filters = query.filters(&["all", "label", "label!"])?;
    // Before 1.42, a prune also removed named volumes.
    let all = filters.flag("all")?.unwrap_or(version.0 < 42);
    let pruned = api.client.prune_volumes(all, |it| filters.prunes(&it.labels)).await?;
    api.pruned("volume", pruned.freed_bytes);
    match pruned.failed.into_iter().next() {
        Some(error) => Err(error.into()),
        None => reply::json(&Pruned {
            volumes_deleted: pruned.removed,
            space_reclaimed: pruned.freed_bytes,
        }),
    }
}
