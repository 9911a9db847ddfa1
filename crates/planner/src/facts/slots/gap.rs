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

    /// The fault, if it says more than the state of the slot's task.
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
            Self::Retrying { failed, next } => next
                .and_then(fault_of)
                .or_else(|| Some(TaskFault::LastTry { cause: cause(failed) }.to_fault())),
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

/// Viewers read this text, so it must not quote the command, which may have a password.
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
        let worst = gaps.min_by_key(|(_, gap)| (gap.obstacle.is_expected(), gap.since));
        worst.filter(|_| self.without_gap(now) < self.desired)
    }

    /// Why the slot is not ready; `None` if it is, or has no task of the current spec yet.
    pub(crate) fn rollout_gap(&self, slot: &Slot<'v>, now: ClusterTime) -> Option<Gap<'v>> {
        if self.is_ready(slot) {
            return None;
        }
        // New labels replace no task, but they can remove the cause of a failure.
        let labels = &self.service.spec.annotations.labels;
        let mut tasks = self.fresh(slot);
        tasks.retain(|task| {
            if task.ended_by_itself() {
                task.template.service_annotations.labels == *labels
            } else {
                task.wanted()
            }
        });
        self.gap_among(slot, &tasks, now)
    }

    /// Judges the slot by some of its `tasks`.
    fn gap_among(&self, slot: &Slot<'v>, tasks: &[&'v Task], now: ClusterTime) -> Option<Gap<'v>> {
        let view = self.view;
        let task = *tasks.iter().rfind(|task| task.wanted()).or(tasks.last())?;
        let status = &task.status;
        let gap = |since, obstacle| Some(Gap { since, obstacle });
        // A task that stops may hold the port or the memory that its successor needs.
        let is_occupied = slot.tasks.iter().any(|it| it.may_run() && !view.is_lost(it));
        // A sidecar waits in the state STARTING until its primary runs.
        let chain = || sidecars::task_chain(view, task);
        let is_started = task.wanted() && chain().all(Task::may_have_process);
        let awaited = if is_started { Vec::new() } else { self.with_primaries(slot) };
        let drain = Drain::current(view, awaited.iter().copied(), now);
        let is_unplaced = task.wanted() && status.state < TaskState::Assigned;
        if is_unplaced && status.fault.is_some() && !is_occupied && drain.is_none() {
            return gap(task.meta.created_at, Obstacle::Unplaced(task));
        }
        let is_held = slot.wanted().next().is_some();
        if !is_held && task.desired_reason == Some(Reason::StackStopped) && !task.ended_by_itself()
        {
            return gap(self.service.started_at, Obstacle::Starting(task));
        }
        let last = last_attempt(tasks, task);
        // Once the next task has run, an earlier failure is over.
        let failed =
            last.filter(|it| self.rule.is_failure(it) && (it.id == task.id || !task.has_run()));
        if let Some(failed) = failed {
            let next = Some(task).filter(|it| it.id != failed.id);
            let obstacle = if is_held {
                Obstacle::Retrying { failed, next }
            } else {
                Obstacle::GivenUp(failed)
            };
            return gap(failed.status.applied_at, obstacle);
        }
        if self.rule.may_complete && last.is_some_and(|it| it.status.state == TaskState::Complete) {
            return None;
        }
        if view.is_lost(task) && task.may_run() {
            return gap(task.meta.updated_at, Obstacle::NodeDown);
        }
        let is_resumed = task.desired_reason == Some(Reason::VolumeOperation);
        if !is_held && !is_resumed && status.state.is_terminal() {
            return gap(status.applied_at, Obstacle::Stopped);
        }
        if let Some(drain) = drain {
            return gap(drain.ends, Obstacle::Draining(drain));
        }
        let drained = Drain::last(view, awaited.into_iter()).map(|drain| drain.ends);
        let orders = chain().map(|it| it.desired_since.max(it.start_after));
        let ordered = orders.chain(drained).max().unwrap_or_default();
        let since = if task.wanted() && task.has_run() { status.applied_at } else { ordered };
        gap(since, Obstacle::Starting(task))
    }

    /// The tasks of the slot. A sidecar also waits for those of its primaries in the same slot.
    fn with_primaries(&self, slot: &Slot<'v>) -> Vec<&'v Task> {
        let primaries = sidecars::chain(self.view, &self.service.spec).into_iter();
        let theirs = primaries.flat_map(|it| tasks_in(self.view, it, slot.number, slot.node));
        slot.tasks.iter().copied().chain(theirs).collect()
    }
}
