//! Progress of an update in each slot, computed from its tasks and their verdicts.
//!
//! It is measured by the first new task that has replaced an outdated one since the start of the
//! update. That task has arrived when it runs, when it ends, or when it misses its [`deadline`].

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::task::SpecDiff;
use swarm_types::spec::service::{FailureAction, UpdateConfig};
use swarm_types::{ClusterTime, Service, Task, TaskId, TaskState};

use super::desired::DesiredService;
use super::occupants::{Occupants, Outgoing, Tenure};
use super::outage;
use super::succession::deadline;
use crate::facts::sidecars::{is_replaced_with_primary, sidecars_of};
use crate::facts::slots::{Slot, restart};
use crate::facts::timing::{is_over, proxy_backoff, report_due};
use crate::plan::builder::PlanBuilder;
use crate::plan::disruption::max_parallelism;

/// How long an update waits for the sidecars of a new task before it goes on to the next slot.
const SIDECAR_TIMEOUT: Duration = Duration::from_secs(120);

/// Interval at which that update looks at the sidecars.
const SIDECAR_POLL: Duration = Duration::from_secs(1);

/// Progress of the replacement in one slot.
pub(super) struct Progress {
    /// No task with the present spec was tried in this slot.
    pub(super) dirty: bool,
    /// When to replace the task.
    pub(super) due: Due,
    /// The new task is being prepared, is not stable yet, or is replaced before it has run.
    pub(super) busy: bool,
    /// The slot is busy only because its new task, which serves, is in its monitor period.
    pub(super) watched: bool,
    /// Both tasks exist, and the old one serves.
    pub(super) paired: bool,
    /// The first new task of the update; `None` if there is none.
    pub(super) first: Option<First>,
    /// Position in the order of replacement.
    pub(super) rank: Rank,
}

/// Orders the slots for replacement, lowest first. Ready tasks are last, so that a database changes its
/// primary once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    is_ready: bool,
    is_healthy: bool,
    number: u64,
}

/// When to replace the task of a slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// Not now.
    No,
    /// At once, because the task has no clients or its host shuts down.
    AtOnce,
    /// When the parallelism of the update allows it.
    InTurn,
}

/// The first new task in a slot.
pub(super) struct First {
    pub(super) task: TaskId,
    pub(super) arrived: Option<ClusterTime>,
    pub(super) failed: bool,
    /// It is healthy, and has passed its monitor period.
    pub(super) is_good: bool,
    /// It missed its deadline, but may still start.
    pub(super) waits: bool,
}

/// Computes the progress in one slot.
pub(super) fn progress(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    config: &UpdateConfig,
    slot: &Slot<'_>,
    occupants: &Occupants<'_>,
) -> Progress {
    let first = judge_first(builder, desired, slot);
    let dirty = first.is_none() && has_only_dirty_tasks(builder, desired, slot);
    let due = due(builder, desired, slot, occupants, dirty);
    // If the new task's node is drained before the task has run, the slot still has no serving task.
    let is_unserved = due == Due::AtOnce
        && occupants
            .outgoing
            .is_some_and(|old| old.is_idle() && last_served(builder, slot, old.task).is_some());
    let busy = is_unserved || is_busy(builder, desired, slot, occupants);
    let watched = busy && occupants.current.is_some_and(|new| is_watched(builder, desired, new));
    Progress {
        dirty,
        due,
        busy: busy || delays_catch_up(builder, desired, config, slot, occupants),
        watched,
        paired: occupants.current.is_some() && occupants.outgoing.is_some_and(|old| old.serves()),
        first,
        rank: Rank {
            is_ready: slot.wanted().any(|task| task.passes_readiness()),
            is_healthy: slot.wanted().any(|task| task.status.is_healthy()),
            number: slot.number,
        },
    }
}

/// How the update's first new task in the slot has fared; `None` if there is no such task.
fn judge_first(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
) -> Option<First> {
    let service = desired.service;
    let started_at = service.update_status()?.started_at.unwrap_or_default();
    // Tasks created since then belong to this update. The earlier time counts, because another manager may
    // have accepted a rollback with a clock ahead of the leader's.
    let since = started_at.min(service.meta.updated_at);
    let task = first_new_task(builder, desired, slot, since)?;
    let missed_at = missed_deadline(builder, service, task);
    // A migration is judged by the result of its last attempt.
    if service.is_awaited
        && let Some(last) = slot.newest()
    {
        return Some(judge_migration(builder, service, slot, last));
    }
    let fails_probe = task.fails_probe();
    // A missed deadline is a failure if the task fails its probe, or if it keeps a serving task from being
    // replaced. Otherwise it may go on waiting, as for a node.
    let is_too_late =
        missed_at.is_some() && (fails_probe || has_serving_old_task(builder, desired, slot));
    Some(First {
        task: task.id,
        arrived: arrived(task).or(missed_at),
        failed: is_too_late || task.verdict.is_failed(),
        is_good: desired.is_good(task),
        waits: missed_at.is_some() && !fails_probe,
    })
}

