//! The verdict on a task: whether its rollout worked.
//!
//! | first event | verdict |
//! |---|---|
//! | it has run for the monitor period and is healthy, unless it must complete | healthy |
//! | it exits with 0, and its service is not a server | healthy |
//! | it fails, is rejected, or exits with 0 as a server | failed |
//! | it fails its health check or port probe until the progress deadline | failed |
//! | it is stopped or interrupted, or waits for a node | none: it stays pending |
//!
//! Only the state writes a verdict, by [`VerdictRule`], and never changes it. A task that crashes later keeps
//! its verdict: live health is in its status, and its successor remembers the crash as a [`PastFailure`].

use std::time::Duration;

use crate::crash_loop::{MAX_CRASH_RUN, stable_run};
use crate::{ClusterTime, Deployment, Service, Task, TaskState, defaults};

/// Number of failures that a slot remembers. A rollout fails when one slot has that many: with the default
/// restart delay this takes a minute, and a service often fails a few times until its database has started.
pub const MAX_FAILURES: usize = 10;

/// Whether the rollout of a task worked.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum TaskVerdict {
    /// Not known yet. A task that is stopped or interrupted before its verdict never gets one.
    #[default]
    Pending,
    /// It has passed its monitor period, or has done its work.
    Healthy {
        /// When, on the cluster's clock.
        at: ClusterTime,
    },
    /// It did not get that far. Its status says why.
    Failed {
        /// When, on the cluster's clock.
        at: ClusterTime,
    },
}

impl TaskVerdict {
    /// When the verdict was reached; `None` while it is pending.
    #[must_use]
    pub const fn at(&self) -> Option<ClusterTime> {
        match self {
            Self::Pending => None,
            Self::Healthy { at } | Self::Failed { at } => Some(*at),
        }
    }

    /// True for [`Self::Pending`].
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        matches!(self, Self::Pending)
    }

    /// True for [`Self::Failed`].
    #[must_use]
    pub const fn is_failed(&self) -> bool {
        matches!(self, Self::Failed { .. })
    }
}

/// A failed task, as its successors remember it after the reaper has deleted it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PastFailure {
    /// When the task was created.
    pub created_at: ClusterTime,
    /// When its end was reported.
    pub ended_at: ClusterTime,
    /// How long it was in the state RUNNING.
    pub run: Duration,
    /// See [`VerdictRule::is_crash`].
    pub is_crash: bool,
}

/// Judges the tasks of one service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerdictRule {
    /// How long a task must run.
    pub monitor: Duration,
    /// Whether exit code 0 is a success.
    pub may_complete: bool,
    /// Whether only exit code 0 is a success.
    pub must_complete: bool,
    /// How long a task may fail its health check or its port probe.
    pub probe_limit: Duration,
}

impl VerdictRule {
    /// The rule for a service. `deployment` is the newest one of its stack.
    #[must_use]
    pub fn new(service: &Service, deployment: Option<&Deployment>) -> Self {
        let spec = &service.spec;
        let config = if service.is_rolling_back() { &spec.rollback } else { &spec.update };
        let monitor = config.as_ref().map(|it| it.monitor).filter(|it| !it.is_zero());
        let active = deployment.filter(|it| it.status.state.is_active());
        Self {
            monitor: monitor.unwrap_or(defaults::UPDATE_MONITOR),
            may_complete: service.kind.may_complete(),
            must_complete: service.blocks_release(),
            probe_limit: active.map_or(defaults::PROGRESS_DEADLINE, |it| it.progress_deadline),
        }
    }

    /// The verdict that a pending task gets unless its status changes first. Its time may be in the future.
    #[must_use]
    pub fn upcoming(&self, task: &Task) -> TaskVerdict {
        let at = task.status.applied_at;
        match task.status.state {
            TaskState::Complete if self.may_complete => TaskVerdict::Healthy { at },
            TaskState::Complete | TaskState::Failed | TaskState::Rejected => {
                TaskVerdict::Failed { at }
            }
            _ if self.must_complete || !task.is_under_review() => TaskVerdict::Pending,
            _ if task.fails_probe() => TaskVerdict::Failed { at: at.after(self.probe_limit) },
            _ => TaskVerdict::Healthy { at: at.max(task.ran_at.after(self.monitor)) },
        }
    }

    /// Whether the task's own end is a failure, before or after its verdict. A task that was stopped or
    /// interrupted has not failed, whatever its exit code is.
    #[must_use]
    pub fn is_failure(&self, task: &Task) -> bool {
        task.has_failed() || task.status.state == TaskState::Complete && !self.may_complete
    }

    /// Whether the task failed after its start. Some workers exit with 0 after a time limit, to be restarted.
    #[must_use]
    pub fn is_crash(&self, task: &Task) -> bool {
        let is_recycled = task.status.state == TaskState::Complete
            && task.status.applied_at.since(task.started_at()) > self.monitor;
        self.is_failure(task) && task.status.state != TaskState::Rejected && !is_recycled
    }

    /// The latest failures of the task's spec in its slot, including its own, oldest first. Empty once the
    /// task has outlived them.
    #[must_use]
    pub fn failures(&self, task: &Task, now: ClusterTime) -> Vec<PastFailure> {
        let run = task.run_time(now);
        let mut all = task.earlier_failures.clone();
        if self.is_failure(task) {
            let created_at = task.meta.created_at;
            let ended_at = task.status.applied_at;
            all.push(PastFailure { created_at, ended_at, run, is_crash: self.is_crash(task) });
            all.drain(..all.len().saturating_sub(MAX_FAILURES));
        } else {
            let longest = crashes_in_a_row(&all).iter().map(|it| it.run).max().unwrap_or_default();
            if run >= stable_run(longest) {
                all.clear();
            }
        }
        all
    }
}

/// The crashes at the end of `failures` that followed each other quickly, oldest first.
#[must_use]
pub fn crashes_in_a_row(failures: &[PastFailure]) -> &[PastFailure] {
    let other = failures.iter().rposition(|it| !it.is_crash || it.run >= MAX_CRASH_RUN);
    &failures[other.map_or(0, |index| index + 1)..]
}

impl Task {
    /// True if time alone may bring the task its verdict, because it runs or fails its probe.
    #[must_use]
    pub fn is_under_review(&self) -> bool {
        let is_timed = self.status.is_healthy() || self.may_run() && self.fails_probe();
        self.verdict.is_pending() && self.wanted() && is_timed
    }

    /// Whether the task has been RUNNING.
    #[must_use]
    pub fn has_run(&self) -> bool {
        self.ran_at != ClusterTime::default()
    }

    /// When the task began to run or, if that was never reported, the earliest time it could have started.
    #[must_use]
    pub fn started_at(&self) -> ClusterTime {
        if self.has_run() { self.ran_at } else { self.meta.created_at.max(self.start_after) }
    }

    /// How long the task was in the state RUNNING.
    #[must_use]
    pub fn run_time(&self, now: ClusterTime) -> Duration {
        let until = if self.status.state.is_terminal() { self.status.applied_at } else { now };
        if self.has_run() { until.since(self.ran_at) } else { Duration::ZERO }
    }
}
