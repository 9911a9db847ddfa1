//! Tasks that become unhealthy and recover, at any step of an update or a drain.

use swarm_types::{Change, Task, TaskState};

use crate::Sim;

impl Sim {
    /// A node reports that the health of one of its started tasks has changed.
    pub fn change_health(&mut self) {
        let view = self.cluster.view();
        let runs = |task: &Task| task.may_run() && task.status.state >= TaskState::Starting;
        let may_start = |task: &Task| task.may_run() && task.desired == TaskState::Running;
        let tasks = view.tasks().filter(|it| runs(it) || may_start(it)).map(|it| it.id);
        let chosen = self.dice.pick(&Vec::from_iter(tasks));
        if let Some(task) = chosen.and_then(|id| view.task(&id)) {
            self.report_health(task, !task.status.unhealthy);
        }
    }

    /// All nodes come back, and all unhealthy tasks recover.
    pub fn recover(&mut self) {
        let view = self.cluster.view();
        for node in view.nodes() {
            let up = self.cluster.up(node.id);
            self.change(up);
        }
        for task in view.tasks().filter(|task| task.status.unhealthy) {
            self.report_health(task, false);
        }
    }

    fn report_health(&mut self, task: &Task, unhealthy: bool) {
        let least = if unhealthy { TaskState::Starting } else { TaskState::Running };
        let report = self.cluster.report(task.id, task.status.state.max(least));
        if let Some(Change::ObserveTask(mut report)) = report {
            report.status.unhealthy = unhealthy;
            report.status.revision = task.status.revision + 1;
            self.change(Change::ObserveTask(report));
        }
    }
}
