//! Judges one service for a command that waits for it, such as `service update`.
//!
//! The rules are those of a deployment, see [`Health`]. A command names the revision that its change
//! wrote.

use std::cmp::Reverse;
use std::iter;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::convergence::{ConvergenceState, ServiceProgress, SlotProgress};
use swarm_types::fault::Fault;
use swarm_types::object::job::RunOutcome;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::service::ServiceMode;
use swarm_types::{ClusterTime, Service, Task, TaskState};

use super::crashes::{self, Crashes};
use super::health::{Health, Verdict};
use super::later_changes::LaterChanges;
use crate::facts::slots::Slot;
use crate::facts::slots::eligibility::no_suitable_node;
use crate::orchestrate::budget::blocked_update;
use crate::plan::disruption::OverBudget;

/// A task that stops within this time is not worth a line of output.
const QUICK_STOP: Duration = Duration::from_secs(2);

/// Returns the verdict on the change that wrote a `revision`. `networks_applied` is true when all nodes
/// route to its tasks. `now` is the time of any manager's clock.
#[must_use]
pub fn service_progress(
    view: &Snapshot,
    service: &Service,
    revision: u64,
    networks_applied: bool,
    now: ClusterTime,
) -> ServiceProgress {
    let health = Health::of_revision(view, service, revision);
    let rollback = service.update_status().filter(|it| it.state == UpdateState::RollbackStarted);

    // A global service may have no node that accepts tasks, as when all are paused. A deployment doesn't wait
    // for such nodes, but a command has no result until a task has started.
    let is_global = service.spec.mode.is_global();
    let has_no_node = is_global
        && !service.is_stopped()
        && health.slots.desired == 0
        && !has_tasks(view, service);
    let later = LaterChanges::of(service, revision);
    let verdict = verdict(view, service, &health, now);
    let is_reachable = networks_applied && !has_no_node;
    let result = outcome(verdict, health.failed_update(), is_reachable, &later);
    let awaits_stability = result.state == ConvergenceState::Pending && !has_no_node;
    let stable_in = if awaits_stability { time_until_stable(&health, now) } else { None };
    let failed_task = if later.superseded_by.is_some() {
        // The tasks belong to another user's change.
        None
    } else if result.state == ConvergenceState::Failed {
        // The wait has failed, so a task from before the change is shown too.
        last_failed(view, service, &health, ClusterTime(0))
    } else {
        last_failed(view, service, &health, health.since)
    };
    let slow_drain =
        health.drain(now).filter(|drain| now.since(drain.task.desired_since) >= QUICK_STOP);
    ServiceProgress {
        // An earlier update that stays paused won't replace its old tasks, so those count as running too.
        running: if health.stays_paused { health.slots.serving() } else { health.slots.ready() },
        wanted: health.slots.desired,
        is_global,
        concurrent: concurrent(service, &health),
        rolling_back: rollback.cloned(),
        slots: slots(&health, blocked_update(view, service, now).as_ref(), now),
        unplaced: (has_no_node || health.slots.is_unplaced).then(|| no_suitable_node(service)),
        draining: slow_drain.map(|drain| drain.to_string()),
        stable_in_secs: stable_in.map(whole_seconds),
        failed: failed_task.map(|task| task.id),
        warning: health.warning(),
        ..result
    }
}

/// The verdict on the service's tasks.
fn verdict<'v>(
    view: &'v Snapshot,
    service: &'v Service,
    health: &Health<'v>,
    now: ClusterTime,
) -> Verdict {
    // The change has started an update, unlike scaling or the creation of the service. An update without a
    // start time (`None`) counts as older than the change.
    let is_updated = service.update_status().is_some_and(|update| {
        matches!(update.state, UpdateState::Updating | UpdateState::Completed)
            && update.started_at >= Some(health.since)
    });
    let crashes = if is_updated {
        crashes::judge(view, service, health, iter::empty())
    } else {
        Crashes::Tolerated
    };
    match health.verdict(&crashes, now) {
        pending @ Verdict::Pending(_) => health.overdue(now).unwrap_or(pending),
        verdict => verdict,
    }
}

/// The rest of the monitor period; `None` if it is over, or the service still waits for a task to start
/// or stop.
fn time_until_stable(health: &Health<'_>, now: ClusterTime) -> Option<Duration> {
    let stable_at = health.all_stable_at()?;
    if stable_at <= now || health.has_leaving_task() {
        return None;
    }
    Some(stable_at.since(now))
}

