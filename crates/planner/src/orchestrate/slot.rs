//! Slots of a service. Replicated services have numbered slots, starting at 1. Global services have
//! one for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::{ClusterTime, NodeId, Service, Task, TaskState};

use super::restart;

/// All tasks of one slot.
pub(super) struct Slot<'t> {
    /// Number of the slot; 0 in a global service.
    pub(super) number: u64,
    /// The node of a global service's slot.
    pub(super) node: Option<NodeId>,
    /// Its tasks, oldest first.
    pub(super) tasks: Vec<&'t Task>,
}

impl<'t> Slot<'t> {
    /// A slot without any tasks.
    pub(super) const fn new(number: u64) -> Self {
        Self { number, node: None, tasks: Vec::new() }
    }

    /// The slot of a global service on a node without any tasks.
    pub(super) const fn on(node: NodeId) -> Self {
        Self { number: 0, node: Some(node), tasks: Vec::new() }
    }

    /// The newest task.
    pub(super) fn newest(&self) -> Option<&'t Task> {
        self.tasks.last().copied()
    }

    /// The tasks that should run or prepare to run.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &'t Task> {
        self.tasks.iter().copied().filter(|task| task.wanted())
    }

    /// True if the slot needs no new task, either because it has one, or because its restart policy
    /// allows no further attempt.
    pub(super) fn is_held(&self, now: ClusterTime) -> bool {
        self.wanted().next().is_some() || self.is_exhausted(now)
    }

    fn is_exhausted(&self, now: ClusterTime) -> bool {
        // Skip tasks that were stopped before they ran, because they say nothing about the
        // attempts.
        let tried = self.tasks.iter().rfind(|task| !restart::was_cancelled(task));
        tried.is_some_and(|newest| {
            // For a global service, ignore a task that was stopped by the managers, because its
            // node was drained, down or unsuitable at that time.
            let counts = self.node.is_none()
                || newest.ended_by_itself()
                || restart::stays_interrupted(newest);
            let is_retained = newest.desired < TaskState::Remove;
            is_retained && counts && !restart::allowed(newest, &self.tasks, now, false)
        })
    }

    /// The only task that should run in the slot. Without such a task, the newest one. `None` if
    /// there are several.
    pub(super) fn only(&self) -> Option<&'t Task> {
        let mut wanted = self.wanted();
        match (wanted.next(), wanted.next()) {
            (None, _) => self.newest(),
            (only, None) => only,
            _ => None,
        }
    }
}

/// Whether the managers have stopped a task, as for a drain, and its restart policy allows no other one.
pub(crate) fn has_stopped_slot(view: &Snapshot, service: &Service, now: ClusterTime) -> bool {
    let iteration = service.job.map(|job| job.iteration);
    let tasks = view.tasks_of_service(&service.id).filter(|it| it.job_iteration == iteration);
    let tasks: Vec<_> = tasks.cloned().collect();
    let is_stopped = |slot: &Slot<'_>| {
        slot.wanted().next().is_none()
            && slot.is_exhausted(now)
            && slot.newest().is_some_and(|it| !it.ended_by_itself())
    };
    !service.spec.mode.is_global() && slots(&tasks).iter().any(is_stopped)
}

/// The slots of a service by number. `tasks` must be ordered by slot, and within a slot by age.
pub(super) fn slots(tasks: &[Arc<Task>]) -> Vec<Slot<'_>> {
    tasks
        .chunk_by(|left, right| left.slot == right.slot)
        .map(|tasks| Slot {
            number: tasks.first().map_or(0, |task| task.slot),
            node: None,
            tasks: tasks.iter().map(Arc::as_ref).collect(),
        })
        .collect()
}

/// The slots of a global service by node. `tasks` must be ordered by age.
pub(super) fn nodes(tasks: &[Arc<Task>]) -> BTreeMap<NodeId, Slot<'_>> {
    let mut slots = BTreeMap::new();
    for task in tasks {
        let Some(node) = task.node else { continue };
        slots.entry(node).or_insert_with(|| Slot::on(node)).tasks.push(task);
    }
    slots
}
