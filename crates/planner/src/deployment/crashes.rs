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
    if is_within_ratio(service, health) {
        return Crashes::Tolerated;
    }
    let mut needed = changing.filter(|other| may_need(view, service, other));
    let ready_at = needed.try_fold(health.since, |at, it| Some(at.max(started_at(view, it)?)));
    let Some(ready_at) = ready_at else { return Crashes::Excused };
    let slots = &health.slots;
    let crashed = slots.fresh_tasks().filter(|task| {
        slots.rule.is_crash(task)
            && task.meta.created_at >= health.since
            && task.started_at() >= ready_at
    });
    crashed.max_by_key(|task| task.status.applied_at).map_or(Crashes::Excused, Crashes::Fatal)
}

/// Whether `max_failure_ratio` allows failures in that many slots.
fn is_within_ratio(service: &Service, health: &Health<'_>) -> bool {
    let millionths = service.spec.update.as_ref().map_or(0, |it| it.max_failure_millionths);
    let failing = health.slots.all.iter().filter(|slot| health.failures_in(slot) > 0).count();
    failing as u128 * 1_000_000 <= u128::from(millionths) * u128::from(health.slots.desired)
}

/// Compose files often omit `depends_on`, so each service that the tasks can reach counts too. A service
/// that waits for others does not: it may wait for this one.
fn may_need(view: &Snapshot, service: &Service, other: &Service) -> bool {
    let names = |from: &Service, to: &Service| {
        let name = &to.spec.annotations.name;
        from.spec.depends_on.iter().any(|it| it.service.eq_ignore_ascii_case(name))
    };
    if other.id == service.id {
        return false;
    }
    if names(service, other) {
        return true;
    }
    let joins =
        |from: &Service, to: &Service| from.spec.task.is_sidecar_of(&to.spec.annotations.name);
    let targets = |it: &Service| Vec::from_iter(it.spec.task.networks.iter().map(|it| it.target));
    let shares_network =
        targets(service).iter().any(|it| *it != NetworkTarget::None && targets(other).contains(it));
    let reaches = shares_network || joins(service, other) || joins(other, service);
    let waits = names(other, service) || unmet_dependency(view, other).is_some();
    reaches && !waits
}

/// When the first task of the present spec got the verdict "healthy"; `None` until then. A later crash does not
/// count, so two services that keep crashing do not excuse each other.
fn started_at(view: &Snapshot, service: &Service) -> Option<ClusterTime> {
    let slots = ServiceSlots::of(view, service);
    if slots.desired == 0 || service.spec.is_scheduled() && !service.blocks_release() {
        return Some(ClusterTime::default());
    }
    let healthy = slots.fresh_tasks().filter(|task| !task.verdict.is_failed());
    healthy.filter_map(|task| task.verdict.at()).min()
}
