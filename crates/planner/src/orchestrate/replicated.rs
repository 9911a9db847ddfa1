//! Replicated services: as many slots as replicas, with one running task in each.
//!
//! New slots get the lowest free numbers. A slot stays in use if its task has ended and will not be
//! replaced. Surplus slots lose all of their tasks. An update continues only after that: each round
//! chooses the surplus slots again, so their replacements in progress could otherwise exceed the
//! parallelism.
//!
//! A member is a replica with its own volumes, as in a replicated database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_types::{ObjectId, Reason, Task, TaskState};

use super::desired::DesiredService;
use super::scale_down;
use super::serve::{Served, Slots, serve};
use super::stopping::{removal, remove};
use crate::MAX_CHANGES;
use crate::data::placement::members::{current_slots, record_slots};
use crate::facts::sidecars;
use crate::facts::slots::{Slot, slots};
use crate::orchestrate::ended_tasks::is_over;
use crate::plan::builder::{PlanBuilder, decided_service, decided_task};
use crate::plan::scale_up_cursor::ScaleUpCursor;

/// Maximum number of ended tasks that a plan removes from one slot. An unlimited history would fill
/// the plan and delay other services.
const MAX_ENDED: usize = 1_000;

/// Plans one replicated service: serves the slots that stay, fills the missing ones, and removes the others.
pub(super) fn service(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    replicas: u64,
    tasks: &[Arc<Task>],
) {
    let replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    let family = sidecars::family(builder.view, desired.service);
    let has_slot_volumes = family.iter().any(|service| service.spec.has_slot_volumes());
    let Scaling { stay, fill, surplus, unused, fills_lowest_numbers } =
        Scaling::of(builder, desired, tasks, replicas, has_slot_volumes);

    // During a scale-down, outdated tasks are not replaced until the surplus slots are gone.
    let slots = Slots { stay: &stay, fill: &fill, apart: &[], exchange: surplus.is_empty() };
    match serve(builder, desired, slots) {
        Served::Advanced => return,
        // The plan is full. If only empty slots with the lowest free numbers are left, and no task is
        // outdated, the next plan continues with them without reading the whole service again.
        Served::Part(made) if unused.is_empty() && fills_lowest_numbers && !desired.is_mixed() => {
            let cursor = ScaleUpCursor::rest(desired.service, replicas, &stay, &fill, made);
            if let Some(cursor) = cursor {
                builder.fill_on(desired.service.id, cursor);
            }
        }
        Served::Part(_) | Served::Slots => {}
    }
    // A slot with its own volumes is removed only after they are marked as retired. Scaling to 0 retires no
    // volume.
    if has_slot_volumes && replicas > 0 {
        let kept = Vec::from_iter(stay.iter().map(|slot| slot.number));
        let removed = Vec::from_iter(surplus.iter().chain(unused.values()).map(|slot| slot.number));
        if !record_slots(builder, desired.service, &kept, &removed) {
            return;
        }
    }
    for slot in surplus {
        give_up(builder, desired, &slot, Reason::ScaledDown);
    }
    for slot in unused.into_values() {
        give_up(builder, desired, &slot, Reason::SlotUnused);
    }
}

/// The slots of a replicated service, by what its number of replicas means for them.
struct Scaling<'t> {
    /// Slots in use that are still needed.
    stay: Vec<Slot<'t>>,
    /// Slots that need a task.
    fill: Vec<Slot<'t>>,
    /// Slots in use that a scale-down removes.
    surplus: Vec<Slot<'t>>,
    /// Slots that have only history and get no task, by number.
    unused: BTreeMap<u64, Slot<'t>>,
    /// False if `fill` prefers other numbers: those of a sidecar's primary, or of stopped members.
    fills_lowest_numbers: bool,
}

