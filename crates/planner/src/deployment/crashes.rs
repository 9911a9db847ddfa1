//! Decides when crashes fail an updated service. The rolling update sees only crashes in its monitor period.
//!
//! A program often crashes until its database has started. So the third crash fails the service only if a
//! crashed task had started after the services that it may need.

use swarm_state::Snapshot;
use swarm_types::convergence::FailedTasks;
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{ClusterTime, Service, Task, TaskState};

use super::health::Health;
use crate::crash::{LOOP_LENGTH, has_run, start_of};
use crate::orchestrate::dependencies::unmet_dependency;
use crate::timing::monitor_of;

/// What the crashes of a service mean for its verdict.
pub(super) enum Crashes<'v> {
    /// The crashes do not affect the verdict. Each slot gets as many attempts as in a new service.
    Tolerated,
    /// A possible dependency is still starting, so crashes do not fail the service.
    Excused,
    /// The service has failed, most recently with this task.
    Fatal(&'v Task),
}

/// Judges the crashes of an updated service since `since`. `changing` are the services that change together
/// with it.
pub(super) fn judge<'v>(
    view: &'v Snapshot,
    service: &'v Service,
    health: &Health<'v>,
    changing: impl Iterator<Item = &'v Service>,
    since: ClusterTime,
    now: ClusterTime,
) -> Crashes<'v> {
    let ends = service.spec.mode.is_job() || service.is_awaited;
    if health.failures.crashes < LOOP_LENGTH
        || ends
        || is_within_ratio(service, &health.failures, health.desired)
    {
        return Crashes::Tolerated;
    }
    let mut needed = changing.filter(|other| may_need(view, service, other));
    let ready_at = needed.try_fold(since, |at, it| Some(at.max(started_at(view, it, now)?)));
    let Some(ready_at) = ready_at else { return Crashes::Excused };
    let crashed =
        health.failed_tasks().filter(|it| health.is_crash(it, since) && start_of(it) >= ready_at);
    crashed.max_by_key(|task| task.status.applied_at).map_or(Crashes::Excused, Crashes::Fatal)
}

/// Whether `max_failure_ratio` allows failures in that many of the `desired` slots.
fn is_within_ratio(service: &Service, failures: &FailedTasks, desired: u64) -> bool {
    let millionths = service.spec.update.as_ref().map_or(0, |it| it.max_failure_millionths);
    failures.by_slot.len() as u128 * 1_000_000 <= u128::from(millionths) * u128::from(desired)
}

/// Compose files often omit `depends_on`, so each service that the tasks can reach counts too. A service
/// that waits for others does not: it may wait for this one.
fn may_need(view: &Snapshot, service: &Service, other: &Service) -> bool {
    let names = |from: &Service, to: &Service| {
        let name = &to.spec.annotations.name;
        from.spec.depends_on.iter().any(|it| it.service.eq_ignore_ascii_case(name))
    };
    let joins =
        |from: &Service, to: &Service| from.spec.task.is_sidecar_of(&to.spec.annotations.name);
    let targets = |it: &Service| Vec::from_iter(it.spec.task.networks.iter().map(|it| it.target));
    let shares_network =
        targets(service).iter().any(|it| *it != NetworkTarget::None && targets(other).contains(it));
    let reaches = shares_network || joins(service, other) || joins(other, service);
    let waits = names(other, service) || unmet_dependency(view, other).is_some();
    other.id != service.id && (names(service, other) || reaches && !waits)
}

/// When the first task of the present spec had run for the monitor period, or when the work of a job was done.
/// `None` until then. A later crash does not count, so two services that keep crashing do not excuse each other.
fn started_at(view: &Snapshot, service: &Service, now: ClusterTime) -> Option<ClusterTime> {
    let health = Health::of(view, service);
    let blocks_release = service.blocks_release();
    if health.desired == 0 || service.spec.is_scheduled() && !blocks_release {
        return Some(ClusterTime::default());
    }
    let started = health.slots.iter().flat_map(|slot| &slot.fresh).filter_map(|task| {
        let state = task.status.state;
        let reported_at = task.status.applied_at;
        let until = if state.is_terminal() { reported_at } else { now };
        let stable_at = task.ran_at.after(monitor_of(service));
        let is_stable = !blocks_release && has_run(task) && stable_at <= until;
        is_stable.then_some(stable_at).or((state == TaskState::Complete).then_some(reported_at))
    });
    started.min()
}
