//! The readiness of tasks. Nodes report it, and managers revoke a result that may be outdated.
//!
//! A revocation lasts until the node reports a newer run of the check.

use swarm_types::object::node::NodeState;
use swarm_types::{Node, Refusal, ServiceId, Task, TaskId, TaskStatus};

use super::{Txn, Writer};

impl Txn {
    /// The status after a report. Deadlines count from `applied_at`, so readiness alone must not move it.
    pub(super) fn stamped(&self, report: &TaskStatus, known: &TaskStatus) -> TaskStatus {
        let step = |it: &TaskStatus| (it.state, it.stopping, it.revision);
        let applied_at = if step(report) == step(known) { known.applied_at } else { self.at };
        let mut readiness = report.readiness;
        let before = known.readiness;
        if readiness.is_stale || readiness.transitions <= before.transitions {
            readiness.passes &= before.passes;
        }
        readiness.changed_at =
            if readiness.passes == before.passes { before.changed_at } else { self.at };
        TaskStatus { applied_at, readiness, ..report.clone() }
    }

    /// After `promoted` has become ready, a task whose check cannot run may be a former primary.
    pub(super) fn revoke_stale_readiness(
        &mut self,
        service: ServiceId,
        promoted: TaskId,
    ) -> Result<(), Refusal> {
        self.close();
        let is_unchecked = |task: &Task| {
            let node = task.node.and_then(|id| self.need::<Node>(id).ok());
            task.status.readiness.is_stale
                || node.is_some_and(|it| it.status.state == NodeState::Disconnected)
        };
        let stale = self
            .tables
            .tasks
            .at_rows(self.tables.in_slots(service, 0, u64::MAX))
            .filter(|it| it.id != promoted && it.passes_readiness() && is_unchecked(it))
            .map(|it| (**it).clone())
            .collect();
        self.revoke_readiness(stale)
    }

    pub(super) fn revoke_readiness(&mut self, tasks: Vec<Task>) -> Result<(), Refusal> {
        for mut task in tasks.into_iter().filter(Task::passes_readiness) {
            task.status.readiness.passes = false;
            task.status.readiness.changed_at = self.at;
            self.update(task, Writer::Report)?;
        }
        Ok(())
    }
}
