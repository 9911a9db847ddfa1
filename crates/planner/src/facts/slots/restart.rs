//! Restart policy: whether to replace a task that has ended or lost its node.
//!
//! Only a task that ended by itself uses an attempt. Drains, shutdowns, lost nodes and a host without
//! memory use none.
//!
//! The attempts in a slot are computed from its tasks. Each task also stores the attempts before
//! it, because [`reap`](crate::orchestrate::reap) may have deleted their tasks.

use std::time::Duration;

use swarm_types::fault::TaskFault;
use swarm_types::schedule::DEFAULT_ATTEMPTS;
use swarm_types::spec::task::{RestartCondition, RestartPolicy};
use swarm_types::{ClusterTime, Reason, Task, TaskState, Template};

use crate::facts::timing::MAX_CLOCK_SKEW;

/// Maximum number of start times in a task. A higher limit within a window can never be reached.
const MAX_STARTS: usize = 1_000;

/// The tasks of a slot whose attempts count together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Run {
    /// Those with this version of the spec.
    Spec(u64),
    /// Those of this run of a job, also if the spec changes during the run.
    Job(u64),
}

/// The run of a task with this spec version. `iteration` is `None` unless it belongs to a job.
pub(crate) fn run(spec_version: u64, iteration: Option<u64>) -> Run {
    iteration.map_or(Run::Spec(spec_version), Run::Job)
}

fn run_of(task: &Task) -> Run {
    run(task.spec_version(), task.job_iteration)
}

/// The restart policy of a task. A scheduled run always has a limit, because endless attempts would
/// block all later runs.
fn policy(template: &Template) -> RestartPolicy {
    let policy = template.spec.restart.clone();
    let is_scheduled = template.service_annotations.fields.schedule.is_some();
    // 0 means no limit. `max_attempts` counts restarts, so the first attempt is subtracted.
    if is_scheduled && policy.max_attempts == 0 {
        RestartPolicy { max_attempts: DEFAULT_ATTEMPTS - 1, window: Duration::ZERO, ..policy }
    } else {
        policy
    }
}

/// Attempts at one spec in one slot. The greater value has more attempts.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attempts {
    /// Number of attempts.
    pub(crate) count: u64,
    /// Start times of the latest attempts, oldest first.
    pub(crate) starts: Vec<ClusterTime>,
}

impl Attempts {
    /// The attempts with that version of the spec, in that run of a job. `slot` has all tasks of
    /// the slot, oldest first. The successor of a stopped or interrupted task continues its attempt.
    fn of(slot: &[&Task], run: Run) -> Self {
        let mut attempts = Self::default();
        for task in slot.iter().filter(|task| run_of(task) == run) {
            // The task remembers earlier attempts whose tasks may have been deleted. They include those
            // counted so far, so the greater record is taken instead of the sum.
            let remembered =
                Self { count: task.earlier_attempts, starts: task.earlier_starts.clone() };
            attempts = attempts.max(remembered);
            if ended_without_dependency(task) {
                // A service that this one depends on was away. That outage may also have caused the
                // earlier failures, before the managers noticed it, so the count starts again.
                attempts = Self::default();
            } else if uses_attempt(task) {
                attempts.count += 1;
                attempts.starts.push(task.started_at());
            }
        }
        attempts
    }

    /// The attempts to store in the next task of the slot, with the latest start times in the window.
    pub(crate) fn to_remember(
        slot: &[&Task],
        run: Run,
        template: &Template,
        now: ClusterTime,
    ) -> Self {
        let policy = policy(template);
        // The attempts have no limit, so nothing counts them.
        if policy.max_attempts == 0 {
            return Self::default();
        }
        let Self { count, mut starts } = Self::of(slot, run);
        // Without a window, only the number of attempts matters.
        if policy.window.is_zero() {
            return Self { count, starts: Vec::new() };
        }
        starts.retain(|start| now.since(*start) <= policy.window);
        let surplus = starts.len().saturating_sub(MAX_STARTS);
        starts.drain(..surplus);
        Self { count, starts }
    }

    /// Start times of the restarts, which are all attempts except the first.
    fn restarts(mut self) -> Vec<ClusterTime> {
        // Old start times are dropped, so the first one is only there if all are.
        let has_first_attempt = self.count > 0 && self.starts.len() as u64 == self.count;
        if has_first_attempt {
            self.starts.remove(0);
        }
        self.starts
    }
}

