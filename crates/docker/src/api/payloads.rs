//! `/secrets` and `/configs`. No answer has the data of a secret.

use axum::extract::{Extension, Path};
use serde_json::Value;
use swarm_client::{Client, Consistency, PayloadApi};
use swarm_types::spec::secret::PayloadSpec;
use swarm_types::{Config, Secret};

use super::{Shared, annotated, list_of, outlives_stack};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read::{self, ReadError};
use crate::schema::decode;
use crate::schema::payload::{Created, Spec};
use crate::view::json;

/// A secret or config in Docker's API.
pub(crate) trait Resource: PayloadApi {
    /// The filters of its list.
    const FILTERS: &[&str];
    /// Whether Docker's list has the data, which the managers' list never has.
    const LISTS_DATA: bool;
    const READ: fn(Spec) -> Result<Self::Spec, ReadError>;
    const JSON: fn(&Self) -> Value;
}

impl Resource for Secret {
    const FILTERS: &[&str] = &["id", "label", "name", "names"];
    const LISTS_DATA: bool = false;
    const READ: fn(Spec) -> Result<Self::Spec, ReadError> = read::secret;
    const JSON: fn(&Self) -> Value = json::secret;
}

impl Resource for Config {
    const FILTERS: &[&str] = &["id", "label", "name"];
    const LISTS_DATA: bool = true;
    const READ: fn(Spec) -> Result<Self::Spec, ReadError> = read::config;
    const JSON: fn(&Self) -> Value = json::config;
}

pub(crate) async fn list<P: Resource>(Extension(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(P::FILTERS)?;
    let mut all = P::list(&api.client, Consistency::Linearizable).await?.value;
    all.retain(|it| {
        !it.is_internal()
            && annotated(&it.id().to_string(), it.spec().annotations(), &filters)
            && !outlives_stack(it.spec().annotations(), &filters)
    });
    if P::LISTS_DATA {
        for listed in std::mem::take(&mut all) {
            all.extend(with_data(&api.client, &listed).await?);
        }
    }
    list_of(all.iter().map(P::JSON))
}

/// The listed object with its data; `None` if it was removed since. Asks a quorum only if the manager
/// lags behind the list.
async fn with_data<P: Resource>(client: &Client, listed: &P) -> Result<Option<P>, ApiError> {
    if let Ok(whole) = P::get(client, listed.id(), Consistency::Stale).await
        && whole.value.spec().annotations() == listed.spec().annotations()
    {
        return Ok(Some(whole.value));
    }
    match P::get(client, listed.id(), Consistency::Linearizable).await {
        Ok(whole) => Ok(Some(whole.value)),
        Err(error) if error.is_missing() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn create<P: Resource>(Extension(api): Shared, body: Json) -> Outcome {
    let spec = P::READ(decode(&body.0)?)?;
    let created = P::create(&api.client, &spec).await?;
    reply::created(&Created { id: created.id().to_string() })
}

pub(crate) async fn inspect<P: Resource>(
    Extension(api): Shared,
    Path(name): Path<String>,
) -> Outcome {
    reply::json(&P::JSON(&api.client.payload(&name).await?))
}

pub(crate) async fn update<P: Resource>(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    body: Json,
) -> Outcome {
    let version = query.version()?;
    let present: P = api.client.payload(&name).await?;
    let spec = P::READ(decode(&body.0)?)?;
    if spec.annotations().name != present.spec().annotations().name {
        // Clients compare the whole text.
        let text = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed";
        return Err(ApiError::invalid(text));
    }
    // An update changes only the labels. New data needs a rotation.
    let mut labels = spec.clone();
    labels.copy_data(present.spec());
    let updated = P::update(&api.client, present.id(), version, &labels).await?;
    if spec.has_data() {
        api.client.roll_out(&updated, &spec).await?;
    }
    reply::done()
}

pub(crate) async fn remove<P: Resource>(
    Extension(api): Shared,
    Path(name): Path<String>,
) -> Outcome {
    let present: P = api.client.payload(&name).await?;
    P::remove(&api.client, present.id()).await?;
    reply::no_content()
}
