//! The tasks of this node in memory, for clients of the node's own socket.
//!
//! It follows the changes that go into the store, so it needs no manager and no disk. It also
//! publishes the events of the tasks' containers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use swarm_proto::{field, v1};
use swarm_runtime::Events;
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::{ClusterTime, Sensitive, Task, TaskId, TaskState, Timestamp};
use tokio::sync::watch;

use super::stage::Stage;
use super::{Change, StoredState, StoredTarget};
use crate::events;
use crate::task::health::HealthState;

/// A task of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalTask {
    /// The task with its last status, without credentials of registries.
    pub task: Task,
    /// True from the order to remove the task until its container is gone.
    pub is_leaving: bool,
    /// Health of its container; `None` without a health check.
    pub health: Option<LocalHealth>,
    /// Earlier tasks of the same slot on this node.
    pub earlier: Attempts,
    /// When this daemon learned its desired state.
    pub ordered_at: Instant,
}

/// How the tasks of one slot ended on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Attempts {
    /// Number of tasks that exited unexpectedly. Stopped tasks and completed jobs do not count.
    pub ended: u64,
    /// Number of these tasks that ran out of memory.
    pub out_of_memory: u64,
}

impl LocalTask {
    /// The earlier tasks, and this one if it has ended without an order.
    #[must_use]
    pub fn attempts(&self) -> Attempts {
        let Attempts { ended, out_of_memory } = self.earlier;
        let container = self.task.status.container.as_ref();
        let ran_out = container.is_some_and(|container| container.out_of_memory);
        let may_complete = self.task.job_iteration.is_some()
            || self.task.spec().restart.condition != RestartCondition::Any;
        let counts =
            if may_complete { self.task.has_failed() } else { self.task.ended_by_itself() };
        Attempts {
            ended: ended + u64::from(counts) + u64::from(self.task.status.restarts),
            out_of_memory: out_of_memory + u64::from(ran_out),
        }
    }
}

/// Health of a container, as its node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalHealth {
    /// The state.
    pub state: HealthState,
    /// Number of failures in a row.
    pub failing_streak: u32,
    /// The last probes, oldest first.
    pub log: VecDeque<ProbeRecord>,
}

impl LocalHealth {
    /// The health for users of the node's socket.
    #[must_use]
    pub fn to_proto(&self, task: TaskId) -> v1::ContainerHealth {
        use v1::container_health::{Probe, State};
        let state = match self.state {
            HealthState::Starting => State::Starting,
            HealthState::Healthy => State::Healthy,
            HealthState::Unhealthy => State::Unhealthy,
        };
        let probe = |it: &ProbeRecord| Probe {
            started_at_ns: it.started_at.0,
            ended_at_ns: it.ended_at.0,
            exit_code: it.exit_code,
            output: it.output.clone(),
        };
        v1::ContainerHealth {
            task: field::put_id(task),
            state: state.into(),
            failing_streak: self.failing_streak,
            log: self.log.iter().map(probe).collect(),
        }
    }

    pub(crate) fn update(
        &mut self,
        state: HealthState,
        failing_streak: u32,
        probe: Option<ProbeRecord>,
    ) {
        self.state = state;
        self.failing_streak = failing_streak;
        self.log.extend(probe);
        self.log.retain_back(MAX_HEALTH_LOG_ENTRIES);
    }
}

/// A probe that ran.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProbeRecord {
    /// When it began, on this node's clock.
    pub started_at: Timestamp,
    /// When it ended.
    pub ended_at: Timestamp,
    /// Its exit code; -1 after a timeout.
    pub exit_code: i32,
    /// Its output.
    pub output: String,
}

/// Number of probes kept for each container, as in Docker.
const MAX_HEALTH_LOG_ENTRIES: usize = 5;

/// The tasks by id; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct LocalTasks {
    all: watch::Sender<BTreeMap<TaskId, LocalTask>>,
    pub(super) events: Events,
}

impl LocalTasks {
    pub(super) fn of(stored: &StoredState) -> Self {
        let tasks = Self { all: watch::Sender::default(), events: Events::default() };
        let targets = stored.targets.iter().map(|(id, it)| Change::Target(*id, it.clone()));
        let statuses = stored.statuses.iter().map(|(id, it)| Change::Status(*id, it.clone()));
        tasks.follow(&targets.chain(statuses).collect::<Vec<_>>());
        tasks
    }

    /// Publishes the events of later changes. Call it before the first clone.
    pub(crate) fn publish_to(&mut self, events: Events) {
        self.events = events;
    }