/// Whether `task` may be replaced by a new task in its slot. `is_lost` is true if its node is down,
/// drained or unsuitable, or has interrupted it. A task that a user restarted is replaced under every policy.
///
/// `slot` has all tasks of the slot, oldest first. Every attempt except the first, with the same
/// spec or in the same run of a job, is a restart.
pub(crate) fn allowed(task: &Task, slot: &[&Task], now: ClusterTime, is_lost: bool) -> bool {
    if is_restarted(task) {
        return true;
    }
    let policy = policy(&task.template);
    // The policy restarts nothing, but `replace_lost` replaces a task that its node has cut off.
    if policy.condition == RestartCondition::None {
        let is_cut_off = !task.status.state.is_terminal() || task.was_interrupted();
        // A job's task that may have started could have done its work already, and must not do it
        // twice.
        let repeats_run = task.job_iteration.is_some() && task.may_have_started();
        return policy.replace_lost && is_lost && is_cut_off && !repeats_run;
    }
    // The task has succeeded, and the policy only restarts failures.
    if !policy.condition.follows(task.status.state == TaskState::Complete) {
        return false;
    }
    // The attempts have no limit, or the task's node or a lack of host memory ended it, which uses
    // none.
    if policy.max_attempts == 0 || task.was_interrupted() || is_host_oom(task) {
        return true;
    }
    let attempts = Attempts::of(slot, run_of(task));
    // Without a window all attempts count. The first one is no restart, hence `<=`.
    if policy.window.is_zero() {
        return attempts.count <= policy.max_attempts;
    }
    restarts_in_window(task, attempts, policy.window, now) < policy.max_attempts
}

/// Number of restarts that started at most `window` before the task ended. For a task that has not ended, the
/// time of the order to stop counts, or else `now`.
///
/// The leader's clock can be behind the times in the state. So a restart more than [`MAX_CLOCK_SKEW`] after
/// `now` is ignored, and restarts with equal times count as one.
fn restarts_in_window(task: &Task, attempts: Attempts, window: Duration, now: ClusterTime) -> u64 {
    let ended = if task.status.state.is_terminal() {
        task.status.applied_at
    } else if task.wanted() {
        now
    } else {
        task.meta.updated_at
    };
    let latest_start = ended.min(now.after(MAX_CLOCK_SKEW));
    let mut restarts = attempts.restarts();
    restarts.retain(|start| *start <= latest_start && ended.since(*start) <= window);
    restarts.dedup();
    restarts.len() as u64
}

/// True for a task that the planner stopped before it ran.
pub(crate) fn was_cancelled(task: &Task) -> bool {
    if task.wanted() || task.has_run() {
        return false;
    }
    let has_other_cause = task.ended_by_itself() || is_restarted(task) || task.was_interrupted();
    !has_other_cause
}

/// True if a drain or a node outage ended the task's process, whether or not the managers ordered the stop.
pub(crate) fn was_cut_off(task: &Task) -> bool {
    // The managers stopped the task because its node is down, drained or removed.
    let is_ordered = task.status.state == TaskState::Shutdown
        && task.desired_reason == Some(Reason::NodeInvalid);
    (is_ordered || task.was_interrupted()) && task.may_have_started()
}

/// True for an interrupted task that was not replaced because its restart policy forbids it.
pub(crate) fn stays_interrupted(task: &Task) -> bool {
    if task.wanted() || !task.was_interrupted() {
        return false;
    }
    // A global task that was stopped for another reason than its own end, such as a drain, gets a
    // successor when its node returns.
    if task.template.global && task.desired_reason != Some(Reason::TaskEnded) {
        return false;
    }
    task.spec().restart.condition == RestartCondition::None && !is_restarted(task)
}

/// Whether the task uses no attempt because its host ran out of memory. It may be the one that leaks, so it
/// has failed in every other respect. A scheduled run keeps its limit: see [`policy`].
fn is_host_oom(task: &Task) -> bool {
    let is_killed = matches!(task.status.fault, Some(TaskFault::HostOutOfMemory { .. }));
    is_killed && task.has_failed() && task.template.service_annotations.fields.schedule.is_none()
}

/// Whether the task's end counts against the restart policy's limit.
fn uses_attempt(task: &Task) -> bool {
    task.ended_by_itself() && !is_restarted(task) && !is_host_oom(task)
}

/// Whether the task ended while a service that it depends on was away.
fn ended_without_dependency(task: &Task) -> bool {
    task.desired_reason == Some(Reason::DependencyAway)
}

/// Whether the task was stopped for a reason that [always gives it a successor](is_unconditional).
fn is_restarted(task: &Task) -> bool {
    task.desired == TaskState::Shutdown && is_unconditional(task, task.desired_reason)
}

/// Whether a task that stops for this reason is replaced under every policy, and uses no attempt.
pub(crate) fn is_unconditional(task: &Task, reason: Option<Reason>) -> bool {
    match reason {
        Some(Reason::Drained | Reason::Restarted | Reason::VolumeOperation) => true,
        // Only its restart policy says whether a job may run twice.
        Some(Reason::PrimaryEnded) => task.job_iteration.is_none(),
        // After `swarm stack stop`, a server that was running comes back. A job follows its restart
        // policy, a task that never ran counts as cancelled, and one that exited by itself has done its
        // work.
        Some(Reason::StackStopped) => {
            task.job_iteration.is_none() && task.has_run() && !task.ended_by_itself()
        }
        _ => false,
    }
}
