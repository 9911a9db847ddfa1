//! Rolling updates and moves: chooses the slots whose tasks are replaced next, and tracks the state
//! of an update.
//!
//! Progress is not stored. It is computed from the tasks, see [`super::progress`]. The reaper keeps
//! the necessary tasks until the update has ended.
//!
//! Two limits keep a service available. First, the number of replacements in progress never exceeds
//! the parallelism. A replacement lasts from the creation of the new task until that task is good.
//! Second, the number of slots without a serving task never exceeds the parallelism either. Tasks
//! on a drained node are replaced in the same way.
//!
//! Once a new task is good, the monitor periods of the next ones may overlap, see [`Rollout::window`].
//! A new task that serves then no longer counts against the parallelism.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{DeployAction, DeploymentState};
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::{FailureAction, UpdateConfig};
use swarm_types::{Change, ClusterTime, ObjectId, Reason, Service, TaskId, TaskState};

use super::budget::blocked_update;
use super::desired::DesiredService;
use super::occupants::Occupants;
use super::progress::{Due, First, Progress, defer_ready, is_busy, progress};
use super::reconcile_slot::Turn;
use super::service_rollback::ServiceRollback;
use crate::data::images::blocks_return;
use crate::facts::constraint::unmet_constraints;
use crate::facts::one_shot::is_migration;
use crate::facts::slots::Slot;
use crate::facts::stack::newest;
use crate::facts::timing::is_over;
use crate::plan::builder::{PlanBuilder, decided_service};
use crate::plan::disruption::{self, broken_slots, max_parallelism};
use crate::review::conflicts::{self, ConflictPolicy};
use crate::review::effect::Effect;

/// Progress of the replacements in all slots of a service.
pub(super) struct Rollout {
    config: UpdateConfig,
    slots: Vec<Progress>,
    /// Number of replacements in progress on nodes that accept no tasks now.
    busy_apart: usize,
}

