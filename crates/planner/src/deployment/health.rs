//! Judges one service of a deployment by its tasks.
//!
//! A service is healthy when each slot has a task of the present spec that has run for the monitor period
//! or has completed, the update has ended, and all older tasks have stopped. Tasks on nodes that are down
//! do not count, and a global service has slots only on nodes that accept tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::deployment::{FailureReason, Workload};
use swarm_types::object::job::RunOutcome;
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{NodeId, Service, Task, TaskId, TaskState, Timestamp, defaults};

use super::jobs;
use crate::orchestrate::{global_slots, is_over, replaced_tasks, unmet_dependency};

/// Number of failed tasks for each slot after which a service has failed. With the default restart delay
/// this takes a minute. A service often fails a few times until its database has started.
const MAX_FAILURES: u64 = 10;

/// The tasks of a service, as a deployment counts them.
pub(super) struct Health<'v> {
    view: &'v Snapshot,
    service: &'v Service,
    /// Whether its tasks must complete.
    must_complete: bool,
    /// Its earlier tasks were serving, so exit code 0 is a failure under every restart policy.
    was_serving: bool,
    /// Number of slots that the service should have.
    pub(super) desired: u64,
    /// No node satisfies the requirements of a global service.
    is_unplaced: bool,
    slots: Vec<Slot<'v>>,
}

/// The tasks of a slot in the present run, oldest first.
#[derive(Default)]
struct Slot<'v> {
    /// Tasks of the present spec that are newer than all others, or still wanted.
    fresh: Vec<&'v Task>,
    /// Tasks of other specs that are still wanted.
    outdated: Vec<&'v Task>,
}

/// The state of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// Not healthy yet. With a time, it is healthy then unless a task fails.
    Pending(Option<Timestamp>),
    /// Healthy.
    Healthy,
    /// It will not become healthy, with the details for people.
    Failed(FailureReason, String),
}

