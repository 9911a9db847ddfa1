//! What a command does on its way isn't a problem while the command takes its normal time.
//!
//! A failed command has a problem of its own, and its effects are listed at once. Those of a stuck command
//! are listed when its time is up.
//!
//! A round here is a standby round, which sends a volume's changed blocks to its standby copy.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{FailoverFault, ProtectionFault};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::problem::{Problem, ProblemKind};
use swarm_types::{ClusterTime, Service, Timestamp, Volume};

use super::observations::Observations;
use super::survived::serves;
use super::wording::service_key;
use crate::VolumeStatus;
use crate::data::copies::standby::first_round_delayed_until;
use crate::data::placement::group::VolumeGroup;
use crate::facts::required_services::needed_by;

/// Normal time for copying a volume, and for adding the next manager to a cluster that grows.
const SETUP_TIME: Duration = Duration::from_secs(600);
/// Normal time for which a command keeps the tasks of a volume stopped.
const PAUSE_TIME: Duration = Duration::from_secs(300);
/// Normal time after that pause until health checks and requests succeed again.
const RESUME_TIME: Duration = Duration::from_secs(60);

/// Whether the second node has just joined, so that a third may follow. Later joins don't count: each would hide a
/// warning for a while, and the warning would then alert again.
pub(super) fn has_just_grown(view: &Snapshot, now: ClusterTime) -> bool {
    let mut joins = Vec::from_iter(view.nodes().filter_map(|node| node.status.activated_at));
    joins.sort_unstable();
    let second_join = joins.get(1);
    second_join.is_some_and(|at| now.since(*at) < SETUP_TIME)
}

/// Whether the standby copy has this fault only because a command replaces the volume's data.
pub(super) fn is_passing_standby_fault(
    view: &Snapshot,
    volume: &Volume,
    fault: &ProtectionFault,
    now: ClusterTime,
) -> bool {
    match fault {
        ProtectionFault::StandbyOverdue { .. } => is_replaced(view, volume, now),
        ProtectionFault::StandbyIncomplete { cause, .. } => {
            clears_with_next_round(view, volume, cause, now)
        }
        _ => false,
    }
}

/// Whether the next standby round, which is on its way, removes this obstacle to a failover.
pub(super) fn clears_with_next_round(
    view: &Snapshot,
    volume: &Volume,
    blocker: &FailoverFault,
    now: ClusterTime,
) -> bool {
    // After a failed round, the next one cannot be counted on.
    if volume.activity.outcome(OperationKind::Standby).is_some_and(|last| last.fault.is_some()) {
        return false;
    }
    let round = volume.activity.standby_round.as_ref();
    let is_copying = round.is_some_and(|round| now.since(round.started_at) < SETUP_TIME);
    match blocker {
        // No complete standby copy exists yet. That is normal while a round is copying, while the first round waits
        // for healthy tasks, and while a command holds up the rounds.
        FailoverFault::NoStandbyYet | FailoverFault::GroupChanged { .. } => {
            is_copying
                || first_round_delayed_until(view, volume, now).is_some()
                || is_replaced(view, volume, now)
        }
        FailoverFault::StandbyTooOld { .. } => is_replaced(view, volume, now),
        _ => false,
    }
}

/// Whether a command such as a move or a restore is replacing the data of a volume in this one's group, or has just
/// done so. Standby rounds wait meanwhile. A command that exceeds [`SETUP_TIME`] no longer counts.
fn is_replaced(view: &Snapshot, volume: &Volume, now: ClusterTime) -> bool {
    VolumeGroup::of(view, volume).volumes.iter().any(|member| {
        let mut running = member.operations().filter(|it| is_planned_switch(it.kind));
        running.any(|it| now.since(it.started_at) < SETUP_TIME)
            || last_pause(member).is_some_and(|pause| now.since(pause.end) < RESUME_TIME)
    })
}

/// A failover follows a failure, so its effects are not expected.
fn is_planned_switch(kind: OperationKind) -> bool {
    kind.switches_copy() && kind != OperationKind::Failover
}

