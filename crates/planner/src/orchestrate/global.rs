//! Global services: one task on every suitable node that is up and active.
//!
//! A node keeps its task if it is paused or down, or if its daemon was stopped. It gets no new task
//! during that time, and no other node can run the task instead. A node also keeps its task if an update
//! leaves no node at all, see [`no_node`]. If an update moves the service to other nodes, an old task
//! serves until a new one is stable.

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
    let view = builder.view;
    let NodeSlots { mut stay, fill, paused, mut unfit, drained, removed } =
        NodeSlots::of(builder, desired, only, tasks);
    // A task is displaced if an update of the service, and not a change of the node, has excluded its node.
    let is_displaced =
        |slot: &Slot<'_>| slot.wanted().any(|task| no_node::is_displaced(view, desired, task));
    if desired.is_paused() {
        // A paused update leaves the old tasks on the nodes that it has excluded.
        stay.extend(unfit.extract_if(.., |slot| is_displaced(slot)));
    } else if unfit.iter().any(is_displaced) && !no_node::has_node(view, desired) {
        // The update has excluded all nodes, as after a typo in a constraint.
        return no_node::fail(builder, desired);
    }
    let slots = Slots { stay: &stay, fill: &fill, apart: &paused, exchange: true };
    // The update's state has changed, so the tasks are planned in the next round.
    if serve(builder, desired, slots) == Served::Advanced {
        return;
    }
    // These nodes get no new task, but their ended and surplus tasks are still dealt with.
    for slot in &paused {
        let occupants = Occupants::of(builder, desired, slot);
        reconcile_slot::reconcile(builder, desired, slot, &occupants, Turn::Never);
    }
    spare_displaced(builder, desired, &mut unfit, stay.iter().chain(&fill));
    unfit.iter().for_each(|slot| clear(builder, slot, Reason::NodeUnfit));
    drained.iter().for_each(|slot| clear(builder, slot, Reason::NodeInvalid));
    for task in removed.iter().flat_map(|slot| &slot.tasks) {
        remove(builder, task, Reason::NodeInvalid, decided_service(desired.service).into());
    }
}

/// The slots of a global service, by the [`Eligibility`] of their nodes.
#[derive(Default)]
struct NodeSlots<'t> {
    /// The node should have a task, and needs no new one.
    stay: Vec<Slot<'t>>,
    /// The node should have a task, and needs a new one.
    fill: Vec<Slot<'t>>,
    /// The node keeps its task, but gets no new one.
    paused: Vec<Slot<'t>>,
    /// The node doesn't satisfy the service's requirements.
    unfit: Vec<Slot<'t>>,
    /// The node is drained, or its host shuts down.
    drained: Vec<Slot<'t>>,
    /// The node was removed from the cluster.
    removed: Vec<Slot<'t>>,
}

impl<'t> NodeSlots<'t> {
    /// Sorts the slots of all nodes, or the slot of the node `only`.
    fn of(
        builder: &mut PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        only: Option<NodeId>,
        tasks: &'t [Arc<Task>],
    ) -> Self {
        let view = builder.view;
        let mut slots = nodes(tasks);
        // A node without tasks has an empty slot.
        if let Some(node) = only {
            slots.entry(node).or_insert_with(|| Slot::on(node));
        } else {
            for node in view.nodes() {
                slots.entry(node.id).or_insert_with(|| Slot::on(node.id));
            }
        }
        builder.examined += slots.len();
        let mut sorted = Self::default();
        for (node, slot) in slots {
            match desired.standing(view.node(&node).map(|node| &**node)) {
                Eligibility::Serves if slot.is_held(builder.now) => sorted.stay.push(slot),
                Eligibility::Serves => sorted.fill.push(slot),
                Eligibility::Paused => sorted.paused.push(slot),
                Eligibility::Unfit => sorted.unfit.push(slot),
                Eligibility::Out => sorted.drained.push(slot),
                Eligibility::Gone => sorted.removed.push(slot),
            }
        }
        sorted
    }
}

/// Keeps old tasks serving while an update moves the service to other nodes. `unfit` are the slots about to
/// be cleared. For each `suitable` slot that the update has added, and that has no stable task yet, one
/// serving slot is taken out of `unfit`. An update that only excludes nodes spares no task.
fn spare_displaced<'s, 't: 's>(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    unfit: &mut Vec<Slot<'_>>,
    suitable: impl Iterator<Item = &'s Slot<'t>>,
) {
    // A migration has no clients to serve.
    if desired.service.is_awaited {
        return;
    }
    let view = builder.view;
    let is_displaced = |task: &Task| {
        task.status.state == TaskState::Running && no_node::is_displaced(view, desired, task)
    };
    let displaced = unfit.iter().flat_map(|slot| slot.wanted()).filter(|task| is_displaced(task));
    let Some(displaced_version) = displaced.map(Task::spec_version).max() else { return };
    let predates_update = |task: &Task| {
        // After a rollback, the present version can be lower than the displaced one.
        let is_present = task.spec_version() == desired.service.meta.spec_version;
        task.spec_version() <= displaced_version && !is_present
    };
    let mut to_spare = 0_usize;
    for slot in suitable {
        // The node has no task from before the update, so the update has added it.
        let is_added = !slot.wanted().any(predates_update);
        if is_added && !slot.wanted().any(|task| desired.is_good(task)) {
            to_spare += 1;
            builder.follow(desired.service.id);
        }
    }
    // The first slots that still serve are spared.
    unfit.retain(|slot| {
        let is_spared = to_spare > 0 && slot.wanted().any(is_displaced);
        if is_spared {
            to_spare -= 1;
        }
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
