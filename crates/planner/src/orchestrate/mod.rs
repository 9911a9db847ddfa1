//! Creates, replaces and removes the tasks of services.
//!
//! A task never moves to another node and never restarts: another task in the same slot replaces
//! it. The scheduler chooses the nodes of replicated services. [`relocate()`] replaces a task that could stay by
//! one on another node, to make the cluster more even.

mod attached_jobs;
pub(crate) mod budget;
pub(crate) mod dependencies;
pub(crate) mod desired;
mod global;
mod job_status;
mod jobs;
mod new_task;
mod newer_image;
mod no_node;
mod occupants;
mod outage;
mod progress;
mod reconcile_slot;
mod relocate;
mod replicated;
pub(crate) mod restart_delay;
pub(crate) mod roll_forward;
mod scale_down;
mod scale_up;
mod scheduled_runs;
mod succession;
mod update;

pub(crate) use progress::retained_tasks as retained_by_update;
pub(crate) use relocate::relocate;
pub(crate) use scale_down::surplus_members;
pub(crate) use scale_up::{Filled, resume};

use std::sync::Arc;

use swarm_types::spec::service::ServiceMode;
use swarm_types::{Change, Expect, Expected, NodeId, ObjectId, Reason, ServiceId, Task, TaskState};

use self::desired::DesiredService;
use self::new_task::NewTask;
use self::occupants::Occupants;
use self::reconcile_slot::Turn;
use self::update::Rollout;
use crate::ended::{self, drop_changes};
use crate::plan_builder::{PlanBuilder, decided_service};
use crate::slots::Slot;
use crate::volumes::handover::{is_handed_over, waits_for_itself};
use crate::volumes::images::refusal;

/// Plans one service. `tasks` are all of its tasks, ordered by slot and age. With `only`, they are
/// the tasks of a global service on that node.
pub(crate) fn service(
    builder: &mut PlanBuilder<'_>,
    id: ServiceId,
    only: Option<NodeId>,
    tasks: &[Arc<Task>],
) {
    let Some(service) = builder.view.service(&id).cloned() else { return };
    let desired = DesiredService::of(builder.view, &service, tasks);
    if attached_jobs::remove_left(builder, &desired, tasks)
        || newer_image::keep(builder, &service, tasks)
    {
        return;
    }
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            replicated::service(builder, &desired, replicas, tasks);
        }
        ServiceMode::Global => global::service(builder, &desired, only, tasks),
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob
            if no_node::holds_job(builder, &desired, tasks) => {}
        ServiceMode::ReplicatedJob { max_concurrent, .. } => {
            jobs::replicated(builder, &desired, max_concurrent, service.completions(), tasks);
        }
        ServiceMode::GlobalJob => jobs::global(builder, &desired, only, tasks),
    }
}

/// Plans one task of a removed service. It does not plan the remaining tasks, so removing a service
/// with many tasks takes linear time.
pub(crate) fn left_over(builder: &mut PlanBuilder<'_>, service: ServiceId, task: &Task) {
    let gone = Expect { object: ObjectId::Service(service), what: Expected::Absent };
    remove(builder, task, Reason::ServiceRemoved, vec![gone]);
}

/// Result of planning the slots of a service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Served {
    /// All slots were planned.
    Slots,
    /// All existing slots and that many empty ones were planned. Then the plan was full.
    Part(usize),
    /// The state of the update has changed. The tasks are planned in the next round.
    Advanced,
}

/// The slots of a service.
struct Slots<'s, 't> {
    /// Slots with a task, or with one that ended and will not be replaced.
    stay: &'s [Slot<'t>],
    /// Slots that need a task.
    fill: &'s [Slot<'t>],
    /// Slots on nodes that accept no tasks now.
    apart: &'s [Slot<'t>],
    /// Whether outgoing tasks may be replaced now.
    exchange: bool,
}

/// Plans the slots of a service, except those in `apart`.
fn serve(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    Slots { stay, fill, apart, exchange }: Slots<'_, '_>,
) -> Served {
    let occupants: Vec<Occupants<'_>> =
        stay.iter().map(|slot| Occupants::of(builder, desired, slot)).collect();
    let mut turns = Vec::new();
    if exchange && let Some(rollout) = Rollout::of(builder, desired, stay, &occupants, apart) {
        if rollout.advance(builder, desired) {
            return Served::Advanced;
        }
        turns = rollout.turns(builder, desired);
    }
    for (index, (slot, occupants)) in stay.iter().zip(&occupants).enumerate() {
        let turn = turns.get(index).copied().unwrap_or(Turn::Wait);
        reconcile_slot::reconcile(builder, desired, slot, occupants, turn);
    }
    break_deadlock(builder, desired, stay);
    // While an update is paused or waits, new slots get the same spec as the existing ones.
    let again =
        stay.iter().flat_map(|slot| slot.wanted()).find(|task| desired.keeps_spec(builder, task));
    for (index, slot) in fill.iter().enumerate() {
        if slot.newest().is_some_and(|newest| builder.touched(newest.id)) {
            continue;
        }
        // A user may have restarted the last task of the slot, which then has an order to stop.
        let last = || slot.tasks.iter().rev().find(|task| desired.keeps_spec(builder, task));
        // The volumes of this slot may refuse an image that other slots keep.
        let again = again.or_else(|| last().copied()).filter(|again| {
            let mut alike =
                slot.tasks.iter().filter(|it| it.spec_version() == again.spec_version());
            alike.all(|it| refusal(builder.view, desired.service, it).is_none())
        });
        let new_task = NewTask { desired, slot, again, beside: None, moves_to: None };
        let was_full = builder.is_full();
        new_task.plan(builder, Reason::SlotEmpty, Default::default(), Vec::new(), Vec::new());
        if builder.is_full() {
            return if was_full { Served::Slots } else { Served::Part(index) };
        }
    }
    Served::Slots
}

/// Stops the old tasks whose volume another service needs before this update can go on.
fn break_deadlock(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, slots: &[Slot<'_>]) {
    let view = builder.view;
    let service = desired.service;
    let waits = service.is_updating() && builder.held_back(service.id).is_some();
    if !waits || !waits_for_itself(view, service) {
        return;
    }
    for task in slots.iter().flat_map(Slot::wanted).filter(|it| is_handed_over(view, service, it)) {
        stop(builder, task, Reason::VolumeOperation, decided_service(service).into());
    }
}

/// Stops a task without creating a replacement.
fn stop(builder: &mut PlanBuilder<'_>, task: &Task, reason: Reason, expect: Vec<Expect>) {
    if builder.touched(task.id) {
        return;
    }
    let stop = Change::SetDesired { task: task.id, desired: TaskState::Shutdown, reason };
    builder.decide_on(task, reason, expect, vec![stop]);
}

/// Removes a task. It is deleted at once if it has no process.
fn remove(builder: &mut PlanBuilder<'_>, task: &Task, reason: Reason, expect: Vec<Expect>) {
    if task.desired >= TaskState::Remove || builder.touched(task.id) {
        return;
    }
    builder.decide_on(task, reason, expect, removal(task, reason));
}

fn removal(task: &Task, reason: Reason) -> Vec<Change> {
    let mut changes =
        vec![Change::SetDesired { task: task.id, desired: TaskState::Remove, reason }];
    if ended::is_over(task) {
        changes.extend(drop_changes(task));
    }
    changes
}