impl Rollout {
    /// Computes the progress; `None` if no update is running, and no task is outdated or must leave its node.
    ///
    /// The slots in `apart` are on nodes that accept no tasks now. A replacement that was already
    /// started there still counts.
    pub(super) fn of(
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        slots: &[Slot<'_>],
        occupants: &[Occupants<'_>],
        apart: &[Slot<'_>],
    ) -> Option<Self> {
        let has_outgoing = || occupants.iter().any(|it| it.outgoing.is_some());
        if !desired.service.is_updating() && !desired.is_mixed() && !has_outgoing() {
            return None;
        }
        let mut config = desired.config();
        // Cap the parallelism (0 means unlimited) at the disruption budget. With more turns than that, the
        // budget would admit the stops by slot number, and not in the order of `Rank`.
        let is_unlimited = config.parallelism == 0;
        if let Some(max) = max_parallelism(builder.view, desired.service)
            && (is_unlimited || config.parallelism > max)
        {
            config.parallelism = max;
        }
        let broken = broken_slots(builder.view, desired.service, builder.now);
        let mut states = Vec::with_capacity(slots.len());
        for (slot, tasks) in slots.iter().zip(occupants) {
            let mut state = progress(builder, desired, &config, slot, tasks);
            // A healthy member that waits for the budget must not delay the replacement of a broken member.
            if broken.contains(&slot.number) && (state.paired || state.due == Due::InTurn) {
                state.due = Due::AtOnce;
            }
            states.push(state);
        }
        defer_ready(&mut states, occupants);
        let mut busy_apart = 0;
        for slot in apart {
            let tasks = Occupants::of(builder, desired, slot);
            busy_apart += usize::from(is_busy(builder, desired, slot, &tasks));
        }
        Some(Self { config, slots: states, busy_apart })
    }

    /// Changes the state of the update if necessary. Returns true in that case: the service has
    /// changed, so its tasks must be planned in the next round.
    pub(super) fn advance(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
    ) -> bool {
        // A node that missed the update of a global service catches up without a new one. Otherwise a
        // failure there would bring the previous spec back to other nodes.
        if desired.catches_up() {
            let is_replacing = self.slots.iter().any(|slot| slot.due != Due::No || slot.paired);
            if is_replacing {
                builder.follow(desired.service.id);
            }
            return false;
        }
        let dirty = self.slots.iter().any(|slot| slot.dirty);
        match desired.state() {
            None | Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
                // No update is running, so an outdated slot begins one.
                dirty && begin(builder, desired)
            }
            Some(UpdateState::Updating | UpdateState::RollbackStarted) => {
                if let Some(task) = self.failed() {
                    return fail(builder, desired, failure_of(builder, task));
                }
                // Some slots have yet to get the new spec.
                if dirty {
                    return explain(builder, desired);
                }
                if self.complete(builder, desired) {
                    return true;
                }
                // The last member may wait for the disruption budget with its successor prepared.
                max_parallelism(builder.view, desired.service).is_some()
                    && explain(builder, desired)
            }
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => false,
        }
    }

    /// The first new task of each slot that has one.
    fn firsts(&self) -> impl Iterator<Item = &First> {
        self.slots.iter().filter_map(|slot| slot.first.as_ref())
    }

    /// The last failed task, if more tasks have failed than `max_failure_ratio` allows.
    fn failed(&self) -> Option<TaskId> {
        if self.config.failure_action == FailureAction::Continue {
            return None;
        }
        let failed = || self.firsts().filter(|first| first.failed);
        let untried = self.slots.iter().filter(|slot| slot.dirty).count();
        let slots_to_update = (untried + self.firsts().count()) as u128;
        // Both sides are in millionths of a task.
        let tolerated = slots_to_update * u128::from(self.config.max_failure_millionths);
        if failed().count() as u128 * 1_000_000 <= tolerated {
            return None;
        }
        failed().max_by_key(|first| (first.arrived, first.task)).map(|first| first.task)
    }

    /// Completes the update after the monitor period of the last new task. Returns true if it does so now.
    fn complete(&self, builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) -> bool {
        let is_starting = self.firsts().any(|first| first.arrived.is_none());
        if is_starting || self.slots.iter().any(|slot| slot.busy) {
            return false;
        }
        let UpdateConfig { monitor, delay, .. } = self.config;
        // As in Docker, the last task is watched for longer than the delay between two slots.
        let watch_time =
            if delay >= monitor { delay.saturating_add(Duration::from_secs(1)) } else { monitor };
        if let Some(last_arrival) = self.firsts().filter_map(|first| first.arrived).max() {
            let watch_ends = last_arrival.after(watch_time);
            if !is_over(watch_ends, watch_time, builder.now) {
                builder.wake(desired.service.id, watch_ends);
                return false;
            }
        }
        let state = if desired.rolls_back() {
            UpdateState::RollbackCompleted
        } else {
            UpdateState::Completed
        };
        let completed_at = Some(builder.now);
        let obstacle = self.unplaced(builder);
        let status = UpdateStatus { completed_at, obstacle, ..entering(builder, desired, state) };
        set(builder, desired, status)
    }

    /// The fault that reports the new tasks that missed their deadline but may still start, as for lack of a
    /// node. `None` if there are none.
    fn unplaced(&self, builder: &PlanBuilder<'_>) -> Option<RolloutFault> {
        let waiting: Vec<TaskId> = self.firsts().filter(|it| it.waits).map(|it| it.task).collect();
        // The first of them gives the cause for all.
        let task = builder.view.task(waiting.first()?)?;
        Some(RolloutFault::TasksUnplaced {
            count: waiting.len() as u64,
            slots: self.slots.len() as u64,
            cause: task.status.fault.clone().map(Box::new),
        })
    }

    /// Decides for each slot whether its task is replaced now.
    pub(super) fn turns(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
    ) -> Vec<Turn> {
        let window = self.window(desired);
        let mut stops_left = self.allowed_stops(builder, desired, window);
        let mut starts_left = self.allowed_starts(builder, desired, window);
        let mut by_rank: Vec<usize> = (0..self.slots.len()).collect();
        by_rank.sort_by_key(|index| self.slots[*index].rank);
        let mut turns = vec![Turn::Wait; self.slots.len()];
        for index in by_rank {
            let slot = &self.slots[index];
            // An urgent replacement ignores the parallelism.
            if slot.due == Due::AtOnce {
                turns[index] = Turn::Begin;
            }
            // The old task still serves, and its successor needs it to stop.
            if slot.paired && slot.busy && !slot.watched && stops_left > 0 {
                stops_left -= 1;
                turns[index] = Turn::Begin;
            }
            // The old task has no successor yet.
            if slot.due == Due::InTurn && starts_left > 0 {
                starts_left -= 1;
                turns[index] = Turn::Begin;
            }
        }
        turns
    }

    /// Number of old tasks that may stop for their successors now. The parallelism limits the slots without a
    /// serving task. `window` is [`Self::window`].
    fn allowed_stops(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        window: Option<usize>,
    ) -> usize {
        if !self.slots.iter().any(|slot| slot.paired) {
            return 0;
        }
        let unserved = match window {
            // Monitor periods overlap, so a new task that is only watched counts as serving.
            Some(_) => self.busy(builder, desired, |slot| !slot.paired && !slot.watched),
            None => self.busy(builder, desired, |slot| !slot.paired),
        };
        self.free(self.busy_apart + unserved)
    }

    /// Number of replacements that may begin now. The parallelism limits those in progress. `window` is
    /// [`Self::window`].
    fn allowed_starts(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        window: Option<usize>,
    ) -> usize {
        if !self.slots.iter().any(|slot| slot.due == Due::InTurn) {
            return 0;
        }
        let in_progress = self.busy_apart + self.busy(builder, desired, |_| true);
        let Some(window) = window else { return self.free(in_progress) };
        // A new task that is only watched counts against the window, but not against the parallelism.
        let watched = self.slots.iter().filter(|slot| slot.watched).count();
        self.free(in_progress - watched).min(window.saturating_sub(in_progress))
    }

    /// Number of replacements that may be in progress while their monitor periods overlap: a third of the
    /// slots. `None` if the parallelism alone applies.
    fn window(&self, desired: &DesiredService<'_>) -> Option<usize> {
        // A user who sets a delay or a monitor period has chosen the pace.
        if !self.config.delay.is_zero() || self.config.has_explicit_monitor() {
            return None;
        }
        // Tasks with volumes may be members of a database, which need that time to catch up.
        let mut mounts =
            desired.service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
        let has_data = mounts.any(|mount| {
            mount.kind == MountKind::Volume || (mount.kind == MountKind::Bind && !mount.read_only)
        });
        if has_data {
            return None;
        }
        // The new spec has yet to prove itself.
        if !self.firsts().any(|first| first.is_good) || self.firsts().any(|first| first.failed) {
            return None;
        }
        let third = self.slots.len() / 3;
        // With nothing taken, `free` is the whole parallelism. A window no larger than that gains nothing.
        let parallelism = self.free(0);
        (third > parallelism).then_some(third)
    }

    /// Number of slots with a replacement in progress, or in the delay after one. Only slots for
    /// which `counts` is true are included. Requests a plan for the end of each delay.
    fn busy(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        counts: fn(&Progress) -> bool,
    ) -> usize {
        let now = builder.now;
        let delay = self.config.delay;
        let mut busy = 0;
        for slot in self.slots.iter().filter(|slot| counts(slot)) {
            let arrived = slot.first.as_ref().and_then(|first| first.arrived);
            if let Some(delay_ends) = arrived.map(|at| at.after(delay))
                && !is_over(delay_ends, delay, now)
            {
                builder.wake(desired.service.id, delay_ends);
                busy += 1;
            } else if slot.busy {
                busy += 1;
            }
        }
        busy
    }

    /// Number of additional replacements that the parallelism allows.
    fn free(&self, taken: usize) -> usize {
        match usize::try_from(self.config.parallelism).unwrap_or(usize::MAX) {
            // As in Docker, 0 means no limit.
            0 => usize::MAX,
            parallelism => parallelism.saturating_sub(taken),
        }
    }
}

/// Starts an update. Always returns true, as [`decide`] does.
pub(super) fn begin(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) -> bool {
    let status = UpdateStatus::new(UpdateState::Updating, start(builder, desired));
    let obstacle = waits_for(builder, desired);
    set(builder, desired, UpdateStatus { obstacle, ..status })
}

/// Starts a rollback if the update's settings ask for one and it is possible. Otherwise pauses the update.
/// Always returns true, as [`decide`] does.
pub(super) fn fail(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    failure: RolloutFault,
) -> bool {
    // There is no rollback of a rollback, nor one of a single service if its deployment decides on that.
    let tries_rollback = !desired.rolls_back()
        && desired.config().failure_action == FailureAction::Rollback
        && !decides_rollback(builder.view, desired.service);
    let mut rollback_refusal = None;
    if tries_rollback {
        match rollback(builder, desired, failure.clone()) {
            Ok(changes) => return decide(builder, desired, changes),
            Err(refusal) => rollback_refusal = Some(*refusal),
        }
    }
    let state =
        if desired.rolls_back() { UpdateState::RollbackPaused } else { UpdateState::Paused };
    let paused = UpdateStatus {
        cause: Some(failure),
        obstacle: rollback_refusal,
        ..entering(builder, desired, state)
    };
    set(builder, desired, paused)
}

/// The changes of an automatic rollback, or why there is none.
fn rollback(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    cause: RolloutFault,
) -> Result<Vec<Change>, Box<RolloutFault>> {
    let view = builder.view;
    let service = desired.service;
    // A newer image has changed a volume, and the previous image must not open it.
    if let Some(fault) = service.previous_spec().and_then(|it| blocks_return(view, service, it)) {
        return Err(Box::new(fault));
    }
    let refused = |why: String| Box::new(RolloutFault::RollbackRefused { why });
    let mut status = UpdateStatus::new(UpdateState::RollbackStarted, start(builder, desired));
    status.cause = Some(cause);
    // A trial shows whether the previous spec conflicts with what other services have taken since.
    let trial = ServiceRollback::of(view, service, status.clone());
    let review = Effect::of(view, &trial.changes)
        .and_then(|effect| conflicts::review(&effect, &ConflictPolicy::default()))
        .map_err(|refusal| refused(refusal.to_string()))?;
    if let Some(conflict) = review.hazard {
        return Err(refused(conflict.reason.to_string()));
    }
    status.warnings = review.conflicts_as_warnings();
    status.warnings.extend(trial.warnings);
    Ok(ServiceRollback::of(view, service, status).changes)
}

/// Why an update stops at a task.
fn failure_of(builder: &PlanBuilder<'_>, task: TaskId) -> RolloutFault {
    let failed = builder.view.task(&task);
    // Constraints can be the cause only if the task never got a node.
    let unplaced = failed.filter(|it| it.status.state < TaskState::Assigned);
    RolloutFault::NewTaskFailed {
        task,
        unmet_constraint: unplaced.and_then(|it| unmet_constraints(builder.view, it.spec())),
        cause: failed.and_then(|it| it.status.fault.clone()).map(Box::new),
    }
}

/// What holds a running update back.
fn waits_for(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>) -> Option<RolloutFault> {
    let why = match builder.held_back(desired.service.id) {
        Some(awaited_service) => awaited_service.message(),
        None => blocked_update(builder.view, desired.service, builder.now)?.status(),
    };
    Some(RolloutFault::UpdateWaits { why })
}

/// Records what the update waits for, or that it continues. Returns true if that has changed.
fn explain(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) -> bool {
    if !desired.service.is_updating() {
        return false;
    }
    let Some(status) = desired.service.update_status() else { return false };
    if max_parallelism(builder.view, desired.service).is_some() {
        // The disruption budget changes with health and with time, and neither triggers a plan, so poll.
        builder.wake(desired.service.id, builder.now.after(disruption::RETRY));
    }
    let obstacle = waits_for(builder, desired);
    if status.obstacle == obstacle {
        return false;
    }
    set(builder, desired, UpdateStatus { obstacle, ..status.clone() })
}

/// The start time of an update: `now`, but not before the time of the spec. The clock of this
/// leader can be behind that of an earlier one. Without this correction, tasks of the previous
/// update would count for this one.
fn start(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>) -> ClusterTime {
    builder.now.max(desired.service.meta.updated_at)
}

/// The status of the running update or rollback as it enters `state`.
fn entering(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    state: UpdateState,
) -> UpdateStatus {
    match desired.service.update_status() {
        Some(running) => UpdateStatus { state, obstacle: None, ..running.clone() },
        None => UpdateStatus::new(state, start(builder, desired)),
    }
}

/// Writes the update's status. Always returns true, as [`decide`] does.
fn set(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, status: UpdateStatus) -> bool {
    decide(builder, desired, vec![Change::SetUpdateStatus(desired.service.id, Box::new(status))])
}

/// Plans changes of the service. Returns true, which tells [`Rollout::advance`] that the service has changed.
fn decide(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    changes: Vec<Change>,
) -> bool {
    let about = ObjectId::Service(desired.service.id);
    builder.decide(Reason::Update, about, decided_service(desired.service).into(), changes);
    true
}

/// Whether a deployment decides on the rollback of a service whose update has failed. The update then pauses,
/// and does not roll back automatically. The update of a migration always pauses.
pub(crate) fn decides_rollback(view: &Snapshot, service: &Service) -> bool {
    if is_migration(view, service) {
        return true;
    }
    let annotations = &service.spec.annotations;
    let Some(deployment) = newest(view, annotations.stack()) else { return false };
    if deployment.status.state != DeploymentState::Running {
        return false;
    }
    let Some((entry, _)) = deployment.service(&annotations.name) else { return false };
    // The deployment has left the service alone, so the update is not part of it.
    if entry.action == DeployAction::Keep {
        return false;
    }
    // The deployment rolls back as a whole, or the service is a one-shot, which a rollback would run again.
    entry.failure_action == FailureAction::Rollback || entry.is_one_shot(Some(service))
}
