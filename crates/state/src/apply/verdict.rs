//! Writes the verdicts of tasks, and hands the failures of a slot on to its next task.
//!
//! A verdict is written together with the report that causes it, so no reader sees a failed task without one.
//! If time alone causes it, the planner asks for it with [`Change::JudgeTasks`](swarm_types::Change).

use swarm_types::verdict::{PastFailure, VerdictRule};
use swarm_types::{ClusterTime, Refusal, Task, TaskId};

use super::Txn;

impl Txn {
    /// Skips tasks that are gone or not due, because reports may have arrived since the planner looked.
    pub(super) fn judge_tasks(&mut self, ids: &[TaskId]) -> Result<(), Refusal> {
        for id in ids {
            let Some(task) = self.find_task(*id).filter(|it| it.verdict.is_pending()) else {
                continue;
            };
            let mut task = Task::clone(task);
            self.judge(&mut task);
            if !task.verdict.is_pending() {
                // No version changes: a verdict must not invalidate a decision, or reach the task's node.
                self.replace_task(task)?;
                self.close();
            }
        }
        Ok(())
    }

    /// Gives a pending task its verdict, if that is due.
    pub(super) fn judge(&self, task: &mut Task) {
        self.judge_as_of(task, self.at);
    }

    /// Gives a pending task its verdict, if that was due at `time`.
    pub(super) fn judge_as_of(&self, task: &mut Task, time: ClusterTime) {
        let may_be_due = task.is_under_review() || task.ended_by_itself();
        if !task.verdict.is_pending() || !may_be_due {
            return;
        }
        let Some(verdict) = self.rule_for(task).map(|rule| rule.upcoming(task)) else { return };
        if verdict.at().is_some_and(|at| at <= time) {
            task.verdict = verdict;
        }
    }

    /// The failures that a new task takes over from its predecessor. Another spec or job run starts without any.
    pub(super) fn inherited_failures(&self, new: &Task) -> Vec<PastFailure> {
        let is_alike = |old: &Task| {
            let has_same_spec =
                old.spec_version() == new.spec_version() || old.spec() == new.spec();
            has_same_spec && old.job_iteration == new.job_iteration
        };
        let old = new.replaces.and_then(|id| self.find_task(id)).filter(|old| is_alike(old));
        old.and_then(|old| Some(self.rule_for(old)?.failures(old, self.at))).unwrap_or_default()
    }

    fn rule_for(&self, task: &Task) -> Option<VerdictRule> {
        let service = self.tables.services.get(&task.service()?)?;
        Some(self.tables.verdict_rule(service))
    }
}