    pub(super) fn follow(&self, changes: &[Change]) {
        self.all.send_if_modified(|tasks| {
            let mut is_changed = false;
            for change in changes {
                let (Change::Target(id, _) | Change::Status(id, _) | Change::Forget(id)) = change
                else {
                    continue;
                };
                let before = tasks.get(id).map(|local| local.task.clone());
                is_changed |= apply(tasks, change);
                match (tasks.get(id), before) {
                    (Some(now), Some(before))
                        if now.task.status.restarts > before.status.restarts =>
                    {
                        self.publish(["start", "restart"].map(|it| events::state(&now.task, it)));
                    }
                    (Some(now), before) => {
                        self.advanced(before.as_ref().map_or(Stage::Absent, Stage::of), &now.task);
                    }
                    (None, Some(before)) => self.removed(&before),
                    (None, None) => {}
                }
            }
            is_changed
        });
    }

    /// Stores the health of a container. Readers are notified when its state changes, not after
    /// each probe.
    pub(crate) fn set_health(
        &self,
        id: TaskId,
        state: HealthState,
        failing_streak: u32,
        probe: Option<ProbeRecord>,
    ) {
        self.all.send_if_modified(|tasks| {
            let Some(local) = tasks.get_mut(&id) else { return false };
            let before = local.health.as_ref().map(|health| health.state);
            self.publish(events::health(&local.task, before, state));
            local.health.get_or_insert_default().update(state, failing_streak, probe);
            before != Some(state)
        });
    }

    /// Shows that the process of a task has ended, until its next status. The task may restart in place.
    pub(crate) fn set_exit_code(&self, id: TaskId, code: i32) {
        self.all.send_if_modified(|tasks| {
            let container = tasks.get_mut(&id).and_then(|it| it.task.status.container.as_mut());
            container.is_some_and(|it| it.exit_code.replace(code).is_none())
        });
    }

    /// The present tasks and every later change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<TaskId, LocalTask>> {
        self.all.subscribe()
    }
}

/// Returns false if the change concerns something other than a task.
fn apply(tasks: &mut BTreeMap<TaskId, LocalTask>, change: &Change) -> bool {
    match change {
        Change::Target(id, StoredTarget::Pursue(target)) => {
            let mut task = without_credentials(target);
            if task.ran_at != ClusterTime::default() {
                // Local clients read it as a wall time, like the start that this node observes.
                task.ran_at = ClusterTime::from_wall(task.meta.wall_time(task.ran_at));
            }
            let known = tasks.get(id).filter(|known| !known.is_leaving);
            if let Some(LocalTask { task: known, .. }) = known
                && known.status.progress() > task.status.progress()
            {
                task.status = known.status.clone();
                task.ran_at = known.ran_at;
            }
            let health = known.and_then(|known| known.health.clone());
            let earlier = known.map_or_else(|| earlier(tasks, &task), |known| known.earlier);
            let unchanged = known.filter(|known| known.task.desired == task.desired);
            let ordered_at = unchanged.map_or_else(Instant::now, |known| known.ordered_at);
            tasks.insert(*id, LocalTask { task, is_leaving: false, health, earlier, ordered_at });
            true
        }
        Change::Target(id, StoredTarget::Retire { .. } | StoredTarget::Remove { .. }) => {
            tasks.get_mut(id).map(|local| local.is_leaving = true).is_some()
        }
        Change::Status(id, status) => {
            let Some(LocalTask { task, .. }) = tasks.get_mut(id) else { return false };
            if status.state == TaskState::Running {
                task.ran_at = ClusterTime::from_wall(status.at);
            }
            task.status = status.clone();
            true
        }
        Change::Forget(id) => {
            // A task that was assigned again stays, as in the store.
            let is_gone = tasks.get(id).is_some_and(|local| local.is_leaving);
            is_gone && tasks.remove(id).is_some()
        }
        Change::Applied(_) | Change::Managers(_) => false,
    }
}

/// The attempts before a new task. Each task includes those before it, so the highest numbers count.
fn earlier(tasks: &BTreeMap<TaskId, LocalTask>, new: &Task) -> Attempts {
    let place = |task: &Task| (task.service(), task.slot);
    let same = tasks.values().filter(|it| it.task.id != new.id && place(&it.task) == place(new));
    same.map(LocalTask::attempts).fold(Attempts::default(), |most, it| Attempts {
        ended: most.ended.max(it.ended),
        out_of_memory: most.out_of_memory.max(it.out_of_memory),
    })
}

