//! Judges one slot of a service by its tasks.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::convergence::{LAST_TRY, ending};
use swarm_types::{ClusterTime, NodeId, Reason, Task, TaskState};

use crate::crash::{CrashRule, LOOP_LENGTH, has_run, run_time};

/// A task that ran longer is not crash-looping. Kubernetes resets its back-off after the same time.
const MAX_CRASH_RUN: Duration = Duration::from_secs(600);
/// A loop is over when a task has run this long, and twice as long as each task that crashed.
const MIN_STABLE_RUN: Duration = Duration::from_secs(60);

/// The tasks of a slot, oldest first.
pub(super) struct Slot<'v> {
    tasks: Vec<&'v Task>,
    /// The newest task that should run; without one, the newest task.
    current: &'v Task,
    rule: CrashRule,
}

/// Why a slot has no running task.
pub(super) struct Gap {
    /// Since when, by the cluster's clock.
    pub(super) since: ClusterTime,
    /// The reason, for people.
    pub(super) why: String,
    /// Nothing has gone wrong: the next task is on its way.
    pub(super) is_starting: bool,
}

impl<'v> Slot<'v> {
    /// `None` without tasks.
    pub(super) fn new(tasks: Vec<&'v Task>, rule: CrashRule) -> Option<Self> {
        let current = *tasks.iter().rfind(|task| task.wanted()).or(tasks.last())?;
        Some(Self { tasks, current, rule })
    }

    /// The node of the newest task that had one.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.tasks.iter().rev().find_map(|task| task.node)
    }

    /// Whether the last task has ended, and the restart policy starts no other.
    pub(super) fn has_given_up(&self) -> bool {
        let task = self.current;
        let is_final = !task.wanted() && task.desired_reason != Some(Reason::VolumeOperation);
        is_final && task.status.state.is_terminal()
    }

    /// The task that keeps running while its health check fails.
    pub(super) fn unhealthy(&self, view: &Snapshot) -> Option<&'v Task> {
        let task = self.current;
        (task.wanted() && task.may_run() && task.status.unhealthy && !view.is_lost(task))
            .then_some(task)
    }

    /// The tasks of the current spec that ran or ended, newest first, without a current one that has not
    /// ended.
    fn attempts(&self) -> impl Iterator<Item = &'v Task> {
        let current = self.current;
        let has_tried = move |task: &&Task| {
            task.ended_by_itself() || task.id != current.id && task.ran_at != ClusterTime::default()
        };
        self.tasks.iter().rev().copied().filter(has_tried).take_while(move |task| {
            task.spec_version() == current.spec_version() || task.spec() == current.spec()
        })
    }

    /// The crashes of a loop, newest first; `None` without a loop. The loop lasts while its next task runs.
    pub(super) fn crashes(&self, now: ClusterTime) -> Option<Vec<&'v Task>> {
        let is_crash = |it: &&Task| self.rule.is_crash(it) && run_time(it, now) < MAX_CRASH_RUN;
        let crashes: Vec<&Task> = self.attempts().take_while(is_crash).collect();
        let longest = crashes.iter().map(|task| run_time(task, now)).max()?;
        let is_over = run_time(self.current, now) >= MIN_STABLE_RUN.max(2 * longest);
        (crashes.len() as u64 >= LOOP_LENGTH && self.current.wanted() && !is_over)
            .then_some(crashes)
    }

    /// `None` if a task runs and is healthy, or has completed its work.
    pub(super) fn gap(&self, view: &Snapshot) -> Option<Gap> {
        let serves = |it: &&Task| it.wanted() && it.status.is_healthy() && !view.is_lost(it);
        if self.tasks.iter().any(serves) {
            return None;
        }
        let task = self.current;
        let status = &self.current.status;
        let blocked = |since, why| Some(Gap { since, why, is_starting: false });
        // A task that stops may hold the port or the memory that its successor needs.
        let is_stopping = |it: &&Task| it.may_run() && !view.is_lost(it);
        let is_refused = task.wanted() && status.state < TaskState::Assigned;
        if is_refused && status.fault.is_some() && !self.tasks.iter().any(is_stopping) {
            return blocked(task.meta.created_at, status.error());
        }
        let last = self.attempts().next();
        // If the current task has run, an earlier failure is over.
        if let Some(last) =
            last.filter(|it| self.rule.is_failure(it) && (it.id == task.id || !has_run(task)))
        {
            let why = if task.wanted() {
                format!("{LAST_TRY}{}", ending(last))
            } else {
                format!("its restart policy starts no other task after: {}", ending(last))
            };
            return blocked(last.status.applied_at, why);
        }
        if self.rule.may_complete && last.is_some_and(|it| it.status.state == TaskState::Complete) {
            return None;
        }
        if view.is_lost(task) && task.may_run() {
            return blocked(task.meta.updated_at, "the node of a task is down".to_owned());
        }
        if self.has_given_up() {
            let why = "a task was stopped, and its restart policy starts no other";
            return blocked(status.applied_at, why.to_owned());
        }
        let since = if has_run(task) {
            status.applied_at
        } else {
            task.meta.created_at.max(task.start_after)
        };
        let mut why = format!("a task stays in the state {}", status.state.as_str());
        if status.state >= TaskState::Assigned && !status.unhealthy && status.fault.is_some() {
            why.extend([": ", &status.error()]);
        }
        Some(Gap { since, why, is_starting: true })
    }
}
