//! Continues a large scale-up over several plans. The next plan starts at the stored position
//! instead of examining the whole service again.
//!
//! The position is only an optimisation. It is used while the service has not changed and the slots
//! are empty. Otherwise the service is planned from the start.

use std::sync::Arc;

use swarm_types::{Reason, Service, ServiceId};

use super::desired::DesiredService;
use super::new_task::NewTask;
use crate::facts::slots::Slot;
use crate::plan::builder::PlanBuilder;
use crate::plan::scale_up_cursor::ScaleUpCursor;

impl ScaleUpCursor {
    /// The range of remaining slots after a full plan: those of `fill` from index `made`, and the
    /// ones after them up to `replicas`. `None` if an existing slot has a higher number.
    pub(super) fn rest(
        service: &Service,
        replicas: usize,
        stay: &[Slot<'_>],
        fill: &[Slot<'_>],
        made: usize,
    ) -> Option<Self> {
        let next = fill.get(made)?.number;
        let follows = |slot: &Slot<'_>| slot.number < next;
        let fresh = fill[made..].iter().all(|slot| slot.tasks.is_empty());
        if !fresh || !stay.iter().all(follows) {
            return None;
        }
        let before = fill[..made].iter().rev();
        let first = before.take_while(|slot| slot.tasks.is_empty()).last();
        let left = u64::try_from(replicas.checked_sub(stay.len() + made)?).ok()?;
        Some(Self {
            version: service.meta.version,
            first: first.map_or(next, |slot| slot.number),
            next,
            last: next.checked_add(left.checked_sub(1)?)?,
        })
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

/// Continues to fill a service.
pub(crate) fn resume(builder: &mut PlanBuilder<'_>, id: ServiceId, fill: ScaleUpCursor) -> Filled {
    let service = builder.view.service(&id).cloned();
    // The dependencies of a service are checked when the whole service is planned.
    let resumable = |it: &Arc<Service>| {
        it.meta.version == fill.version
            && it.spec.depends_on.is_empty()
            && it.spec.task.primary().is_none()
    };
    let Some(service) = service.filter(resumable) else { return Filled::Changed };
    let desired = DesiredService::of(builder.view, &service, &[]);
    let taken = builder.view.tasks_in_slots(&id, fill.next, fill.last).next().map(|task| task.slot);
    for number in fill.next..=fill.last {
        builder.examined += 1;
        if taken == Some(number) {
            return Filled::Changed;
        }
        let slot = &Slot::new(number);
        let new_task =
            NewTask { desired: &desired, slot, again: None, beside: None, moves_to: None };
        new_task.plan(builder, Reason::SlotEmpty, Default::default(), Vec::new(), Vec::new());
        if builder.is_full() {
            return Filled::Part(ScaleUpCursor { next: number, ..fill });
        }
    }
    Filled::Whole
}
