//! `/_ping`, `/version`, `/plugins` and `/build/prune`

use axum::extract::State;
use axum::http::{HeaderValue, Method};
use axum::response::Response;
use serde_json::{Value, json as object};
use swarm_client::LocalState;

use super::Shared;
use crate::host::HostInfo;
use crate::http::path::{ENGINE, MAX_API_VERSION, MIN_API_VERSION};
use crate::http::reply::{self, Outcome};

/// Answers also without the node's state: clients negotiate the API version with this call.
pub(crate) async fn ping(State(api): Shared, method: Method) -> Response {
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
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
        ("swarm", swarm),
        ("content-type", "text/plain; charset=utf-8"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) async fn version(State(api): Shared) -> Outcome {
    let (versions, host) = (api.client.versions().await?, HostInfo::read());
    let engine = object!({
        "ApiVersion": MAX_API_VERSION.to_string(),
        "Arch": host.go_architecture(),
        "Experimental": "false",
        "KernelVersion": host.kernel,
        "MinAPIVersion": MIN_API_VERSION.to_string(),
        "Os": "linux",
    });
    let part = |name: &str, version: &str| object!({ "Name": name, "Version": version });
    let mut components = vec![object!({ "Name": "Engine", "Version": ENGINE, "Details": engine })];
    for (name, version) in [
        ("Swarm", &versions.daemon),
        ("containerd", &versions.containerd),
        ("runc", &versions.runc),
    ] {
        if !version.is_empty() {
            components.push(part(name, version));
        }
    }
    reply::json(&object!({
        "Platform": { "Name": format!("Swarm {}", versions.daemon) },
        "Components": components,
        "Version": ENGINE,
        "ApiVersion": MAX_API_VERSION.to_string(),
        "MinAPIVersion": MIN_API_VERSION.to_string(),
        "GitCommit": "",
        "GoVersion": "",
        "Os": "linux",
        "Arch": host.go_architecture(),
        "KernelVersion": host.kernel,
    }))
}

/// Graphical clients ask for it before they create services and volumes.
pub(crate) async fn plugins() -> Outcome {
    reply::json(&object!([]))
}

/// For `docker system prune`, which asks for it.
pub(crate) async fn prune_builds() -> Outcome {
    reply::json(&object!({ "CachesDeleted": Value::Null, "SpaceReclaimed": 0 }))
}
