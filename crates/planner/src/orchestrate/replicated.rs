//! Replicated services: as many slots as replicas, with one running task in each.
//!
//! New slots get the lowest free numbers. A slot stays in use if its task has ended and will not be
//! replaced. Surplus slots lose all of their tasks. An update continues only after that: each round
//! chooses the surplus slots again, so their replacements in progress could otherwise exceed the
//! parallelism.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_types::{ObjectId, Reason, Task, TaskState};

use super::desired::DesiredService;
use super::scale_down;
use super::serve::{Served, Slots, serve};
use super::stopping::{removal, remove};
use crate::MAX_CHANGES;
use crate::facts::sidecars;
use crate::facts::slots::{Slot, slots};
use crate::orchestrate::ended_tasks::is_over;
use crate::plan::builder::{PlanBuilder, decided_service, decided_task};
use crate::plan::scale_up_cursor::ScaleUpCursor;
use crate::volumes::members::{current_slots, record_slots};

/// Maximum number of ended tasks that a plan removes from one slot. An unlimited history would fill
/// the plan and delay other services.
const MAX_ENDED: usize = 1_000;

/// Plans one replicated service.
pub(super) fn service(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    replicas: u64,
    tasks: &[Arc<Task>],
) {
    let replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    let now = builder.now;
    let (held, dead): (Vec<_>, Vec<_>) =
        slots(tasks).into_iter().partition(|slot| slot.is_held(now));
    let mut paired = sidecars::primary_slots(builder.view, desired.service);
    let (held, unpaired) = scale_down::keep_paired(held, &paired, replicas);
    let has_slot_volumes =
        sidecars::family(builder.view, desired.service).iter().any(|it| it.spec.has_slot_volumes());
    let (stay, mut go) = if has_slot_volumes {
        scale_down::choose_members(builder.view, desired.service, held, replicas)
    } else {
        scale_down::choose(held, replicas)
    };
    if has_slot_volumes && paired.is_empty() {
        paired = returning_members(builder, desired, &stay, &dead, replicas);
    }
    go.extend(unpaired);
    let mut dead: BTreeMap<u64, Slot<'_>> =
        dead.into_iter().map(|slot| (slot.number, slot)).collect();
    let fill = paired_numbers(&stay, &paired, replicas - stay.len());
    let fill: Vec<_> =
        fill.into_iter().map(|number| dead.remove(&number).unwrap_or(Slot::new(number))).collect();

    let slots = Slots { stay: &stay, fill: &fill, apart: &[], exchange: go.is_empty() };
    match serve(builder, desired, slots) {
        Served::Advanced => return,
        // The plan is full, and only new slots are left. The next plan continues with them.
        Served::Part(made) if dead.is_empty() && paired.is_empty() && !desired.is_mixed() => {
            let rest = ScaleUpCursor::rest(desired.service, replicas, &stay, &fill, made);
            if let Some(rest) = rest {
                builder.fill_on(desired.service.id, rest);
            }
        }
        Served::Part(_) | Served::Slots => {}
    }
    if has_slot_volumes && replicas > 0 {
        let kept = Vec::from_iter(stay.iter().map(|slot| slot.number));
        let removed = Vec::from_iter(go.iter().chain(dead.values()).map(|slot| slot.number));
        if !record_slots(builder, desired.service, &kept, &removed) {
            return;
        }
    }
    for slot in go {
        give_up(builder, desired, &slot, Reason::ScaledDown);
    }
    for slot in dead.into_values() {
        give_up(builder, desired, &slot, Reason::SlotUnused);
    }
}

/// The numbers of the slots whose members are stopped. Such a member returns in its own slot, because a lower
/// free number would mount other volumes.
fn returning_members(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    stay: &[Slot<'_>],
    dead: &[Slot<'_>],
    replicas: usize,
) -> BTreeSet<u64> {
    let is_kept =
        |slot: &&Slot<'_>| slot.newest().is_some_and(|task| task.desired < TaskState::Remove);
    let mut numbers: BTreeSet<u64> = dead.iter().filter(is_kept).map(|slot| slot.number).collect();
    // A member whose tasks are gone is still known by its volumes.
    if stay.len() < replicas {
        let mut current = current_slots(builder.view, desired.service);
        current.retain(|number| {
            !numbers.contains(number) && stay.iter().all(|slot| slot.number != *number)
        });
        current.truncate(replicas.saturating_sub(stay.len() + numbers.len()));
        numbers.extend(current);
    }
    numbers
}

/// Numbers for `count` new slots: the free ones of `paired` first, then the lowest of the others.
fn paired_numbers(slots: &[Slot<'_>], paired: &BTreeSet<u64>, count: usize) -> Vec<u64> {
    if paired.is_empty() {
        return free_numbers(slots, count);
    }
    let taken: BTreeSet<u64> = slots.iter().map(|slot| slot.number).collect();
    let others = free_numbers(slots, count).into_iter().filter(|it| !paired.contains(it));
    paired.difference(&taken).copied().chain(others).take(count.min(MAX_CHANGES)).collect()
}

/// The lowest free slot numbers, but not more than a plan can fill.
pub(super) fn free_numbers(slots: &[Slot<'_>], count: usize) -> Vec<u64> {
    let mut taken: Vec<u64> = slots.iter().map(|slot| slot.number).collect();
    taken.sort_unstable();
    let mut taken = taken.into_iter().peekable();
    let free = (1..).filter(|number| {
        while taken.next_if(|next| next < number).is_some() {}
        taken.next_if_eq(number).is_none()
    });
    free.take(count.min(MAX_CHANGES)).collect()
}

/// Removes a slot in one group. If only some of its tasks were removed and the slot stayed after
/// all, the progress of an update could not be computed. If the history is long, the oldest tasks
/// are removed first, one by one. Their removal marks the service, so the next round continues.
fn give_up(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    reason: Reason,
) {
    if slot.tasks.iter().any(|task| builder.touched(task.id)) {
        return;
    }
    let left: Vec<&Task> =
        slot.tasks.iter().copied().filter(|task| task.desired < TaskState::Remove).collect();
    let Some(newest) = left.last() else { return };
    let ended = left.iter().copied().filter(|task| is_over(task) && !task.wanted());
    let surplus = ended.clone().count().saturating_sub(MAX_ENDED);
    if surplus > 0 {
        for task in ended.take(surplus.min(MAX_ENDED)) {
            remove(builder, task, reason, decided_service(desired.service).into());
        }
        return;
    }
    let expect = left.iter().map(|task| decided_task(task)).chain(decided_service(desired.service));
    let changes = left.iter().flat_map(|task| removal(task, reason)).collect();
    builder.decide(reason, ObjectId::Task(newest.id), expect.collect(), changes);
}