/// The task's [`deadline`], if it has passed. If it lies ahead, the service is planned again then.
fn missed_deadline(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    task: &Task,
) -> Option<ClusterTime> {
    // The deadline does not apply to a task that was stopped, or that waits for another service.
    if !task.wanted() || builder.held_back(service.id).is_some() {
        return None;
    }
    let limit = deadline(builder.view, task)?;
    if limit > builder.now {
        builder.wake(service.id, limit);
        return None;
    }
    Some(limit)
}

/// Whether all tasks that should run in the slot are dirty.
fn has_only_dirty_tasks(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
) -> bool {
    // The restart policy has given the slot up, so its last task shows which spec it had.
    if slot.wanted().next().is_none() {
        return slot.newest().is_some_and(|last| desired.is_dirty(builder, last));
    }
    slot.wanted().all(|task| desired.is_dirty(builder, task))
}

/// Whether a new task serves, with its sidecars, and only has to pass its monitor period.
fn is_watched(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, new: &Task) -> bool {
    new.status.is_healthy()
        && !desired.is_good(new)
        && !awaits_sidecars(builder, desired.service, new)
}

/// Whether this slot holds up the nodes that missed the update of a global service, and now catch up. It does
/// while it retries a failed task of the current spec, and has no old task left. The update has completed and
/// cannot pause, so only this keeps a bad spec from stopping the tasks on all those nodes.
fn delays_catch_up(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    config: &UpdateConfig,
    slot: &Slot<'_>,
    occupants: &Occupants<'_>,
) -> bool {
    if !desired.catches_up() || config.failure_action == FailureAction::Continue {
        return false;
    }
    // The old task is still there, so the usual limits of a replacement apply.
    if occupants.outgoing.is_some() {
        return false;
    }
    let has_present_spec = |task: &Task| !desired.is_dirty(builder, task);
    let spec_has_failed = slot.tasks.iter().any(|task| task.has_failed() && has_present_spec(task));
    if !spec_has_failed {
        return false;
    }
    let may_restart = |task: &Task| restart::allowed(task, &slot.tasks, builder.now, false);
    match occupants.current {
        // The slot holds the others up until its retry is stable, or no attempt is left.
        Some(new) => !desired.is_good(new),
        None => occupants.ended.iter().copied().any(may_restart),
    }
}