impl<'t> Scaling<'t> {
    /// Sorts the slots of `tasks`, and adds new ones until there are `replicas`.
    fn of(
        builder: &PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        tasks: &'t [Arc<Task>],
        replicas: usize,
        has_slot_volumes: bool,
    ) -> Self {
        let (in_use, vacant): (Vec<_>, Vec<_>) =
            slots(tasks).into_iter().partition(|slot| slot.is_held(builder.now));
        let primary_numbers = sidecars::primary_slots(builder.view, desired.service);
        let (candidates, unpaired) = scale_down::keep_paired(in_use, &primary_numbers, replicas);
        let (stay, mut surplus) = if has_slot_volumes {
            scale_down::choose_members(builder.view, desired.service, candidates, replicas)
        } else {
            scale_down::choose(candidates, replicas)
        };
        surplus.extend(unpaired);

        // A sidecar follows the numbers of its primary, even if it has volumes.
        let preferred = if has_slot_volumes && primary_numbers.is_empty() {
            returning_members(builder, desired, &stay, &vacant, replicas)
        } else {
            primary_numbers
        };
        let mut unused: BTreeMap<u64, Slot<'t>> =
            vacant.into_iter().map(|slot| (slot.number, slot)).collect();
        let mut fill = Vec::new();
        for number in new_numbers(&stay, &preferred, replicas - stay.len()) {
            fill.push(unused.remove(&number).unwrap_or(Slot::new(number)));
        }
        Self { stay, fill, surplus, unused, fills_lowest_numbers: preferred.is_empty() }
    }
}

/// The numbers of the slots whose members (replicas with their own volumes) are stopped. Such a member
/// returns in its own slot, because a lower free number would mount other volumes.
fn returning_members(
    builder: &PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    stay: &[Slot<'_>],
    vacant: &[Slot<'_>],
    replicas: usize,
) -> BTreeSet<u64> {
    let mut numbers = BTreeSet::new();
    for slot in vacant {
        // A scale-down marks a member's tasks for removal; a stop doesn't.
        if slot.newest().is_some_and(|task| task.desired < TaskState::Remove) {
            numbers.insert(slot.number);
        }
    }
    if stay.len() >= replicas {
        return numbers;
    }
    // A member whose tasks are gone is still known by its volumes.
    for number in current_slots(builder.view, desired.service) {
        let needs_more = stay.len() + numbers.len() < replicas;
        if needs_more && stay.iter().all(|slot| slot.number != number) {
            numbers.insert(number);
        }
    }
    numbers
}

/// Numbers for `count` slots in addition to `slots`: the free ones of `preferred` first, then the lowest of
/// the others.
fn new_numbers(slots: &[Slot<'_>], preferred: &BTreeSet<u64>, count: usize) -> Vec<u64> {
    let lowest = free_numbers(slots, count);
    if preferred.is_empty() {
        return lowest;
    }
    let taken: BTreeSet<u64> = slots.iter().map(|slot| slot.number).collect();
    let others = lowest.into_iter().filter(|number| !preferred.contains(number));
    preferred.difference(&taken).copied().chain(others).take(count.min(MAX_CHANGES)).collect()
}

/// The lowest `count` numbers that none of the `slots` has, but not more than a plan can fill.
pub(super) fn free_numbers(slots: &[Slot<'_>], count: usize) -> Vec<u64> {
    let mut taken: Vec<u64> = slots.iter().map(|slot| slot.number).collect();
    taken.sort_unstable();
    let free = (1_u64..).filter(|number| taken.binary_search(number).is_err());
    free.take(count.min(MAX_CHANGES)).collect()
}

/// Removes a slot in one group. If only some of its tasks were removed and the slot stayed after
/// all, the progress of an update could not be computed.
fn give_up(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    slot: &Slot<'_>,
    reason: Reason,
) {
    // This plan already changes a task of the slot, so the removal waits for the next one.
    if slot.tasks.iter().any(|task| builder.touched(task.id)) {
        return;
    }
    let tasks: Vec<&Task> =
        slot.tasks.iter().copied().filter(|task| task.desired < TaskState::Remove).collect();
    let Some(newest) = tasks.last() else { return };
    let history = tasks.iter().copied().filter(|task| is_over(task) && !task.wanted());
    let excess = history.clone().count().saturating_sub(MAX_ENDED);
    // The history is too long for one group, so the oldest tasks go first, one by one. Their removal marks
    // the service, and the next round continues.
    if excess > 0 {
        for task in history.take(excess.min(MAX_ENDED)) {
            remove(builder, task, reason, decided_service(desired.service).into());
        }
        return;
    }
    let mut expect: Vec<_> = tasks.iter().map(|task| decided_task(task)).collect();
    expect.extend(decided_service(desired.service));
    let changes = tasks.iter().flat_map(|task| removal(task, reason)).collect();
    builder.decide(reason, ObjectId::Task(newest.id), expect, changes);
}
