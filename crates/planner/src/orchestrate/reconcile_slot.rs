//! Reconciles one slot: replaces an ended task, starts a new task when its time has come, and
//! replaces an outgoing task when it is the slot's turn.

use swarm_types::spec::service::UpdateOrder;
use swarm_types::{Change, ClusterTime, Expect, Expected, ObjectId, Reason, Task, TaskState};

use super::desired::DesiredService;
use super::new_task::NewTask;
use super::occupants::{Occupants, Outgoing, Tenure};
use super::stopping::stop;
use super::succession::{self, New, Step};
use super::{outage, restart_delay};
use crate::data::placement::writes_same_copy;
use crate::facts::constraint::has_node;
use crate::facts::sidecars;
use crate::facts::slots::{Slot, restart};
use crate::facts::timing::{is_over, report_due};
use crate::plan::builder::{PlanBuilder, decided_service, decided_task};
use crate::schedule;

/// When a slot may get a new task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Turn {
    /// Only after its task has ended.
    Wait,
    /// Also while an outgoing task still runs. If its successor is ready, the outgoing task may
    /// stop.
    Begin,
    /// Never, because the slot's node accepts no tasks.
    Never,
}

/// Plans one slot that has a task.
pub(super) fn reconcile(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    occupants: &Occupants<'_>,
    turn: Turn,
) {
    // Skip the slot if this plan already changes its newest task: a replacement could refer to a
    // deleted task.
    if slot.wanted().chain(slot.newest()).any(|task| builder.touched(task.id)) {
        return;
    }
    let Occupants { current, outgoing, surplus, ended } = occupants;
    if !surplus.is_empty() {
        return stop_surplus(builder, desired, occupants);
    }
    let may_restart = current.is_none() && outgoing.is_none() && turn != Turn::Never;
    replace_ended(builder, desired, slot, ended, may_restart);
    match (*current, *outgoing) {
        (Some(new), Some(old)) => take_over(builder, desired, slot, new, old, turn),
        // The task is prepared, and waits for its restart delay or for the end of its predecessor.
        (Some(new), None) if new.desired == TaskState::Ready => {
            start(builder, desired, slot, new, None);
        }
        (None, Some(old)) if turn == Turn::Begin => exchange(builder, desired, slot, old),
        // The task became outdated before it started. It serves until the slot's turn.
        (None, Some(old))
            if old.task.desired == TaskState::Ready && old.tenure == Tenure::Stays =>
        {
            start(builder, desired, slot, old.task, None);
        }
        // If the node comes back, its old task continues, but not a successor that was being
        // prepared.
        (None, Some(old)) if old.tenure == Tenure::Away && old.is_idle() && turn == Turn::Never => {
            stop(builder, old.task, Reason::NodeInvalid, old.expect(builder).into_iter().collect());
        }
        // The restart policy has given the slot up, and an update tries it again.
        (None, None) if ended.is_empty() && turn == Turn::Begin => {
            let new_task = NewTask { desired, slot, again: None, beside: None, moves_to: None };
            new_task.plan(builder, Reason::Updated, ClusterTime::default(), Vec::new(), Vec::new());
        }
        _ => {}
    }
}

/// Stops the surplus tasks of a slot.
fn stop_surplus(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    occupants: &Occupants<'_>,
) {
    // The current task's node has just returned, and may yet report that the task has ended. Successors that
    // are prepared but not started stay until then, because one may be needed after all.
    let are_only_prepared = occupants.surplus.iter().all(|task| task.desired == TaskState::Ready);
    if are_only_prepared
        && let Some(current) = occupants.current
        && let Some(due) = report_due(builder.view, current, builder.now)
    {
        return builder.wake(desired.service.id, due);
    }
    // Each of these tasks is stopped by a separate group, so a new task must wait until all
    // groups are applied.
    for task in &occupants.surplus {
        stop(builder, task, Reason::Superseded, Vec::new());
    }
}