/// The state of the wait and why it has failed. The other fields have their defaults.
///
/// Healthy tasks end the wait only if the service `is_reachable`.
fn outcome(
    verdict: Verdict,
    failed_update: Option<&UpdateStatus>,
    is_reachable: bool,
    later: &LaterChanges<'_>,
) -> ServiceProgress {
    let in_state = |state| ServiceProgress { state, ..ServiceProgress::default() };
    if let Some(revision) = later.superseded_by {
        let text = format!("this change was superseded by an update from {}", revision.author);
        return ServiceProgress {
            failure: Some(Fault::note(text)),
            ..in_state(ConvergenceState::Failed)
        };
    }
    if let Verdict::Failed(fault) = &verdict {
        return ServiceProgress {
            failure: Some(fault.to_fault()),
            failed_update: failed_update.cloned(),
            ..in_state(ConvergenceState::Failed)
        };
    }
    if verdict != Verdict::Healthy || !is_reachable {
        return in_state(ConvergenceState::Pending);
    }
    // The service is healthy only because the managers have rolled the change back.
    if let Some(rollback) = later.rollback.and_then(|revision| revision.update.as_ref()) {
        return ServiceProgress {
            failed_update: Some(rollback.clone()),
            ..in_state(ConvergenceState::Failed)
        };
    }
    in_state(ConvergenceState::Converged)
}

/// Whether the service has a task. For a job, only the tasks of its current run count.
fn has_tasks(view: &Snapshot, service: &Service) -> bool {
    // `None` for a service that is no job, and for all its tasks.
    let iteration = service.job.map(|job| job.iteration);
    view.tasks_of_service(&service.id).any(|task| task.job_iteration == iteration)
}

/// The task to show the user: the last one of any spec that has failed since `since`. If a job's run has timed
/// out, it is the job's newest task, whether or not that has failed.
fn last_failed<'v>(
    view: &'v Snapshot,
    service: &'v Service,
    health: &Health<'v>,
    since: ClusterTime,
) -> Option<&'v Task> {
    let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref);
    if service.job.and_then(|job| job.outcome()) == Some(RunOutcome::TimedOut) {
        return tasks.max_by_key(|task| task.meta.created_at);
    }
    let failed = tasks.filter(|task| task.has_failed()).chain(health.slots.failed_tasks());
    failed.filter(|task| task.status.applied_at >= since).max_by_key(|task| task.status.applied_at)
}

/// How many tasks of a job run at once; `None` unless the service is a job.
fn concurrent(service: &Service, health: &Health<'_>) -> Option<u64> {
    match service.spec.mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } => Some(max_concurrent),
        ServiceMode::GlobalJob => Some(health.slots.desired),
        ServiceMode::Replicated { .. } | ServiceMode::Global => None,
    }
}

/// The progress of each slot that has a task to show. `over_budget` says why the disruption budget holds
/// the update back, if it does.
fn slots(
    health: &Health<'_>,
    over_budget: Option<&OverBudget>,
    now: ClusterTime,
) -> Vec<SlotProgress> {
    let slots = &health.slots;
    let occupied = slots
        .all
        .iter()
        .filter(|slot| !slots.fresh(slot).is_empty() || !slots.outdated(slot).is_empty());
    let mut progress = Vec::new();
    for (slot, number) in occupied.zip(1..) {
        let Some(task) = task_to_show(health, slot) else { continue };
        // An outdated task is only shown while an update stays paused, so ask why it doesn't serve, and not why
        // the rollout is incomplete.
        let gap = if slots.is_current(task) {
            slots.rollout_gap(slot, now)
        } else {
            slots.gap(slot, now)
        };
        let fault = match over_budget {
            // The task is prepared, but the disruption budget holds the update back.
            Some(over) if task.status.state == TaskState::Ready => Some(Fault::note(over.status())),
            _ => gap.and_then(|gap| gap.obstacle.reason()),
        };
        progress.push(SlotProgress { number, node: slot.node, state: task.status.state, fault });
    }
    progress
}

/// As in Docker, a slot shows its task with the lowest desired state. Of several such tasks, one that has not
/// failed comes first, then the one with the highest state.
fn task_to_show<'v>(health: &Health<'v>, slot: &Slot<'v>) -> Option<&'v Task> {
    let mut tasks = health.slots.fresh(slot);
    // An update that stays paused won't replace the outdated tasks, so they count too.
    if health.stays_paused {
        tasks.extend(health.slots.outdated(slot));
    }
    tasks.into_iter().rev().min_by_key(|task| {
        // The states after COMPLETE are the other ways to end, such as FAILED and REJECTED.
        let has_failed = task.status.state > TaskState::Complete;
        (task.desired, has_failed, Reverse(task.status.state))
    })
}

/// Rounds up.
fn whole_seconds(span: Duration) -> u64 {
    span.as_secs() + u64::from(span.subsec_nanos() > 0)
}
