//! Waits until a service has converged.
//!
//! A service has converged when each slot has a running or completed task of the present spec, all
//! older tasks have ended, and every node knows the addresses and ports. This must stay so for the
//! monitor period of the update. Tasks on nodes that are down are ignored.
//!
//! There is no deadline: a service without a suitable node keeps waiting, and its progress shows
//! the reason. Drop the future to stop waiting. [`convergence`] evaluates each observation without
//! a clock. [`failures`] distinguishes a failing service from a slow one.

mod convergence;
mod failures;
mod reasons;

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_types::object::node::NodeState;
use swarm_types::{NodeId, Service, ServiceId, Task, TaskId, TaskState};
use tokio::time::Instant;

use crate::services::TaskFilter;
use crate::{Client, ClientError, Consistency, ServiceRow};

use convergence::Convergence;
use failures::Failures;
pub use reasons::{LAST_TRY, reasons};

/// Interval between two checks.
pub(crate) const POLL: Duration = Duration::from_millis(200);
/// How long to wait while the cluster does not answer. Elections are much shorter.
pub(crate) const LEADERLESS: Duration = Duration::from_secs(60);

/// The expected result.
#[derive(Clone, Copy, Debug)]
pub struct Awaited<'a> {
    /// The service after the change.
    pub service: &'a Service,
    /// Whether its tasks must complete, because another service waits for that.
    pub ends: bool,
    /// Whether an update that was paused before the change counts as a failure, because some tasks
    /// have an old spec. False for changes that do not affect the paused update, such as a change
    /// of labels.
    pub needs_update: bool,
}

/// Progress of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Number of slots with a running task that should run.
    pub running: u64,
    /// Desired number of slots. For a global service, 0 until it has tasks.
    pub wanted: u64,
    /// Whether it is a global service.
    pub is_global: bool,
    /// Number of tasks of a job that should run at the same time; `None` for other services. In a
    /// job, `running` counts the completed tasks.
    pub concurrent: Option<u64>,
    /// The message of a running rollback.
    pub rolling_back: Option<String>,
    /// State of each slot. Slots of global services are identified by node.
    pub slots: Vec<SlotProgress>,
    /// Why a global service has no tasks.
    pub unplaced: Option<String>,
    /// State of the monitor period; `None` before all slots run.
    pub verify: Option<Verify>,
    /// The last task that failed during the wait. Its output may show the reason.
    pub failed: Option<TaskId>,
}

/// State of the task in a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotProgress {
    /// The slot.
    pub slot: SlotKey,
    /// State of its task.
    pub state: TaskState,
    /// Why the task does not run, see [`reasons`]; empty without a reason.
    pub error: String,
}

impl Progress {
    /// The reason of the first task that does not run; `None` without a reason.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.slots.iter().find_map(SlotProgress::reason).or(self.unplaced.as_deref())
    }
}

impl SlotProgress {
    /// Why the task does not run; `None` if it runs or has completed.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        let is_late = !matches!(self.state, TaskState::Running | TaskState::Complete);
        Some(self.error.as_str()).filter(|error| is_late && !error.is_empty())
    }
}

/// Identifies a slot of a service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SlotKey {
    /// A slot of a replicated service, counted from 1. The stored slot numbers can have gaps.
    Number(u64),
    /// A node of a global service.
    Node(NodeId),
}

/// State of the monitor period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verify {
    /// Remaining time in seconds, rounded up.
    Waiting(u64),
    /// A task has failed. The period starts again when all tasks run.
    TaskFailed,
}

/// Result of the wait.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitOutcome {
    /// All tasks kept running, or have completed.
    Converged,
    /// The update was rolled back or paused, or the tasks keep failing.
    Failed {
        /// The error message for the user.
        why: String,
        /// The last task that failed during the wait. Its output may show the reason.
        task: Option<TaskId>,
    },
}

/// State of a service at one time.
#[derive(Clone, Debug)]
struct Observation {
    row: ServiceRow,
    tasks: Vec<Task>,
    down: BTreeSet<NodeId>,
    /// Nodes with a stopped daemon. They cannot report the end of a task.
    off: BTreeSet<NodeId>,
}

impl Client {
    /// Waits until the service has converged or failed. Calls `progress` after each check. If no
    /// node can run its tasks, this never returns.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the service was removed, and those of [`Self::services`].
    pub async fn wait_converged(
        &self,
        awaited: Awaited<'_>,
        mut progress: impl FnMut(&Progress),
    ) -> Result<WaitOutcome, ClientError> {
        let (mut convergence, started) = (Convergence::of(awaited), Instant::now());
        let mut failures = Failures::default();
        loop {
            let observation = self.observe(awaited.service.id).await?;
            let (seen, outcome) = convergence.judge(&observation, started.elapsed());
            let service = &observation.row.service;
            let hopeless = failures.judge(&observation.tasks, service, awaited.ends);
            progress(&Progress { failed: failures.last(), ..seen });
            // A running update handles failures itself. A migration, however, would be repeated
            // forever.
            let goes_on = service.is_updating() && !awaited.ends;
            let hopeless = hopeless.filter(|_| !goes_on && !convergence.stays_paused(service));
            match outcome.or_else(|| hopeless.map(Err)) {
                Some(Ok(())) => return Ok(WaitOutcome::Converged),
                Some(Err(why)) => return Ok(WaitOutcome::Failed { why, task: failures.last() }),
                None => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Reads the state of the service. Repeats this while the cluster has no leader.
    async fn observe(&self, id: ServiceId) -> Result<Observation, ClientError> {
        let began = Instant::now();
        loop {
            match self.look(id).await {
                Err(error) if error.may_pass() && began.elapsed() < LEADERLESS => {
                    tokio::time::sleep(POLL).await;
                }
                seen => return seen,
            }
        }
    }

    async fn look(&self, id: ServiceId) -> Result<Observation, ClientError> {
        let filter = TaskFilter { services: vec![id], ..TaskFilter::default() };
        let row = self.service_row(id).await?;
        let tasks = self.tasks(&filter, Consistency::Linearizable).await?.value;
        let nodes = self.nodes(Consistency::Linearizable).await?.value;
        let in_state = |state: NodeState| -> BTreeSet<NodeId> {
            nodes.iter().filter(|node| node.status.state == state).map(|node| node.id).collect()
        };
        let (down, off) = (in_state(NodeState::Down), in_state(NodeState::Disconnected));
        Ok(Observation { row, tasks, down, off })
    }
}

impl Observation {
    /// True for a task that may still run on a node that is down.
    fn is_lost(&self, task: &Task) -> bool {
        !task.status.state.is_terminal() && task.node.is_some_and(|node| self.down.contains(&node))
    }

    /// True for a running task with an order to stop. False if its node is down or has a stopped
    /// daemon, because such a node cannot report the end.
    fn leaving(&self, task: &Task) -> bool {
        let is_off = task.node.is_some_and(|node| self.off.contains(&node));
        !task.wanted() && !task.status.state.is_terminal() && !self.is_lost(task) && !is_off
    }
}

/// Slot and node of a task within its service.
pub(crate) type Place = (u64, Option<NodeId>);

/// The slot of a task. For a global service, this is its node.
pub(crate) fn place(task: &Task) -> Place {
    (task.slot, task.node.filter(|_| task.template.global))
}

#[cfg(test)]
pub(crate) mod tests;
