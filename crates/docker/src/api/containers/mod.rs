//! `/containers` and `/exec`: the containers of tasks, and those that belong to none.
//!
//! Lists show the containers of this node. A manager finds a container of a task by name on any node.

pub(crate) mod archive;
pub(crate) mod attach;
pub(crate) mod change;
pub(crate) mod commit;
pub(crate) mod create;
mod detach;
pub(crate) mod exec;
pub(crate) mod exec_table;
mod extras;
pub(crate) mod list;
pub(crate) mod replace;
pub(crate) mod stats;
pub(crate) mod top;
pub(crate) mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use serde_json::Value;
use swarm_client::{Client, Consistency, ContainerChange, LocalTask, TaskFilter, pick_container};
use swarm_proto::v1::wait_request::Condition;
use swarm_types::lookup::Miss;
use swarm_types::{Principal, Task, TaskState, Timestamp};

use super::{Api, Shared};
use crate::host;
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::http::stream;
use crate::schema::container_calls::{Pruned, WaitError, Waited};
use crate::schema::{Config, decode};
use crate::view::json::{self, Instance};

/// Poll interval while waiting for a container.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The containers of this node, also while no manager answers.
pub(crate) async fn own(client: &Client) -> Result<Vec<LocalTask>, ApiError> {
    Ok(client.local_containers().await?)
}

fn has_container(task: &Task) -> bool {
    task.status.container.is_some()
}

/// The task whose container has that id, unique start of an id, or name. A manager knows those of
/// other nodes too.
pub(crate) async fn find(api: &Api, wanted: &str) -> Result<Task, ApiError> {
    find_local(api, wanted).await.map(|local| local.task)
}

/// As [`find`], with the health if the container is on this node.
async fn find_local(api: &Api, wanted: &str) -> Result<LocalTask, ApiError> {
    let client = &api.client;
    let wanted = wanted.trim_start_matches('/');
    // The usual case needs no list of all containers.
    if !wanted.is_empty()
        && let Some(local) = client.containers_named(wanted).await?.into_iter().next()
    {
        return Ok(local);
    }
    let own = own(client).await?;
    let named = |task: &Task| {
        task.name() == wanted
            || task.id.as_str() == wanted
            || task.id.to_hex() == wanted
            || is_own_hostname(&api.principal, task, wanted)
    };
    if let Some(local) = own.iter().find(|local| named(&local.task)) {
        return Ok(local.clone());
    }
    let others = match client.tasks(&TaskFilter::default(), Consistency::Stale).await {
        Ok(tasks) => tasks.value,
        Err(error) if error.is_in_the_way() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let is_known = |task: &Task| own.iter().any(|it| it.task.id == task.id);
    let others = others.into_iter().filter(|task| has_container(task) && !is_known(task));
    let others = others.map(|task| LocalTask { task, health: None, container: None });
    let all: Vec<LocalTask> = own.iter().cloned().chain(others).collect();
    if let Some(local) = all.iter().find(|local| named(&local.task)) {
        return Ok(local.clone());
    }
    pick(&all, wanted).cloned()
}

/// Whether the caller is this task, and looks itself up by its host name. A fork has the same one.
fn is_own_hostname(caller: &Principal, task: &Task, name: &str) -> bool {
    matches!(caller, Principal::Container(it) if it.name == task.name())
        && task.default_hostname() == name
}

fn pick<'a>(all: &'a [LocalTask], wanted: &str) -> Result<&'a LocalTask, ApiError> {
    pick_container(all, wanted).map_err(|miss| match miss {
        Miss::Unknown => {
            ApiError::new(StatusCode::NOT_FOUND, format!("No such container: {wanted}"))
        }
        Miss::Ambiguous(_) => {
            ApiError::invalid(format!("multiple IDs found with provided prefix: {wanted}"))
        }
    })
}

/// As [`find`], for calls that need its process.
pub(crate) async fn running(api: &Api, wanted: &str) -> Result<Task, ApiError> {
    if_running(find(api, wanted).await?)
}

fn if_running(task: Task) -> Result<Task, ApiError> {
    // On another node a container may run before its task does.
    if matches!(task.status.state, TaskState::Running | TaskState::Starting) {
        return Ok(task);
    }
    let text = format!("container {} is not running", task.id.to_hex());
    Err(ApiError::new(StatusCode::CONFLICT, text))
}

pub(crate) async fn inspect(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    let local = find_local(&api, &name).await?;
    if local.task.id.as_str() == name {
        // `docker inspect` asks for a container first, and then for a task of that id.
        let text = format!("No such container: {name}");
        return Err(ApiError::new(StatusCode::NOT_FOUND, text));
    }
    let instance = instance(&api.client, &local).await;
    let needs_images = instance.settings.image_id.is_empty();
    let around = surroundings(&api, std::slice::from_ref(&instance), needs_images).await;
    let mut container = json::container(&instance, &around);
    if let Some(profile) = host::apparmor_profile(local.task.id, container.state.pid) {
        container.app_armor_profile = profile;
    }
    if query.flag("size") {
        (container.size_rw, container.size_root_fs) = extras::sizes(&api, local.task.id).await;
    }
    extras::fit_to_version(&mut container, version);
    reply::json(&container)
}

async fn instance<'a>(client: &Client, local: &'a LocalTask) -> Instance<'a> {
    let image = match task_image(local) {
        Some(name) => image_config(client, name).await,
        None => Config::default(),
    };
    Instance::new(local, &image)
}

