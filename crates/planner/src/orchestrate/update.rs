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

use swarm_types::fault::TaskFault;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::{FailureAction, UpdateConfig};
use swarm_types::{Change, ClusterTime, ObjectId, Reason, TaskId, TaskState};

use super::budget::blocked_update;
use super::desired::DesiredService;
use super::occupants::Occupants;
use super::progress::{Due, Progress, defer_ready, is_busy, progress};
use super::reconcile_slot::Turn;
use super::roll_forward::ROLLED_BACK;
use super::slot::Slot;
use crate::admission::{ConflictPolicy, Effect, conflicts};
use crate::deployment::rollback_rules::decides_rollback;
use crate::deployment::update_status;
use crate::disruption::{self, broken_slots, max_parallelism};
use crate::plan_builder::{PlanBuilder, decided_service};
use crate::schedule::constraint::unmet_constraints;
use crate::timing::is_over;
use crate::volumes::images::{blocks_return, retention_message};

/// Progress of the replacements in all slots of a service.
pub(super) struct Rollout {
    config: UpdateConfig,
    slots: Vec<Progress>,
    /// Number of replacements in progress on nodes that accept no tasks now.
    apart: usize,
}

impl Rollout {
    /// Computes the progress; `None` if no task must be replaced.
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
        // More turns than the budget allows would stop the members by slot number, and not by rank.
        if let Some(max) = max_parallelism(builder.view, desired.service)
            && !(1..=max).contains(&config.parallelism)
        {
            config.parallelism = max;
        }
        let broken = broken_slots(builder.view, desired.service, builder.now);
        let ends = desired.service.is_awaited;
        let both = slots.iter().zip(occupants);
        let slots = both.map(|(slot, all)| {
            let it = progress(builder, desired, &config, ends, slot, all);
            // A healthy member that waits for the budget must not delay the replacement of a broken member.
            let is_urgent = broken.contains(&slot.number) && (it.paired || it.due == Due::InTurn);
            Progress { due: if is_urgent { Due::AtOnce } else { it.due }, ..it }
        });
        let mut slots: Vec<Progress> = slots.collect();
        defer_ready(&mut slots, occupants);
        let mut on_their_way = 0;
        for slot in apart {
            let occupants = Occupants::of(builder, desired, slot);
            on_their_way += usize::from(is_busy(builder, desired, slot, &occupants));
        }
        Some(Self { config, slots, apart: on_their_way })
    }

    /// Changes the state of the update if necessary. Returns true in that case: the service has
    /// changed, so its tasks must be planned in the next round.
    pub(super) fn advance(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
    ) -> bool {
        let dirty = self.slots.iter().any(|slot| slot.dirty);
        match desired.state() {
            // A node that missed the update of a global service catches up without a new one. Otherwise a
            // failure there would bring the previous spec back to other nodes.
            _ if desired.catches_up() => {
                if self.slots.iter().any(|slot| slot.due != Due::No || slot.paired) {
                    builder.follow(desired.service.id);
                }
                false
            }
            None | Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
                dirty && begin(builder, desired)
            }
            Some(UpdateState::Updating | UpdateState::RollbackStarted) => {
                if let Some(task) = self.failed() {
                    return fail(builder, desired, &reason_of(builder, task));
                }
                // The last member may wait for the disruption budget with its successor prepared.
                let may_wait = dirty || max_parallelism(builder.view, desired.service).is_some();
                !dirty && self.complete(builder, desired) || may_wait && explain(builder, desired)
            }
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => false,
        }
    }

    /// The last failed task, if more tasks have failed than `max_failure_ratio` allows.
    fn failed(&self) -> Option<TaskId> {
        if self.config.failure_action == FailureAction::Continue {
            return None;
        }
        let firsts = || self.slots.iter().filter_map(|slot| slot.first.as_ref());
        let failed = || firsts().filter(|first| first.failed);
        let untried = self.slots.iter().filter(|slot| slot.dirty).count();
        let total = (untried + firsts().count()) as u128;
        let ratio = u128::from(self.config.max_failure_millionths);
        let too_many = failed().count() as u128 * 1_000_000 > ratio * total;
        let last = failed().max_by_key(|first| (first.arrived, first.task));
        last.filter(|_| too_many).map(|first| first.task)
    }

    /// Completes the update after the monitor period of the last new task.
    fn complete(&self, builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) -> bool {
        let arrives = |slot: &Progress| slot.first.as_ref().is_some_and(|it| it.arrived.is_none());
        if self.slots.iter().any(|slot| slot.busy || arrives(slot)) {
            return false;
        }
        let UpdateConfig { monitor, delay, .. } = self.config;
        let watch =
            if delay >= monitor { delay.saturating_add(Duration::from_secs(1)) } else { monitor };
        let firsts = self.slots.iter().filter_map(|slot| slot.first.as_ref());
        let last = firsts.filter_map(|first| first.arrived).max();
        let over = last.map_or(builder.now, |last| last.after(watch));
        if !is_over(over, watch, builder.now) {
            builder.wake(desired.service.id, over);
            return false;
        }
        let (state, done) = if desired.rolls_back() {
            (UpdateState::RollbackCompleted, "rollback completed")
        } else {
            (UpdateState::Completed, "update completed")
        };
        let (unplaced_tasks, rest) = self.unplaced(builder);
        let status = status(builder, desired, state, format!("{done}{rest}"));
        let status = UpdateStatus { unplaced_tasks, ..status };
        decide(builder, desired, Change::SetUpdateStatus(desired.service.id, Box::new(status)))
    }

    /// The number of tasks without a node, and the part of the message about them.
    fn unplaced(&self, builder: &PlanBuilder<'_>) -> (u64, String) {
        let firsts = self.slots.iter().filter_map(|slot| slot.first.as_ref());
        let waiting: Vec<TaskId> = firsts.filter(|it| it.waits).map(|it| it.task).collect();
        let Some(task) = waiting.first().and_then(|task| builder.view.task(task)) else {
            return (0, String::new());
        };
        let count = waiting.len() as u64;
        let all = self.slots.len();
        (count, format!(", but {count} of {all} tasks cannot be placed: {}", task.status.error()))
    }

    /// Decides for each slot whether its task is replaced now.
    pub(super) fn turns(
        &self,
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
    ) -> Vec<Turn> {
        let mut turns: Vec<Turn> = self.slots.iter().map(|_| Turn::Wait).collect();
        let mut ranked: Vec<usize> = (0..self.slots.len()).collect();
        ranked.sort_by_key(|index| self.slots[*index].rank);
        let mut begin = |chosen: fn(&Progress) -> bool, most: usize| {
            let chosen = ranked.iter().filter(|index| chosen(&self.slots[**index]));
            chosen.take(most).for_each(|index| turns[*index] = Turn::Begin);
        };
        begin(|slot| slot.due == Due::AtOnce, usize::MAX);
        let window = self.window(desired);
        if self.slots.iter().any(|slot| slot.paired) {
            let out = match window {
                Some(_) => self.busy(builder, desired, |slot| !slot.paired && !slot.watched),
                None => self.busy(builder, desired, |slot| !slot.paired),
            };
            begin(|slot| slot.paired && slot.busy && !slot.watched, self.free(self.apart + out));
        }
        if self.slots.iter().any(|slot| slot.due == Due::InTurn) {
            let busy = self.apart + self.busy(builder, desired, |_| true);
            let free = window.map_or(self.free(busy), |window| {
                let watched = self.slots.iter().filter(|slot| slot.watched).count();
                self.free(busy - watched).min(window.saturating_sub(busy))
            });
            begin(|slot| slot.due == Due::InTurn, free);
        }
        turns
    }

    /// Number of replacements that may be in progress while their monitor periods overlap: a third of the
    /// slots. `None` if the parallelism alone applies.
    ///
    /// A user who sets a delay or a monitor period has chosen the pace. Tasks with volumes may be members
    /// of a database, which need that time to catch up.
    fn window(&self, desired: &DesiredService<'_>) -> Option<usize> {
        let mut mounts =
            desired.service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
        let has_data = mounts
            .any(|it| it.kind == MountKind::Volume || it.kind == MountKind::Bind && !it.read_only);
        let is_paced = !self.config.delay.is_zero() || self.config.has_explicit_monitor();
        let firsts = || self.slots.iter().filter_map(|slot| slot.first.as_ref());
        let is_proven = firsts().any(|it| it.is_good) && !firsts().any(|it| it.failed);
        let third = self.slots.len() / 3;
        (is_proven && !is_paced && !has_data && third > self.free(0)).then_some(third)
    }

    /// Number of slots with a replacement in progress, or in the delay after one. Only slots for
    /// which `counts` is true are included.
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
            let rests = arrived.map(|at| at.after(delay)).filter(|at| !is_over(*at, delay, now));
            if let Some(until) = rests {
                builder.wake(desired.service.id, until);
            }
            busy += usize::from(slot.busy || rests.is_some());
        }
        busy
    }

    /// Number of additional replacements that the parallelism allows.
    fn free(&self, taken: usize) -> usize {
        match usize::try_from(self.config.parallelism).unwrap_or(usize::MAX) {
            0 => usize::MAX,
            parallelism => parallelism.saturating_sub(taken),
        }
    }
}

