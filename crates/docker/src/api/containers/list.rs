//! `/containers/json`

use std::collections::BTreeMap;

use axum::extract::Extension;
use serde_json::Value;
use swarm_client::{LocalTask, with_data_hostname};
use swarm_types::spec::service::Protocol;
use swarm_types::text::grammar::port_key;
use swarm_types::{Principal, Task, TaskId, Timestamp};

use super::super::{Api, Shared, images};
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::schema::{MountPoint, Summary, encode};
use crate::view::filter::Filters;
use crate::view::json::{self, Instance, Surroundings};

const KEYS: &[&str] = &[
    "ancestor",
    "before",
    "expose",
    "publish",
    "since",
    "exited",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "status",
    "volume",
];
const HEALTH: &[&str] = &["starting", "healthy", "unhealthy", "none"];
const STATES: &[&str] =
    &["created", "dead", "exited", "paused", "removing", "restarting", "running"];

pub(crate) async fn list(Extension(api): Shared, query: Query, version: Version) -> Outcome {
    let mut all = summaries(&api, &query).await?;
    for summary in &mut all {
        super::extras::fit_endpoints(&mut summary.network_settings.networks, version);
    }
    reply::json(&all)
}

/// As [`summaries`], encoded with the fields that all versions of the API have.
pub(crate) async fn select(api: &Api, query: &Query) -> Result<Vec<Value>, ApiError> {
    let mut all = summaries(api, query).await?;
    for endpoint in all.iter_mut().flat_map(|it| it.network_settings.networks.values_mut()) {
        endpoint.gw_priority = None;
    }
    Ok(all.iter().map(encode).collect())
}

/// The containers that a query asks for, the newest first.
pub(crate) async fn summaries(api: &Api, query: &Query) -> Result<Vec<Summary>, ApiError> {
    let filters = checked_filters(query)?;
    let is_task = filters.flag("is-task")?;
    let names = filters.expressions("name")?;
    let has_name = |name: String| names.matches(&name) || names.matches(&format!("/{name}"));
    let limit = query.number::<i64>("limit")?.filter(|limit| *limit > 0);
    // A limit or a state filter also selects ended containers.
    let all = query.flag("all") || limit.is_some() || filters.values("status").next().is_some();
    let mut tasks = super::own(&api.client).await?;
    let since = created(&tasks, &filters, "since")?;
    let before = created(&tasks, &filters, "before")?;
    let is_between = |task: &Task| {
        since.is_none_or(|since| task.meta.wall_created_at() > since)
            && before.is_none_or(|before| task.meta.wall_created_at() < before)
    };
    let holders = name_holders(&tasks);
    let shown = |task: &Task| holders.get(&task.id).cloned().unwrap_or_else(|| task.docker_name());
    let named: Vec<TaskId> =
        filters.values("id").flat_map(|it| with_hostname(&tasks, &api.principal, it)).collect();
    let has_id = |id: TaskId| {
        named.contains(&id) || filters.any("id", |start| id.to_hex().starts_with(start))
    };
    tasks.retain(|local| {
        (all || matches!(json::container_state(local), "running" | "paused" | "restarting"))
            && is_task.is_none_or(|is_task| is_task == local.container.is_none())
            && has_id(local.task.id)
            && is_between(&local.task)
            && has_name(shown(&local.task))
            && filters.any("health", |health| health == json::health(local).unwrap_or("none"))
    });
    tasks.sort_by_key(|local| std::cmp::Reverse(local.task.meta.wall_created_at()));
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    let instances = super::instances(&api.client, &tasks).await;
    let around = super::surroundings(api, &instances, !instances.is_empty()).await;
    let matching: Vec<_> =
        instances.iter().filter(|it| matches(it, &filters, &around)).take(limit).collect();
    let mut views = Vec::new();
    for instance in matching {
        let mut view = json::container_summary(instance, &around);
        view.names = vec![format!("/{}", shown(&instance.local.task))];
        if query.flag("size") {
            (view.size_rw, view.size_root_fs) =
                super::extras::sizes(api, instance.local.task.id).await;
        }
        views.push(view);
    }
    Ok(views)
}

/// The task that holds each `container_name`. When all tasks with a name have ended, the newest keeps it.
fn name_holders(tasks: &[LocalTask]) -> BTreeMap<TaskId, String> {
    let mut sorted: Vec<&Task> = tasks.iter().map(|it| &it.task).collect();
    sorted.sort_by_key(|task| (!task.status.state.is_terminal(), task.meta.created_at));
    let holders: BTreeMap<&str, TaskId> =
        sorted.into_iter().filter_map(|task| Some((task.container_name()?, task.id))).collect();
    holders.into_iter().map(|(name, id)| (id, name.to_owned())).collect()
}