/// Clients of the node may read its tasks, but not the passwords for registries.
fn without_credentials(task: &Task) -> Task {
    let mut task = task.clone();
    let template = Arc::make_mut(&mut task.template);
    if let TaskRuntime::Container(container) = &mut template.spec.runtime {
        container.pull.registry_auth = Sensitive::default();
    }
    task
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::object::task::ContainerStatus;
    use swarm_types::{IdSource, TaskStatus};

    use super::*;
    use crate::task::samples;

    #[test]
    fn last_status_is_listed_until_container_is_removed() {
        let tasks = LocalTasks::of(&StoredState::default());
        let task = samples::task(1, |_| {});
        let target = Change::Target(task.id, StoredTarget::Pursue(Box::new(task.clone())));
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        let removed = StoredTarget::Remove { grace: Duration::ZERO };
        let view = tasks.subscribe();
        let states = || view.borrow().values().map(|it| it.task.status.state).collect::<Vec<_>>();

        tasks.follow(std::slice::from_ref(&target));
        assert_eq!(states(), [TaskState::Assigned]);
        tasks.follow(&[Change::Status(task.id, status), target]);
        assert_eq!(states(), [TaskState::Running]);
        tasks.follow(&[Change::Forget(task.id)]);
        assert_eq!(states(), [TaskState::Running]);
        tasks.follow(&[Change::Target(task.id, removed), Change::Forget(task.id)]);
        assert_eq!(states(), []);
    }

    #[test]
    fn each_stage_of_a_container_has_one_event() {
        let tasks = LocalTasks::of(&StoredState::default());
        let task = samples::task(1, |_| {});
        let status = |state, pid, exit_code: Option<i32>| {
            let out_of_memory = exit_code.is_some();
            let container = Some(ContainerStatus {
                pid,
                exit_code,
                out_of_memory,
                ..ContainerStatus::default()
            });
            Change::Status(task.id, TaskStatus { state, container, ..TaskStatus::default() })
        };
        let removed = StoredTarget::Remove { grace: Duration::ZERO };

        tasks.follow(&[Change::Target(task.id, StoredTarget::Pursue(Box::new(task.clone())))]);
        tasks.follow(&[status(TaskState::Ready, 0, None), status(TaskState::Starting, 0, None)]);
        tasks.follow(&[status(TaskState::Starting, 7, None)]);
        for state in [HealthState::Starting, HealthState::Healthy, HealthState::Healthy] {
            tasks.set_health(task.id, state, 0, None);
        }
        tasks.follow(&[
            status(TaskState::Running, 7, None),
            status(TaskState::Failed, 7, Some(137)),
        ]);
        tasks.follow(&[Change::Target(task.id, removed), Change::Forget(task.id)]);

        let (events, _) = tasks.events.subscribe(Some(Timestamp(0)));
        let actions: Vec<String> = events.into_iter().map(|event| event.action).collect();
        assert_eq!(actions, ["create", "start", "health_status: healthy", "oom", "die", "destroy"]);
    }

    #[test]
    fn good_runs_are_not_counted_as_restarts() {
        use RestartCondition::{Any, OnFailure};
        for (job_iteration, condition, state, expected) in [
            (Some(1), Any, TaskState::Complete, 0),
            (None, OnFailure, TaskState::Complete, 0),
            (Some(1), Any, TaskState::Failed, 1),
            (None, Any, TaskState::Complete, 1),
        ] {
            let mut task = Task { job_iteration, ..samples::task(1, |_| {}) };
            Arc::make_mut(&mut task.template).spec.restart.condition = condition;
            task.status.state = state;
            let earlier = Attempts::default();

            let local = LocalTask {
                task,
                is_leaving: false,
                health: None,
                earlier,
                ordered_at: Instant::now(),
            };

            assert_eq!(local.attempts().ended, expected, "{job_iteration:?} {condition:?} {state}");
        }
    }

    #[test]
    fn attempts_of_a_slot_are_counted_when_their_tasks_are_gone() {
        let tasks = LocalTasks::of(&StoredState::default());
        let first = samples::task(1, |_| {});
        let attempt = |number| Task { id: IdSource::seeded(number).draw(), ..first.clone() };
        let target =
            |task: &Task| Change::Target(task.id, StoredTarget::Pursue(Box::new(task.clone())));
        let end = |task: &Task, out_of_memory| {
            let container = Some(ContainerStatus { out_of_memory, ..ContainerStatus::default() });
            let status =
                TaskStatus { state: TaskState::Failed, container, ..TaskStatus::default() };
            Change::Status(task.id, status)
        };

        for number in 10..13 {
            let task = attempt(number);
            let removed = StoredTarget::Remove { grace: Duration::ZERO };
            tasks.follow(&[target(&task), end(&task, number == 11)]);
            // The next attempt comes before the last one is removed.
            tasks.follow(&[target(&attempt(number + 1))]);
            tasks.follow(&[Change::Target(task.id, removed), Change::Forget(task.id)]);
        }
        tasks.follow(&[target(&samples::task(2, |_| {}))]);

        let view = tasks.subscribe();
        let view = view.borrow();
        let earlier = |task: &Task| view[&task.id].earlier;
        assert_eq!(earlier(&attempt(13)), Attempts { ended: 3, out_of_memory: 1 });
        assert_eq!(earlier(&samples::task(2, |_| {})), Attempts::default());
    }
}
