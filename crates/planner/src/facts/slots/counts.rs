//! Counts the tasks of a service, for lists and metrics.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceMode;
use swarm_types::{Service, ServiceKind, Task, TaskState};

use super::{ServiceSlots, Slot, serves};

/// Number of tasks of a service. During an update a slot may have two tasks, which count as one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskCounts {
    /// Number of serving slots. For a job, completed slots count too.
    pub running: u64,
    /// Of these, the ones that an update does not have to replace.
    pub updated: u64,
    /// Number of tasks that should run: 0 while it is stopped. For a job, the number of completions.
    pub desired: u64,
    /// Number of running tasks that have an earlier spec, by their image.
    pub outdated: BTreeMap<String, u64>,
    /// Whether a one-shot that is not a job has done its work.
    pub is_completed: bool,
}

impl TaskCounts {
    /// Counts as Docker does: a global service also has the tasks that it keeps on paused nodes.
    #[must_use]
    pub fn of(view: &Snapshot, service: &Service) -> Self {
        let slots = ServiceSlots::of(view, service);
        Self {
            running: slots.count_with(|task| slots.counts_as_running(task)),
            updated: slots
                .count_with(|task| slots.counts_as_running(task) && slots.counts_as_updated(task)),
            desired: slots.desired_tasks(),
            outdated: slots.outdated_by_image(),
            is_completed: slots.is_completed_one_shot(),
        }
    }
}

impl<'v> ServiceSlots<'v> {
    /// All slots, also those on nodes that get no task now.
    fn everywhere(&self) -> impl Iterator<Item = &Slot<'v>> {
        self.all.iter().chain(&self.elsewhere)
    }

    /// Number of slots with a task that matches.
    fn count_with(&self, matches: impl Fn(&Task) -> bool) -> u64 {
        self.everywhere().filter(|slot| slot.tasks.iter().any(|task| matches(task))).count() as u64
    }

    /// Whether the task serves, or has completed its part of a job.
    fn counts_as_running(&self, task: &Task) -> bool {
        if serves(self.view, task) {
            return true;
        }
        // A job's completed task stays wanted, as the record of its work.
        self.service.job.is_some() && task.wanted() && task.status.state == TaskState::Complete
    }

    /// Whether the task has the service's current spec.
    fn counts_as_updated(&self, task: &Task) -> bool {
        // No update replaces the tasks of a job's run, although they may have an earlier spec.
        if self.service.job.is_some() {
            return task.is_up_to_date(self.service);
        }
        self.is_current(task)
    }

    /// See [`TaskCounts::desired`].
    fn desired_tasks(&self) -> u64 {
        // After `swarm stack stop` no task should run. A job still shows the completions that it needs.
        if self.service.is_stopped() && self.service.job.is_none() {
            return 0;
        }
        let is_wanted = |task: &Task| task.wanted() && !self.view.is_lost(task);
        match self.service.spec.mode {
            ServiceMode::Global => self.count_with(is_wanted),
            // A node on which the job has failed still belongs to it.
            ServiceMode::GlobalJob => {
                self.count_with(|task| is_wanted(task) || task.ended_by_itself())
            }
            ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. } => self.desired,
        }
    }

    /// See [`TaskCounts::outdated`]. A task without a container counts under the empty name.
    fn outdated_by_image(&self) -> BTreeMap<String, u64> {
        let mut outdated = BTreeMap::new();
        for task in self.everywhere().flat_map(|slot| slot.wanted()) {
            let runs = task.status.state == TaskState::Running && !self.view.is_lost(task);
            if runs && !self.counts_as_updated(task) {
                let image = task.spec().container().map(|it| it.image.clone());
                *outdated.entry(image.unwrap_or_default()).or_default() += 1;
            }
        }
        outdated
    }

    /// Whether the service is a one-shot that is not a job, and all its slots have completed.
    fn is_completed_one_shot(&self) -> bool {
        if self.service.job.is_some() || self.service.kind != ServiceKind::OneShot {
            return false;
        }
        let has_slots = self.everywhere().next().is_some();
        has_slots && self.everywhere().all(|slot| self.is_completed(slot))
    }
}
