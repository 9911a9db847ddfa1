//! Readiness checks: which tasks get the traffic of their service.
//!
//! Readiness is independent of [health](crate::health). A replica of a database is healthy and not ready.
//! It has no relation to the task state READY.
//!
//! No rollout waits for readiness, because a replica never becomes ready. A failed check resets open
//! connections, or a client's pool would keep writing to a demoted primary.

use std::time::Duration;

use crate::{ClusterTime, Task, TaskState};

/// Label of a service: a shell command that exits with 0 while the task is ready.
pub const COMMAND_LABEL: &str = "swarm.readiness.command";
/// Label of a service: the time between two runs of the command.
pub const INTERVAL_LABEL: &str = "swarm.readiness.interval";

pub(crate) const MIN_INTERVAL: Duration = Duration::from_millis(100);
const DEFAULT_INTERVAL: Duration = Duration::from_secs(2);
/// A timeout closes connections, so a short interval does not shorten it.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The readiness check of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadinessCheck {
    /// The argument of `/bin/sh -c`.
    pub command: String,
    /// Time from the end of one run to the start of the next.
    pub interval: Duration,
}

impl ReadinessCheck {
    /// A check with the default interval; `None` for a command that no shell can run.
    #[must_use]
    pub fn new(command: &str) -> Option<Self> {
        let is_valid = !command.trim().is_empty() && !command.contains('\0');
        is_valid.then(|| Self { command: command.to_owned(), interval: DEFAULT_INTERVAL })
    }

    /// A run that takes longer has failed.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.interval.max(MIN_TIMEOUT)
    }
}

/// The result of a task's readiness check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadinessStatus {
    /// True if the last run succeeded, and the managers have not revoked that result.
    pub passes: bool,
    /// True while the node cannot run a check that has passed, as when containerd is down.
    pub is_stale: bool,
    /// How often the node has changed this status. It orders the reports.
    pub transitions: u64,
    /// When `passes` last changed, on the proposer's clock. Ignored in reports.
    pub changed_at: ClusterTime,
}

impl ReadinessStatus {
    /// The status after a run with a new result.
    #[must_use]
    pub const fn after(self, passes: bool) -> Self {
        Self { passes, is_stale: false, transitions: self.transitions.saturating_add(1), ..self }
    }
}

impl Task {
    /// The readiness check with which the task was created.
    #[must_use]
    pub fn readiness_check(&self) -> Option<&ReadinessCheck> {
        self.template.service_annotations.fields.readiness.as_ref()
    }

    /// True if the task has a readiness check, runs, and passes the check.
    #[must_use]
    pub fn passes_readiness(&self) -> bool {
        self.status.state == TaskState::Running && self.status.readiness.passes
    }

    /// True if the task has a readiness check, and does not pass it.
    #[must_use]
    pub fn fails_readiness(&self) -> bool {
        self.readiness_check().is_some() && !self.passes_readiness()
    }
}
