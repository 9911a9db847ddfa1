//! Asks the state for the verdicts that time alone brings, such as at the end of a monitor period.
//!
//! The state has the rule and writes the verdicts, see [`swarm_types::verdict`]. This stage only keeps the
//! times at which tasks are due, so its cost doesn't depend on the size of their services.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_types::{Change, ClusterTime, ObjectId, Reason, TaskId};

use crate::plan::builder::PlanBuilder;

/// Shortest time between two looks at the queue. Tasks that start together then share a few log entries.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of tasks in one change.
const MAX_TASKS: usize = 1_000;

/// The tasks to look at, and when. A new leader fills it again in its first pass over all services.
#[derive(Debug, Default)]
pub(crate) struct VerdictQueue {
    tasks: BTreeSet<(ClusterTime, TaskId)>,
    next_look: ClusterTime,
}

impl VerdictQueue {
    pub(crate) fn push(&mut self, at: ClusterTime, task: TaskId) {
        self.tasks.insert((at, task));
    }

    /// When the next look is due; `None` if the queue is empty.
    pub(crate) fn due_at(&self) -> Option<ClusterTime> {
        self.tasks.first().map(|(at, _)| self.next_look.max(*at))
    }

    /// Asks for the verdicts that are due, and queues the tasks whose verdict lies ahead. Looks at the queued
    /// tasks whose time has come, and at those of the services that this round has planned.
    pub(crate) fn plan(&mut self, builder: &mut PlanBuilder<'_>) {
        let view = builder.view;
        let now = builder.now;
        let candidates = self.take_candidates(builder);
        let mut due = Vec::new();
        for task in candidates.iter().filter_map(|id| view.task(id)) {
            if !task.is_under_review() {
                continue;
            }
            let Some(service) = task.service().and_then(|id| view.service(&id)) else { continue };
            match view.verdict_rule(service).upcoming(task).at() {
                Some(at) if at <= now => due.push(task.id),
                Some(at) => self.push(at, task.id),
                None => {}
            }
        }
        for batch in due.chunks(MAX_TASKS) {
            let changes = vec![Change::JudgeTasks(batch.to_vec())];
            let about = ObjectId::Task(batch[0]);
            let group = builder.decide(Reason::VerdictDue, about, Vec::new(), changes);
            // The plan has not taken the batch, as when it is full, so the batch waits for the next look.
            if group.is_none() {
                batch.iter().for_each(|task| self.push(now, *task));
            }
        }
    }

    /// Takes the tasks to look at from the builder, and from the queue if its next look is due.
    fn take_candidates(&mut self, builder: &mut PlanBuilder<'_>) -> BTreeSet<TaskId> {
        let now = builder.now;
        let mut tasks = std::mem::take(&mut builder.under_review);
        if self.due_at().is_some_and(|at| at <= now) {
            self.next_look = now.after(INTERVAL);
            while self.tasks.first().is_some_and(|(at, _)| *at <= now) {
                tasks.extend(self.tasks.pop_first().map(|(_, task)| task));
                builder.examined += 1;
            }
        }
        tasks
    }
}
