//! Slots of a service. Replicated services have numbered slots, starting at 1. Global services have
//! one for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::{ClusterTime, NodeId, Service, Task, TaskState};

use super::restart;

/// All tasks of one slot.
pub(crate) struct Slot<'t> {
    /// Number of the slot; 0 in a global service.
    pub(crate) number: u64,
    /// The node of a global service's slot.
    pub(crate) node: Option<NodeId>,
    /// Its tasks, oldest first.
    pub(crate) tasks: Vec<&'t Task>,
}

impl<'t> Slot<'t> {
    /// A slot without any tasks.
    pub(crate) const fn new(number: u64) -> Self {
        Self { number, node: None, tasks: Vec::new() }
    }

    /// The slot of a global service on a node without any tasks.
    pub(crate) const fn on(node: NodeId) -> Self {
        Self { number: 0, node: Some(node), tasks: Vec::new() }
    }

    /// The newest task.
    pub(crate) fn newest(&self) -> Option<&'t Task> {
        self.tasks.last().copied()
    }

    /// The tasks that should run or prepare to run.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = &'t Task> {
        self.tasks.iter().copied().filter(|task| task.wanted())
    }

    /// True if the slot needs no new task, either because it has one, or because its restart policy
    /// allows no further attempt.
    pub(crate) fn is_held(&self, now: ClusterTime) -> bool {
        self.wanted().next().is_some() || self.is_exhausted(now)
    }

    /// Whether the restart policy forbids a successor of the slot's last attempt.
    fn is_exhausted(&self, now: ClusterTime) -> bool {
        // Skip tasks that were stopped before they ran, because they say nothing about the attempts.
        let Some(last_tried) = self.tasks.iter().rfind(|task| !restart::was_cancelled(task)) else {
            return false;
        };
        // The task is being removed, as after a scale-down.
        if last_tried.desired >= TaskState::Remove {
            return false;
        }
        // For a global service, ignore a task that was stopped by the managers, because its
        // node was drained, down or unsuitable at that time.
        let is_global = self.node.is_some();
        let was_stopped = !last_tried.ended_by_itself() && !restart::stays_interrupted(last_tried);
        if is_global && was_stopped {
            return false;
        }
        let is_lost = false;
        !restart::allowed(last_tried, &self.tasks, now, is_lost)
    }

    /// The only task that should run in the slot. Without such a task, the newest one. `None` if
    /// there are several.
    pub(crate) fn only(&self) -> Option<&'t Task> {
        let mut wanted = self.wanted();
        let Some(first) = wanted.next() else { return self.newest() };
        if wanted.next().is_some() {
            return None;
        }
        Some(first)
    }
}

/// Whether the managers have stopped a task, as for a drain, and its restart policy allows no other one.
/// Always false for a global service, which gets a new task when the node is back.
pub(crate) fn has_stopped_slot(view: &Snapshot, service: &Service, now: ClusterTime) -> bool {
    if service.spec.mode.is_global() {
        return false;
    }
    let iteration = service.job.map(|job| job.iteration);
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.job_iteration == iteration);
    // The newest task didn't exit by itself, no task is wanted, and the policy forbids another.
    let is_stopped = |slot: &Slot<'_>| {
        let was_stopped = slot.newest().is_some_and(|task| !task.ended_by_itself());
        was_stopped && slot.wanted().next().is_none() && slot.is_exhausted(now)
    };
    group(tasks.map(AsRef::as_ref)).iter().any(is_stopped)
}

/// Sorts the tasks of one service into slots, ordered by number or node. The tasks of each slot must come
/// oldest first.
pub(crate) fn group<'t>(tasks: impl Iterator<Item = &'t Task>) -> Vec<Slot<'t>> {
    let mut sorted: Vec<&Task> = tasks.collect();
    sorted.sort_by_key(|task| task.slot_key());
    let mut slots = Vec::new();
    for of_slot in sorted.chunk_by(|left, right| left.slot_key() == right.slot_key()) {
        let Some(oldest) = of_slot.first() else { continue };
        let (number, node) = oldest.slot_key();
        slots.push(Slot { number, node, tasks: of_slot.to_vec() });
    }
    slots
}

/// The slots of a replicated service or job, by number.
pub(crate) fn slots(tasks: &[Arc<Task>]) -> Vec<Slot<'_>> {
    group(tasks.iter().map(AsRef::as_ref))
}

/// The slots of a global service or job, by node.
pub(crate) fn nodes(tasks: &[Arc<Task>]) -> BTreeMap<NodeId, Slot<'_>> {
    slots(tasks).into_iter().filter_map(|slot| Some((slot.node?, slot))).collect()
}

/// The tasks of one slot of a service, oldest first. `node` identifies the slot of a global service.
pub(crate) fn tasks_in<'v>(
    view: &'v Snapshot,
    service: &Service,
    number: u64,
    node: Option<NodeId>,
) -> Vec<&'v Task> {
    match node {
        Some(node) => {
            view.tasks_of_service_on_node(&service.id, &node).map(AsRef::as_ref).collect()
        }
        None => view.tasks_in_slot(&service.id, number).map(AsRef::as_ref).collect(),
    }
}
