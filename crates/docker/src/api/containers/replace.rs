//! `docker kill`, `stop`, `restart` and `rm`. The service of a container starts another one.

use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::response::Response;
use swarm_client::{ContainerChange, RefusalCode};
use swarm_proto::v1::change_container_request::Stop;
use swarm_types::Task;
use swarm_types::compose_labels::SERVICE;
use swarm_types::disruption::Disruption;
use swarm_types::spec::task::RestartCondition;
use tokio::time::{Instant, sleep};

use super::super::{Api, Shared};
use super::change::apply;
use super::{POLL_INTERVAL, find, find_local, of_service, running};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};

/// Time that a container gets to end on top of its grace period.
const STOP_MARGIN: Duration = Duration::from_secs(10);

pub(crate) async fn kill(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    let signal = match query.text("signal") {
        "" => "SIGKILL",
        signal => signal,
    };
    send_signal(&api, &name, signal).await.map_err(|error| {
        ApiError::new(error.status, format!("cannot kill container: {name}: {error}"))
    })
}

async fn send_signal(api: &Api, name: &str, signal: &str) -> Outcome {
    if let Some(done) = change_own(api, name, ContainerChange::Kill(signal.to_owned())).await? {
        return Ok(done);
    }
    let task = running(api, name).await?;
    if is_kill(signal) {
        kill_task(api, &task).await?
    } else {
        api.client.signal_task(task.id, signal).await?
    }
    reply::no_content()
}

/// Whether a name or number means SIGKILL.
fn is_kill(signal: &str) -> bool {
    ["SIGKILL", "KILL", "9"].iter().any(|name| name.eq_ignore_ascii_case(signal))
}

/// Returns when the container has ended.
async fn kill_task(api: &Api, task: &Task) -> Result<(), ApiError> {
    api.client.signal_task(task.id, "SIGKILL").await?;
    if has_ended(api, task, STOP_MARGIN).await {
        return Ok(());
    }
    let text = format!("container {} has not exited after SIGKILL: check its node", task.name());
    Err(ApiError::new(axum::http::StatusCode::INTERNAL_SERVER_ERROR, text))
}

/// Changes a container that belongs to no service; `None` for others.
async fn change_own(
    api: &Api,
    name: &str,
    change: ContainerChange,
) -> Result<Option<Response>, ApiError> {
    let local = find_local(api, name).await?;
    if local.container.is_none() {
        return Ok(None);
    }
    let changed = apply(api, local.task.id, change).await?;
    let answer = if changed { reply::no_content() } else { reply::not_modified() };
    answer.map(Some)
}

/// The stop signal and timeout of a request. A negative timeout means no limit.
fn stopping(query: &Query) -> Result<Stop, ApiError> {
    let millis = |it| u64::try_from(it).map_or(u64::from(u32::MAX), |it| it.saturating_mul(1000));
    let grace_ms = query.number::<i64>("t")?.map(millis);
    Ok(Stop { grace_ms, signal: query.text("signal").to_owned() })
}

/// Returns when the container has ended.
pub(crate) async fn stop(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    if let Some(done) = change_own(&api, &name, ContainerChange::Stop(stopping(&query)?)).await? {
        return Ok(done);
    }
    if find(&api, &name).await?.status.state.is_terminal() {
        return reply::not_modified();
    }
    end(&api, &running(&api, &name).await?, &query).await?;
    reply::no_content()
}

/// Managers start another container under every restart policy. A worker cannot ask for that, so it
/// refuses unless the policy replaces every container that ends.
pub(crate) async fn restart(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    if let Some(done) = change_own(&api, &name, ContainerChange::Restart(stopping(&query)?)).await?
    {
        return Ok(done);
    }
    let task = running(&api, &name).await?;
    let policy = &task.spec().restart;
    let is_again = policy.condition == RestartCondition::Any && policy.max_attempts == 0;
    let grace = time_to_end(&task, &query)?;
    replace(&api, &task, grace, is_again && task.job_iteration.is_none()).await?;
    reply::no_content()
}

