//! Judges one service by its tasks, for a deployment or for a command that waits.
//!
//! A service is healthy when each slot has a task of the present spec that has run for the monitor period
//! or has completed, the update has ended, and all older tasks have stopped. Tasks on nodes that are down
//! do not count, and a global service has slots only on nodes that accept tasks. After a crash, the tasks must
//! also outlive the crashed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::convergence::{FailedTasks, LAST_TRY, ending};
use swarm_types::fault::RolloutFault;
use swarm_types::object::job::RunOutcome;
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateStatus;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::{ClusterTime, NodeId, Service, Task, TaskId, TaskState};

use super::crashes::Crashes;
use super::rollback_rules::progress_deadline;
use crate::crash::{CrashRule, run_time};
use crate::orchestrate::budget::blocked_update;
use crate::orchestrate::dependencies::unmet_dependency;
use crate::orchestrate::desired::replaced_tasks;
use crate::orchestrate::eligibility::global_slots;
use crate::orchestrate::restart::stays_interrupted;
use crate::orchestrate::roll_forward::awaited_order;
use crate::timing::{is_over, monitor_of};

/// Number of failed tasks in one slot after which a service has failed. With the default restart
/// delay this takes a minute. A service often fails a few times until its database has started.
const MAX_FAILURES: u64 = 10;

/// The tasks of a service, by slot.
pub(super) struct Health<'v> {
    view: &'v Snapshot,
    service: &'v Service,
    /// Whether its tasks must complete.
    must_complete: bool,
    /// Number of slots that the service should have.
    pub(super) desired: u64,
    /// No node satisfies the requirements of a global service.
    pub(super) is_unplaced: bool,
    /// The status of its update is older than the change that is judged.
    has_earlier_update: bool,
    /// That earlier update is paused, so its outdated and its failing tasks stay as they are.
    pub(super) stays_paused: bool,
    pub(super) slots: Vec<Slot<'v>>,
    /// Tasks of a global service on nodes that get no task now.
    elsewhere: Vec<&'v Task>,
    /// The tasks that have failed since the change that is judged.
    pub(super) failures: FailedTasks,
}

/// The tasks of a slot in the present run, oldest first.
#[derive(Default)]
pub(super) struct Slot<'v> {
    /// Tasks of the present spec that are newer than all others, or still wanted.
    pub(super) fresh: Vec<&'v Task>,
    /// Tasks of other specs that are still wanted.
    pub(super) outdated: Vec<&'v Task>,
}

/// The state of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// Not healthy yet. If a time is given, the service becomes healthy then, unless a task fails first.
    Pending(Option<ClusterTime>),
    /// Healthy.
    Healthy,
    /// It will not become healthy.
    Failed(RolloutFault),
}

