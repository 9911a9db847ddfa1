//! `POST /containers/{id}/update`: limits and restart policy.

use axum::extract::{Extension, Path};

use super::super::Shared;
use super::{find_local, of_service};
use crate::host;
use crate::http::body::Json;
use crate::http::reply::{self, Outcome};
use crate::read;
use crate::schema::Config;
use crate::schema::container_calls::Updated;
use crate::view::json::Instance;

pub(crate) async fn update(
    Extension(api): Shared,
    Path(name): Path<String>,
    body: Json,
) -> Outcome {
    let local = find_local(&api, &name).await?;
    if local.container.is_none() {
        return Err(of_service(&local.task));
    }
    let present = Instance::new(&local, &Config::default()).host_config(host::cgroupns_mode());
    let update = read::update(&body.0, present)?;
    api.client.update_container(local.task.id, update).await?;
    reply::json(&Updated::default())
}