impl<'v> Health<'v> {
    pub(super) fn of(view: &'v Snapshot, service: &'v Service) -> Self {
        let nodes = service.spec.mode.is_global().then(|| global_slots(view, service));
        let replaced: BTreeSet<TaskId> = replaced_tasks(view, service).into_iter().collect();
        let iteration = service.job.map(|job| job.iteration);
        let mut slots = BTreeMap::<(u64, Option<NodeId>), Slot<'v>>::new();
        for task in view.tasks_of_service(&service.id) {
            let node = task.node.filter(|_| nodes.is_some());
            let is_elsewhere = nodes
                .as_ref()
                .zip(node)
                .is_some_and(|(it, id)| !it.iter().any(|it| it.contains(&id)));
            let is_gone = task.desired >= TaskState::Remove || view.is_lost(task);
            if is_elsewhere || is_gone || task.job_iteration != iteration {
                continue;
            }
            let slot = slots.entry((task.slot, node)).or_default();
            if iteration.is_some() || task.is_up_to_date(service) && !replaced.contains(&task.id) {
                slot.fresh.push(task);
            } else {
                // An earlier release may have had the present spec.
                slot.fresh.retain(|it| it.wanted());
                slot.outdated.extend(task.wanted().then_some(task.as_ref()));
            }
        }
        let desired = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { .. } => service.completions(),
            ServiceMode::Global | ServiceMode::GlobalJob => {
                nodes.iter().flatten().flatten().count() as u64
            }
        };
        let (must_complete, is_unplaced) =
            (jobs::must_complete(view, service), nodes == Some(None));
        let slots = slots.into_values().collect();
        Self { view, service, must_complete, was_serving: false, desired, is_unplaced, slots }
    }

    /// Judges the tasks as those of that workload.
    pub(super) fn with_workload(self, workload: Workload) -> Self {
        Self { was_serving: workload == Workload::Server, ..self }
    }

    /// Number of slots with a running task of any spec.
    pub(super) fn serving(&self) -> u64 {
        let serves = |slot: &&Slot<'_>| slot.fresh.iter().chain(&slot.outdated).any(|it| runs(it));
        self.slots.iter().filter(serves).count() as u64
    }

    /// Number of slots whose task has the present spec, and runs or has completed.
    pub(super) fn ready(&self) -> u64 {
        self.slots.iter().filter(|slot| self.stable_at(slot).is_some()).count() as u64
    }

    /// Whether a task of the present spec matches.
    pub(super) fn any_fresh(&self, matches: impl Fn(&Task) -> bool) -> bool {
        self.slots.iter().flat_map(|slot| &slot.fresh).any(|task| matches(task))
    }

    /// The tasks of the present spec that have failed. A server also fails by exiting with code 0.
    pub(super) fn failed_tasks(&self) -> impl Iterator<Item = &'v Task> {
        let tasks = self.slots.iter().flat_map(|slot| slot.fresh.iter().copied());
        tasks.filter(|task| self.is_failure(task))
    }

    fn is_failure(&self, task: &Task) -> bool {
        task.has_failed() || task.status.state == TaskState::Complete && !self.may_complete()
    }

    /// The last task of a slot in which the restart policy allows no further one.
    pub(super) fn exhausted(&self) -> impl Iterator<Item = &'v Task> {
        let is_final = |task: &&Task| task.desired >= TaskState::Complete && task.ended_by_itself();
        let last = self.slots.iter().filter(|slot| slot.outdated.is_empty()).filter_map(|slot| {
            let has_successor = slot.fresh.iter().any(|it| !it.status.state.is_terminal());
            slot.fresh.last().copied().filter(|_| !has_successor)
        });
        last.filter(is_final).filter(|task| !task.wanted() || !task.has_failed())
    }

    /// Whether the present run of a job was stopped at its time limit.
    pub(super) fn has_timed_out(&self) -> bool {
        self.service.job.and_then(|job| job.outcome()) == Some(RunOutcome::TimedOut)
    }

    /// Judges the service. `failed_tasks` is the number of its failed tasks since `since`.
    pub(super) fn verdict(&self, failed_tasks: u64, since: Timestamp, now: Timestamp) -> Verdict {
        if self.service.waits_for_schedule() {
            return Verdict::Healthy;
        }
        if self.has_timed_out() {
            let message = "the run timed out; fix the job, or raise its swarm.job.timeout";
            return Verdict::Failed(FailureReason::TasksFailed, message.to_owned());
        }
        let stable_at = self.stable_at_all();
        if self.must_complete && stable_at.is_some() {
            return Verdict::Healthy;
        }
        let last = self.failed_tasks().max_by_key(|task| task.status.applied_at);
        if let Some(update) = &self.service.update_status {
            let has_unplaced = update.state == UpdateState::Completed
                && update.unplaced_tasks > 0
                && update.completed_at >= Some(since);
            if update.state.is_paused() || has_unplaced && stable_at.is_none() {
                let last =
                    last.filter(|it| update.state.is_paused() && it.status.applied_at >= since);
                let message = last.map_or(update.message.clone(), |it| failed(it, failed_tasks));
                return Verdict::Failed(FailureReason::UpdateFailed, message);
            }
        }
        // A running update judges its failed tasks itself. However, it would repeat a migration forever,
        // and it takes exit code 0 for a success.
        let is_judged =
            |task: &&Task| self.must_complete || !self.service.is_updating() || !task.has_failed();
        let is_looping = failed_tasks >= MAX_FAILURES.saturating_mul(self.desired.max(1));
        let exhausted = self.exhausted().filter(|task| self.is_failure(task));
        let task = exhausted.chain(last.filter(|_| is_looping)).find(is_judged);
        if let Some(task) = task.filter(|_| stable_at.is_none()) {
            return Verdict::Failed(FailureReason::TasksFailed, failed(task, failed_tasks));
        }
        match stable_at.filter(|_| !self.service.is_updating() && self.stopping().is_none()) {
            Some(at) if is_over(at, self.monitor(), now) => Verdict::Healthy,
            at => Verdict::Pending(at),
        }
    }

    /// What a service that is not healthy waits for, for people.
    pub(super) fn waits_for(&self) -> String {
        if self.is_unplaced {
            let constraints = &self.service.spec.task.placement.constraints;
            return match constraints.is_empty() {
                true => "no suitable node".to_owned(),
                false => format!("no suitable node (constraints: {})", constraints.join(", ")),
            };
        }
        if self.stable_at_all().is_some() {
            return match self.stopping() {
                Some(_) => "old tasks stop".to_owned(),
                None => "checking that it stays up".to_owned(),
            };
        }
        if let Some(unmet) = unmet_dependency(self.view, self.service) {
            return unmet.explanation;
        }
        let lost = self
            .view
            .tasks_of_service(&self.service.id)
            .find(|task| self.must_complete && task.wanted() && self.view.is_lost(task));
        if let Some(node) = lost.and_then(|task| self.view.node(&task.node?)) {
            return format!("node {} is down, and may still run it", node.description.hostname);
        }
        let late = self.slots.iter().filter(|slot| self.stable_at(slot).is_none());
        late.filter_map(Slot::delay).next().unwrap_or_default()
    }

    /// When all slots are stable; `None` while one is not ready.
    fn stable_at_all(&self) -> Option<Timestamp> {
        let is_used = |slot: &&Slot<'_>| {
            let is_wanted = !slot.outdated.is_empty() || slot.fresh.iter().any(|it| it.wanted());
            is_wanted || self.stable_at(slot).is_some()
        };
        let times = self.slots.iter().filter(is_used);
        let times = times.map(|slot| self.stable_at(slot).filter(|_| slot.outdated.is_empty()));
        let times: Vec<Timestamp> = times.collect::<Option<_>>()?;
        let is_all = times.len() as u64 == self.desired && !self.is_unplaced;
        is_all.then(|| times.into_iter().max().unwrap_or_default())
    }

    /// When the slot's task has run for the monitor period; `None` if the slot is not ready.
    fn stable_at(&self, slot: &Slot<'_>) -> Option<Timestamp> {
        let has_completed = slot.fresh.iter().any(|it| it.status.state == TaskState::Complete);
        if has_completed && self.may_complete() {
            return Some(Timestamp::default());
        }
        let running = slot.fresh.iter().find(|task| runs(task) && !self.must_complete)?;
        Some(running.ran_at.after(self.monitor()))
    }

    /// Whether exit code 0 is a success. With a long restart delay, a service runs periodically.
    fn may_complete(&self) -> bool {
        let restart = &self.service.spec.task.restart;
        let is_server = match restart.condition {
            RestartCondition::Any => restart.delay <= self.monitor(),
            RestartCondition::OnFailure | RestartCondition::None => self.was_serving,
        };
        self.must_complete || self.service.spec.mode.is_job() || !is_server
    }

    /// A task with an order to stop, on a node that can report its end.
    fn stopping(&self) -> Option<TaskId> {
        let can_report = |task: &Task| {
            let node = task.node.and_then(|node| self.view.node(&node));
            node.is_some_and(|node| node.status.state == NodeState::Ready)
        };
        let mut tasks = self.view.tasks_of_service(&self.service.id);
        tasks.find(|task| !task.wanted() && task.may_run() && can_report(task)).map(|task| task.id)
    }

    fn monitor(&self) -> Duration {
        Self::monitor_of(self.service)
    }

    /// How long tasks must run before they count as stable.
    pub(super) fn monitor_of(service: &Service) -> Duration {
        let monitor = service.spec.update.as_ref().map(|update| update.monitor);
        monitor.filter(|it| !it.is_zero()).unwrap_or(defaults::UPDATE_MONITOR)
    }
}

