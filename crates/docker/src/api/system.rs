//! `/_ping`, `/version` and `/plugins`

use std::collections::BTreeMap;

use axum::extract::{Extension, Path};
use axum::http::{HeaderValue, Method};
use axum::response::Response;
use swarm_client::LocalState;

use super::Shared;
use crate::host::HostInfo;
use crate::http::ApiError;
use crate::http::path::{ENGINE, MAX_API_VERSION, MIN_API_VERSION};
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::schema::Empty;
use crate::schema::system::{Component, Product, Versions};

/// Answers also without the node's state: clients negotiate the API version with this call.
pub(crate) async fn ping(Extension(api): Shared, method: Method) -> Response {
    let swarm = match api.client.info().await {
        Ok(info) => match info.state {
            LocalState::Active if info.is_manager => "active/manager",
            LocalState::Active => "active/worker",
            LocalState::Inactive => "inactive",
            LocalState::Pending => "pending",
            LocalState::Error => "error",
            LocalState::Locked => "locked",
        },
        Err(_) => "error",
    };
    let body = if method == Method::HEAD { "" } else { "OK" };
    let mut response = Response::new(body.into());
    let headers = response.headers_mut();
    for (name, value) in [
        ("builder-version", "2"),
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
        ("swarm", swarm),
        ("content-type", "text/plain; charset=utf-8"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) async fn version(Extension(api): Shared) -> Outcome {
    let versions = api.client.versions().await?;
    let host = HostInfo::read();
    let newest = MAX_API_VERSION.to_string();
    let oldest = MIN_API_VERSION.to_string();
    let details = [
        ("ApiVersion", newest.as_str()),
        ("Arch", host.go_architecture()),
        ("Experimental", "false"),
        ("KernelVersion", host.kernel.as_str()),
        ("MinAPIVersion", oldest.as_str()),
        ("Os", "linux"),
    ];
    let details = details.map(|(name, value)| (name, value.to_owned())).into();
    let mut components = vec![Component { name: "Engine", version: ENGINE.to_owned(), details }];
    let platform = Product { name: format!("Swarm {}", versions.daemon) };
    for (name, version) in
        [("Swarm", versions.daemon), ("containerd", versions.containerd), ("runc", versions.runc)]
    {
        if !version.is_empty() {
            components.push(Component { name, version, details: BTreeMap::new() });
        }
    }
    reply::json(&Versions {
        platform,
        components,
        version: ENGINE,
        api_version: newest,
        min_api_version: oldest,
        git_commit: "",
        go_version: "",
        os: "linux",
        arch: host.go_architecture(),
        kernel_version: host.kernel,
    })
}

/// Graphical clients ask for it before they create services and volumes.
pub(crate) async fn plugins(query: Query) -> Outcome {
    query.filters(&["capability", "enabled"])?;
    reply::json(&Vec::<Empty>::new())
}

/// No plugin can be installed, so every name is unknown.
pub(crate) async fn plugin(Path(name): Path<String>) -> Outcome {
    Err(ApiError::not_found("plugin", &format!("{name:?}")))
}
