//! Waiting for a service to converge: the managers' verdict, and the progress.
//!
//! Neither side stores anything about a wait. The client names the revision that its change wrote, and any
//! manager answers from the replicated state.

use std::collections::BTreeMap;

use crate::fault::{Fault, TaskFault};
use crate::object::service::UpdateStatus;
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
    /// Why the service has failed, unless `failed_update` says so; `None` in other states.
    pub failure: Option<Fault>,
    /// The update that was paused or rolled back, if the service has failed for that reason.
    pub failed_update: Option<UpdateStatus>,
    /// Number of slots whose task has the present spec, and runs or has completed.
    pub running: u64,
    /// Desired number of slots.
    pub wanted: u64,
    /// Whether it is a global service.
    pub is_global: bool,
    /// Maximum number of tasks of a job that run at the same time; `None` for other services.
    pub concurrent: Option<u64>,
    /// The status of a running rollback.
    pub rolling_back: Option<UpdateStatus>,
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
    /// Why the service has failed, with the advice; empty in other states.
    #[must_use]
    pub fn failure_message(&self) -> String {
        let of_update = self.failed_update.as_ref().map(UpdateStatus::outcome);
        of_update.or_else(|| self.failure.as_ref().map(Fault::with_advice)).unwrap_or_default()
    }

    /// The reason of the first task that does not run; `None` without a reason.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        self.slots
            .iter()
            .find_map(SlotProgress::reason)
            .or_else(|| self.unplaced.clone())
            .or_else(|| self.draining.clone())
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
    /// Why the task does not run.
    pub fault: Option<Fault>,
}

impl SlotProgress {
    /// Why the task does not run; `None` if it runs or has completed.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        if matches!(self.state, TaskState::Running | TaskState::Complete) {
            return None;
        }
        self.fault.as_ref().map(Fault::with_advice)
    }
}

/// A fault for each task that does not run. A new task shows how the previous one in its slot
/// ended, so `tasks` must contain the history.
#[must_use]
pub fn reasons<'t>(tasks: impl IntoIterator<Item = &'t Task>) -> BTreeMap<TaskId, TaskFault> {
    let mut slots = BTreeMap::<_, Vec<&Task>>::new();
    for task in tasks {
        slots.entry((task.service(), task.slot_key())).or_default().push(task);
    }
    let mut all = BTreeMap::new();
    for slot in slots.values_mut() {
        slot.sort_by_key(|task| task.meta.created_at);
        for (position, task) in slot.iter().enumerate() {
            let last_try = || {
                let is_starting = task.status.state < TaskState::Running;
                let earlier = is_starting.then(|| &slot[..position])?;
                let failed = last_attempt(earlier, task).filter(|it| it.has_failed())?;
                Some(TaskFault::LastTry { cause: Box::new(ending(failed)) })
            };
            all.extend(task.status.fault.clone().or_else(last_try).map(|fault| (task.id, fault)));
        }
    }
    all
}

/// The newest of a slot's `tasks` that has ended by itself, or has run before `next`. `None` if it has
/// another spec. The tasks are sorted, oldest first.
#[must_use]
pub fn last_attempt<'t>(tasks: &[&'t Task], next: &Task) -> Option<&'t Task> {
    let has_tried = |it: &&Task| it.ended_by_itself() || it.id != next.id && it.has_run();
    let last = tasks.iter().copied().rfind(has_tried);
    last.filter(|it| it.spec_version() == next.spec_version() || it.spec() == next.spec())
}

/// How a task ended that was not asked to stop.
#[must_use]
pub fn ending(task: &Task) -> Fault {
    match &task.status.fault {
        _ if task.status.state == TaskState::Complete => Fault::note("exit code 0"),
        Some(fault) => fault.to_fault(),
        None => Fault::default(),
    }
}
