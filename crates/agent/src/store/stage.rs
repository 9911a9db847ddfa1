//! The events of a task's container, which passes each stage once.

use swarm_runtime::Event;
use swarm_types::Task;

use super::LocalTasks;
use crate::events;

/// Progress of a task's container.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Stage {
    Absent,
    Created,
    Started,
    Ended,
}

impl Stage {
    pub(super) fn of(task: &Task) -> Self {
        // The container of an attachment belongs to another program.
        if task.service().is_none() {
            return Self::Absent;
        }
        match (&task.status.container, task.status.state) {
            (None, _) => Self::Absent,
            (_, state) if state.is_terminal() => Self::Ended,
            _ if task.status.has_process() => Self::Started,
            _ => Self::Created,
        }
    }
}

impl LocalTasks {
    /// Publishes the stages that the container of `task` has passed since `before`.
    pub(super) fn advanced(&self, before: Stage, task: &Task) {
        let now = Stage::of(task);
        if now <= before {
            return;
        }
        let Some(container) = &task.status.container else { return };
        let has_run = now == Stage::Started || container.exit_code.is_some();
        if before == Stage::Absent {
            self.events.publish(events::state(task, "create"));
        }
        if before < Stage::Started && has_run {
            self.events.publish(events::state(task, "start"));
        }
        if now == Stage::Ended && (has_run || before == Stage::Started) {
            let code = container.exit_code.unwrap_or_default();
            self.publish(events::death(task, code, container.out_of_memory));
        }
    }

    pub(super) fn removed(&self, task: &Task) {
        let stage = Stage::of(task);
        if stage == Stage::Started {
            self.publish(events::death(task, 0, false));
        }
        if stage != Stage::Absent {
            self.events.publish(events::state(task, "destroy"));
        }
    }

    pub(super) fn publish(&self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.events.publish(event);
        }
    }
}