impl<'v> Health<'v> {
    pub(super) fn of(view: &'v Snapshot, service: &'v Service) -> Self {
        let nodes = service.spec.mode.is_global().then(|| global_slots(view, service));
        let replaced: BTreeSet<TaskId> = replaced_tasks(view, service).into_iter().collect();
        let iteration = service.job.map(|job| job.iteration);
        let mut slots = BTreeMap::<(u64, Option<NodeId>), Slot<'v>>::new();
        let mut elsewhere = Vec::new();
        for task in view.tasks_of_service(&service.id) {
            let node = task.node.filter(|_| nodes.is_some());
            let is_elsewhere = nodes
                .as_ref()
                .zip(node)
                .is_some_and(|(it, id)| !it.iter().any(|it| it.contains(&id)));
            let is_gone = task.desired >= TaskState::Remove || view.is_lost(task);
            elsewhere.extend(is_elsewhere.then_some(task.as_ref()));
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
        Self {
            view,
            service,
            must_complete: service.blocks_release(),
            desired,
            is_unplaced: nodes == Some(None),
            has_earlier_update: false,
            stays_paused: false,
            slots: slots.into_values().collect(),
            elsewhere,
            failures: FailedTasks::default(),
        }
    }

    /// Judges a change of this service alone, which left its update with the status `initial`. The present
    /// run of a job must complete, also if the job has a schedule.
    pub(super) fn after_change(self, initial: Option<&UpdateStatus>) -> Self {
        let has_earlier_update = self.service.update_status() == initial;
        let stays_paused = has_earlier_update && self.service.is_paused();
        let must_complete = self.must_complete || self.service.spec.mode.is_job();
        Self { must_complete, has_earlier_update, stays_paused, ..self }
    }

    /// Number of slots with a running task of any spec.
    pub(super) fn serving(&self) -> u64 {
        let serves = |slot: &&Slot<'_>| slot.fresh.iter().chain(&slot.outdated).any(|it| runs(it));
        let own = self.slots.iter().filter(serves).count() as u64;
        // The tasks of a global service serve on their former nodes until the new ones take over.
        let former = self.elsewhere.iter().filter(|it| runs(it) && !self.view.is_lost(it)).count();
        own.max(self.desired.min(own + former as u64))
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

    /// Adds the tasks that have failed after `counted_until` to `failures`, and advances that time. Judges the
    /// service with these failures of the change that was written at `since`.
    pub(super) fn count_failures(
        self,
        failures: &mut FailedTasks,
        counted_until: &mut ClusterTime,
        since: ClusterTime,
    ) -> Self {
        let counted = *counted_until;
        for task in self.failed_tasks().filter(|task| task.status.applied_at > counted) {
            let count = failures.by_slot.entry(slot_key(task)).or_default();
            *count = count.saturating_add(1);
            *counted_until = task.status.applied_at.max(*counted_until);
            if self.is_crash(task, since) {
                failures.crashes = failures.crashes.saturating_add(1);
                let run = run_time(task, task.status.applied_at);
                failures.longest_run = failures.longest_run.max(run);
            }
        }
        Self { failures: failures.clone(), ..self }
    }

    fn is_failure(&self, task: &Task) -> bool {
        self.rule().is_failure(task)
    }

    /// Whether the task counts as a crash of the change that was written at `since`.
    pub(super) fn is_crash(&self, task: &Task, since: ClusterTime) -> bool {
        task.meta.created_at >= since && self.rule().is_crash(task)
    }

    /// The last task of each slot whose restart policy allows no further attempt.
    pub(super) fn exhausted(&self) -> impl Iterator<Item = &'v Task> {
        let is_final = |task: &&Task| {
            task.desired >= TaskState::Complete && task.ended_by_itself() || stays_interrupted(task)
        };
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

    /// Whether a drain or an outage has ended the present run of a job.
    pub(super) fn was_interrupted(&self) -> bool {
        self.service.job.and_then(|job| job.outcome()) == Some(RunOutcome::Interrupted)
    }

    /// Judges the change that was written at `since`.
    pub(super) fn verdict(
        &self,
        crashes: &Crashes<'_>,
        since: ClusterTime,
        now: ClusterTime,
    ) -> Verdict {
        if self.service.waits_for_schedule() && !self.must_complete {
            return Verdict::Healthy;
        }
        if self.has_timed_out() {
            return Verdict::Failed(RolloutFault::RunTimedOut);
        }
        if self.was_interrupted() {
            return Verdict::Failed(RolloutFault::RunInterrupted);
        }
        if let Some(why) = awaited_order(self.view, self.service) {
            return Verdict::Failed(RolloutFault::ImageAwaitsOrder { why });
        }
        let stable_at = self.stable_at_all();
        if self.must_complete && stable_at.is_some() {
            return Verdict::Healthy;
        }
        let count =
            |task: &Task| self.failures.by_slot.get(&slot_key(task)).copied().unwrap_or_default();
        let last = self.failed_tasks().max_by_key(|task| task.status.applied_at);
        if let Some(update) = self.failed_update(since) {
            let last = last.filter(|it| update.state.is_paused() && it.status.applied_at >= since);
            let recorded = if update.state.is_paused() { update.cause.as_ref() } else { None };
            let recorded = recorded.or(update.obstacle.as_ref()).cloned();
            let fault = last.map(|it| failed(it, count(it))).or(recorded);
            return Verdict::Failed(
                fault.unwrap_or(RolloutFault::TasksFailed { count: 1, cause: None }),
            );
        }
        if let Crashes::Fatal(task) = crashes {
            return Verdict::Failed(failed(task, self.failures.crashes));
        }
        // A running update judges its failed tasks itself. However, it would repeat a migration forever.
        let is_judged =
            |task: &&Task| self.must_complete || !self.service.is_updating() || !task.has_failed();
        let late = self.slots.iter().filter(|slot| self.stable_at(slot).is_none());
        let ended = late.filter_map(|it| it.fresh.iter().copied().rfind(|it| self.is_failure(it)));
        let is_excused = matches!(crashes, Crashes::Excused);
        let looping = ended.filter(|task| count(task) >= MAX_FAILURES && !is_excused);
        let exhausted =
            self.exhausted().filter(|task| self.is_failure(task) || task.was_interrupted());
        let task = exhausted.chain(looping).find(is_judged);
        if let Some(task) = task.filter(|_| stable_at.is_none() && !self.stays_paused) {
            return Verdict::Failed(failed(task, count(task)));
        }
        match stable_at.filter(|_| !self.service.is_updating() && !self.has_leaving_task()) {
            Some(at) if is_over(at, self.watch(), now) => Verdict::Healthy,
            at => Verdict::Pending(at),
        }
    }

    /// The status of the update if it has paused, or has left tasks without a node since `since`.
    pub(super) fn failed_update(&self, since: ClusterTime) -> Option<&'v UpdateStatus> {
        let update = self.service.update_status().filter(|_| !self.has_earlier_update)?;
        let has_unplaced = update.has_unplaced_tasks() && update.completed_at >= Some(since);
        let is_failed = update.state.is_paused() || has_unplaced && self.stable_at_all().is_none();
        is_failed.then_some(update)
    }

    /// The failure of a service with a task that has failed its probe for the progress deadline, counted from
    /// `since` at the earliest. A deployment has a deadline of its own.
    pub(super) fn overdue(&self, since: ClusterTime, now: ClusterTime) -> Option<Verdict> {
        let mut tasks = self.slots.iter().flat_map(|slot| &slot.fresh);
        let task = tasks.find(|task| {
            let is_late = || {
                now.since(task.status.applied_at.max(since)) >= progress_deadline(self.view, task)
            };
            task.wanted() && task.fails_probe() && is_late()
        })?;
        let fault = RolloutFault::TaskOverdue {
            is_starting: task.awaits_port(),
            deadline: progress_deadline(self.view, task),
            cause: task.status.fault.clone().map(Box::new),
        };
        let is_judged = !self.must_complete && !self.service.is_updating();
        is_judged.then_some(Verdict::Failed(fault))
    }

    /// What a service that is not healthy waits for, for people.
    pub(super) fn waits_for(&self) -> String {
        if self.is_unplaced {
            return no_suitable_node(self.service);
        }
        if self.stable_at_all().is_some() {
            return if self.has_leaving_task() {
                "old tasks stop".to_owned()
            } else {
                "checking that it stays up".to_owned()
            };
        }
        if let Some(unmet) = unmet_dependency(self.view, self.service) {
            return unmet.fault.message();
        }
        if let Some(over) = blocked_update(self.view, self.service, self.view.at()) {
            return over.status();
        }
        let lost = self
            .view
            .tasks_of_service(&self.service.id)
            .find(|task| self.must_complete && task.wanted() && self.view.is_lost(task));
        if let Some(node) = lost.and_then(|task| self.view.node(&task.node?)) {
            return format!("node {} is down, and may still run it", node.description.hostname);
        }
        let late = self.slots.iter().filter(|slot| self.stable_at(slot).is_none());
        late.filter_map(|slot| self.delay(slot)).next().unwrap_or_default()
    }

    /// The warning of a task that was created since `since`, with its node, and that no task is ready.
    /// Empty without either.
    pub(super) fn warning(&self, since: ClusterTime) -> String {
        let mut tasks = self.slots.iter().flat_map(|slot| &slot.fresh);
        let task = tasks.find(|it| it.meta.created_at >= since && !it.status.warning.is_empty());
        let text = task.and_then(|task| {
            let host = &self.view.node(&task.node?)?.description.hostname;
            Some(format!("node {host}: {}", task.status.warning))
        });
        let tasks = self.view.tasks_of_service(&self.service.id);
        let mut running = tasks.filter(|it| it.status.state == TaskState::Running).peekable();
        let refuses = running.peek().is_some() && running.all(|it| it.fails_readiness());
        let not_ready = refuses.then(|| {
            let name = &self.service.spec.annotations.name;
            format!(
                "no task passes its readiness check yet, so connections are refused; see `swarm service ps {name}`"
            )
        });
        Vec::from_iter(text.into_iter().chain(not_ready)).join("; ")
    }

    /// When all slots are stable; `None` while one is not ready.
    pub(super) fn stable_at_all(&self) -> Option<ClusterTime> {
        let is_used = |slot: &&Slot<'_>| {
            let is_wanted = !slot.outdated.is_empty() || slot.fresh.iter().any(|it| it.wanted());
            is_wanted || self.stable_at(slot).is_some()
        };
        let times = self.slots.iter().filter(is_used);
        let is_updated = |slot: &Slot<'_>| slot.outdated.is_empty() || self.stays_paused;
        let times = times.map(|slot| self.stable_at(slot).filter(|_| is_updated(slot)));
        let times: Vec<ClusterTime> = times.collect::<Option<_>>()?;
        let is_all = times.len() as u64 == self.desired && (!self.is_unplaced || self.stays_paused);
        is_all.then(|| times.into_iter().max().unwrap_or_default())
    }

