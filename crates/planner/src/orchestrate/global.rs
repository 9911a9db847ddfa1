//! Global services: one task on every suitable node that is up and active.
//!
//! A node keeps its task if it is paused or down, or if its daemon was stopped. It gets no new task
//! during that time, and no other node can run the task instead. A node also keeps its task if an update
//! leaves no node at all, see [`no_node`]. If an update moves the service to other nodes, an old task
//! serves until a new one is stable.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_types::{NodeId, Reason, Task, TaskState};

use super::desired::DesiredService;
use super::no_node;
use super::occupants::Occupants;
use super::reconcile_slot::{self, Turn};
use super::serve::{Served, Slots, serve};
use super::stopping::{remove, stop};
use crate::facts::slots::eligibility::Eligibility;
use crate::facts::slots::{Slot, nodes};
use crate::plan::builder::{PlanBuilder, decided_service};

/// Plans one global service, on one node or on all.
pub(super) fn service(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    only: Option<NodeId>,
    tasks: &[Arc<Task>],
) {
    let mut slots = nodes(tasks);
    let view = builder.view;
    match only {
        Some(node) => _ = slots.entry(node).or_insert_with(|| Slot::on(node)),
        None => view.nodes().for_each(|node| {
            slots.entry(node.id).or_insert_with(|| Slot::on(node.id));
        }),
    }
    builder.examined += slots.len();
    let mut by_standing: BTreeMap<u8, Vec<Slot<'_>>> = BTreeMap::new();
    for (node, slot) in slots {
        let standing = desired.standing(view.node(&node).map(|it| &**it));
        by_standing.entry(standing as u8).or_default().push(slot);
    }
    let mut take =
        |standing: Eligibility| by_standing.remove(&(standing as u8)).unwrap_or_default();

    let now = builder.now;
    let (mut stay, fill): (Vec<_>, Vec<_>) =
        take(Eligibility::Serves).into_iter().partition(|slot| slot.is_held(now));
    let [paused, mut unfit, out] =
        [Eligibility::Paused, Eligibility::Unfit, Eligibility::Out].map(&mut take);
    let is_displaced =
        |slot: &Slot<'_>| slot.wanted().any(|task| no_node::is_displaced(view, desired, task));
    if desired.is_paused() {
        stay.extend(unfit.extract_if(.., |slot| is_displaced(slot)));
    } else if unfit.iter().any(is_displaced) && !no_node::has_node(view, desired) {
        return no_node::fail(builder, desired);
    }
    let slots = Slots { stay: &stay, fill: &fill, apart: &paused, exchange: true };
    if serve(builder, desired, slots) == Served::Advanced {
        return;
    }
    for slot in &paused {
        let occupants = Occupants::of(builder, desired, slot);
        reconcile_slot::reconcile(builder, desired, slot, &occupants, Turn::Never);
    }
    spare_displaced(builder, desired, &mut unfit, stay.iter().chain(&fill));
    unfit.iter().for_each(|slot| clear(builder, slot, Reason::NodeUnfit));
    out.iter().for_each(|slot| clear(builder, slot, Reason::NodeInvalid));
    for task in take(Eligibility::Gone).iter().flat_map(|slot| &slot.tasks) {
        remove(builder, task, Reason::NodeInvalid, decided_service(desired.service).into());
    }
}

/// Removes from `unfit` the slots whose tasks keep serving: one for each of the `suitable` slots that the
/// update has added, and that has no stable task yet. An update that only excludes nodes spares no task.
fn spare_displaced<'s, 't: 's>(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    unfit: &mut Vec<Slot<'_>>,
    suitable: impl Iterator<Item = &'s Slot<'t>>,
) {
    let view = builder.view;
    let id = desired.service.id;
    let serves = |task: &Task| {
        task.status.state == TaskState::Running && no_node::is_displaced(view, desired, task)
    };
    let displaced = unfit.iter().flat_map(|slot| slot.wanted()).filter(|task| serves(task));
    let old = displaced.map(Task::spec_version).max();
    let Some(old) = old else { return };
    // A migration has no clients to serve.
    if desired.service.is_awaited {
        return;
    }
    // A rollback returns to a lower version.
    let present = desired.service.meta.spec_version;
    let is_old = |task: &Task| task.spec_version() <= old && task.spec_version() != present;
    let mut lacking = 0_usize;
    for slot in suitable.filter(|slot| !slot.wanted().any(is_old)) {
        if !slot.wanted().any(|task| desired.is_good(task)) {
            lacking += 1;
            builder.follow(id);
        }
    }
    unfit.retain(|slot| {
        let is_spared = lacking > 0 && slot.wanted().any(serves);
        lacking -= usize::from(is_spared);
        !is_spared
    });
}

/// Stops all tasks of the service on a node.
fn clear(builder: &mut PlanBuilder<'_>, slot: &Slot<'_>, reason: Reason) {
    for task in slot.wanted() {
        let node = task.node.map(|node| builder.unchanged(node));
        stop(builder, task, reason, node.into_iter().collect());
    }
}
