//! Continues a large scale-up over several plans. The next plan starts at the stored position
//! instead of examining the whole service again.
//!
//! The position is only an optimisation. It is used while the service has not changed and the slots
//! are empty. Otherwise the service is planned from the start.

use swarm_types::{Reason, Service, ServiceId};

use super::desired::DesiredService;
use super::new_task::NewTask;
use crate::facts::slots::Slot;
use crate::plan::builder::PlanBuilder;
use crate::plan::scale_up_cursor::ScaleUpCursor;

impl ScaleUpCursor {
    /// The slots that remain after a full plan has filled the first `made` of `fill`: the others of `fill`,
    /// and the ones after them up to `replicas`. `None` unless they are one range of new slots.
    pub(super) fn rest(
        service: &Service,
        replicas: usize,
        stay: &[Slot<'_>],
        fill: &[Slot<'_>],
        made: usize,
    ) -> Option<Self> {
        let next = fill.get(made)?.number;
        let (filled, unfilled) = fill.split_at(made);
        let is_new = |slot: &Slot<'_>| slot.tasks.is_empty();
        // The next plan doesn't read tasks, so the range can hold no slot that has some.
        if !unfilled.iter().all(is_new) || stay.iter().any(|slot| slot.number >= next) {
            return None;
        }
        // The range reaches back over the new slots that this plan has filled.
        let mut first = next;
        for slot in filled.iter().rev().take_while(|slot| is_new(slot)) {
            first = slot.number;
        }
        // The range ends with the last slot that is needed to reach `replicas`. `None` if none is needed.
        let remaining = u64::try_from(replicas.checked_sub(stay.len() + made)?).ok()?;
        let last = next.checked_add(remaining.checked_sub(1)?)?;
        Some(Self { version: service.meta.version, first, next, last })
    }
}

/// Result of continuing a scale-up.
pub(crate) enum Filled {
    /// All slots were filled.
    Whole,
    /// The plan was full. This is the new position.
    Part(ScaleUpCursor),
    /// The service has changed and must be planned from the start.
    Changed,
}

/// Gives the slots of `cursor` their first tasks, until the plan is full.
pub(crate) fn resume(
    builder: &mut PlanBuilder<'_>,
    id: ServiceId,
    cursor: ScaleUpCursor,
) -> Filled {
    let Some(service) = builder.view.service(&id).cloned() else { return Filled::Changed };
    if service.meta.version != cursor.version {
        return Filled::Changed;
    }
    // The dependencies of a service are checked when the whole service is planned.
    if !service.spec.depends_on.is_empty() || service.spec.task.primary().is_some() {
        return Filled::Changed;
    }
    let desired = DesiredService::of(builder.view, &service, &[]);
    let first_occupied =
        builder.view.tasks_in_slots(&id, cursor.next, cursor.last).next().map(|task| task.slot);
    for number in cursor.next..=cursor.last {
        builder.examined += 1;
        // The slot has got a task since the cursor was stored.
        if first_occupied == Some(number) {
            return Filled::Changed;
        }
        let slot = &Slot::new(number);
        let new_task =
            NewTask { desired: &desired, slot, again: None, beside: None, moves_to: None };
        new_task.plan(builder, Reason::SlotEmpty, Default::default(), Vec::new(), Vec::new());
        if builder.is_full() {
            // This slot's task did not fit, so the next plan begins with it.
            return Filled::Part(ScaleUpCursor { next: number, ..cursor });
        }
    }
    Filled::Whole
}
