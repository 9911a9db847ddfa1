//! Chooses the slots that a scale-down removes.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::Service;

use crate::facts::sidecars;
use crate::facts::slots::{Slot, slots};
use crate::volumes::members::SlotRank;

/// Splits the slots into those that stay and those that are removed.
///
/// Slots without a node or with more than one task are removed first. Then come slots on the most
/// loaded node, and there those without a healthy task, and those with higher numbers. The order is
/// total, so every leader makes the same choice.
pub(super) fn choose(mut slots: Vec<Slot<'_>>, keep: usize) -> (Vec<Slot<'_>>, Vec<Slot<'_>>) {
    if slots.len() <= keep {
        return (slots, Vec::new());
    }
    slots.sort_by_key(|slot| (!runs(slot), slot.number));
    let mut on_node = BTreeMap::new();
    let mut ranked: Vec<(usize, Slot<'_>)> = slots
        .into_iter()
        .map(|slot| match slot.only().and_then(|task| task.node) {
            Some(node) => {
                let count = on_node.entry(node).or_insert(0_usize);
                *count += 1;
                (*count, slot)
            }
            None => (usize::MAX, slot),
        })
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut stay: Vec<Slot<'_>> = ranked.into_iter().map(|(_, slot)| slot).collect();
    let go = stay.split_off(keep.min(stay.len()));
    (stay, go)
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
    let go = slots.split_off(keep);
    (slots, go)
}

/// The numbers of the slots with a task that [`choose_members`] would remove now.
pub(crate) fn surplus_members(view: &Snapshot, service: &Service, keep: u64) -> Vec<u64> {
    let mut tasks =
        Vec::from_iter(view.tasks_of_service(&service.id).filter(|it| it.wanted()).cloned());
    tasks.sort_by_key(|task| task.slot);
    let keep = usize::try_from(keep).unwrap_or(usize::MAX);
    let (_, go) = choose_members(view, service, slots(&tasks), keep);
    go.iter().map(|slot| slot.number).collect()
}

/// Splits off the slots of a sidecar whose number its primary lacks, as far as the primary has enough
/// other slots. `paired` has the numbers of the primary; it is empty for other services.
pub(super) fn keep_paired<'t>(
    slots: Vec<Slot<'t>>,
    paired: &BTreeSet<u64>,
    replicas: usize,
) -> (Vec<Slot<'t>>, Vec<Slot<'t>>) {
    if paired.is_empty() {
        return (slots, Vec::new());
    }
    let (mut stay, mut unpaired): (Vec<_>, Vec<_>) =
        slots.into_iter().partition(|slot| paired.contains(&slot.number));
    let go = unpaired.split_off(replicas.saturating_sub(paired.len()).min(unpaired.len()));
    stay.append(&mut unpaired);
    (stay, go)
}

fn runs(slot: &Slot<'_>) -> bool {
    slot.wanted().any(|task| task.status.is_healthy())
}
