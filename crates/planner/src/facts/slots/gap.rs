//! Why a slot does not serve, or is not ready.

use swarm_types::convergence::{ending, last_attempt};
use swarm_types::fault::{Fault, TaskFault};
use swarm_types::{ClusterTime, Reason, Task, TaskState};

use super::granted::Drain;
use super::{ServiceSlots, Slot, tasks_in};
use crate::facts::sidecars;

/// A slot without the task that it should have.
pub(crate) struct Gap<'v> {
    /// Since when, on the cluster's clock. Time that the user has granted is left out, so this may be in the
    /// future.
    pub(crate) since: ClusterTime,
    pub(crate) obstacle: Obstacle<'v>,
}

/// What keeps a slot from having its task.
#[derive(Clone, Copy)]
pub(crate) enum Obstacle<'v> {
    /// The task has no node, and its status says why.
    Unplaced(&'v Task),
    /// A task has failed, and the slot tries again with `next`, or soon will.
    Retrying { failed: &'v Task, next: Option<&'v Task> },
    /// The task has failed, and the restart policy starts no other.
    GivenUp(&'v Task),
    /// The task was stopped or interrupted, and the restart policy starts no other.
    Stopped,
    /// The task's node is down.
    NodeDown,
    /// The previous task uses its grace period.
    Draining(Drain<'v>),
    /// The task is on its way.
    Starting(&'v Task),
}

impl<'v> Obstacle<'v> {
    /// True if nothing has gone wrong.
    pub(crate) const fn is_expected(&self) -> bool {
        matches!(self, Self::Draining(_) | Self::Starting(_))
    }

    /// True if only a user can start the slot again.
    pub(crate) const fn is_final(&self) -> bool {
        matches!(self, Self::GivenUp(_) | Self::Stopped)
    }

    /// Like [`Self::fault`], but without the notes on a normal start or drain, which the task's state shows.
    pub(crate) fn reason(&self) -> Option<Fault> {
        match self {
            Self::Draining(_) => None,
            Self::Starting(task) => fault_of(task),
            _ => self.fault(),
        }
    }

    /// The fault, or a note if nothing has gone wrong; `None` if there is nothing to say yet.
    pub(crate) fn fault(&self) -> Option<Fault> {
        let cause = |task| Box::new(ending(task));
        match *self {
            Self::Unplaced(task) | Self::Starting(task) => {
                fault_of(task).or_else(|| phase(task).map(Fault::note))
            }
            Self::Retrying { failed, next } => {
                // What holds up the next task is newer than the failure.
                if let Some(fault) = next.and_then(fault_of) {
                    return Some(fault);
                }
                Some(TaskFault::LastTry { cause: cause(failed) }.to_fault())
            }
            Self::GivenUp(task) => {
                Some(TaskFault::RestartsExhausted { cause: cause(task) }.to_fault())
            }
            Self::Stopped => {
                Some(Fault::note("a task was stopped, and its restart policy starts no other"))
            }
            Self::NodeDown => Some(Fault::note("the node of a task is down")),
            Self::Draining(drain) => Some(Fault::note(drain.to_string())),
        }
    }
}

fn fault_of(task: &Task) -> Option<Fault> {
    task.status.fault.as_ref().map(TaskFault::to_fault)
}

/// What the task is doing, as a note for the user; `None` until it has a node.
fn phase(task: &Task) -> Option<&'static str> {
    Some(match task.status.state {
        TaskState::Running if task.status.stopping => "a task is unhealthy",
        TaskState::Running => "a task runs",
        state if state < TaskState::Assigned => return None,
        state if state < TaskState::Ready => "a node prepares a task",
        TaskState::Starting if task.status.has_process() && task.has_health_check() => {
            awaited_check(task)
        }
        _ => "a task starts",
    })
}

/// Says whose health check a starting task waits for. Viewers read this text, so it must not quote the
/// command, which may have a password.
fn awaited_check(task: &Task) -> &'static str {
    let in_spec = task.spec().container().and_then(|it| it.healthcheck.as_ref());
    if in_spec.is_some_and(|it| !it.test.is_empty()) {
        "a task waits for the service's health check"
    } else {
        "a task waits for the image's health check"
    }
}

impl<'v> ServiceSlots<'v> {
    /// Why the slot does not serve; `None` if it does, or has done its work.
    pub(crate) fn gap(&self, slot: &Slot<'v>, now: ClusterTime) -> Option<Gap<'v>> {
        if self.is_serving(slot) { None } else { self.gap_among(slot, &slot.tasks, now) }
    }

    /// Number of slots that serve or have done their work.
    pub(crate) fn without_gap(&self, now: ClusterTime) -> u64 {
        self.all.iter().filter(|slot| self.gap(slot, now).is_none()).count() as u64
    }

    /// The oldest gap that a fault has caused, or else the oldest one. `None` if the service has enough tasks.
    pub(crate) fn worst_gap(&self, now: ClusterTime) -> Option<(&Slot<'v>, Gap<'v>)> {
        let gaps = self.all.iter().filter_map(|slot| Some((slot, self.gap(slot, now)?)));
        // `false` sorts first, so faults come before expected gaps.
        let worst = gaps.min_by_key(|(_, gap)| (gap.obstacle.is_expected(), gap.since))?;
        // A gap doesn't matter if it is in a surplus slot, as during a scale-down.
        if self.without_gap(now) >= self.desired {
            return None;
        }
        Some(worst)
    }

    /// Why the slot is not ready; `None` if it is, or has no task of the current spec yet.
    pub(crate) fn rollout_gap(&self, slot: &Slot<'v>, now: ClusterTime) -> Option<Gap<'v>> {
        if self.is_ready(slot) {
            return None;
        }
        let labels = &self.service.spec.annotations.labels;
        let mut tasks = self.fresh(slot);
        tasks.retain(|task| {
            if task.ended_by_itself() {
                // New labels replace no task, but they can remove the cause of a failure.
                task.template.service_annotations.labels == *labels
            } else {
                // A task that the managers have stopped says nothing about the spec.
                task.wanted()
            }
        });
        self.gap_among(slot, &tasks, now)
    }

    /// Finds the gap of a slot in which none of `tasks` serves. The newest wanted task decides, or else the
    /// newest one. `None` if there is no task, or the slot has done its work.
    fn gap_among(&self, slot: &Slot<'v>, tasks: &[&'v Task], now: ClusterTime) -> Option<Gap<'v>> {
        let view = self.view;
        let newest_wanted = tasks.iter().rfind(|task| task.wanted());
        let task = *newest_wanted.or(tasks.last())?;
        let gap = |since, obstacle| Some(Gap { since, obstacle });
        let awaited = self.awaited_by(slot, task);
        let drain = Drain::current(view, awaited.iter().copied(), now);
        // The scheduler has found no node, and no draining task is about to free one.
        if drain.is_none() && self.finds_no_node(slot, task) {
            return gap(task.meta.created_at, Obstacle::Unplaced(task));
        }
        let has_wanted_task = slot.wanted().next().is_some();
        // The stack was stopped, and the slot gets its next task after the start.
        let has_stopped_with_stack =
            task.desired_reason == Some(Reason::StackStopped) && !task.ended_by_itself();
        if !has_wanted_task && has_stopped_with_stack {
            return gap(self.service.started_at, Obstacle::Starting(task));
        }
        if let Some(attempt) = last_attempt(tasks, task) {
            // `attempt` is the last task that ran or ended by itself. `next` is its successor, if it
            // has one.
            let next = (task.id != attempt.id).then_some(task);
            // Once the next task has run, an earlier failure is over.
            let has_recovered = next.is_some_and(Task::has_run);
            if self.rule.is_failure(attempt) && !has_recovered {
                let obstacle = if has_wanted_task {
                    Obstacle::Retrying { failed: attempt, next }
                } else {
                    Obstacle::GivenUp(attempt)
                };
                return gap(attempt.status.applied_at, obstacle);
            }
            // The slot has done its work.
            if self.rule.may_complete && attempt.status.state == TaskState::Complete {
                return None;
            }
        }
        // The task's node went down before it reported the task's end.
        if view.is_lost(task) && task.may_run() {
            return gap(task.meta.updated_at, Obstacle::NodeDown);
        }
        // A task that was stopped for an operation on its volume always gets a successor.
        let gets_successor =
            has_wanted_task || task.desired_reason == Some(Reason::VolumeOperation);
        if task.status.state.is_terminal() && !gets_successor {
            return gap(task.status.applied_at, Obstacle::Stopped);
        }
        if let Some(drain) = drain {
            return gap(drain.ends, Obstacle::Draining(drain));
        }
        gap(self.starting_since(task, &awaited), Obstacle::Starting(task))
    }

    /// The tasks whose end the slot's `task` may have to wait for; none once it has started.
    fn awaited_by(&self, slot: &Slot<'v>, task: &'v Task) -> Vec<&'v Task> {
        // A sidecar waits in the state STARTING until its primary runs, so it counts as started only
        // once its primaries may have processes too.
        let is_started =
            task.wanted() && sidecars::task_chain(self.view, task).all(Task::may_have_process);
        if is_started { Vec::new() } else { self.with_primaries(slot) }
    }

    /// Whether the slot's `task` has no node, and will not get one when its predecessor ends.
    fn finds_no_node(&self, slot: &Slot<'v>, task: &Task) -> bool {
        let is_waiting = task.wanted() && task.status.state < TaskState::Assigned;
        // Without a fault, the task has not been refused yet.
        if !is_waiting || task.status.fault.is_none() {
            return false;
        }
        // Another task of the slot that is still on a node may hold the port or the memory that this
        // one needs.
        !slot.tasks.iter().any(|other| other.may_run() && !self.view.is_lost(other))
    }

    /// Since when the task could have served. That is after its restart delay, and after the drains of the
    /// `awaited` tasks.
    fn starting_since(&self, task: &'v Task, awaited: &[&'v Task]) -> ClusterTime {
        // The task has run before, so the gap began with its last report.
        if task.wanted() && task.has_run() {
            return task.status.applied_at;
        }
        let mut since = task.desired_since;
        // A sidecar cannot start before its primaries.
        for link in sidecars::task_chain(self.view, task) {
            since = since.max(link.desired_since).max(link.start_after);
        }
        if let Some(drain) = Drain::last(self.view, awaited.iter().copied()) {
            since = since.max(drain.ends);
        }
        since
    }

    /// The tasks of the slot. A sidecar also waits for those of its primaries in the same slot.
    fn with_primaries(&self, slot: &Slot<'v>) -> Vec<&'v Task> {
        let mut tasks = slot.tasks.clone();
        for primary in sidecars::chain(self.view, &self.service.spec) {
            tasks.extend(tasks_in(self.view, primary, slot.number, slot.node));
        }
        tasks
    }
}