/// Takes the next step in replacing `old` by `new`.
fn take_over(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    new: &Task,
    old: Outgoing<'_>,
    turn: Turn,
) {
    let now = builder.now;
    let service = desired.service.id;
    // The old task of a move could stay, so its successor must prove itself even with the same spec.
    let is_good = if new.is_move {
        desired.is_good(new)
    } else {
        desired.can_take_over(builder, new, old.task)
    };
    let progress = if is_good { New::Good } else { succession::progress(new) };
    // The update has paused, so a replacement that is not finished is called off.
    if old.tenure == Tenure::Stays && desired.is_paused() && progress < New::Good {
        return stop(builder, new, Reason::Paused, Vec::new());
    }
    let delay_ends = restart_delay::delay_ends(new, &slot.tasks, now);
    // The successor is prepared, and waits for its restart delay.
    if new.desired == TaskState::Ready && delay_ends > now {
        return builder.wake(service, delay_ends);
    }
    // The new task gets its fixed address only after the old one has released it, so the old one stops first.
    // That is pointless if its node is down, or if no node could run the new task.
    let needs_address = crate::allocate::awaits_address(new, old.task)
        && old.tenure != Tenure::Away
        && has_node(builder.view, new.spec());
    let step = if needs_address {
        Step::StopOld
    } else {
        succession::next(order(builder, desired, new, old), progress)
    };
    match step {
        Step::StartNew => start(builder, desired, slot, new, Some(old.task)),
        // Stopping it would leave the slot without a stable task, so the old one serves until the slot's
        // turn.
        Step::StopOld if turn == Turn::Wait && old.serves() && progress < New::Good => {}
        Step::StopOld => leave(builder, new, old),
        Step::Wait => limit_wait(builder, desired, new, old, progress),
    }
}

/// Ends the wait of `old` for its successor if the time is up. Otherwise requests a plan at that time.
fn limit_wait(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    new: &Task,
    old: Outgoing<'_>,
    progress: New,
) {
    // The move is only for balance, so it is called off if the successor misses its deadline.
    if new.is_move && old.tenure == Tenure::Stays {
        match succession::deadline(builder.view, new) {
            Some(at) if at <= builder.now => stop(builder, new, Reason::Superseded, Vec::new()),
            Some(at) => builder.wake(desired.service.id, at),
            None => {}
        }
        return;
    }
    // In an update, the old task serves for as long as its successor needs.
    if !old.has_to_leave() {
        return;
    }
    // The successor has a node, so the old task serves on while that node tries to start it.
    if progress > New::Unplaced && old.outlasts_failures(builder) {
        return;
    }
    // The old task must leave its node, so it stops at this time even if its successor isn't ready.
    match succession::departure(builder.view, new) {
        Some(at) if at <= builder.now => leave(builder, new, old),
        Some(at) => builder.wake(desired.service.id, at),
        None => {}
    }
}

/// The order of stopping and starting.
fn order(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    new: &Task,
    old: Outgoing<'_>,
) -> UpdateOrder {
    // A task on a node that is down serves no client.
    if old.tenure == Tenure::Away {
        return UpdateOrder::StopFirst;
    }
    // Two tasks must not write to the same volume.
    if writes_same_copy(builder.view, new, old.task) {
        return UpdateOrder::StopFirst;
    }
    // The sidecars of a slot can serve only one of the two tasks.
    if sidecars::has_sidecars(builder.view, desired.service) {
        return UpdateOrder::StopFirst;
    }
    // The old task could stay, so its move must not interrupt the service.
    if new.is_move {
        return UpdateOrder::StartFirst;
    }
    let configured = desired.order();
    // Both tasks are on one node, which has no room for both.
    let shares_node =
        new.desired == TaskState::Ready && new.node.is_some() && new.node == old.task.node;
    if configured == UpdateOrder::StartFirst && shares_node && !schedule::has_capacity(builder, new)
    {
        return UpdateOrder::StopFirst;
    }
    // The new task was told to start before it was prepared, which only start-first does. The replacement
    // continues in that order, even if the configured one has changed since.
    if new.desired > TaskState::Ready && new.status.state < TaskState::Ready {
        return UpdateOrder::StartFirst;
    }
    configured
}

