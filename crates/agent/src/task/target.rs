//! Target of a task, as the managers assign it, and the work that follows from it.

use std::sync::Arc;
use std::time::Duration;

use swarm_types::fault::TaskFault;
use swarm_types::object::task::Interruption;
use swarm_types::{Task, TaskState, Timestamp};

use super::step::{Call, Step};
use crate::store::StoredTarget;

/// Target of a task.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// Bring it to its desired state.
    Pursue(Arc<Task>),
    /// A forced new cluster does not know the task. End it, and remove it at `until` unless the
    /// cluster assigns it again.
    Retire {
        /// Time between stop signal and SIGKILL.
        grace: Duration,
        /// When it is removed.
        until: Timestamp,
    },
    /// The managers removed the task from this node. End it and remove its container.
    Remove {
        /// Time between stop signal and SIGKILL.
        grace: Duration,
    },
}

impl From<StoredTarget> for Target {
    fn from(stored: StoredTarget) -> Self {
        match stored {
            StoredTarget::Pursue(task) => Self::Pursue(Arc::from(task)),
            StoredTarget::Retire { grace, until } => Self::Retire { grace, until },
            StoredTarget::Remove { grace } => Self::Remove { grace },
        }
    }
}

impl Target {
    /// Time between stop signal and SIGKILL.
    pub(crate) fn grace(&self) -> Duration {
        match self {
            Self::Pursue(task) => grace(task),
            Self::Retire { grace, .. } | Self::Remove { grace } => *grace,
        }
    }
}

/// Time a task has between stop signal and SIGKILL.
pub(crate) fn grace(task: &Task) -> Duration {
    task.spec().container().map(|container| container.grace_period()).unwrap_or_default()
}

/// Bytes of memory that a task may use; 0 means no limit.
pub(super) fn memory_limit(task: &Task) -> u64 {
    u64::try_from(task.spec().resources.limits.memory_bytes).unwrap_or(0)
}

/// The desired state. If the managers consider the task ended, for example after they declared the
/// node down, it is ended here too.
pub(super) fn wanted(task: &Task) -> TaskState {
    if task.status.state.is_terminal() { TaskState::Shutdown } else { task.desired }
}

/// Current work of a runner.
#[derive(Debug)]
pub(super) enum Work {
    /// Bring a task to its desired state.
    Pursue(Arc<Task>, TaskAction),
    /// Stop it, and keep its container until that time.
    Retire(Timestamp),
    /// Stop it and remove its container.
    Remove,
}

/// Next action for a task that should exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum TaskAction {
    /// The task has ended. Make sure that no process of its container is left.
    Kill,
    /// Wait until other nodes send it no new connections. Then it gets its stop signal.
    Deregister,
    /// Give its present lease to the watchdog.
    SetLease,
    Step(Step),
    /// Stop a failed task, then report the failure.
    Fail(FailureReason),
}

/// Why the node ends a task without an order. Its container may still run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum FailureReason {
    Unhealthy {
        /// Message of the last health check; empty if an earlier agent ran it.
        why: String,
    },
    Refused(TaskFault),
    /// The managers do not count this as a failure of the task.
    Interrupted(Interruption),
}

impl Work {
    /// Whether this work stops the container within the grace period.
    pub(super) const fn ends(&self) -> bool {
        match self {
            Self::Pursue(_, TaskAction::Step(Step::Call(call))) => matches!(call, Call::Stop),
            Self::Pursue(_, TaskAction::Fail(_)) | Self::Retire(_) | Self::Remove => true,
            Self::Pursue(
                _,
                TaskAction::Kill
                | TaskAction::Deregister
                | TaskAction::SetLease
                | TaskAction::Step(_),
            ) => false,
        }
    }

    /// Whether this work continues if the target now requires `other`.
    pub(super) fn goes_on_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Pursue(_, now), Self::Pursue(_, then)) => now == then,
            (Self::Retire(now), Self::Retire(then)) => now == then,
            (Self::Remove, Self::Remove) => true,
            (Self::Pursue(..) | Self::Retire(_) | Self::Remove, _) => false,
        }
    }
}