/// Starts an update.
pub(super) fn begin(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) -> bool {
    let message = message(builder, desired);
    set(builder, desired, UpdateState::Updating, message)
}

/// Pauses the update or starts a rollback. `why` ends the message.
pub(super) fn fail(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, why: &str) -> bool {
    // There is no rollback of a rollback.
    if desired.rolls_back() {
        return set(
            builder,
            desired,
            UpdateState::RollbackPaused,
            format!("rollback paused {why}"),
        );
    }
    let rolls_back = desired.config().failure_action == FailureAction::Rollback
        && !decides_rollback(builder.view, desired.service);
    let service = desired.service;
    let previous = service.previous.as_ref().filter(|_| rolls_back);
    if let Some(volume) = previous.and_then(|it| blocks_return(builder.view, service, &it.spec)) {
        let retention = retention_message(service, volume, service.spec.image());
        let message = format!("update paused {why}; {retention}");
        return set(builder, desired, UpdateState::Paused, message);
    }
    let Some(changes) = rolls_back.then(|| rollback(builder, desired, why)).flatten() else {
        return set(builder, desired, UpdateState::Paused, format!("update paused {why}"));
    };
    let about = ObjectId::Service(desired.service.id);
    builder.decide(Reason::Update, about, decided_service(desired.service).into(), changes);
    true
}

