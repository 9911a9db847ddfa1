//! The questions about a service: scale, restart, roll back, and run a job.

use maud::{Html, html};
use swarm_client::{Client, ClientError, Consistency, ServiceRow};
use swarm_docker_json::view::differences::service_differences;
use swarm_types::image;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateOrder};

use super::{Question, Refusal, Request, Write, tasks};

/// The service with this id.
pub(super) async fn read(client: &Client, id: &str) -> Result<ServiceRow, Refusal> {
    let rows = client.services(Consistency::Linearizable).await?.value;
    let found = rows.into_iter().find(|row| row.service.id.as_str() == id);
    Ok(found.ok_or_else(|| ClientError::not_found("service", id, std::iter::empty::<&str>()))?)
}

/// Asks for the new number of tasks. The question follows.
pub(super) async fn replicas_form(client: &Client, request: &Request) -> Result<Html, Refusal> {
    let row = read(client, &request.target).await?;
    let replicas = match row.service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        _ => row.desired,
    };
    Ok(html! {
        form data-next=(request.address()) {
            h2 { "Scale " (name(&row)) }
            label {
                "Number of tasks"
                input type="number" name="replicas" min="0" value=(replicas) required autofocus;
            }
            footer {
                button.button type="button" data-close { "Cancel" }
                button.button.primary { "Next" }
            }
        }
    })
}

pub(super) fn scale(row: ServiceRow, replicas: u64) -> Result<Question, Refusal> {
    let name = name(&row);
    let ServiceMode::Replicated { replicas: present } = row.service.spec.mode else {
        return Err(Refusal::conflict(format!("Service {name} has no number of replicas.")));
    };
    let mut effects = vec![match replicas {
        _ if replicas == present => {
            return Err(Refusal::conflict(format!("{name} has {} already.", tasks(present))));
        }
        _ if row.service.is_stopped() => {
            "The service stays stopped until its stack starts.".to_owned()
        }
        0 => format!("{} will stop, and the service will answer no request.", tasks(present)),
        _ if replicas < present => format!("{} will stop.", tasks(present - replicas)),
        _ => format!("{} will start.", tasks(replicas - present)),
    }];
    if !row.service.spec.annotations.stack().is_empty() {
        effects
            .push("If the stack's files name a number, the next deploy returns to it.".to_owned());
    }
    let title = format!("Scale {name} from {present} to {}", tasks(replicas));
    Ok(update(row, title, effects, |spec| spec.mode = ServiceMode::Replicated { replicas }))
}

pub(super) fn restart(row: ServiceRow) -> Result<Question, Refusal> {
    let name = name(&row);
    let spec = &row.service.spec;
    let settings = match &spec.update {
        Some(settings) if !spec.mode.is_job() => settings,
        _ => return Err(Refusal::conflict(format!("{name} is a job: run it instead."))),
    };
    if row.desired == 0 {
        return Err(Refusal::conflict(format!("{name} has no task to restart.")));
    }
    let at_once = match settings.parallelism {
        0 => row.desired,
        limit => limit.min(row.desired),
    };
    let order = match settings.order {
        UpdateOrder::StartFirst => "Each new task starts before the old one stops.",
        UpdateOrder::StopFirst if at_once == row.desired => {
            "The service will be down until a new task runs, because the old ones stop first."
        }
        UpdateOrder::StopFirst => "Each old task stops before the new one starts.",
    };
    let effects = vec![
        format!("{} will be replaced, {at_once} at a time.", tasks(row.desired)),
        order.to_owned(),
    ];
    let title = format!("Restart {name}");
    Ok(update(row, title, effects, |spec| spec.task.force_update += 1))
}

pub(super) fn roll_back(row: ServiceRow) -> Result<Question, Refusal> {
    let name = name(&row);
    let Some(previous) = row.service.previous_spec() else {
        return Err(Refusal::conflict(format!("{name} has no earlier spec.")));
    };
    if row.service.is_rolled_back() {
        return Err(Refusal::conflict(format!(
            "The last update of {name} is already rolled back."
        )));
    }
    let mut effects = vec!["The service returns to the spec before its last update.".to_owned()];
    effects
        .extend(service_differences(&row.service.spec, previous).iter().map(ToString::to_string));
    if row.service.spec.mode.is_job() {
        effects.push("A rollback starts no run.".to_owned());
    }
    let title = format!("Roll back {name}");
    let version = row.service.meta.spec_version;
    Ok(Question { title, effects, version, write: Write::RollBackService(Box::new(row.service)) })
}

pub(super) async fn run(client: &Client, id: &str) -> Result<Question, Refusal> {
    let row = read(client, id).await?;
    let name = name(&row);
    let spec = &row.service.spec;
    let count = match spec.mode {
        ServiceMode::ReplicatedJob { total_completions, .. } => tasks(total_completions),
        ServiceMode::GlobalJob => "One task on each suitable node".to_owned(),
        _ => return Err(Refusal::conflict(format!("{name} is not a job: restart it instead."))),
    };
    if client.is_job_running(&row.service).await? {
        return Err(Refusal::conflict(format!(
            "Job {name} is running: wait until it has finished."
        )));
    }
    let mut effects = vec![format!("{count} of {} will run now.", image::familiar(spec.image()))];
    if spec.is_scheduled() {
        effects.push("Its schedule stays as it is.".to_owned());
    }
    let title = format!("Run {name}");
    Ok(update(row, title, effects, |spec| spec.task.force_update += 1))
}

fn update(
    row: ServiceRow,
    title: String,
    effects: Vec<String>,
    edit: impl FnOnce(&mut ServiceSpec),
) -> Question {
    let version = row.service.meta.spec_version;
    let mut spec = row.service.spec.clone();
    edit(&mut spec);
    let write = Write::UpdateService(Box::new(row.service), Box::new(spec));
    Question { title, effects, version, write }
}

fn name(row: &ServiceRow) -> String {
    row.service.spec.annotations.name.clone()
}