/// Removing an ended container of a service does nothing: it is deleted with the service's task history.
pub(crate) async fn remove(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
) -> Outcome {
    if query.flag("link") {
        find_local(&api, &name).await?;
        let text = "Conflict, cannot remove the default link name of the container";
        return Err(ApiError::new(axum::http::StatusCode::CONFLICT, text));
    }
    let force = query.flag("force");
    let change = ContainerChange::Remove { force, keep_volumes: !query.flag("v") };
    if let Some(done) = change_own(&api, &name, change).await? {
        return Ok(done);
    }
    let task = find(&api, &name).await?;
    if task.status.state.is_terminal() {
        return reply::no_content();
    }
    if !force {
        return Err(of_service(&task));
    }
    end(&api, &running(&api, &name).await?, &query).await?;
    reply::no_content()
}

/// Ends a container. A service that restarts no tasks, such as a migration, does not run again.
///
/// Compose leaves a stopped container stopped, and a service of `swarm up` cannot do that.
async fn end(api: &Api, task: &Task, query: &Query) -> Result<(), ApiError> {
    let grace = time_to_end(task, query)?;
    let is_of_compose = task.spec().container().is_some_and(|it| it.labels.contains_key(SERVICE));
    match task.spec().restart.condition {
        RestartCondition::None => signal(api, task, grace).await,
        _ if is_of_compose => {
            let service = &task.template.service_annotations.name;
            let stop = task.template.service_annotations.stop_command();
            Err(ApiError::not_supported(format!(
                "service {service} would start another container at once: stop it with \
                 `{stop}`, or replace the container with `docker restart`"
            )))
        }
        _ => replace(api, task, grace, true).await,
    }
}

fn time_to_end(task: &Task, query: &Query) -> Result<Duration, ApiError> {
    if !query.text("signal").is_empty() {
        let text =
            "not supported yet: signal for a container of a service: use `docker kill --signal`";
        return Err(ApiError::not_supported(text));
    }
    let own = task.spec().stop_time();
    let requested_timeout =
        query.number::<i64>("t")?.and_then(|seconds| u64::try_from(seconds).ok());
    Ok(requested_timeout.map_or(own, Duration::from_secs))
}

/// Has the managers replace a container. If they cannot, that is an error, unless `may_signal`.
async fn replace(
    api: &Api,
    task: &Task,
    grace: Duration,
    may_signal: bool,
) -> Result<(), ApiError> {
    match api.client.restart_task(task.id, Disruption::WithinBudget).await {
        Ok(()) => kill_after(api, task, grace + STOP_MARGIN).await,
        Err(error) if error.refusal_code() == Some(RefusalCode::BudgetExceeded) => {
            Err(error.into())
        }
        // Workers cannot ask for a new task. The service starts one only if its restart policy allows it.
        Err(error) if may_signal && error.is_in_the_way() => signal(api, task, grace).await,
        Err(error) => Err(error.into()),
    }
}

/// Ends a container by its stop signal.
async fn signal(api: &Api, task: &Task, grace: Duration) -> Result<(), ApiError> {
    let signal = task.spec().container().map_or("", |it| it.stop_signal.as_str());
    let signal = if signal.is_empty() { "SIGTERM" } else { signal };
    api.client.signal_task(task.id, signal).await?;
    kill_after(api, task, grace).await
}

/// Kills a container that does not end in time.
async fn kill_after(api: &Api, task: &Task, limit: Duration) -> Result<(), ApiError> {
    if !has_ended(api, task, limit).await {
        kill_task(api, task).await?;
    }
    Ok(())
}

async fn has_ended(api: &Api, task: &Task, limit: Duration) -> bool {
    let deadline = Instant::now() + limit;
    loop {
        // An error may be transient; a container that is gone has ended.
        let found = find(api, task.id.as_str()).await;
        let is_gone = |error: &ApiError| error.status == axum::http::StatusCode::NOT_FOUND;
        let is_over = |it: &Task| {
            it.status.state.is_terminal()
                || it.status.is_restarting()
                || it.status.restarts > task.status.restarts
        };
        if found.as_ref().map_or_else(is_gone, is_over) {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
}
