//! `/auth`: checks credentials at a registry.

use axum::extract::Extension;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use swarm_types::Sensitive;

use super::Shared;
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::reply::{self, Outcome};
use crate::schema::decode;
use crate::schema::system::{Credentials, LoggedIn};

/// `docker login`: the client keeps the credentials when the registry takes them.
pub(crate) async fn login(Extension(api): Shared, body: Json) -> Outcome {
    let credentials: Credentials = decode(&body.0)?;
    let document = serde_json::to_vec(&credentials).unwrap_or_default();
    let auth = Sensitive::new(URL_SAFE.encode(document).into_bytes());
    let registry = host(&credentials.serveraddress);
    api.client.login(registry, &auth).await.map_err(|error| {
        let error = ApiError::from(error);
        let is_denied = error.status == StatusCode::FORBIDDEN;
        let status = if is_denied { StatusCode::UNAUTHORIZED } else { error.status };
        ApiError::new(status, format!("login to {registry}: {}", error.message))
    })?;
    reply::json(&LoggedIn { identity_token: "", status: "Login Succeeded" })
}

/// The registry of a server address, which clients give as a URL or as `HOST:PORT`.
pub(super) fn host(address: &str) -> &str {
    let host = address.split_once("://").map_or(address, |(_, rest)| rest);
    match host.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" | "registry-1.docker.io" => "docker.io",
        host => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_address_names_its_registry() {
        for (address, expected) in [
            ("", "docker.io"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("localhost:5000", "localhost:5000"),
            ("https://r.io/v2/", "r.io"),
        ] {
            assert_eq!(host(address), expected);
        }
    }
}