/// Stops the old task, if the new one has not changed since.
fn leave(builder: &mut PlanBuilder<'_>, new: &Task, old: Outgoing<'_>) {
    let reason = match old.tenure.reason() {
        Some(node_reason) => node_reason,
        None if new.is_move => Reason::Uneven,
        None => Reason::Updated,
    };
    let expect = old.expect(builder).into_iter().chain([unchanged_task(new)]).collect();
    stop(builder, old.task, reason, expect);
}

/// Expects that neither a decision nor a report has changed the task.
fn unchanged_task(task: &Task) -> Expect {
    Expect { object: ObjectId::Task(task.id), what: Expected::Version(task.meta.version) }
}

/// Starts to replace a task by creating its successor. If the restart policy allows none, only stops the task.
fn exchange(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    old: Outgoing<'_>,
) {
    let reason = old.tenure.reason().unwrap_or(Reason::Updated);
    let node_unchanged = old.expect(builder);
    let keeps_spec = desired.keeps_spec(builder, old.task);
    let gets_new_spec = !keeps_spec && desired.is_dirty(builder, old.task);
    // The successor would have the same spec, and the restart policy forbids that.
    if !gets_new_spec && !restart::allowed(old.task, &slot.tasks, builder.now, true) {
        return stop(builder, old.task, reason, node_unchanged.into_iter().collect());
    }
    // If the task is only moved, the remaining part of its restart delay applies to the successor.
    let start_after = if gets_new_spec {
        ClusterTime::default()
    } else {
        restart_delay::delay_ends(old.task, &slot.tasks, builder.now)
    };
    let again = keeps_spec.then_some(old.task);
    let cannot_wait = old.has_to_leave() && !old.outlasts_failures(builder);
    let successor_has_failed =
        slot.newest().is_some_and(|task| task.id != old.task.id && task.ended_by_itself());
    // The old task stops at once if it has no clients, or if it cannot wait for a second successor.
    if old.is_idle() || (cannot_wait && successor_has_failed) {
        // The old task may have started to serve since.
        let expect = [unchanged_task(old.task)].into_iter().chain(node_unchanged).collect();
        let new_task = NewTask { desired, slot, again, beside: None, moves_to: None };
        return new_task.plan(builder, reason, start_after, expect, vec![end(old.task, reason)]);
    }
    let expect = [decided_task(old.task)].into_iter().chain(node_unchanged).collect();
    let new_task = NewTask { desired, slot, again, beside: Some(old.task), moves_to: None };
    new_task.plan(builder, reason, start_after, expect, Vec::new());
}

/// Stops ended and lost tasks. With `may_restart`, the newest of them is also replaced.
fn replace_ended(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    ended: &[&Task],
    may_restart: bool,
) {
    let Some((newest, older)) = ended.split_last() else { return };
    for task in older {
        shut_down(builder, desired, task, None);
    }
    if may_restart {
        restart_slot(builder, desired, slot, newest);
    } else {
        shut_down(builder, desired, newest, None);
    }
}