fn checked_filters(query: &Query) -> Result<Filters, ApiError> {
    let filters = query.filters(KEYS)?;
    filters.word("status", "", STATES)?;
    if let Some(word) = filters.values("health").find(|word| !HEALTH.contains(word)) {
        let known = HEALTH.join(", ");
        return Err(ApiError::invalid(format!(
            "unrecognized filter value for health: {word}: use one of {known}"
        )));
    }
    if let Some(code) = filters.values("exited").find(|code| code.parse::<i32>().is_err()) {
        return Err(ApiError::invalid(format!(
            "invalid filter 'exited={code}': expected a number"
        )));
    }
    Ok(filters)
}

/// Creation time of the container that a filter names.
fn created(
    tasks: &[LocalTask],
    filters: &Filters,
    key: &str,
) -> Result<Option<Timestamp>, ApiError> {
    let Some(wanted) = filters.values(key).last() else { return Ok(None) };
    Ok(Some(super::pick(tasks, wanted)?.task.meta.wall_created_at()))
}

/// Whether a port lies in a range such as `80`, `80/tcp` or `8000-8100/udp`.
fn has_port(ports: impl Iterator<Item = (u16, Protocol)>, wanted: &str) -> bool {
    let (range, protocol) = wanted.split_once('/').unwrap_or((wanted, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) else { return false };
    let mut ports = ports;
    ports.any(|(port, of)| (first..=last).contains(&port) && of.as_str() == protocol)
}

/// The tasks that a host name stands for. Programs pass theirs as an id.
fn with_hostname(tasks: &[LocalTask], caller: &Principal, name: &str) -> Vec<TaskId> {
    let tasks = tasks.iter().map(|it| &it.task);
    match tasks.clone().find(|it| super::is_own_hostname(caller, it, name)) {
        Some(own) => vec![own.id],
        None => with_data_hostname(tasks, name),
    }
}

fn matches(it: &Instance<'_>, filters: &Filters, around: &Surroundings) -> bool {
    let local = it.local;
    let task = &it.local.task;
    let exit = task.status.container.as_ref().and_then(|it| it.exit_code);
    filters.any("status", |state| state == json::container_state(local))
        && filters.any("exited", |code| exit.is_some_and(|it| code == it.to_string()))
        && filters.any("ancestor", |wanted| match images::find(&around.images, wanted) {
            Ok(image) => image.digest == it.image_id(around),
            Err(_) => json::is_image(&it.spec.image, wanted),
        })
        && filters.any("volume", |wanted| {
            let source = |it: &MountPoint| {
                if it.name.is_empty() { it.source == wanted } else { it.name == wanted }
            };
            it.mount_points(&[]).iter().any(|it| source(it) || it.destination == wanted)
        })
        && filters.any("network", |wanted| {
            let endpoints = it.endpoints(&around.networks);
            endpoints.iter().any(|(name, it)| name == wanted || it.network_id.starts_with(wanted))
        })
        && filters.labels("label", &it.spec.labels)
        && filters.any("expose", |wanted| {
            has_port(it.exposed_ports().filter_map(|key| port_key(&key).ok()), wanted)
        })
        && filters.any("publish", |wanted| {
            has_port(task.status.ports.iter().map(|it| (it.published, it.protocol)), wanted)
        })
}

#[cfg(test)]
mod tests {
    use swarm_types::{ContainerPrincipal, IdSource, Rights, TaskState};

    use super::*;
    use crate::view::fixture;

    #[test]
    fn caller_finds_only_itself_by_a_host_name_that_another_task_also_has() {
        let tasks = [3, 4].map(|seed| {
            let mut task = fixture::task(TaskState::Running);
            task.id = IdSource::seeded(seed).draw();
            task.data_hostname = "d1".to_owned();
            LocalTask { task, health: None, container: None }
        });
        for own in tasks.iter().map(|it| &it.task) {
            let container = ContainerPrincipal { name: own.name(), rights: Rights::default() };
            let caller = Principal::Container(Box::new(container));

            assert_eq!(with_hostname(&tasks, &caller, "d1"), [own.id]);
            assert!(with_hostname(&tasks, &caller, "d2").is_empty());
        }
    }

    #[test]
    fn ports_are_found_in_ranges() {
        let has = |wanted| has_port([(8080, Protocol::Tcp)].into_iter(), wanted);

        assert!(has("8080") && has("8080/tcp") && has("8000-8100"));
        assert!(!has("8080/udp") && !has("80") && !has("x"));
    }
}
