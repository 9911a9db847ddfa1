//! Chooses the moment at which the volumes of a group move into their node's pool, or out of it, and at which
//! a log does.
//!
//! No user has ordered the stop for a certain time, so it gives way to all work that it could break.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, VolumeActivity};
use swarm_types::{ClusterTime, Reason, Service, Task, TaskState, Volume};

use super::running::{Running, Step, VolumeDecision};
use super::{retry, spare};
use crate::data::copies::pool::{log_awaits_stop, storage};
use crate::data::copies::standby::{INIT_PERIOD, initializes_until};
use crate::data::placement::group::{VolumeGroup, tasks_of};
use crate::data::placement::locate::is_readable;
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::{newest, services_of};
use crate::plan::builder::decided_task;
use crate::plan::disruption::{check_disruption, stop_order};

/// How often a waiting conversion looks at its services. Their rollouts mark no volume for the planner.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The time after `now` before which the tasks on the volumes `to_convert` must not stop; `None` if nothing
/// delays that.
pub(super) fn delayed_until(
    view: &Snapshot,
    group: &VolumeGroup<'_>,
    to_convert: &[&Volume],
    now: ClusterTime,
) -> Option<ClusterTime> {
    let tasks = tasks_of(view, to_convert.iter().copied());
    // Wait out the retry delay if an earlier attempt has failed or given way. `None` means no delay, and is less
    // than any time, so each `max` below keeps the latest bound.
    let mut until = to_convert.iter().filter_map(|volume| retry::conversion_at(volume)).max();
    // The stop must not interrupt a program that is still initializing its files.
    if !tasks.is_empty() {
        for volume in &group.volumes {
            until = until.max(initializes_until(view, volume, INIT_PERIOD, now));
        }
    }
    // Nobody knows when a release, another operation or a disruption ends, so the conversion polls.
    let stops = Vec::from_iter(tasks.iter().map(|task| stop_order(task, Reason::VolumeOperation)));
    if is_changing(view, group, now)
        || group.volumes.iter().any(|volume| volume.operation().is_some())
        || check_disruption(view, &stops, now).is_err()
    {
        until = until.max(Some(now.after(POLL_INTERVAL)));
    }
    until.filter(|at| *at > now)
}

/// Stops the tasks on a volume once after its log label has changed. The node moves the log before it starts
/// their successors. These carry the new label, so a move that fails causes no second stop.
pub(super) fn move_log(view: &Snapshot, volume: &Volume, now: ClusterTime) -> Step {
    if !log_awaits_stop(view, volume) || !is_readable(view, volume) {
        return Step::Wait(None);
    }
    let group = VolumeGroup::of(view, volume);
    let tasks = tasks_of(view, std::iter::once(volume));
    // A job must not be interrupted, and the stop of a conversion may move the log too.
    let has_job = tasks.iter().any(|task| task.job_iteration.is_some());
    if has_job || !group.to_convert(view).is_empty() {
        return Step::Wait(Some(now.after(POLL_INTERVAL)));
    }
    if let Some(until) = delayed_until(view, &group, &[volume], now) {
        return Step::Wait(Some(until));
    }
    let mut decision = VolumeDecision::default();
    decision.expect_unchanged(volume);
    for task in tasks.iter().filter(|task| task.wanted()) {
        decision.expect.push(decided_task(task));
        decision.changes.push(stop_order(task, Reason::VolumeOperation));
    }
    Step::Decide(decision)
}

/// True during a start, a rollout or a migration that involves the group's services.
fn is_changing(view: &Snapshot, group: &VolumeGroup<'_>, now: ClusterTime) -> bool {
    if group.services.iter().any(|(service, _)| is_in_release(view, service)) {
        return true;
    }
    let tasks = tasks_of(view, group.volumes.iter().copied());
    let mut starting =
        tasks.iter().filter(|task| task.wanted() && task.status.state == TaskState::Starting);
    // A crash loop has no last start to wait for, and the conversion may be its remedy.
    starting.any(|task| !is_in_crash_loop(view, task, now))
}

fn is_in_crash_loop(view: &Snapshot, task: &Task, now: ClusterTime) -> bool {
    let Some(service) = task.service().and_then(|id| view.service(&id)) else { return false };
    let slots = ServiceSlots::of(view, service);
    let own = slots.all.iter().find(|slot| slot.tasks.iter().any(|other| other.id == task.id));
    own.is_some_and(|slot| slots.crash_loop(slot, now).is_some())
}

/// Whether the service or its stack is rolling out, or runs a migration.
fn is_in_release(view: &Snapshot, service: &Service) -> bool {
    if service.is_updating() || is_migrating(view, service) {
        return true;
    }
    let stack = service.spec.annotations.stack();
    if stack.is_empty() {
        return false;
    }
    // The deployment may not have reached this service yet.
    if newest(view, stack).is_some_and(|release| release.status.state.is_active()) {
        return true;
    }
    // A migration reaches its database over the network, so the whole stack counts.
    services_of(view, stack).into_values().any(|other| is_migrating(view, other))
}

fn is_migrating(view: &Snapshot, service: &Service) -> bool {
    service.is_awaited && view.tasks_of_service(&service.id).any(|task| task.may_have_process())
}

/// Clears a volume's `leaves_pool` while its group still has a standby or history label; `None` if there is
/// nothing to clear. Only an admin may take a group out of the pool. If the flag stayed, a deployer or a rollback
/// that removes the last label would start that conversion.
pub(super) fn stay_in_pool(group: &VolumeGroup<'_>) -> Option<VolumeDecision> {
    let leaving = group.volumes.iter().find(|it| it.activity.leaves_pool)?;
    if !group.needs_pool() {
        return None;
    }
    let mut decision = VolumeDecision::default();
    decision.set(leaving, VolumeActivity { leaves_pool: false, ..leaving.activity.clone() });
    Some(decision)
}

/// Ends a conversion before its stop if the labels have changed again, or if a release has begun meanwhile.
/// Waiting instead would keep that release from starting tasks.
pub(super) fn withdraw(
    view: &Snapshot,
    running: &Running<'_>,
    now: ClusterTime,
) -> Option<VolumeDecision> {
    if running.operation.kind != OperationKind::Convert {
        return None;
    }
    let group = VolumeGroup::of(view, running.first);
    // The labels have changed: they now ask for no particular storage, or for the one that the volume already has.
    let is_needless = group
        .wanted_storage(view)
        .is_none_or(|wanted| Some(wanted) == storage(view, running.first));
    let gives_way = match running.operation.phase {
        OperationPhase::Copying => is_needless,
        OperationPhase::Stopping => {
            let tasks = tasks_of(view, running.volumes.iter().map(|(volume, _)| *volume));
            // Once the tasks have their order to stop, the conversion runs to its end.
            let is_before_stop = tasks.iter().any(|task| task.wanted());
            is_before_stop && (is_needless || is_changing(view, &group, now))
        }
        OperationPhase::Preparing | OperationPhase::Freezing | OperationPhase::Finishing => false,
    };
    if !gives_way {
        return None;
    }
    let mut decision = VolumeDecision::default();
    for &(volume, operation) in &running.volumes {
        let mut activity = VolumeActivity { operation: None, ..volume.activity.clone() };
        spare::leave_unfinished(&mut activity, operation);
        // It has given way to a release, and starts again later.
        if !is_needless {
            retry::record_giving_way(operation, now, &mut activity);
        }
        decision.set(volume, activity);
    }
    Some(decision)
}