/// `None` if the state would refuse the previous spec, as when another service has taken its port.
fn rollback(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    why: &str,
) -> Option<Vec<Change>> {
    let change = |warnings: &str| {
        let message = format!("{ROLLED_BACK} {why}{warnings}");
        let status = update_status(UpdateState::RollbackStarted, message, start(builder, desired));
        Change::RollbackService(desired.service.id, Box::new(status))
    };
    let effect = Effect::of(builder.view, &[change("")]).ok()?;
    let review = conflicts::review(&effect, &ConflictPolicy::default()).ok()?;
    if let Some(conflict) = &review.hazard {
        let message = format!("update paused {why}; not rolled back: {}", conflict.message);
        let status = status(builder, desired, UpdateState::Paused, message);
        return Some(vec![Change::SetUpdateStatus(desired.service.id, Box::new(status))]);
    }
    Some([change(&review.conflicts_as_warnings())].into_iter().chain(review.changes).collect())
}

/// Why an update stops at a task, in Docker's words, with the error of the task.
fn reason_of(builder: &PlanBuilder<'_>, task: TaskId) -> String {
    let why = format!("due to failure or early termination of task {task}");
    let Some(task) = builder.view.task(&task).filter(|it| it.status.fault.is_some()) else {
        return why;
    };
    let is_unplaced = task.status.state < TaskState::Assigned;
    match is_unplaced.then(|| unmet_constraints(builder.view, task.spec())).flatten() {
        Some(unmet) => format!("{why}: {}; {unmet}", task.status.error()),
        None => format!("{why}: {}", task.status.error()),
    }
}

/// The message of a running update.
fn message(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>) -> String {
    let budget = || Some(blocked_update(builder.view, desired.service, builder.now)?.status());
    let waits = builder.held_back(desired.service.id).map(TaskFault::message).or_else(budget);
    let waits = waits.map(|why| format!(": {why}"));
    format!("update in progress{}", waits.unwrap_or_default())
}

/// Updates the message of the update: what it waits for, or that it continues. Returns true if the
/// message has changed.
fn explain(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) -> bool {
    let message = message(builder, desired);
    let status = desired.service.update_status.clone();
    let Some(status) = status.filter(|it| it.state == UpdateState::Updating) else { return false };
    if max_parallelism(builder.view, desired.service).is_some() {
        // The budget changes with health and with time, and neither marks the service.
        builder.wake(desired.service.id, builder.now.after(disruption::RETRY));
    }
    if status.message == message {
        return false;
    }
    let status = UpdateStatus { message, ..status };
    decide(builder, desired, Change::SetUpdateStatus(desired.service.id, Box::new(status)))
}

/// The start time of an update: `now`, but not before the time of the spec. The clock of this
/// leader can be behind that of an earlier one. Without this correction, tasks of the previous
/// update would count for this one.
fn start(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>) -> ClusterTime {
    builder.now.max(desired.service.meta.updated_at)
}

fn set(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    state: UpdateState,
    message: String,
) -> bool {
    let status = status(builder, desired, state, message);
    decide(builder, desired, Change::SetUpdateStatus(desired.service.id, Box::new(status)))
}

/// The status of an update that enters `state` now.
fn status(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    state: UpdateState,
    message: String,
) -> UpdateStatus {
    let before = desired.service.update_status.as_ref().and_then(|status| status.started_at);
    let begins = state == UpdateState::Updating;
    let ends = matches!(state, UpdateState::Completed | UpdateState::RollbackCompleted);
    UpdateStatus {
        state,
        started_at: if begins { Some(start(builder, desired)) } else { before },
        completed_at: ends.then_some(builder.now),
        unplaced_tasks: 0,
        message,
    }
}

fn decide(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, change: Change) -> bool {
    let about = ObjectId::Service(desired.service.id);
    builder.decide(Reason::Update, about, decided_service(desired.service).into(), vec![change]);
    true
}
