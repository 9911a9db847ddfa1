//! Writes `deploy`: the number of tasks, their resources and nodes, restarts and updates.

use swarm_types::spec::Driver;
use swarm_types::spec::service::{EndpointMode, ServiceMode, ServiceSpec, UpdateConfig};
use swarm_types::spec::task::{
    GenericResource, Placement as SpecPlacement, PlacementPreference, Resources as Amounts,
    RestartPolicy as Policy,
};

use super::{own_labels, word_of};
use crate::convert::{CONDITIONS, FAILURE_ACTIONS, UPDATE_ORDERS};
use crate::model::{
    Bytes, Deploy, Discrete, GenericResource as Generic, Limits, Logging, Period, Placement,
    Preference, Reservations, Resources, RestartPolicy, Rollout,
};

pub(super) fn deploy(spec: &ServiceSpec) -> Deploy {
    let (mode, replicas) = match spec.mode {
        ServiceMode::Replicated { replicas } => ("", Some(replicas)),
        ServiceMode::Global => ("global", None),
        ServiceMode::ReplicatedJob { total_completions, .. } => {
            ("replicated-job", Some(total_completions))
        }
        ServiceMode::GlobalJob => ("global-job", None),
    };
    Deploy {
        mode: mode.to_owned(),
        replicas,
        labels: own_labels(&spec.annotations.labels),
        update_config: spec.update.as_ref().and_then(rollout),
        rollback_config: spec.rollback.as_ref().and_then(rollout),
        resources: resources(&spec.task.resources),
        restart_policy: restart(&spec.task.restart),
        placement: placement(&spec.task.placement),
        endpoint_mode: match spec.endpoint.mode {
            EndpointMode::Vip => String::new(),
            EndpointMode::DnsRr => "dnsrr".to_owned(),
        },
    }
}

pub(super) fn logging(driver: &Driver) -> Logging {
    Logging { driver: driver.name.clone(), options: driver.options.clone() }
}

/// `None` for the defaults.
fn rollout(config: &UpdateConfig) -> Option<Rollout> {
    let default = UpdateConfig::default();
    let unless = |is_default: bool, word: String| if is_default { String::new() } else { word };
    let action = word_of(&config.failure_action, &FAILURE_ACTIONS);
    let rollout = Rollout {
        parallelism: Some(config.parallelism).filter(|it| *it != default.parallelism),
        delay: Period(config.delay),
        failure_action: unless(config.failure_action == default.failure_action, action),
        monitor: if config.has_explicit_monitor() {
            Period(config.monitor)
        } else {
            Period::default()
        },
        max_failure_ratio: f64::from(config.max_failure_millionths) / 1e6,
        order: unless(config.order == default.order, word_of(&config.order, &UPDATE_ORDERS)),
    };
    (rollout != Rollout::default()).then_some(rollout)
}

fn resources(amounts: &Amounts) -> Resources {
    let limits = Limits {
        cpus: cpus(amounts.limits.nano_cpus),
        memory: Bytes(amounts.limits.memory_bytes),
        pids: amounts.limits.pids,
    };
    let generic = amounts.reservations.generic.iter().filter_map(|it| match it {
        GenericResource::Discrete { kind, value } => {
            let discrete = Discrete { kind: kind.clone(), value: *value };
            Some(Generic { discrete_resource_spec: Some(discrete) })
        }
        GenericResource::Named { .. } => None,
    });
    let reservations = Reservations {
        cpus: cpus(amounts.reservations.nano_cpus),
        memory: Bytes(amounts.reservations.memory_bytes),
        generic_resources: generic.collect(),
        devices: Vec::new(),
    };
    Resources {
        limits: (limits != Limits::default()).then_some(limits),
        reservations: (reservations != Reservations::default()).then_some(reservations),
    }
}

/// A number of CPUs such as `0.5`; empty for 0.
fn cpus(nano: i64) -> String {
    let text = format!("{}.{:09}", nano / 1_000_000_000, nano % 1_000_000_000);
    let text = text.trim_end_matches('0').trim_end_matches('.');
    if text == "0" { String::new() } else { text.to_owned() }
}

/// `None` for the defaults.
fn restart(policy: &Policy) -> Option<RestartPolicy> {
    let default = Policy::default();
    let is_default = policy.condition == default.condition;
    let condition = word_of(&policy.condition, &CONDITIONS);
    let written = RestartPolicy {
        condition: if is_default { String::new() } else { condition },
        delay: Some(policy.delay).filter(|it| *it != default.delay).map(Period),
        max_attempts: Some(policy.max_attempts).filter(|it| *it > 0),
        window: Some(policy.window).filter(|it| !it.is_zero()).map(Period),
    };
    (written != RestartPolicy::default()).then_some(written)
}

fn placement(placement: &SpecPlacement) -> Placement {
    let preferences = placement.preferences.iter();
    let spread = |PlacementPreference::Spread { descriptor }: &_| Preference {
        spread: String::clone(descriptor),
    };
    Placement {
        constraints: placement.constraints.clone(),
        preferences: preferences.map(spread).collect(),
        max_replicas_per_node: placement.max_replicas,
    }
}