/// As [`instance`] for each, and reads each image once.
async fn instances<'a>(client: &Client, all: &'a [LocalTask]) -> Vec<Instance<'a>> {
    let mut configs = BTreeMap::from([(None, Config::default())]);
    for name in all.iter().filter_map(task_image).collect::<BTreeSet<_>>() {
        configs.insert(Some(name), image_config(client, name).await);
    }
    all.iter().map(|local| Instance::new(local, &configs[&task_image(local)])).collect()
}

/// The image that has the defaults of a task's container.
fn task_image(local: &LocalTask) -> Option<&str> {
    if local.container.is_some() {
        return None;
    }
    let spec = local.task.spec().container()?;
    Some(local.task.image_id().unwrap_or(&spec.image))
}

/// The defaults of an image; empty if this node does not have the image.
async fn image_config(client: &Client, image: &str) -> Config {
    let document = client.image_document(image).await.unwrap_or_default();
    let document: Value = serde_json::from_slice(&document).unwrap_or_default();
    decode(&document["config"]).unwrap_or_default()
}

/// The objects that these containers are shown with, as far as this node knows them.
async fn surroundings(api: &Api, shown: &[Instance<'_>], needs_images: bool) -> json::Surroundings {
    // The list of volumes reads the record of every container from containerd.
    let needs_volumes = shown.iter().any(Instance::has_volumes);
    let images = async { if needs_images { api.client.images().await.ok() } else { None } };
    let volumes = async { if needs_volumes { api.client.volumes().await.ok() } else { None } };
    let needs_names = shown.iter().any(Instance::has_named_networks);
    let names = async { if needs_names { Some(super::networks::names(api).await) } else { None } };
    let (networks, images, volumes) = tokio::join!(names, images, volumes);
    json::Surroundings {
        networks: networks.unwrap_or_default(),
        images: images.unwrap_or_default(),
        volumes: volumes.unwrap_or_default(),
        host_name: host::name(),
        cgroupns_mode: host::cgroupns_mode(),
    }
}

/// Answers with the exit code once the container has ended, or another condition holds.
pub(crate) async fn wait(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let condition = match query.text("condition") {
        "" | "not-running" => Condition::Unspecified,
        "next-exit" => Condition::NextExit,
        "removed" => Condition::Removed,
        other => return Err(ApiError::invalid(format!("invalid condition: {other:?}"))),
    };
    let local = find_local(&api, &name).await?;
    if local.container.is_some() {
        // Clients start the container after the head of this answer.
        let mut end = api.client.watch_container(local.task.id, condition).await?;
        return Ok(stream::answer("application/json", |sender| async move {
            let (code, why) = end.reached().await.unwrap_or_else(|error| (1, error.to_string()));
            let error = (!why.is_empty()).then_some(WaitError { message: why });
            sender.send_json(&Waited { error, status_code: code.into() }).await;
        }));
    }
    Ok(stream::answer("application/json", |sender| async move {
        let mut last = local.task;
        while !last.status.state.is_terminal() {
            tokio::time::sleep(POLL_INTERVAL).await;
            match find(&api, last.id.as_str()).await {
                Ok(task) => last = task,
                Err(error) if error.status == StatusCode::NOT_FOUND => break,
                // The node or its manager may come back.
                Err(_) => {}
            }
        }
        let code = last.status.container.as_ref().and_then(|it| it.exit_code).unwrap_or_default();
        sender.send_json(&Waited { error: None, status_code: code.into() }).await;
    }))
}

/// Removes the containers that have ended. Those of tasks are removed with their tasks.
pub(crate) async fn prune(Extension(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until(Timestamp::now())?;
    let mut removed = Vec::new();
    let mut freed = 0;
    for local in api.client.containers().await? {
        let is_over = matches!(json::container_state(&local), "created" | "exited");
        let labels = json::container_labels(&local.task);
        let is_meant = is_over
            && filters.prunes(&labels)
            && until.is_none_or(|until| local.task.meta.wall_created_at() < until);
        if !is_meant {
            continue;
        }
        let size = api.client.container_size(local.task.id).await.unwrap_or_default();
        let change = ContainerChange::Remove { force: false, keep_volumes: true };
        match api.client.change_container(local.task.id, change).await {
            Ok(_) => {
                removed.push(local.task.id.to_hex());
                freed = size.written_bytes.saturating_add(freed);
            }
            // It was started or removed meanwhile.
            Err(error) if error.is_in_the_way() || error.is_missing() => {}
            Err(error) => return Err(error.into()),
        }
    }
    api.pruned("container", freed);
    reply::json(&Pruned { containers_deleted: removed, space_reclaimed: freed })
}

pub(crate) async fn logs(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    let task = find(&api, &name).await?;
    if task.spec().log_driver.as_ref().is_some_and(|driver| driver.name == "none") {
        return Err(ApiError::not_supported("configured logging driver does not support reading"));
    }
    super::logs::task_logs(api, task, &query, version)
}

/// Refuses to change a task's container: its service describes it.
fn of_service(task: &Task) -> ApiError {
    let service = &task.template.service_annotations.name;
    ApiError::not_supported(format!(
        "container {} belongs to service {service}: change the service instead, with docker \
         service update, scale or rm",
        task.name()
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::view::fixture;

    #[test]
    fn the_name_of_a_service_is_no_id_prefix_of_a_container() {
        let task = fixture::task(TaskState::Running);
        let start = task.id.to_hex()[..2].to_owned();
        let mut all = [LocalTask { task, health: None, container: None }];
        assert!(pick(&all, &start).is_ok());

        Arc::make_mut(&mut all[0].task.template).service_annotations.name.clone_from(&start);

        assert_eq!(pick(&all, &start).err().map(|it| it.status), Some(StatusCode::NOT_FOUND));
    }
}
