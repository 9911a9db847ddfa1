//! Changes of containers that belong to no service: start, pause, rename and the size of a terminal.

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use swarm_client::{ContainerChange, RefusalCode};
use swarm_types::TaskId;

use super::super::{Api, Shared};
use super::{find_local, of_service, running};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};

/// Changes a container. Returns false if the container was already in the
/// desired state. Fails with a conflict if its state forbids the change.
pub(super) async fn apply(
    api: &Api,
    id: TaskId,
    change: ContainerChange,
) -> Result<bool, ApiError> {
    api.client.change_container(id, change).await.map_err(|error| {
        let is_conflict = error.is_in_the_way();
        let error = ApiError::from(error);
        let status = if is_conflict { StatusCode::CONFLICT } else { error.status };
        ApiError { status, ..error }
    })
}

/// Answers 304 if nothing had to change.
pub(crate) async fn change(api: &Api, name: &str, change: ContainerChange) -> Outcome {
    let local = find_local(api, name).await?;
    if local.container.is_none() {
        return Err(of_service(&local.task));
    }
    if apply(api, local.task.id, change).await? {
        reply::no_content()
    } else {
        reply::not_modified()
    }
}

pub(crate) async fn start(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    change(&api, &name, ContainerChange::Start).await.map_err(|error| {
        // A command that cannot be executed is the caller's mistake.
        let is_command = error.cause.and_then(RefusalCode::start_failure).is_some();
        if is_command { ApiError::invalid(error.message) } else { error }
    })
}

/// `docker rm --link NAME/ALIAS`
pub(crate) async fn unlink(
    Extension(api): Shared,
    Path((name, alias)): Path<(String, String)>,
    query: Query,
) -> Outcome {
    if !query.flag("link") {
        let text = format!("{name}/{alias} names a link: add --link, or name the container itself");
        return Err(ApiError::invalid(text));
    }
    change(&api, &name, ContainerChange::Unlink(alias)).await
}

pub(crate) async fn pause(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    change(&api, &name, ContainerChange::Pause).await
}

pub(crate) async fn unpause(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    change(&api, &name, ContainerChange::Resume).await
}

pub(crate) async fn rename(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let new = query.text("name").trim_start_matches('/');
    if new.is_empty() {
        return Err(ApiError::invalid("Neither old nor new names may be empty"));
    }
    if find_local(&api, &name).await?.task.name() == new {
        let text = "Renaming a container with the same name as its current name";
        return Err(ApiError::invalid(text));
    }
    let renamed = change(&api, &name, ContainerChange::Rename(new.to_owned())).await;
    renamed.map_err(|error| match error.status {
        StatusCode::CONFLICT | StatusCode::BAD_REQUEST => {
            ApiError::new(error.status, format!("Error when allocating new name: {error}"))
        }
        _ => error,
    })
}

pub(crate) async fn resize(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let size = query.terminal_size()?;
    running(&api, &name).await?;
    change(&api, &name, ContainerChange::Resize(size)).await?;
    reply::done()
}