    /// When the slot's task has run for [`Self::watch`]; `None` if the slot is not ready.
    fn stable_at(&self, slot: &Slot<'_>) -> Option<ClusterTime> {
        let has_completed = slot.fresh.iter().any(|it| it.status.state == TaskState::Complete);
        if has_completed && self.rule().may_complete {
            return Some(ClusterTime::default());
        }
        let outdated = slot.outdated.iter().filter(|_| self.stays_paused);
        let mut tasks = slot.fresh.iter().chain(outdated);
        let running = tasks.find(|task| runs(task) && !self.must_complete);
        let is_broken = self.stays_paused && slot.fresh.iter().any(|task| task.has_failed());
        let stable_at = running.map(|task| task.ran_at.after(self.watch()));
        stable_at.or(is_broken.then(ClusterTime::default))
    }

    fn rule(&self) -> CrashRule {
        CrashRule::of(self.service)
    }

    /// Whether a task has an order to stop or is about to get one, on a node that can report its end.
    pub(super) fn has_leaving_task(&self) -> bool {
        let reporting_node = |task: &Task| {
            let node = task.node.filter(|_| task.may_run()).and_then(|node| self.view.node(&node));
            node.filter(|node| node.status.state == NodeState::Ready)
        };
        let is_excluded = |task: &&Task| {
            reporting_node(task).is_some_and(|node| node.spec.availability != Availability::Pause)
        };
        let mut tasks = self.view.tasks_of_service(&self.service.id);
        tasks.any(|task| !task.wanted() && reporting_node(task).is_some())
            || !self.service.is_paused() && self.elsewhere.iter().any(is_excluded)
    }