impl Slot<'_> {
    /// Why the new task of the slot is not ready; `None` if the slot has none.
    fn delay(&self) -> Option<String> {
        let new = self.fresh.iter().rfind(|task| !task.status.state.is_terminal() && task.wanted());
        if let Some(task) = new.filter(|task| !task.status.err.is_empty()) {
            return Some(task.status.err.replace(char::is_control, " "));
        }
        let failed = self.fresh.iter().rfind(|task| task.ended_by_itself());
        let state = new.filter(|task| task.status.state >= TaskState::Assigned).map(|task| {
            match task.status.state {
                TaskState::Running if task.status.unready => "a task is unhealthy",
                TaskState::Running => "a task runs",
                state if state < TaskState::Ready => "a node prepares a task",
                _ => "a task starts",
            }
        });
        failed.map(|task| format!("last try: {}", ending(task))).or(state.map(str::to_owned))
    }
}

fn runs(task: &Task) -> bool {
    task.wanted() && task.status.state == TaskState::Running && !task.status.unready
}

fn failed(last: &Task, count: u64) -> String {
    let verb = if last.has_failed() { "failed" } else { "ended" };
    let times = if count <= 1 { "once".to_owned() } else { format!("{count} times") };
    format!("a task {verb} {times}: {}", ending(last))
}

/// How a task ended that was not stopped on request.
fn ending(task: &Task) -> String {
    let error = task.status.err.replace(char::is_control, " ");
    match task.status.state {
        TaskState::Complete => "exit code 0".to_owned(),
        _ => error.strip_prefix("task: ").unwrap_or(&error).to_owned(),
    }
}
