//! `/tasks`

use std::collections::BTreeMap;

use axum::extract::{Extension, Path};
use swarm_client::{Consistency, TaskFilter};
use swarm_types::{Network, Service, ServiceId, Task, TaskState};

use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::view::filter::Filters;
use crate::view::json;

const KEYS: &[&str] =
    &["_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service"];

pub(crate) async fn list(Extension(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(KEYS)?;
    let state =
        |word: &str| TaskState::ALL.into_iter().find(|it| it.as_str().eq_ignore_ascii_case(word));
    let desired = filters.parsed("desired-state", "a state such as running or shutdown", state)?;
    let up_to_date = filters.flag("_up-to-date")?;
    let of = restriction(&api, &filters).await?;
    let tasks = api.client.tasks(&of, Consistency::Linearizable).await?.value;
    let services = match up_to_date {
        Some(_) => services(&api).await?,
        None => BTreeMap::new(),
    };
    let is_wanted = |task: &&Task| {
        matches(task, &filters)
            && (desired.is_empty() || desired.contains(&task.desired))
            && up_to_date.is_none_or(|wanted| wanted == is_current(task, &services))
    };
    let networks = networks(&api, &tasks).await?;
    reply::text(json::tasks(tasks.iter().filter(is_wanted), &networks))
}

/// The services and nodes that the filters name.
async fn restriction(api: &Api, filters: &Filters) -> Result<TaskFilter, ApiError> {
    let mut of = TaskFilter::default();
    for wanted in filters.values("service") {
        let id = match wanted.parse() {
            Ok(id) => id,
            Err(_) => api.client.service(wanted, Consistency::Linearizable).await?.value.id,
        };
        of.services.push(id);
    }
    for wanted in filters.values("node") {
        let id = match wanted.parse() {
            Ok(id) => id,
            Err(_) => api.client.node(wanted, Consistency::Linearizable).await?.value.id,
        };
        of.nodes.push(id);
    }
    Ok(of)
}

async fn services(api: &Api) -> Result<BTreeMap<ServiceId, Service>, ApiError> {
    let rows = api.client.services(Consistency::Linearizable).await?.value;
    Ok(rows.into_iter().map(|row| (row.service.id, row.service)).collect())
}

/// Whether the task need not be replaced for its service's present spec.
fn is_current(task: &Task, services: &BTreeMap<ServiceId, Service>) -> bool {
    let service = task.service().and_then(|id| services.get(&id));
    service.is_some_and(|service| task.is_up_to_date(service))
}

fn matches(task: &Task, filters: &Filters) -> bool {
    filters.any("id", |start| task.id.as_str().starts_with(start))
        && filters.any("name", |start| task.name().starts_with(start))
        && filters.any("runtime", |runtime| matches!(runtime, "" | "container"))
        && filters.labels("label", &task.template.service_annotations.labels)
}

pub(crate) async fn inspect(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    let task = api.client.task(&name, Consistency::Linearizable).await?;
    let networks = networks(&api, std::slice::from_ref(&task)).await?;
    reply::json(&json::task(&task, &networks))
}

/// The cluster's networks, if one of the tasks is on one.
async fn networks(api: &Api, tasks: &[Task]) -> Result<Vec<Network>, ApiError> {
    if tasks.iter().all(|task| task.networks.is_empty()) {
        return Ok(Vec::new());
    }
    Ok(api.client.networks(Consistency::Stale).await?.value)
}
