//! `/containers/json`

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use serde_json::Value;
use swarm_client::LocalTask;
use swarm_types::spec::service::Protocol;
use swarm_types::{Task, Timestamp};

use super::super::{Api, Shared, list as list_of};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::read;
use crate::view::filter::Filters;
use crate::view::json::{self, NetworkNames};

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
const STATES: &[&str] =
    &["created", "dead", "exited", "paused", "removing", "restarting", "running"];

pub(crate) async fn list(State(api): Shared, query: Query) -> Outcome {
    list_of(select(&api, &query).await?.into_iter())
}

/// The containers that a query asks for, the newest first.
pub(crate) async fn select(api: &Api, query: &Query) -> Result<Vec<Value>, ApiError> {
    let filters = query.filters(KEYS)?;
    filters.word("status", "", STATES)?;
    filters.word("health", "", &["starting", "healthy", "unhealthy", "none"])?;
    let is_task = filters.flag("is-task")?;
    let names = filters.expressions("name")?;
    let has_name = |name: String| names.matches(&name) || names.matches(&format!("/{name}"));
    let limit = query.number::<i64>("limit")?.filter(|limit| *limit > 0);
    // A limit or a state asks for those that ended too.
    let all = query.flag("all") || limit.is_some() || filters.values("status").next().is_some();
    let (tasks, (networks, images)) =
        tokio::join!(super::own(&api.client), super::networks_and_images(api));
    let mut tasks = tasks?;
    let (since, before) =
        (created(&tasks, &filters, "since")?, created(&tasks, &filters, "before")?);
    let is_between = |task: &Task| {
        since.is_none_or(|since| task.meta.created_at > since)
            && before.is_none_or(|before| task.meta.created_at < before)
    };
    tasks.retain(|local| {
        (all || matches!(json::container_state(local), "running" | "paused" | "restarting"))
            && is_task.is_none_or(|is_task| is_task == local.container.is_none())
            && is_between(&local.task)
            && has_name(local.task.name())
            && filters.any("health", |health| health == json::health(local).unwrap_or("none"))
            && matches(local, &filters, &networks)
    });
    let used: BTreeSet<String> = tasks.iter().map(|local| image(&local.task).to_owned()).collect();
    let mut configs = BTreeMap::new();
    for name in used {
        let config = super::image_config(&api.client, &name).await;
        configs.insert(name, config);
    }
    tasks.retain(|local| {
        filters.any("expose", |wanted| {
            let exposed = json::exposed_ports(local, &configs[image(&local.task)]);
            has_port(exposed.iter().filter_map(|port| read::port(port)), wanted)
        })
    });
    tasks.sort_by_key(|local| std::cmp::Reverse(local.task.meta.created_at));
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    tasks.truncate(limit);
    let mut views = Vec::new();
    for local in &tasks {
        let mut view =
            json::container_summary(local, &networks, &images, &configs[image(&local.task)]);
        if query.flag("size") {
            super::extras::add_sizes(api, local.task.id, &mut view).await;
        }
        views.push(view);
    }
    Ok(views)
}

fn image(task: &Task) -> &str {
    task.spec().container().map_or("", |it| it.image.as_str())
}

/// When the container was created that a filter names.
fn created(
    tasks: &[LocalTask],
    filters: &Filters,
    key: &str,
) -> Result<Option<Timestamp>, ApiError> {
    let Some(wanted) = filters.values(key).last() else { return Ok(None) };
    Ok(Some(super::pick(tasks, wanted)?.task.meta.created_at))
}

/// Whether a port lies in a range such as `80`, `80/tcp` or `8000-8100/udp`.
fn has_port(ports: impl Iterator<Item = (u16, Protocol)>, wanted: &str) -> bool {
    let (range, protocol) = wanted.split_once('/').unwrap_or((wanted, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) else { return false };
    let mut ports = ports;
    ports.any(|(port, of)| (first..=last).contains(&port) && of.as_str() == protocol)
}

fn matches(local: &LocalTask, filters: &Filters, networks: &NetworkNames) -> bool {
    let task = &local.task;
    let image = image(task);
    let exit = task.status.container.as_ref().and_then(|it| it.exit_code);
    let mounts = task.spec().container().map_or(&[][..], |it| &it.mounts);
    filters.any("id", |start| task.id.to_hex().starts_with(start))
        && filters.any("status", |state| state == json::container_state(local))
        && filters.any("exited", |code| exit.is_some_and(|it| code == it.to_string()))
        && filters.any("ancestor", |wanted| json::is_image(image, wanted))
        && filters.any("volume", |wanted| {
            mounts.iter().any(|it| it.source == wanted || it.target == wanted)
        })
        && filters.any("network", |wanted| {
            let attached = json::attached(local, networks);
            let mut attached = attached.as_object().into_iter().flatten();
            attached.any(|(name, it)| name == wanted || it["NetworkID"] == wanted)
        })
        && filters.labels("label", &json::container_labels(task))
        && filters.any("publish", |wanted| {
            has_port(task.status.ports.iter().map(|it| (it.published, it.protocol)), wanted)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_found_in_ranges() {
        let has = |wanted| has_port([(8080, Protocol::Tcp)].into_iter(), wanted);

        assert!(has("8080") && has("8080/tcp") && has("8000-8100"));
        assert!(!has("8080/udp") && !has("80") && !has("x"));
    }
}
