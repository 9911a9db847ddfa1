//! Converts `deploy` to the mode, resources, placement, restarts and updates of a service.

use swarm_types::spec::service::{
    FailureAction, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::spec::task::{
    GenericResource, Limits, Placement, PlacementPreference, Reservations, Resources,
    RestartCondition, RestartPolicy,
};
use swarm_types::text::grammar::word;
use swarm_types::text::parse_cpus;

use crate::error::Path;
use crate::fields::Read;
use crate::model;

/// Words for the reaction to failed updates; the empty one is the default.
pub(crate) const FAILURE_ACTIONS: [(&str, FailureAction); 4] = [
    ("", FailureAction::Pause),
    ("pause", FailureAction::Pause),
    ("continue", FailureAction::Continue),
    ("rollback", FailureAction::Rollback),
];
/// Words for the order of an update.
pub(crate) const UPDATE_ORDERS: [(&str, UpdateOrder); 3] = [
    ("", UpdateOrder::StopFirst),
    ("stop-first", UpdateOrder::StopFirst),
    ("start-first", UpdateOrder::StartFirst),
];
/// Names of the restart conditions.
pub(crate) const CONDITIONS: [(&str, RestartCondition); 4] = [
    ("", RestartCondition::Any),
    ("any", RestartCondition::Any),
    ("none", RestartCondition::None),
    ("on-failure", RestartCondition::OnFailure),
];

pub(super) fn mode(deploy: &model::Deploy, path: &Path) -> Read<ServiceMode> {
    let replicas = deploy.replicas;
    let is_global = matches!(deploy.mode.as_str(), "global" | "global-job");
    if is_global && replicas.is_some() {
        let reason = "replicas can only be used with replicated or replicated-job mode";
        return Err(path.child("replicas").fault(reason));
    }
    let count = replicas.unwrap_or(1);
    match deploy.mode.as_str() {
        "" | "replicated" => Ok(ServiceMode::Replicated { replicas: count }),
        "global" => Ok(ServiceMode::Global),
        // The managers read 0 as "not set", and would run the job once.
        "replicated-job" if count == 0 => {
            let reason =
                "a job needs at least one task: to leave it out, give it a profile instead";
            Err(path.child("replicas").fault(reason))
        }
        "replicated-job" => {
            Ok(ServiceMode::ReplicatedJob { max_concurrent: count, total_completions: count })
        }
        "global-job" => Ok(ServiceMode::GlobalJob),
        other => Err(path.child("mode").fault(format!("unknown mode {other:?}"))),
    }
}

pub(super) fn resources(resources: &model::Resources, path: &Path) -> Read<Resources> {
    let cpus = |text: &str, of: &str| match text {
        "" => Ok(0),
        text => {
            parse_cpus(text).map_err(|error| path.child(of).child("cpus").fault(error.to_string()))
        }
    };
    let mut all = Resources::default();
    if let Some(limits) = &resources.limits {
        all.limits = Limits {
            nano_cpus: cpus(&limits.cpus, "limits")?,
            memory_bytes: limits.memory.0,
            pids: limits.pids,
        };
    }
    if let Some(reservations) = &resources.reservations {
        let generic = reservations.generic_resources.iter();
        let generic = generic.filter_map(|it| it.discrete_resource_spec.clone());
        all.reservations = Reservations {
            nano_cpus: cpus(&reservations.cpus, "reservations")?,
            memory_bytes: reservations.memory.0,
            generic: generic
                .map(|it| GenericResource::Discrete { kind: it.kind, value: it.value })
                .collect(),
        };
    }
    Ok(all)
}

pub(super) fn placement(placement: &model::Placement) -> Placement {
    let spread =
        |it: &model::Preference| PlacementPreference::Spread { descriptor: it.spread.clone() };
    Placement {
        constraints: placement.constraints.clone(),
        preferences: placement.preferences.iter().map(spread).collect(),
        max_replicas: placement.max_replicas_per_node,
        platforms: Vec::new(),
    }
}

pub(super) fn rollout(rollout: Option<&model::Rollout>, path: &Path) -> Read<Option<UpdateConfig>> {
    let Some(rollout) = rollout else { return Ok(None) };
    let defaults = UpdateConfig::default();
    let ratio = swarm_types::text::grammar::ratio(&rollout.max_failure_ratio.to_string());
    let config = UpdateConfig {
        parallelism: rollout.parallelism.unwrap_or(defaults.parallelism),
        delay: rollout.delay.0,
        failure_action: word(&rollout.failure_action, &FAILURE_ACTIONS).map_err(|_| {
            path.child("failure_action").fault("must be pause, continue or rollback")
        })?,
        max_failure_millionths: ratio
            .map_err(|error| path.child("max_failure_ratio").fault(error.to_string()))?,
        order: word(&rollout.order, &UPDATE_ORDERS)
            .map_err(|_| path.child("order").fault("must be stop-first or start-first"))?,
        ..defaults
    };
    let monitor = rollout.monitor.0;
    Ok(Some(if monitor.is_zero() { config } else { config.with_monitor(monitor) }))
}

/// Gives the sections that name no `order` the default for this service.
pub(super) fn default_order(deploy: &model::Deploy, spec: &mut ServiceSpec) {
    let order = spec.default_update_order();
    for (section, config) in
        [(&deploy.update_config, &mut spec.update), (&deploy.rollback_config, &mut spec.rollback)]
    {
        if let Some(config) = config
            && section.as_ref().is_some_and(|it| it.order.is_empty())
        {
            config.order = order;
        }
    }
}

/// Converts `deploy.restart_policy`, or `restart` if there is none. If other services wait until
/// this one completes, the default is to restart it only after a failure.
pub(super) fn restart(
    service: &model::Service,
    runs_once: bool,
    path: &Path,
) -> Read<RestartPolicy> {
    let defaults = RestartPolicy::default();
    let Some(policy) = &service.deploy.restart_policy else {
        if runs_once && matches!(service.restart.as_str(), "" | "no") {
            return Ok(RestartPolicy { condition: RestartCondition::OnFailure, ..defaults });
        }
        return legacy_restart(&service.restart, path);
    };
    let path = path.child("deploy").child("restart_policy");
    Ok(RestartPolicy {
        condition: word(&policy.condition, &CONDITIONS)
            .map_err(|_| path.child("condition").fault("must be none, on-failure or any"))?,
        delay: policy.delay.map_or(defaults.delay, |delay| delay.0),
        max_attempts: policy.max_attempts.unwrap_or_default(),
        window: policy.window.unwrap_or_default().0,
        ..defaults
    })
}

/// `no` leaves Docker's default, which restarts: stacks run services, not single containers.
fn legacy_restart(restart: &str, path: &Path) -> Read<RestartPolicy> {
    let defaults = RestartPolicy::default();
    let (name, attempts) = restart.split_once(':').unwrap_or((restart, "0"));
    let attempts = attempts.parse::<u64>().ok();
    match (name, attempts) {
        ("" | "no" | "always" | "unless-stopped", Some(0)) => Ok(defaults),
        ("on-failure", Some(max_attempts)) => {
            Ok(RestartPolicy { condition: RestartCondition::OnFailure, max_attempts, ..defaults })
        }
        _ => {
            let reason = "must be no, always, unless-stopped or on-failure[:ATTEMPTS]";
            Err(path.child("restart").fault(reason))
        }
    }
}
