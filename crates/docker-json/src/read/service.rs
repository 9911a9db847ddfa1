//! A service's spec.

use swarm_types::spec::Annotations;
use swarm_types::spec::service::{
    EndpointMode, EndpointSpec, FailureAction, PortConfig, Protocol, PublishMode, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateOrder,
};

use super::ReadError;
use super::task::{Networks, task};
use crate::schema::service as docker;
use crate::view::json::words;

/// Label of a service whose client named the networks in Docker's deprecated `Spec.Networks`. Such clients
/// read them back from there. Only this crate knows the label, and its JSON omits it.
pub(crate) const SPEC_NETWORKS_LABEL: &str = "io.swarm.docker.spec-networks";

/// `networks` are those that the spec may name.
pub fn service(
    mut spec: docker::ServiceSpec,
    networks: &Networks,
) -> Result<ServiceSpec, ReadError> {
    if spec.task_template.networks.is_empty() && !spec.networks.is_empty() {
        spec.labels.insert(SPEC_NETWORKS_LABEL.to_owned(), String::new());
    }
    Ok(ServiceSpec {
        mode: mode(&spec.mode)?,
        annotations: Annotations { name: spec.name, labels: spec.labels, fields: Box::default() },
        task: task(spec.task_template, spec.networks, networks)?,
        update: spec.update_config.map(|it| update(&it, "UpdateConfig")).transpose()?,
        rollback: spec.rollback_config.map(|it| update(&it, "RollbackConfig")).transpose()?,
        endpoint: endpoint(spec.endpoint_spec)?,
        ..ServiceSpec::default()
    })
}

/// Whether the spec says how many replicas there are. `docker stack deploy` leaves the number
/// out if the file has none.
pub fn names_replicas(spec: &docker::ServiceSpec) -> bool {
    spec.mode.replicated.as_ref().is_some_and(|it| it.replicas.is_some())
}

/// `path` leads to the object that has the field `key`.
pub(super) fn invalid(path: &str, key: &str, expected: impl Into<String>) -> ReadError {
    ReadError::Invalid { field: format!("{path}.{key}"), expected: expected.into() }
}

/// The element of `all` whose `name` is `text`, or the default for an empty text.
pub(super) fn word<T: Copy + Default>(
    path: &str,
    key: &str,
    text: &str,
    all: &[T],
    name: impl Fn(T) -> &'static str,
) -> Result<T, ReadError> {
    if text.is_empty() {
        return Ok(T::default());
    }
    all.iter().copied().find(|it| name(*it) == text).ok_or_else(|| {
        let words: Vec<&str> = all.iter().map(|it| name(*it)).collect();
        invalid(path, key, format!("one of {}, not {text:?}", words.join(", ")))
    })
}

fn mode(spec: &docker::ServiceMode) -> Result<ServiceMode, ReadError> {
    if let Some(job) = &spec.replicated_job {
        let counts =
            [("TotalCompletions", job.total_completions), ("MaxConcurrent", job.max_concurrent)];
        // The managers read 0 as "not set", and would run the job.
        if let Some((key, _)) = counts.into_iter().find(|(_, count)| *count == Some(0)) {
            return Err(invalid("Mode.ReplicatedJob", key, "at least 1"));
        }
    }
    let replicated =
        |it: &docker::Replicated| ServiceMode::Replicated { replicas: it.replicas.unwrap_or(1) };
    let job = |it: &docker::ReplicatedJob| {
        let max_concurrent = it.max_concurrent.unwrap_or(1);
        let total_completions = it.total_completions.unwrap_or(max_concurrent);
        ServiceMode::ReplicatedJob { max_concurrent, total_completions }
    };
    let modes = [
        spec.replicated.as_ref().map(replicated),
        spec.global.is_some().then_some(ServiceMode::Global),
        spec.replicated_job.as_ref().map(job),
        spec.global_job.is_some().then_some(ServiceMode::GlobalJob),
    ];
    let mut modes = modes.into_iter().flatten();
    match (modes.next(), modes.next()) {
        (first, None) => Ok(first.unwrap_or_default()),
        _ => Err(invalid("Mode", "Replicated", "one mode, not several")),
    }
}

fn update(spec: &docker::UpdateConfig, path: &str) -> Result<UpdateConfig, ReadError> {
    let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback];
    let orders = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];
    let action = &spec.failure_action;
    let monitor = spec.monitor.0;
    Ok(UpdateConfig {
        parallelism: spec.parallelism,
        delay: spec.delay.0,
        failure_action: word(path, "FailureAction", action, &actions, words::failure_action)?,
        monitor: if monitor.is_zero() { UpdateConfig::default().monitor } else { monitor },
        names_default_monitor: false,
        max_failure_millionths: millionths(spec.max_failure_ratio.0, path)?,
        order: word(path, "Order", &spec.order, &orders, words::update_order)?,
    })
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between 0 and 1e6")]
fn millionths(ratio: f64, path: &str) -> Result<u32, ReadError> {
    if !(0.0..=1.0).contains(&ratio) {
        return Err(invalid(path, "MaxFailureRatio", "a number from 0 to 1"));
    }
    Ok((ratio * 1e6).round() as u32)
}

fn endpoint(spec: docker::EndpointSpec) -> Result<EndpointSpec, ReadError> {
    let modes = [EndpointMode::Vip, EndpointMode::DnsRr];
    Ok(EndpointSpec {
        mode: word("EndpointSpec", "Mode", &spec.mode, &modes, words::endpoint_mode)?,
        ports: spec.ports.into_iter().map(port).collect::<Result<_, _>>()?,
    })
}

fn port(spec: docker::PortConfig) -> Result<PortConfig, ReadError> {
    let path = "EndpointSpec.Ports";
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let modes = [PublishMode::Ingress, PublishMode::Host];
    Ok(PortConfig {
        name: spec.name,
        protocol: word(path, "Protocol", &spec.protocol, &protocols, Protocol::as_str)?,
        target: spec.target_port,
        published: spec.published_port,
        mode: word(path, "PublishMode", &spec.publish_mode, &modes, words::publish_mode)?,
        host_ip: None,
    })
}