/// From when to when the last planned switch stopped the volume's tasks; `None` if it failed.
fn last_pause(volume: &Volume) -> Option<Range<ClusterTime>> {
    let switches = volume.activity.outcomes.iter().filter(|it| is_planned_switch(it.kind));
    let last = switches.max_by_key(|it| it.ended_at)?;
    if last.fault.is_some() {
        return None;
    }
    let stopped_at = last.ended_at.before(last.pause);
    Some(stopped_at..last.ended_at)
}

/// When a command stopped the volume's tasks; `None` unless that still explains their absence.
fn paused_at(volume: &Volume, now: ClusterTime) -> Option<ClusterTime> {
    let mut running = volume.operations().filter(|it| is_planned_switch(it.kind));
    // A command keeps the tasks stopped right now.
    if let Some(since) = running.find_map(|it| it.stopping_since) {
        return (now.since(since) < PAUSE_TIME).then_some(since);
    }
    // A command has finished in its normal time, and the tasks are still starting.
    let pause = last_pause(volume)?;
    let is_normal = pause.end.since(pause.start) < PAUSE_TIME && now.since(pause.end) < RESUME_TIME;
    is_normal.then_some(pause.start)
}

/// Removes the problems of services that fail only because a command has stopped their tasks, or those of their
/// database, for a normal time.
pub(super) fn drop_symptoms(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
    all: &mut Vec<Problem>,
) {
    let pauses = Vec::from_iter(statuses.iter().filter_map(|status| {
        let since = observed.wall(paused_at(&status.volume, observed.now)?);
        Some(Pause { status, since })
    }));
    let mut keys = BTreeSet::new();
    let mut failed_stacks = BTreeSet::new();
    for problem in all.iter() {
        keys.insert(problem.key.clone());
        if matches!(problem.kind, ProblemKind::DeploymentFailed | ProblemKind::UpdatePaused) {
            failed_stacks.insert(problem.stack.clone());
        }
    }
    // In a stack whose deployment or update has failed, nothing is expected any more, so all problems stay.
    all.retain(|problem| {
        failed_stacks.contains(&problem.stack) || !is_expected(view, problem, &pauses, &keys)
    });
}

/// A volume whose tasks a command has stopped.
struct Pause<'v> {
    status: &'v VolumeStatus,
    /// When the tasks were stopped, by the wall clock.
    since: Timestamp,
}

/// Whether the problem is only the symptom of an update or of a pause. `keys` are those of all problems.
fn is_expected(
    view: &Snapshot,
    problem: &Problem,
    pauses: &[Pause<'_>],
    keys: &BTreeSet<String>,
) -> bool {
    use ProblemKind::{CrashLoop, NotReady, RouteFailing, ShortOfTasks, Unhealthy};
    if !matches!(problem.kind, RouteFailing | ShortOfTasks | CrashLoop | Unhealthy | NotReady) {
        return false;
    }
    let Some(service) = view.service_by_name(&problem.object) else { return false };
    // A stop-first update leaves a service with one replica without a task, so its route fails for a moment. If the
    // new task fails or is late, `keys` has a problem of the service, and the route's problem stays too.
    let is_restarting = service.is_updating()
        && !serves(view, service)
        && !keys.contains(&service_key(&problem.object));
    if problem.kind == RouteFailing && is_restarting {
        return true;
    }
    pauses.iter().any(|pause| {
        let began_earlier = problem.since.is_some_and(|since| since < pause.since);
        !began_earlier && is_explained_by(view, service, problem.kind, pause.status)
    })
}

/// Whether stopping the volume's tasks gives the service a problem of this kind.
fn is_explained_by(
    view: &Snapshot,
    service: &Service,
    kind: ProblemKind,
    status: &VolumeStatus,
) -> bool {
    let mounts = |service: &Service| status.services.contains(&service.spec.annotations.name);
    // The service's routes fail while its tasks are stopped. But a task that fails on the restored data is a
    // failure of the command.
    if mounts(service) {
        return kind == ProblemKind::RouteFailing;
    }
    // Many compose files omit `depends_on`, so any service of the stack may need the volume.
    let stack = service.spec.annotations.stack();
    if !stack.is_empty() && stack == status.volume.stack {
        return true;
    }
    needed_by(view, service).into_iter().any(mounts)
}
