//! `POST /commit`: an image of a container.

use axum::extract::Extension;
use axum::http::StatusCode;
use swarm_client::ContainerChange;
use swarm_proto::field;
use swarm_proto::v1::CommitRequest;

use super::super::Shared;
use super::super::images::reference;
use super::archive::here;
use super::instance;
use crate::host;
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read;
use crate::schema::image::Committed;

pub(crate) async fn commit(Extension(api): Shared, query: Query, body: Json) -> Outcome {
    let local = here(&api, query.text("container")).await?;
    let config = instance(&api.client, &local).await.config(&host::name());
    let config = read::image_config(config, &body.0, query.all("changes"))?;
    let name = match query.text("repo") {
        "" => String::new(),
        repository => reference(repository, query.text("tag"))?.canonical(),
    };
    let request = CommitRequest {
        container: field::put_id(local.task.id),
        name,
        config,
        author: query.text("author").to_owned(),
        comment: query.text("comment").to_owned(),
    };
    let client = api.client.clone();
    let task = local.task;
    // A container of a service is not paused: its health check would fail.
    let pauses = query.flag_or("pause", true) && local.container.is_some();
    // Runs to completion even if the caller disconnects, because a paused container must be resumed.
    let commit = api.running.spawn(async move {
        let pause = client.change_container(task.id, ContainerChange::Pause);
        let is_paused = pauses && pause.await.is_ok();
        let made = client.commit(request).await;
        if is_paused {
            client.change_container(task.id, ContainerChange::Resume).await?;
        }
        made
    });
    let stopped =
        |_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the commit was interrupted: try again");
    let digest = commit.await.map_err(stopped)??;
    reply::created(&Committed { id: digest })
}
