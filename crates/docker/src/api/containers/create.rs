//! `POST /containers/create`

use axum::extract::State;
use axum::http::StatusCode;
use serde_json::{Value, json as object};
use swarm_client::{Client, Image};
use swarm_proto::field;
use swarm_proto::v1::CreateContainerRequest;
use swarm_types::Task;
use swarm_types::spec::task::NetworkTarget;

use super::super::Shared;
use super::super::images::{find, pull};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read::{self, Object};

pub(crate) async fn create(State(api): Shared, query: Query, body: Json) -> Outcome {
    pull::own_platform(&query)?;
    let warnings = read::warnings(&body.0);
    let request = container_request(&api.client, body.0, query.text("name")).await?;
    let listener = api.events.listen();
    let (id, _) = api.client.create_container(request).await?;
    listener.until(id, "create").await;
    reply::created(&object!({ "Id": id.to_hex(), "Warnings": warnings }))
}

/// Makes the new container share the network namespace of the container `of`.
fn share_network(request: &mut CreateContainerRequest, of: &Task) -> Result<(), ApiError> {
    if !request.ports.is_empty() {
        let text = "conflicting options: port publishing and the container type network mode";
        return Err(ApiError::invalid(text));
    }
    let host = of.spec().networks.iter().find(|it| it.target == NetworkTarget::Host);
    match host {
        Some(host) => request.spec.get_or_insert_default().networks = vec![host.into()],
        None => request.network_of = field::put_id(of.id),
    }
    Ok(())
}

/// The request for a node from the body of `POST /containers/create`. An empty `name` lets the node choose one.
///
/// # Errors
///
/// When the body asks for something that is unknown or not supported.
pub async fn container_request(
    client: &Client,
    mut body: Value,
    name: &str,
) -> Result<CreateContainerRequest, ApiError> {
    let mut image = Object::root(&body)?.text("Image")?;
    if image.is_empty() {
        return Err(ApiError::invalid("no command specified, and no image"));
    }
    // The node finds images by name only, and some clients name an id.
    let images = client.images().await?;
    let digits = image.strip_prefix("sha256:").unwrap_or(&image).to_owned();
    let is_id = |found: &&Image| found.digest.trim_start_matches("sha256:").starts_with(&digits);
    if let Some(found) = find(&images, &image).ok().filter(is_id) {
        image.clone_from(&found.name);
        body["Image"] = image.as_str().into();
    }
    let exposed = exposed_ports(client, &image).await;
    let mut request = read::plain(&body, name, &exposed)?;
    let mode = Object::root(&body)?.object("HostConfig")?.text("NetworkMode")?;
    if let Some(name) = mode.strip_prefix("container:") {
        let of = super::find_local(client, name).await.map_err(|error| match error.status {
            // `docker run` would take that for a missing image.
            StatusCode::NOT_FOUND => ApiError::invalid(error.message),
            _ => error,
        })?;
        share_network(&mut request, &of.task)?;
    }
    Ok(request)
}

/// The ports that the image names. None if the node does not have it, which the daemon refuses then.
async fn exposed_ports(client: &Client, image: &str) -> Vec<String> {
    let config = super::image_config(client, image).await;
    let ports = config["ExposedPorts"].as_object();
    ports.into_iter().flat_map(|ports| ports.keys().cloned()).collect()
}
