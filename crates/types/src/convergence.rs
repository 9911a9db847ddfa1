//! Waiting for a service to converge: the managers' verdict, and the progress.
//!
//! Neither side stores anything about a wait. The client names the revision that its change wrote, and any
//! manager answers from the replicated state.

use std::collections::BTreeMap;

use crate::fault::TaskFault;
use crate::{NodeId, Task, TaskId, TaskState};

/// Whether a wait is over.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ConvergenceState {
    /// The service has neither converged nor failed.
    #[default]
    Pending,
    /// All tasks have run for the monitor period, or have completed.
    Converged,
    /// The update was rolled back, paused or superseded, or the tasks keep failing.
    Failed,
}

/// The verdict on a service, with its progress.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServiceProgress {
    /// The verdict.
    pub state: ConvergenceState,
    /// Why the service has failed, for people; empty in other states.
    pub failure: String,
    /// Number of slots whose task has the present spec, and runs or has completed.
    pub running: u64,
    /// Desired number of slots.
    pub wanted: u64,
    /// Whether it is a global service.
    pub is_global: bool,
    /// Maximum number of tasks of a job that run at the same time; `None` for other services.
    pub concurrent: Option<u64>,
    /// The message of a running rollback.
    pub rolling_back: Option<String>,
    /// The slots that have a task of the present spec.
    pub slots: Vec<SlotProgress>,
    /// Why a global service has no tasks.
    pub unplaced: Option<String>,
    /// Which task is using its grace period, and for how long at most.
    pub draining: Option<String>,
    /// The rest of the monitor period, in seconds and rounded up; `None` outside of that period.
    pub stable_in_secs: Option<u64>,
    /// The last task that failed. Its output may show the cause.
    pub failed: Option<TaskId>,
    /// The warning of a new task; empty without one.
    pub warning: String,
}

impl ServiceProgress {
    /// The reason of the first task that does not run; `None` without a reason.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.slots
            .iter()
            .find_map(SlotProgress::reason)
            .or(self.unplaced.as_deref())
            .or(self.draining.as_deref())
    }
}

/// State of the task in a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotProgress {
    /// Position of the slot, counted from 1. The stored slot numbers can have gaps.
    pub number: u64,
    /// The node that identifies the slot of a global service.
    pub node: Option<NodeId>,
    /// State of its task.
    pub state: TaskState,
    /// Why the task does not run, see [`reasons`]; empty without a reason.
    pub error: String,
}

impl SlotProgress {
    /// Why the task does not run; `None` if it runs or has completed.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        let is_late = !matches!(self.state, TaskState::Running | TaskState::Complete);
        Some(self.error.as_str()).filter(|error| is_late && !error.is_empty())
    }
}

/// A fault for each task that does not run. A new task shows how the previous one in its slot
/// ended, so `tasks` must contain the history.
#[must_use]
pub fn reasons<'t>(
    tasks: impl IntoIterator<Item = &'t Task> + Clone,
) -> BTreeMap<TaskId, TaskFault> {
    let slot = |it: &Task| (it.service(), it.slot_key());
    let mut failed = BTreeMap::new();
    for task in tasks.clone().into_iter().filter(|task| task.has_failed()) {
        let last = failed.entry(slot(task)).or_insert(task);
        if last.meta.created_at < task.meta.created_at {
            *last = task;
        }
    }
    let reason = |task: &Task| {
        if task.status.fault.is_some() {
            return task.status.fault.clone();
        }
        let last = failed.get(&slot(task))?;
        let is_next = task.status.state < TaskState::Running
            && last.meta.created_at < task.meta.created_at
            && last.spec() == task.spec();
        let cause = last.status.fault.as_ref().filter(|_| is_next)?;
        Some(TaskFault::LastTry { cause: Box::new(cause.clone()) })
    };
    tasks.into_iter().filter_map(|task| Some((task.id, reason(task)?))).collect()
}

/// Describes the end of a task that was not asked to stop.
#[must_use]
pub fn ending(task: &Task) -> String {
    match &task.status.fault {
        _ if task.status.state == TaskState::Complete => "exit code 0".to_owned(),
        Some(fault) => fault.to_fault().with_advice(),
        None => String::new(),
    }
}