/// Replaces the `newest` ended or lost task of a slot, as far as its restart policy allows.
fn restart_slot(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    newest: &Task,
) {
    let loss_reason = Tenure::of(builder, desired, newest).reason();
    // A lost task has not failed by itself: its node, or the end of its primary, has cut it off.
    let is_lost = loss_reason.is_some() || newest.was_interrupted();
    let delay_ends = restart_delay::delay_ends(newest, &slot.tasks, builder.now);
    if !is_lost && delay_ends > builder.now {
        // The task ended before its start time. Without this wait, a task that can never be
        // prepared would be replaced without any delay.
        builder.wake(desired.service.id, delay_ends);
        return;
    }
    // If a task is lost because of its node, its replacement does not get a new restart delay, only
    // the remaining part of the old one.
    let delay = newest.spec().restart.delay;
    let start_after = if is_lost { delay_ends } else { builder.now.after(delay) };
    let again = desired.keeps_spec(builder, newest).then_some(newest);
    let new_task = NewTask { desired, slot, again, beside: None, moves_to: None };

    let view = builder.view;
    let service = desired.service;
    // The task has failed while a dependency was away, so it uses no attempt.
    let may_excuse = outage::may_excuse(view, service, newest);
    if may_excuse && outage::excuses(view, service, newest, &slot.tasks) {
        let reason = Reason::DependencyAway;
        let expect = vec![decided_task(newest)];
        return new_task.plan(builder, reason, start_after, expect, vec![end(newest, reason)]);
    }
    // An interrupted migration may have done half of its work. It doesn't count as lost, so only a policy
    // that retries failures repeats it.
    let is_half_done = newest.was_interrupted() && service.is_awaited;
    if restart::is_unconditional(newest, loss_reason)
        || restart::allowed(newest, &slot.tasks, builder.now, is_lost && !is_half_done)
    {
        return shut_down(builder, desired, newest, Some((new_task, start_after)));
    }
    // No attempt is left, but the managers may yet notice an outage that excuses the failure.
    let notice = outage::notice_delay(view);
    let given_up_at = newest.status.applied_at.after(notice);
    if may_excuse && !is_over(given_up_at, notice, builder.now) {
        return builder.wake(service.id, given_up_at);
    }
    shut_down(builder, desired, newest, None);
}

/// Stops an ended or lost task. A `replacement`, with its earliest start, is created in the same group.
fn shut_down(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    task: &Task,
    replacement: Option<(NewTask<'_>, ClusterTime)>,
) {
    // If the task is lost because of its node, the decision holds only while that node is unchanged.
    let (reason, node_unchanged) = match Tenure::of(builder, desired, task).reason() {
        Some(reason) => (reason, task.node.map(|node| builder.unchanged(node))),
        None => (Reason::TaskEnded, None),
    };
    let changes = vec![end(task, reason)];
    let Some((new_task, start_after)) = replacement else {
        let expect = node_unchanged.into_iter().collect();
        builder.decide_on(task, Reason::NotReplaced, expect, changes);
        return;
    };
    let expect = [decided_task(task)].into_iter().chain(node_unchanged).collect();
    new_task.plan(builder, reason, start_after, expect, changes);
}

/// The order to stop the task.
fn end(task: &Task, reason: Reason) -> Change {
    Change::SetDesired { task: task.id, desired: TaskState::Shutdown, reason }
}

/// Starts the task if its start time has come. Otherwise requests another plan at that time. The task waits
/// for the end of the slot's older tasks, except for `beside`, which keeps running.
fn start(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    task: &Task,
    beside: Option<&Task>,
) {
    let is_beside = |other: &Task| beside.is_some_and(|beside| beside.id == other.id);
    let older_tasks = slot.tasks.iter().copied().take_while(|other| other.id != task.id);
    let predecessors: Vec<&Task> = older_tasks.filter(|other| !is_beside(other)).collect();
    let delay_ends = restart_delay::delay_ends(task, &slot.tasks, builder.now);
    let start_time = restart_delay::start_time(builder, predecessors.iter().copied(), delay_ends);
    if start_time > builder.now {
        builder.wake(desired.service.id, start_time);
        return;
    }
    // The wait has timed out, but a predecessor may still hold ports and resources on the same node.
    let shares_node = predecessors.iter().any(|other| other.may_run() && other.node == task.node);
    if shares_node && task.node.is_some() && !schedule::has_capacity(builder, task) {
        return;
    }
    let mut expect = restart_delay::not_waited_for(builder, &predecessors);
    // A deploy may change a migration until one of its tasks is told to start. So the start is valid only if
    // the service is unchanged.
    if desired.service.is_awaited {
        expect.extend(decided_service(desired.service));
    }
    builder.start(task, desired.goal(), expect);
}
