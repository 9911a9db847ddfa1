//! `swarm run --like SERVICE [COMMAND]`
//!
//! Runs a job of one task with the image, networks, secrets, configs, mounts and environment of a service, on
//! any node with room.

use std::time::Duration;

use swarm_client::{Client, Consistency};
use swarm_types::compose_labels::ENV_TEMPLATES;
use swarm_types::labels::Kind;
use swarm_types::spec::container::HealthConfig;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::{Placement, RestartCondition, RestartPolicy, TaskSpec};
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{IdSource, TaskId, container_api};

use super::attached_job::{self, log_in};
use super::options::ProcessOptions;
use crate::attached::Streams;
use crate::cmd::folder;
use crate::flags::container;
use crate::output::Printer;

pub(super) async fn run(
    service: &str,
    command: Vec<String>,
    process: &ProcessOptions,
    streams: &Streams,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let service = folder::full_name(service, client).await?;
    let found = client.service(&service, Consistency::Linearizable).await?.value;
    let id: TaskId = IdSource::system().draw();
    let mut spec = job(&found.spec, id.as_str(), command, process, streams)?;
    log_in(&mut spec, out).await?;
    attached_job::run(&spec, found.id, streams, client, out).await
}

/// The job for a command like the containers of `service`.
fn job(
    service: &ServiceSpec,
    id: &str,
    command: Vec<String>,
    process: &ProcessOptions,
    streams: &Streams,
) -> anyhow::Result<ServiceSpec> {
    let name = &service.annotations.name;
    let labels = &service.annotations.labels;
    // A task finds the names of its own stack first. Other labels could bring it traffic of the service.
    // Without the label of its rights, a mounted socket would be an admin's.
    let is_kept = |key: &String| [container_api::LABEL, ENV_TEMPLATES].contains(&key.as_str());
    let mut labels = labels.clone();
    labels.retain(|key, _| key == NAMESPACE_LABEL || is_kept(key));
    let restart = RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() };
    let Placement { constraints, platforms, .. } = service.task.placement.clone();
    let placement = Placement { constraints, platforms, ..Placement::default() };
    let task =
        TaskSpec { restart, placement, log_driver: None, force_update: 0, ..service.task.clone() };
    let mut spec = ServiceSpec {
        annotations: Annotations::of(Kind::Service, attached_job::name(name, "run", id), labels),
        mode: ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
        task,
        ..ServiceSpec::default()
    };
    for network in &mut spec.task.networks {
        network.aliases.clear();
        network.addresses.clear();
    }
    let it = container(&mut spec)?;
    it.attached = true;
    it.labels.retain(|key, _| is_kept(key));
    it.healthcheck =
        Some(HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() });
    it.shutdown_delay = Duration::ZERO;
    it.tty = streams.tty;
    it.open_stdin = streams.interactive;
    it.env.extend(process.environment()?);
    if let Some(program) = &process.entrypoint {
        it.command = vec![program.clone()];
        it.args.clear();
    }
    if !command.is_empty() {
        it.args = command;
    }
    if let Some(user) = &process.user {
        it.user.clone_from(user);
    }
    if let Some(dir) = &process.workdir {
        it.dir.clone_from(dir);
    }
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_has_no_more_rights_than_its_service() {
        let streams = Streams { interactive: false, tty: false, detach_keys: Default::default() };
        let label = || [(container_api::LABEL.to_owned(), "read".to_owned())].into();
        let [mut on_service, mut on_container]: [ServiceSpec; 2] = Default::default();
        on_service.annotations.labels = label();
        container(&mut on_container).unwrap().labels = label();
        for service in [on_service, on_container] {
            let mut job =
                job(&service, "id", Vec::new(), &ProcessOptions::default(), &streams).unwrap();

            swarm_types::labels::derive(&mut job);

            assert_eq!(container(&mut job).unwrap().api_role, Some(swarm_types::Role::Viewer));
        }
    }
}