    fn monitor(&self) -> Duration {
        monitor_of(self.service)
    }

    /// How long a task must run: the monitor period, after the longest run of a crashed task. A long run gets a
    /// longer margin, because the time of a crash varies.
    fn watch(&self) -> Duration {
        let longest = self.failures.longest_run;
        longest.saturating_add(self.monitor().max(longest / 2))
    }

    /// Whether the task was created with the present labels of its service. New labels replace no task, but
    /// they can remove the cause of a failure.
    pub(super) fn has_present_labels(&self, task: &Task) -> bool {
        task.template.service_annotations.labels == self.service.spec.annotations.labels
    }

    /// Why the new task of the slot is not ready; `None` if the slot has none.
    fn delay(&self, slot: &Slot<'_>) -> Option<String> {
        let new = slot.fresh.iter().rfind(|task| !task.status.state.is_terminal() && task.wanted());
        if let Some(task) = new.filter(|task| task.status.fault.is_some()) {
            return Some(task.status.error());
        }
        let failed =
            slot.fresh.iter().rfind(|task| task.ended_by_itself() && self.has_present_labels(task));
        let state = new.filter(|task| task.status.state >= TaskState::Assigned).map(|task| {
            match task.status.state {
                TaskState::Running if task.status.stopping => "a task is unhealthy",
                TaskState::Running => "a task runs",
                state if state < TaskState::Ready => "a node prepares a task",
                _ => "a task starts",
            }
        });
        failed.map(|task| format!("{LAST_TRY}{}", ending(task))).or(state.map(str::to_owned))
    }
}

/// Why a global service has no slot, for people.
pub(crate) fn no_suitable_node(service: &Service) -> String {
    let constraints = &service.spec.task.placement.constraints;
    if constraints.is_empty() {
        "no suitable node".to_owned()
    } else {
        format!("no suitable node (constraints: {})", constraints.join(", "))
    }
}

/// The key of the task's slot in [`FailedTasks`].
fn slot_key(task: &Task) -> String {
    let node = task.node.filter(|_| task.template.global);
    node.map_or_else(|| task.slot.to_string(), |node| node.to_string())
}

fn runs(task: &Task) -> bool {
    task.wanted() && task.status.is_healthy()
}

fn failed(last: &Task, count: u64) -> RolloutFault {
    let cause = last.status.fault.clone().map(Box::new);
    if last.was_interrupted() {
        RolloutFault::TaskNotRestarted { cause }
    } else if last.has_failed() {
        RolloutFault::TasksFailed { count, cause }
    } else {
        RolloutFault::TasksExited { count }
    }
}
