//! `/services`

use axum::extract::{Extension, Path};
use axum::http::HeaderMap;
use swarm_client::{Changed, Consistency, ServiceRow};
use swarm_types::Sensitive;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;

use super::{Api, Shared, list_of};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read;
use crate::schema::{decode, service as docker};
use crate::view::filter::Filters;
use crate::view::json;

const KEYS: &[&str] = &["id", "label", "mode", "name", "runtime"];
const MODES: &[&str] = &["global", "global-job", "replicated", "replicated-job"];

/// Credentials of a registry, base64 of JSON; empty for none.
pub(crate) fn registry_auth(headers: &HeaderMap) -> Sensitive {
    let auth = headers.get("x-registry-auth").map(|auth| auth.as_bytes());
    // Some clients send `{}` without credentials.
    let auth = auth.filter(|auth| !matches!(*auth, b"e30" | b"e30="));
    Sensitive::new(auth.unwrap_or_default().to_vec())
}

pub(crate) async fn list(Extension(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(KEYS)?;
    filters.word("mode", "", MODES)?;
    let with_status = query.strict_flag("status")?;
    let rows = api.client.services(Consistency::Linearizable).await?.value;
    list_of(rows.iter().filter(|row| matches(row, &filters)).map(|row| {
        if with_status {
            json::service_with_status(row)
        } else {
            json::service_as_stored(&row.service)
        }
    }))
}

fn matches(row: &ServiceRow, filters: &Filters) -> bool {
    let spec = &row.service.spec;
    filters.any("id", |start| row.service.id.as_str().starts_with(start))
        && filters.any("name", |start| spec.annotations.name.starts_with(start))
        && filters.any("mode", |mode| mode == spec.mode.as_str())
        && filters.any("runtime", |runtime| matches!(runtime, "" | "container"))
        && filters.labels("label", &spec.annotations.labels)
}

pub(crate) async fn inspect(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let view =
        if query.strict_flag("insertDefaults")? { json::service } else { json::service_as_stored };
    let service = api.client.service(&name, Consistency::Linearizable).await?.value;
    reply::json(&view(&service))
}

pub(crate) async fn create(Extension(api): Shared, headers: HeaderMap, body: Json) -> Outcome {
    let spec = spec(&api, decode(&body.0)?, registry_auth(&headers)).await?;
    let client = api.client.allowing_second_writers();
    let Changed { service, warnings, .. } = client.create_service(&spec).await?;
    reply::created(&docker::Accepted { id: service.id.to_string(), warnings })
}

pub(crate) async fn update(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    headers: HeaderMap,
    body: Json,
) -> Outcome {
    let version = query.version()?;
    let mut service = api.client.service(&name, Consistency::Linearizable).await?.value;
    service.meta.spec_version = version;
    let client = api.client.allowing_second_writers();
    let changed = match query.text("rollback") {
        "previous" => client.rollback_service(&service).await?,
        "" | "none" => {
            let body: docker::ServiceSpec = decode(&body.0)?;
            let names_replicas = read::names_replicas(&body);
            let mut spec = spec(&api, body, registry_auth(&headers)).await?;
            super::keep::service(&mut spec, &service.spec);
            if !names_replicas {
                spec.keep_scale(&service.spec);
            }
            let warning = api.client.keep_digest(&mut spec, &service.spec).await;
            let mut changed = client.update_service(&service, &spec).await?;
            changed.warnings.extend(warning);
            changed
        }
        other => return Err(ApiError::invalid(format!("unrecognized rollback option {other}"))),
    };
    reply::json(&docker::Accepted { id: String::new(), warnings: changed.warnings })
}

pub(crate) async fn remove(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    let service = api.client.service(&name, Consistency::Linearizable).await?.value;
    api.client.remove_service(service.id).await?;
    reply::done()
}

async fn spec(
    api: &Api,
    spec: docker::ServiceSpec,
    auth: Sensitive,
) -> Result<ServiceSpec, ApiError> {
    let known = if read::named_networks(&spec) {
        super::networks::known(api).await?
    } else {
        read::Networks::default()
    };
    let mut spec = read::service(spec, &known)?;
    swarm_types::labels::derive(&mut spec);
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        container.pull.registry_auth = auth;
    }
    Ok(spec)
}
