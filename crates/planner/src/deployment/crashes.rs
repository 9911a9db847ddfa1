//! Decides when crashes fail an updated service. The rolling update sees only crashes in its monitor period.
//!
//! A program often crashes until its database has started. So the third crash fails the service only if a
//! crashed task had started after the services that it may need.

use swarm_state::Snapshot;
use swarm_types::crash_loop::LOOP_LENGTH;
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{ClusterTime, Service, Task};

use super::health::Health;
use crate::facts::slots::ServiceSlots;
use crate::orchestrate::dependencies::unmet_dependency;

/// What the crashes of a service mean for its verdict.
pub(super) enum Crashes<'v> {
    /// The crashes do not affect the verdict. Each slot gets as many attempts as in a new service.
    Tolerated,
    /// A possible dependency is still starting, so crashes do not fail the service.
    Excused,
    /// The service has failed, most recently with this task.
    Fatal(&'v Task),
}

/// Judges the crashes of an updated service. `changing` are the services that change together with it.
pub(super) fn judge<'v>(
    view: &'v Snapshot,
    service: &'v Service,
    health: &Health<'v>,
    changing: impl Iterator<Item = &'v Service>,
) -> Crashes<'v> {
    if health.crashes.len() < LOOP_LENGTH {
        return Crashes::Tolerated;
    }
    // Jobs and migrations are judged by whether they complete.
    if service.spec.mode.is_job() || service.is_awaited {
        return Crashes::Tolerated;
    }
    // The user has allowed this share of slots to fail.
    if is_within_ratio(service, health) {
        return Crashes::Tolerated;
    }
    let mut dependencies_up_at = health.since;
    for dependency in changing.filter(|other| may_need(view, service, other)) {
        // The dependency is still starting, which may explain every crash so far.
        let Some(up_at) = first_healthy_at(view, dependency) else { return Crashes::Excused };
        dependencies_up_at = dependencies_up_at.max(up_at);
    }
    let slots = &health.slots;
    let unexcused = slots.fresh_tasks().filter(|task| {
        slots.rule.is_crash(task)
            && task.meta.created_at >= health.since
            && task.started_at() >= dependencies_up_at
    });
    match unexcused.max_by_key(|task| task.status.applied_at) {
        Some(last) => Crashes::Fatal(last),
        // Each crashed task had started before its dependencies were up.
        None => Crashes::Excused,
    }
}

/// Whether the share of slots with a failure since the change is at most `max_failure_ratio`.
fn is_within_ratio(service: &Service, health: &Health<'_>) -> bool {
    let allowed_millionths =
        service.spec.update.as_ref().map_or(0, |update| update.max_failure_millionths);
    let failing = health.slots.all.iter().filter(|slot| health.failures_in(slot) > 0).count();
    // `failing / desired <= allowed`, multiplied out to stay in integers.
    failing as u128 * 1_000_000 <= u128::from(allowed_millionths) * u128::from(health.slots.desired)
}

/// Whether `service` may crash because `other` hasn't started yet.
fn may_need(view: &Snapshot, service: &Service, other: &Service) -> bool {
    if other.id == service.id {
        return false;
    }
    if depends_on(service, other) {
        return true;
    }
    // Compose files often omit `depends_on`, so each service that the tasks can reach counts too.
    if !can_reach(service, other) {
        return false;
    }
    // A service that waits for others doesn't count, because it may wait for this one.
    let waits = depends_on(other, service) || unmet_dependency(view, other).is_some();
    !waits
}

/// Whether the `depends_on` of `service` lists `other`.
fn depends_on(service: &Service, other: &Service) -> bool {
    let name = &other.spec.annotations.name;
    service.spec.depends_on.iter().any(|dependency| dependency.service.eq_ignore_ascii_case(name))
}

/// Whether the services share a network, or one is a sidecar of the other.
fn can_reach(service: &Service, other: &Service) -> bool {
    let shares_network = service.spec.task.networks.iter().any(|own| {
        own.target != NetworkTarget::None
            && other.spec.task.networks.iter().any(|theirs| theirs.target == own.target)
    });
    shares_network
        || service.spec.task.is_sidecar_of(&other.spec.annotations.name)
        || other.spec.task.is_sidecar_of(&service.spec.annotations.name)
}

/// When the first task of the current spec got the verdict "healthy"; `None` until then. A later crash does not
/// count, so two services that keep crashing do not excuse each other.
fn first_healthy_at(view: &Snapshot, service: &Service) -> Option<ClusterTime> {
    let slots = ServiceSlots::of(view, service);
    let runs_later = service.spec.is_scheduled() || service.spec.is_check();
    // There is no task to wait for, so the service counts as healthy from the beginning.
    if slots.desired == 0 || runs_later && !service.blocks_release() {
        return Some(ClusterTime::default());
    }
    // A task that still awaits its verdict has no time yet, and drops out.
    let healthy = slots.fresh_tasks().filter(|task| !task.verdict.is_failed());
    healthy.filter_map(|task| task.verdict.at()).min()
}