/// Defers the replacement of tasks that pass their readiness check, while one that fails it is being replaced.
/// In a database only the primary may be ready, and replacing it last means a single failover.
///
/// The rank is not enough: the parallelism may give all slots a turn, and a task may become the primary after
/// its successor was prepared.
pub(super) fn defer_ready(slots: &mut [Progress], occupants: &[Occupants<'_>]) {
    let replaces_unready_task = slots.iter().zip(occupants).any(|(slot, tasks)| {
        let is_replaced = slot.due != Due::No || slot.busy;
        is_replaced && tasks.outgoing.is_some_and(|old| old.serves() && old.task.fails_readiness())
    });
    if !replaces_unready_task {
        return;
    }
    for (slot, tasks) in slots.iter_mut().zip(occupants) {
        // A deferred slot gets no turn, and uses none of the parallelism.
        if slot.due != Due::AtOnce && can_defer(tasks) {
            slot.due = Due::No;
            slot.busy = false;
            slot.paired = false;
        }
    }
}

/// Whether the slot's old task is ready, and its replacement can still wait.
fn can_defer(occupants: &Occupants<'_>) -> bool {
    let Some(old) = occupants.outgoing else { return false };
    if old.tenure != Tenure::Stays || !old.task.passes_readiness() {
        return false;
    }
    // A successor that is prepared, and has no order to start, can stay as it is.
    let is_prepared =
        |new: &Task| new.desired == TaskState::Ready && new.status.state == TaskState::Ready;
    occupants.current.is_none_or(is_prepared)
}

/// Progress of a task that must complete. It is repeated as often as its restart policy allows. It
/// has arrived when it has succeeded, or when no attempt is left.
fn judge_migration(
    builder: &PlanBuilder<'_>,
    service: &Service,
    slot: &Slot<'_>,
    last: &Task,
) -> First {
    let pending =
        First { task: last.id, arrived: None, failed: false, is_good: false, waits: false };
    // The newest task may be a repeat that has yet to start, so any success with the same spec counts.
    let completed = slot.tasks.iter().find(|task| {
        task.status.state == TaskState::Complete && task.spec_version() == last.spec_version()
    });
    if let Some(completed) = completed {
        return First { arrived: Some(completed.status.applied_at), ..pending };
    }
    // An outage of a dependency may yet excuse a failure, which then uses no attempt.
    let has_ended = last.was_interrupted()
        || (last.ended_by_itself() && !outage::may_excuse(builder.view, service, last));
    if has_ended && !restart::allowed(last, &slot.tasks, builder.now, false) {
        return First { arrived: Some(last.status.applied_at), failed: true, ..pending };
    }
    pending
}

/// Whether the outgoing task of a migration must be left to run to its end.
fn must_finish(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>, old: Outgoing<'_>) -> bool {
    let may_have_started = old.task.may_run() && old.task.desired > TaskState::Ready;
    if !may_have_started {
        return false;
    }
    // On a node that is down it may still run, and it cannot be stopped.
    if old.tenure == Tenure::Away {
        return true;
    }
    // A new spec replaces a migration, but a drain doesn't move it.
    !desired.is_dirty(builder, old.task)
}

/// When to replace the slot's task, if the update may continue. `dirty` is [`Progress::dirty`].
fn due(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    occupants: &Occupants<'_>,
    dirty: bool,
) -> Due {
    // A migration that may be halfway through its work is left to finish.
    if desired.service.is_awaited
        && occupants.outgoing.is_some_and(|old| must_finish(builder, desired, old))
    {
        return Due::No;
    }
    let is_urgent = occupants.outgoing.is_some_and(|old| host_stops(builder, old.task));
    // The slot has its new task, or an ended task is dealt with first.
    if occupants.current.is_some() || !occupants.ended.is_empty() {
        return if is_urgent { Due::AtOnce } else { Due::No };
    }
    let Some(old) = occupants.outgoing else {
        // The restart policy has given the slot up, and a new spec gets another try.
        return if dirty && !desired.update_waits(builder) { Due::InTurn } else { Due::No };
    };
    if !may_replace(builder, desired, slot, old, dirty) {
        return Due::No;
    }
    // The task has no clients to lose, or it is about to lose them anyway.
    if old.tenure == Tenure::Away || old.is_idle() || is_urgent {
        return Due::AtOnce;
    }
    Due::InTurn
}

/// Whether an outgoing task may get a successor now. `dirty` is [`Progress::dirty`].
fn may_replace(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    old: Outgoing<'_>,
    dirty: bool,
) -> bool {
    let update_waits = desired.update_waits(builder);
    let gets_new_spec = !update_waits && desired.is_dirty(builder, old.task);
    // An update's first try doesn't wait, even if the spec has failed in this slot before the update.
    let is_first_try = gets_new_spec && dirty;
    if !is_first_try && !may_try_again(builder, desired, slot, old) {
        return false;
    }
    match old.tenure {
        // While the update is paused or waits, it replaces only tasks that are still in state NEW.
        Tenure::Stays if update_waits && old.task.status.state > TaskState::New => false,
        // The task is a sidecar, and the update of its primary will replace it anyway. Replacing it now would
        // leave the old primary without a sidecar just when that one stops.
        Tenure::Stays if old.serves() && is_replaced_with_primary(builder.view, old.task) => false,
        Tenure::Stays => true,
        // The node is down. A successor with the same spec is a restart, so the restart policy must allow it.
        Tenure::Away => gets_new_spec || restart::allowed(old.task, &slot.tasks, builder.now, true),
        Tenure::Leaves(_) | Tenure::Lost(_) => true,
    }
}

/// Whether the task's host is shutting down.
fn host_stops(builder: &PlanBuilder<'_>, task: &Task) -> bool {
    let node = task.node.and_then(|node| builder.view.node(&node));
    node.is_some_and(|node| node.status.host_stops)
}

/// Whether `old` may get another successor, if the last one has failed. It may after the restart delay, as
/// often as the restart policy allows.
fn may_try_again(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    old: Outgoing<'_>,
) -> bool {
    let next_has_old_spec = desired.keeps_spec(builder, old.task);
    // Only failures with the spec that the next successor would have count.
    let is_failed_successor = |task: &&Task| {
        let has_old_spec = desired.is_dirty(builder, task);
        task.id != old.task.id && task.ended_by_itself() && has_old_spec == next_has_old_spec
    };
    let Some(failed) = slot.newest().filter(is_failed_successor) else { return true };
    // The built-in proxy backs off for longer, because each attempt may close the node's ports.
    let delay = if failed.template.is_proxy() {
        proxy_backoff(slot.tasks.iter().copied().filter(is_failed_successor).count())
    } else {
        failed.spec().restart.delay
    };
    let retry_at = failed.status.applied_at.after(delay);
    if !is_over(retry_at, delay, builder.now) {
        builder.wake(desired.service.id, retry_at);
        return false;
    }
    // The old task must leave, but can serve on. With no attempt left, a replacement would only stop it.
    if old.outlasts_failures(builder) {
        return restart::allowed(old.task, &slot.tasks, builder.now, true);
    }
    // The old task cannot wait, so it goes whether or not an attempt is left.
    if old.has_to_leave() {
        return true;
    }
    // The old task need not hurry, so the restart policy of the failed successor decides.
    restart::allowed(failed, &slot.tasks, builder.now, false)
}

/// True while the slot's new task replaces one that served, and is not stable yet.
pub(super) fn is_busy(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    occupants: &Occupants<'_>,
) -> bool {
    let new = occupants.current.filter(|new| !new.status.state.is_terminal());
    let Some(new) = new else { return false };
    // A task that becomes unhealthy after its replacement has ended does not delay a drain.
    let has_taken_over = occupants.outgoing.is_none() && new.status.state == TaskState::Running;
    if new.status.unhealthy && has_taken_over && !desired.service.is_updating() {
        return false;
    }
    // The task that `new` takes over from. In a stop-first update it may already have stopped.
    let old = match occupants.outgoing {
        Some(old) => old.serves().then_some(old.task),
        None => last_served(builder, slot, new),
    };
    // No task served before, so the new one interrupts nothing.
    let Some(old) = old else { return false };
    // A task that must leave does not wait for a successor without a node.
    let finds_no_node = new.status.state < TaskState::Assigned && new.status.fault.is_some();
    if finds_no_node && occupants.outgoing.is_some_and(|outgoing| outgoing.has_to_leave()) {
        return false;
    }
    // A task that has missed its deadline no longer holds the other slots up.
    let limit = deadline(builder.view, new);
    if limit.is_some_and(|at| at <= builder.now) {
        return false;
    }
    if desired.can_take_over(builder, new, old) {
        // The new task is good. The replacement still lasts until the old task has its order to stop, and the
        // new task's sidecars have started.
        return occupants.outgoing.is_some() || awaits_sidecars(builder, desired.service, new);
    }
    // The slot stays busy until the new task is good or misses its deadline.
    if let Some(at) = limit {
        builder.wake(desired.service.id, at);
    }
    true
}

/// The last serving task of the slot before `new`, if it was stopped by the managers. If it ended
/// by itself, `new` is a restart.
fn last_served<'t>(builder: &PlanBuilder<'_>, slot: &Slot<'t>, new: &Task) -> Option<&'t Task> {
    let older_tasks = slot.tasks.iter().copied().take_while(|task| task.id != new.id);
    let served = older_tasks.filter(|task| task.has_run());
    let still_runs =
        |task: &Task| task.may_run() && task.node.is_some_and(|node| !builder.is_down(node));
    // The managers decided about the task after they had created `new`.
    let was_stopped_for_new = |task: &Task| task.meta.decided_version > new.meta.spec_version;
    // Prefer a task that still runs, then one that was stopped for `new`. The start time only breaks ties,
    // because a failed successor may have started later than the task that served.
    let last =
        served.max_by_key(|task| (still_runs(task), was_stopped_for_new(task), task.ran_at))?;
    // A task can also fail while it is being stopped.
    let was_stopped = last.status.state == TaskState::Shutdown || was_stopped_for_new(last);
    (last.may_run() || was_stopped).then_some(last)
}

/// True if a dirty task of the slot serves or has completed.
fn has_serving_old_task(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
) -> bool {
    slot.tasks.iter().any(|task| {
        matches!(task.status.state, TaskState::Running | TaskState::Complete)
            && !is_absent_member(builder, desired.service, task)
            && desired.is_dirty(builder, task)
    })
}

/// Whether the task is a member (a replica with its own volume) whose node is away. Its successor waits for
/// the node with the data, and that wait does not fail the update.
fn is_absent_member(builder: &PlanBuilder<'_>, service: &Service, task: &Task) -> bool {
    let view = builder.view;
    let node = task.node.and_then(|node| view.node(&node));
    let is_away = node.is_none_or(|node| node.status.state != NodeState::Ready);
    // After the node's return, the scheduler needs a round to place the successor.
    let has_just_returned = report_due(view, task, builder.now).is_some();
    // Stopping a task counts against a disruption budget only where members are affected.
    let has_budget = || max_parallelism(view, service).is_some();
    (is_away || has_just_returned) && has_budget()
}

/// The first task with the present spec that has replaced a dirty one since `since`.
fn first_new_task<'t>(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'t>,
    since: ClusterTime,
) -> Option<&'t Task> {
    let last_dirty = slot.tasks.iter().rposition(|task| desired.is_dirty(builder, task))?;
    let successors = slot.tasks[last_dirty + 1..].iter().copied();
    not_cancelled(successors.filter(|task| task.meta.created_at >= since))
}

