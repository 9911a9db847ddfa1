//! A service's spec.

use swarm_types::spec::service::{
    EndpointMode, EndpointSpec, FailureAction, PortConfig, Protocol, PublishMode, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateOrder,
};

use super::task::{Networks, task};
use super::{Object, ReadError, annotations};
use crate::view::json::words;

/// `ServiceSpec`. `networks` are those that it may name.
pub fn service(spec: &Object<'_>, networks: &Networks) -> Result<ServiceSpec, ReadError> {
    let mode = mode(&spec.object("Mode")?)?;
    Ok(ServiceSpec {
        annotations: annotations(spec)?,
        task: task(spec, networks)?,
        mode,
        update: spec.some_object("UpdateConfig")?.as_ref().map(update).transpose()?,
        rollback: spec.some_object("RollbackConfig")?.as_ref().map(update).transpose()?,
        endpoint: endpoint(&spec.object("EndpointSpec")?)?,
        ..ServiceSpec::default()
    })
}

/// Whether the `ServiceSpec` says how many replicas there are. `docker stack deploy` leaves the number
/// out if the file has none.
pub fn names_replicas(spec: &Object<'_>) -> Result<bool, ReadError> {
    let replicas: Option<u64> =
        spec.object("Mode")?.object("Replicated")?.some_integer("Replicas")?;
    Ok(replicas.is_some())
}

fn mode(spec: &Object<'_>) -> Result<ServiceMode, ReadError> {
    let mut modes = Vec::new();
    if let Some(it) = spec.some_object("Replicated")? {
        let replicas = it.some_integer("Replicas")?.unwrap_or(1);
        modes.push(ServiceMode::Replicated { replicas });
    }
    if spec.some_object("Global")?.is_some() {
        modes.push(ServiceMode::Global);
    }
    if let Some(it) = spec.some_object("ReplicatedJob")? {
        let max_concurrent = it.some_integer("MaxConcurrent")?.unwrap_or(1);
        let total_completions = it.some_integer("TotalCompletions")?.unwrap_or(max_concurrent);
        modes.push(ServiceMode::ReplicatedJob { max_concurrent, total_completions });
    }
    if spec.some_object("GlobalJob")?.is_some() {
        modes.push(ServiceMode::GlobalJob);
    }
    match modes.as_slice() {
        [] => Ok(ServiceMode::default()),
        [mode] => Ok(*mode),
        _ => Err(spec.invalid("Replicated", "one mode, not several")),
    }
}

fn update(spec: &Object<'_>) -> Result<UpdateConfig, ReadError> {
    let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback];
    let orders = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];
    let default = UpdateConfig::default();
    let monitor = spec.duration("Monitor")?;
    Ok(UpdateConfig {
        parallelism: spec.integer("Parallelism")?,
        delay: spec.duration("Delay")?,
        failure_action: spec
            .word("FailureAction", &actions, words::failure_action)?
            .unwrap_or_default(),
        monitor: if monitor.is_zero() { default.monitor } else { monitor },
        max_failure_millionths: ratio(spec)?,
        order: spec.word("Order", &orders, words::update_order)?.unwrap_or_default(),
    })
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between 0 and 1e6")]
fn ratio(spec: &Object<'_>) -> Result<u32, ReadError> {
    let ratio = spec.some_float("MaxFailureRatio")?.unwrap_or_default();
    if !(0.0..=1.0).contains(&ratio) {
        return Err(spec.invalid("MaxFailureRatio", "a number from 0 to 1"));
    }
    Ok((ratio * 1e6).round() as u32)
}

fn endpoint(spec: &Object<'_>) -> Result<EndpointSpec, ReadError> {
    let modes = [EndpointMode::Vip, EndpointMode::DnsRr];
    Ok(EndpointSpec {
        mode: spec.word("Mode", &modes, words::endpoint_mode)?.unwrap_or_default(),
        ports: spec.objects("Ports")?.iter().map(port).collect::<Result<_, _>>()?,
    })
}

fn port(spec: &Object<'_>) -> Result<PortConfig, ReadError> {
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let modes = [PublishMode::Ingress, PublishMode::Host];
    Ok(PortConfig {
        name: spec.text("Name")?,
        protocol: spec.word("Protocol", &protocols, Protocol::as_str)?.unwrap_or_default(),
        target: spec.integer("TargetPort")?,
        published: spec.integer("PublishedPort")?,
        mode: spec.word("PublishMode", &modes, words::publish_mode)?.unwrap_or_default(),
        host_ip: None,
    })
}
