//! Chooses the slots that a scale-down removes.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::Service;

use crate::data::placement::members::SlotRank;
use crate::facts::sidecars;
use crate::facts::slots::{Slot, slots};

/// Splits the slots into those that stay and those that are removed.
///
/// Slots without a node or with more than one task are removed first. Then come slots on the most
/// loaded node, and there those without a healthy task, and those with higher numbers. The order is
/// total, so every leader makes the same choice.
pub(super) fn choose(mut slots: Vec<Slot<'_>>, keep: usize) -> (Vec<Slot<'_>>, Vec<Slot<'_>>) {
    if slots.len() <= keep {
        return (slots, Vec::new());
    }
    slots.sort_by_key(|slot| (!has_healthy_task(slot), slot.number));
    // A slot's rank is its position on its node, so every node keeps one slot before any keeps two.
    let mut slots_per_node = BTreeMap::new();
    let mut ranked = Vec::with_capacity(slots.len());
    for slot in slots {
        let rank = match slot.only().and_then(|task| task.node) {
            Some(node) => {
                let count = slots_per_node.entry(node).or_insert(0_usize);
                *count += 1;
                *count
            }
            None => usize::MAX,
        };
        ranked.push((rank, slot));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut kept: Vec<Slot<'_>> = ranked.into_iter().map(|(_, slot)| slot).collect();
    let removed = kept.split_off(keep);
    (kept, removed)
}

/// As [`choose`], for slots with volumes of their own. [`SlotRank`] gives the order.
pub(super) fn choose_members<'t>(
    view: &Snapshot,
    service: &Service,
    mut slots: Vec<Slot<'t>>,
    keep: usize,
) -> (Vec<Slot<'t>>, Vec<Slot<'t>>) {
    if slots.len() <= keep {
        return (slots, Vec::new());
    }
    let family = sidecars::family(view, service);
    slots.sort_by_cached_key(|slot| SlotRank::of(view, &family, slot.number));
    let removed = slots.split_off(keep);
    (slots, removed)
}

/// The numbers of the slots with a task that [`choose_members`] would remove now.
pub(crate) fn surplus_members(view: &Snapshot, service: &Service, keep: u64) -> Vec<u64> {
    let mut tasks =
        Vec::from_iter(view.tasks_of_service(&service.id).filter(|it| it.wanted()).cloned());
    tasks.sort_by_key(|task| task.slot);
    let keep = usize::try_from(keep).unwrap_or(usize::MAX);
    let (_, removed) = choose_members(view, service, slots(&tasks), keep);
    removed.iter().map(|slot| slot.number).collect()
}

/// Splits a sidecar's slots into those that stay and those that are removed. A slot stays if the primary has
/// its number, or if the primary has too few slots for the sidecar's `replicas`.
///
/// `primary_numbers` is empty for a service that is no sidecar, which keeps all slots.
pub(super) fn keep_paired<'t>(
    slots: Vec<Slot<'t>>,
    primary_numbers: &BTreeSet<u64>,
    replicas: usize,
) -> (Vec<Slot<'t>>, Vec<Slot<'t>>) {
    if primary_numbers.is_empty() {
        return (slots, Vec::new());
    }
    let (mut kept, mut unpaired): (Vec<_>, Vec<_>) =
        slots.into_iter().partition(|slot| primary_numbers.contains(&slot.number));
    let room_for_unpaired = replicas.saturating_sub(primary_numbers.len());
    let removed = unpaired.split_off(room_for_unpaired.min(unpaired.len()));
    kept.append(&mut unpaired);
    (kept, removed)
}

fn has_healthy_task(slot: &Slot<'_>) -> bool {
    slot.wanted().any(|task| task.status.is_healthy())
}