/// Ended tasks of a slot that are needed to compute the progress of a running update: the first new
/// task, the task that it replaced, and the task that served last.
pub(crate) fn retained_tasks(service: &Service, slot: &[&Task]) -> [Option<TaskId>; 3] {
    if !service.is_updating() {
        return [None; 3];
    }
    let served = slot.iter().filter(|task| task.has_run());
    let served_last = served.max_by_key(|task| task.status.applied_at).map(|task| task.id);
    let is_dirty = |task: &&Task| task.template.difference(service) != SpecDiff::Nothing;
    let Some(last_dirty) = slot.iter().rposition(is_dirty) else {
        return [None, None, served_last];
    };
    let first_new = not_cancelled(slot[last_dirty + 1..].iter().copied());
    [Some(slot[last_dirty].id), first_new.map(|task| task.id), served_last]
}

/// The first of these tasks, which are ordered by age, that was really tried: it should still run, or it ran
/// or exited before it was replaced.
fn not_cancelled<'t>(tasks: impl Iterator<Item = &'t Task>) -> Option<&'t Task> {
    let mut tasks = tasks.peekable();
    while let Some(task) = tasks.next() {
        if task.wanted() {
            return Some(task);
        }
        let Some(arrived_at) = arrived(task) else { continue };
        // An arrival after the creation of the task's own successor is too late to count.
        if tasks.peek().is_none_or(|successor| arrived_at <= successor.meta.created_at) {
            return Some(task);
        }
    }
    None
}

