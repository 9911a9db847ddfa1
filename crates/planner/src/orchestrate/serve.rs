//! Plans the slots of a service, whatever its mode.

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Reason, Service, Task};

use super::dependencies::waits_for_itself;
use super::desired::DesiredService;
use super::new_task::NewTask;
use super::occupants::Occupants;
use super::reconcile_slot::{self, Turn};
use super::stopping::stop;
use super::update::Rollout;
use crate::data::images::refusal;
use crate::data::writers::handover::has_successor;
use crate::data::writers::instances::Instances;
use crate::facts::slots::Slot;
use crate::plan::builder::{PlanBuilder, decided_service};

/// Result of planning the slots of a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Served {
    /// All slots were planned.
    Slots,
    /// All existing slots and that many empty ones were planned. Then the plan was full.
    Part(usize),
    /// The state of the update has changed. The tasks are planned in the next round.
    Advanced,
}

/// The slots of a service.
pub(super) struct Slots<'s, 't> {
    /// Slots with a task, or with one that ended and will not be replaced.
    pub(super) stay: &'s [Slot<'t>],
    /// Slots that need a task.
    pub(super) fill: &'s [Slot<'t>],
    /// Slots on nodes that accept no tasks now.
    pub(super) apart: &'s [Slot<'t>],
    /// Whether outgoing tasks may be replaced now.
    pub(super) exchange: bool,
}

/// Plans the slots of a service, except those in `apart`: advances the update, reconciles the slots that stay,
/// and fills the empty ones.
pub(super) fn serve(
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
        // Without a rollout, no slot has a turn.
        let turn = turns.get(index).copied().unwrap_or(Turn::Wait);
        reconcile_slot::reconcile(builder, desired, slot, occupants, turn);
    }
    break_deadlock(builder, desired, stay);
    fill_slots(builder, desired, stay, fill)
}

/// Lets a rollback complete although no slot is planned.
pub(super) fn complete_rollback(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) {
    serve(builder, desired, Slots { stay: &[], fill: &[], apart: &[], exchange: true });
}

/// Creates a task in each slot of `fill`, until the plan is full.
fn fill_slots(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    stay: &[Slot<'_>],
    fill: &[Slot<'_>],
) -> Served {
    if fill.is_empty() {
        return Served::Slots;
    }
    // While an update is paused or waits, new slots copy the old spec from a task in an existing slot. If more
    // replicas of that spec would write to one volume, they get the current spec instead.
    let mut existing = stay.iter().flat_map(|slot| slot.wanted());
    let model = match existing.find(|task| desired.keeps_spec(builder, task)) {
        Some(task) if can_scale_previous_spec(builder.view, desired.service) => Some(task),
        _ => None,
    };
    for (index, slot) in fill.iter().enumerate() {
        // This plan may delete the task that the new one would refer to.
        if slot.newest().is_some_and(|newest| builder.touched(newest.id)) {
            continue;
        }
        let again = task_to_copy(builder, desired, slot, model);
        let new_task = NewTask { desired, slot, again, beside: None, moves_to: None };
        let was_full = builder.is_full();
        new_task.plan(builder, Reason::SlotEmpty, Default::default(), Vec::new(), Vec::new());
        if builder.is_full() {
            // `Part` promises that all existing slots were planned, which may be false if the plan was
            // already full.
            return if was_full { Served::Slots } else { Served::Part(index) };
        }
    }
    Served::Slots
}

/// The task whose old spec a new task in the empty `slot` gets; `None` if it gets the present spec. `model` is
/// a task of another slot that keeps its old spec.
fn task_to_copy<'t>(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'t>,
    model: Option<&'t Task>,
) -> Option<&'t Task> {
    let original = match model {
        Some(task) => task,
        // No other slot has one, so look at this slot's own tasks. Stopped ones count, as after a manual
        // restart.
        None => slot.tasks.iter().copied().rfind(|task| desired.keeps_spec(builder, task))?,
    };
    // The volumes of this slot may refuse an image that other slots keep.
    let was_refused = slot.tasks.iter().any(|task| {
        task.spec_version() == original.spec_version()
            && refusal(builder.view, desired.service, task).is_some()
    });
    if was_refused { None } else { Some(original) }
}

/// Whether the previous spec can have the current number of replicas without a second writer. Admission has
/// checked that number only for the current spec.
fn can_scale_previous_spec(view: &Snapshot, service: &Service) -> bool {
    service.rollback_target().is_some_and(|previous| {
        let spec = ServiceSpec { mode: service.spec.mode, ..ServiceSpec::clone(&previous.spec) };
        Instances::new(view).clashes(&Service { spec, ..service.clone() }).is_empty()
    })
}

/// Breaks a cycle of updates that wait for each other's storage, as when two services exchange their volumes.
/// Stops this service's old tasks whose storage another service waits for.
fn break_deadlock(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>, slots: &[Slot<'_>]) {
    let view = builder.view;
    let service = desired.service;
    let waits = service.is_updating() && builder.held_back(service.id).is_some();
    if !waits || !waits_for_itself(view, service) {
        return;
    }
    for task in slots.iter().flat_map(Slot::wanted).filter(|it| has_successor(view, service, it)) {
        stop(builder, task, Reason::VolumeOperation, decided_service(service).into());
    }
}