/// When the task first ran. If it never ran, when it ended by itself.
fn arrived(task: &Task) -> Option<ClusterTime> {
    if task.has_run() {
        return Some(task.ran_at);
    }
    task.ended_by_itself().then_some(task.status.applied_at)
}

/// Whether sidecars have yet to start in a task that runs. Its slot does not serve before they do. While they
/// start, the service is planned again at intervals.
fn awaits_sidecars(builder: &mut PlanBuilder<'_>, service: &Service, task: &Task) -> bool {
    let view = builder.view;
    let now = builder.now;
    if is_over(task.ran_at.after(SIDECAR_TIMEOUT), SIDECAR_TIMEOUT, now) {
        return false;
    }
    for sidecar in sidecars_of(view, &service.spec) {
        if !sidecar.spec.mode.is_job() && is_starting_in(view, sidecar, task) {
            builder.wake(service.id, now.after(SIDECAR_POLL));
            return true;
        }
    }
    false
}

/// Whether the sidecar has tasks in the slot of `primary`, and none of them is healthy in `primary` yet.
fn is_starting_in(view: &Snapshot, sidecar: &Service, primary: &Task) -> bool {
    let mut has_task = false;
    for task in view.tasks_in_slot(&sidecar.id, primary.slot) {
        // The tasks of a global service have the same slot number on all nodes.
        let is_elsewhere = task.template.global && task.node != primary.node;
        if !task.wanted() || is_elsewhere {
            continue;
        }
        if task.status.is_healthy() && task.primary == Some(primary.id) {
            return false;
        }
        has_task = true;
    }
    has_task
}
