//! Judges the rollout of one service, for a deployment or for a command that waits.
//!
//! A service is healthy when each slot is ready and its task has a verdict, the update has ended, and all
//! older tasks have stopped. After a crash, the tasks must also outlive the crashed ones. All of that is in
//! the replicated state, so a caller only needs to know when the change was written.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{Fault, RolloutFault};
use swarm_types::object::job::RunOutcome;
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateStatus;
use swarm_types::spec::node::Availability;
use swarm_types::verdict::{MAX_FAILURES, PastFailure};
use swarm_types::{ClusterTime, Service, ServiceKind, Task, TaskState};

use super::crashes::Crashes;
use crate::facts::sidecars;
use crate::facts::slots::eligibility::no_suitable_node;
use crate::facts::slots::granted::Drain;
use crate::facts::slots::{ServiceSlots, Slot, serves};
use crate::facts::timing::is_over;
use crate::orchestrate::budget::blocked_update;
use crate::orchestrate::dependencies::unmet_dependency;
use crate::orchestrate::roll_forward::awaited_order;
use crate::orchestrate::verdicts;
use crate::volumes::operations::release_point;

/// The slots of a service, with their failures since a change.
pub(super) struct Health<'v> {
    view: &'v Snapshot,
    service: &'v Service,
    pub(super) slots: ServiceSlots<'v>,
    /// When the change was written.
    pub(super) since: ClusterTime,
    /// The status of the service's update is older than the change.
    has_earlier_update: bool,
    /// That earlier update is paused, so its outdated and its failing tasks stay as they are.
    pub(super) stays_paused: bool,
    /// The change asks for a number of tasks, so a slot that the paused update has broken fails it.
    needs_all_slots: bool,
    /// The crashes of tasks that were created since the change.
    pub(super) crashes: Vec<PastFailure>,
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
    /// Judges the change that was written at `since`.
    pub(super) fn of(view: &'v Snapshot, service: &'v Service, since: ClusterTime) -> Self {
        let slots = ServiceSlots::of(view, service);
        let failures = slots.all.iter().flat_map(|slot| slots.failures(slot));
        let crashes = failures.filter(|it| it.is_crash && it.created_at >= since).collect();
        Self {
            view,
            service,
            slots,
            since,
            has_earlier_update: false,
            stays_paused: false,
            needs_all_slots: false,
            crashes,
        }
    }

    /// Judges the change of this service alone that wrote the revision `number`. The present run of a job must
    /// complete, also if the job has a schedule.
    pub(super) fn of_revision(view: &'v Snapshot, service: &'v Service, number: u64) -> Self {
        let first_later = service.revisions.partition_point(|it| it.number < number);
        let (earlier, later) = service.revisions.split_at(first_later);
        let own = later.first();
        let written_at = own.map_or(view.at(), |it| it.created_at);
        // A start after the change is the service's next try.
        let mut health = Self::of(view, service, written_at.max(service.started_at));
        health.has_earlier_update = later.iter().all(|it| it.update.is_none())
            || service.started_at > written_at && !service.is_updating();
        health.stays_paused = health.has_earlier_update && service.is_paused();
        // Scaling to the current number leaves the spec as it is.
        health.needs_all_slots = own
            .zip(earlier.last())
            .is_some_and(|(own, before)| own.scales || own.spec == before.spec);
        health.slots.rule.must_complete |= service.spec.mode.is_job();
        health
    }

    /// Number of tasks that have failed in the slot since the change.
    pub(super) fn failures_in(&self, slot: &Slot<'v>) -> usize {
        self.slots.failures(slot).iter().filter(|it| it.ended_at > self.since).count()
    }

    pub(super) fn verdict(&self, crashes: &Crashes<'_>, now: ClusterTime) -> Verdict {
        let must_complete = self.slots.rule.must_complete;
        if self.service.is_stopped() {
            return Verdict::Healthy;
        }
        // A scheduled job has nothing to prove until its next run.
        if self.service.waits_for_schedule() && !must_complete {
            return Verdict::Healthy;
        }
        if let Some(fault) = cut_short(self.service) {
            return Verdict::Failed(fault);
        }
        if let Some(why) = awaited_order(self.view, self.service).map(|it| it.message()) {
            return Verdict::Failed(RolloutFault::ImageAwaitsRequest { why });
        }
        let stable_at = self.stable_at_all();
        // The work is done, whatever has failed on the way.
        if must_complete && stable_at.is_some() {
            return Verdict::Healthy;
        }
        if let Some(update) = self.failed_update() {
            return Verdict::Failed(self.fault_of(update));
        }
        if let Crashes::Fatal(task) = crashes {
            return Verdict::Failed(failed(self.service, task, self.crashes.len()));
        }
        if let Some(at) = stable_at {
            return self.verdict_when_ready(at, now);
        }
        // The failing tasks of an earlier, paused update aren't the fault of this change.
        if self.stays_paused {
            return Verdict::Pending(None);
        }
        match self.hopeless_task(crashes) {
            Some(task) => Verdict::Failed(self.describe(task)),
            None => Verdict::Pending(None),
        }
    }

    /// The verdict once every slot is ready.
    fn verdict_when_ready(&self, stable_at: ClusterTime, now: ClusterTime) -> Verdict {
        if self.service.is_updating() || self.has_leaving_task() {
            return Verdict::Pending(None);
        }
        if !is_over(stable_at, self.watch(), now) {
            return Verdict::Pending(Some(stable_at));
        }
        // The leader is about to write the verdicts, or this manager's clock is ahead of the leader's.
        if self.slots.awaits_verdict() {
            return Verdict::Pending(Some(now.after(verdicts::INTERVAL)));
        }
        Verdict::Healthy
    }

    /// The status of the update if it has paused, or has left tasks without a node since the change.
    pub(super) fn failed_update(&self) -> Option<&'v UpdateStatus> {
        let update = self.service.update_status()?;
        if self.has_earlier_update {
            let broken = self.slots.all.iter().filter(|slot| self.is_broken(slot)).count();
            // A scale-down may be about to remove the broken slots.
            let is_short = ((self.slots.all.len() - broken) as u64) < self.slots.desired;
            return (self.needs_all_slots && broken > 0 && is_short).then_some(update);
        }
        let has_unplaced = update.has_unplaced_tasks() && update.completed_at >= Some(self.since);
        let is_failed = update.state.is_paused() || has_unplaced && self.stable_at_all().is_none();
        is_failed.then_some(update)
    }

    /// Why an update has failed: the last failed task if that has paused it, or else what it has recorded.
    fn fault_of(&self, update: &UpdateStatus) -> RolloutFault {
        if update.state.is_paused() {
            let last = self.slots.failed_tasks().max_by_key(|task| task.status.applied_at);
            if let Some(task) = last.filter(|task| task.status.applied_at >= self.since) {
                return self.describe(task);
            }
            if let Some(cause) = &update.cause {
                return cause.clone();
            }
        }
        update.obstacle.clone().unwrap_or(RolloutFault::TasksFailed { count: 1, cause: None })
    }

    /// The last task of a slot that has no attempt left, or has failed too often.
    fn hopeless_task(&self, crashes: &Crashes<'_>) -> Option<&'v Task> {
        let slots = &self.slots;
        let is_failure = |task: &&Task| slots.rule.is_failure(task);
        let exhausted = slots.exhausted().filter(|task| is_failure(task) || task.was_interrupted());
        let is_excused = matches!(crashes, Crashes::Excused);
        let looping = slots.all.iter().filter(|slot| {
            !is_excused && !slots.is_ready(slot) && self.failures_in(slot) >= MAX_FAILURES
        });
        let looping = looping.filter_map(|slot| slots.fresh(slot).into_iter().rfind(is_failure));
        // A running update judges its failed tasks itself. However, it would repeat a migration forever.
        let is_left_to_update = self.service.is_updating() && !slots.rule.must_complete;
        exhausted.chain(looping).find(|task| !is_left_to_update || !task.has_failed())
    }

    fn describe(&self, last: &Task) -> RolloutFault {
        let slot = self.slots.all.iter().find(|it| (it.number, it.node) == last.slot_key());
        failed(self.service, last, slot.map_or(0, |slot| self.failures_in(slot)))
    }

    /// The failure of a service with a task that has failed its probe for the progress deadline, counted from
    /// the change at the earliest. A deployment has a deadline of its own.
    pub(super) fn overdue(&self, now: ClusterTime) -> Option<Verdict> {
        let rule = &self.slots.rule;
        // A job only has to complete, and a running update judges its tasks itself.
        if rule.must_complete || self.service.is_updating() {
            return None;
        }
        let task = self.slots.fresh_tasks().find(|task| {
            let is_late = now.since(task.status.applied_at.max(self.since)) >= rule.probe_limit;
            task.wanted() && task.fails_probe() && !task.verdict.is_pending() && is_late
        })?;
        let fault = RolloutFault::TaskOverdue {
            is_starting: task.awaits_port(),
            deadline: rule.probe_limit,
            cause: task.status.fault.clone().map(Box::new),
        };
        Some(Verdict::Failed(fault))
    }

    /// What a service that is not healthy waits for; `None` if that is unknown.
    pub(super) fn waits_for(&self, now: ClusterTime) -> Option<Fault> {
        if self.slots.is_unplaced {
            return Some(Fault::note(no_suitable_node(self.service)));
        }
        if self.stable_at_all().is_some() {
            let leaving = Drain::last(self.view, self.tasks().filter(|task| task.may_run()));
            return Some(Fault::note(match leaving {
                Some(drain) if drain.ends > now => drain.to_string(),
                Some(drain) => drain.overdue(),
                None if self.has_leaving_task() => "old tasks stop".to_owned(),
                None => "checking that it stays up".to_owned(),
            }));
        }
        if let Some(unmet) = unmet_dependency(self.view, self.service) {
            return Some(unmet.fault.to_fault());
        }
        if let Some(over) = blocked_update(self.view, self.service, now) {
            return Some(Fault::note(over.status()));
        }
        let must_complete = self.slots.rule.must_complete;
        let lost = self.tasks().find(|it| must_complete && it.wanted() && self.view.is_lost(it));
        if let Some(node) = lost.and_then(|task| self.view.node(&task.node?)) {
            let host = &node.description.hostname;
            return Some(Fault::note(format!("node {host} is down, and may still run it")));
        }
        let mut slots = self.slots.all.iter();
        let why = slots.find_map(|slot| self.slots.rollout_gap(slot, now)?.obstacle.fault());
        why.or_else(|| Some(Fault::note(self.drain(now)?.to_string())))
    }

    /// The task of the service, or of a sidecar's primary, that uses its grace period now and may take the
    /// longest.
    pub(super) fn drain(&self, now: ClusterTime) -> Option<Drain<'v>> {
        // Otherwise a primary that keeps crashing would suspend the deadline of its sidecar forever.
        let follows_crash = |task: &Task| {
            let primary = task.primary.and_then(|id| self.view.task(&id));
            primary.is_some_and(|it| it.ended_by_itself())
        };
        let view = self.view;
        let primaries = sidecars::chain(view, &self.service.spec).into_iter();
        let theirs = primaries.flat_map(|it| view.tasks_of_service(&it.id).map(AsRef::as_ref));
        Drain::current(view, self.tasks().chain(theirs).filter(|task| !follows_crash(task)), now)
    }

    /// The warning of a task that was created since the change, with its node, that no task is ready,
    /// and that the release lacks its restore point. Empty without any of these.
    pub(super) fn warning(&self) -> String {
        let mut warnings = Vec::from_iter(self.task_warning());
        let mut running =
            self.tasks().filter(|it| it.status.state == TaskState::Running).peekable();
        if running.peek().is_some() && running.all(|it| it.fails_readiness()) {
            let name = &self.service.spec.annotations.name;
            warnings.push(format!(
                "no task passes its readiness check yet, so connections are refused; see `swarm service ps {name}`"
            ));
        }
        warnings.extend(release_point::warnings(self.view, self.service));
        warnings.join("; ")
    }

    /// The warnings of the first new task that has any, with its node.
    fn task_warning(&self) -> Option<String> {
        let mut new = self.slots.fresh_tasks().filter(|task| task.meta.created_at >= self.since);
        let task = new.find(|task| !task.status.warnings.is_empty())?;
        let host = &self.view.node(&task.node?)?.description.hostname;
        // Viewers get this text, and redaction doesn't search strings.
        let warnings = task.status.warnings.iter();
        let messages = warnings.map(|it| it.to_fault().without_output().with_advice());
        Some(format!("node {host}: {}", Vec::from_iter(messages).join("; ")))
    }

    /// When all slots are stable; `None` while one is not ready.
    pub(super) fn stable_at_all(&self) -> Option<ClusterTime> {
        let watch = self.watch();
        let mut count = 0;
        let mut last = ClusterTime::default();
        for slot in &self.slots.all {
            if !self.stays_paused && !self.slots.outdated(slot).is_empty() {
                return None;
            }
            match self.stable_at(slot, watch) {
                Some(at) => {
                    count += 1;
                    last = last.max(at);
                }
                None if slot.wanted().any(|task| !self.view.is_lost(task)) => return None,
                None => {}
            }
        }
        let is_placed = !self.slots.is_unplaced || self.stays_paused;
        (count == self.slots.desired && is_placed).then_some(last)
    }

    /// When the slot's task has run for `watch`; `None` if the slot is not ready.
    fn stable_at(&self, slot: &Slot<'v>, watch: Duration) -> Option<ClusterTime> {
        if self.slots.is_completed(slot) {
            return Some(ClusterTime::default());
        }
        let stable_at = self.running_task(slot).map(|task| task.ran_at.after(watch));
        stable_at.or_else(|| self.is_broken(slot).then(ClusterTime::default))
    }

    /// The slot's ready task, or the outdated one that a paused update has spared.
    fn running_task(&self, slot: &Slot<'v>) -> Option<&'v Task> {
        let is_spared = self.stays_paused && !self.slots.rule.must_complete;
        let spared = || slot.wanted().find(|task| is_spared && serves(self.view, task));
        self.slots.ready_task(slot).or_else(spared)
    }

    /// Whether an earlier update that stays paused has left the slot without a running task.
    fn is_broken(&self, slot: &Slot<'v>) -> bool {
        self.stays_paused
            && !self.slots.is_completed(slot)
            && self.running_task(slot).is_none()
            && self.slots.fresh(slot).iter().any(|it| self.slots.rule.is_failure(it))
    }

    /// Whether a task has an order to stop or is about to get one, on a node that can report its end.
    pub(super) fn has_leaving_task(&self) -> bool {
        let reporting_node = |task: &Task| {
            if !task.may_run() {
                return None;
            }
            self.view.node(&task.node?).filter(|node| node.status.state == NodeState::Ready)
        };
        if self.tasks().any(|task| !task.wanted() && reporting_node(task).is_some()) {
            return true;
        }
        // After a rename, the tasks of the old service serve until the new ones have their verdicts.
        let predecessors = self.service.predecessors.iter();
        let mut renamed = predecessors.flat_map(|id| self.view.tasks_of_service(id));
        if renamed.any(|task| task.wanted()) && !self.slots.awaits_verdict() {
            return true;
        }
        if self.service.is_paused() {
            return false;
        }
        // A task is on a node that should no longer have one. A paused node keeps its tasks.
        let mut elsewhere = self.slots.elsewhere.iter().flat_map(Slot::wanted);
        elsewhere.any(|task| {
            reporting_node(task).is_some_and(|node| node.spec.availability != Availability::Pause)
        })
    }

    /// How long a task must run: the monitor period, after the longest run of a crashed task. A long run gets a
    /// longer margin, because the time of a crash varies.
    fn watch(&self) -> Duration {
        let longest = self.crashes.iter().map(|it| it.run).max().unwrap_or_default();
        longest.saturating_add(self.slots.rule.monitor.max(longest / 2))
    }

    /// All tasks of the service, also those that are being removed.
    fn tasks(&self) -> impl Iterator<Item = &'v Task> + use<'v> {
        self.view.tasks_of_service(&self.service.id).map(AsRef::as_ref)
    }
}

/// Why the present run of a job was stopped before its end; `None` if it wasn't.
pub(super) fn cut_short(service: &Service) -> Option<RolloutFault> {
    match service.job?.outcome()? {
        RunOutcome::TimedOut => Some(RolloutFault::RunTimedOut),
        RunOutcome::Interrupted => Some(RolloutFault::RunInterrupted),
        _ => None,
    }
}

fn failed(service: &Service, last: &Task, count: usize) -> RolloutFault {
    let count = count as u64;
    let cause = last.status.fault.clone().map(Box::new);
    if last.was_interrupted() {
        RolloutFault::TaskNotRestarted { cause }
    } else if last.has_failed() {
        RolloutFault::TasksFailed { count, cause }
    } else {
        RolloutFault::TasksExited { count, reason: why_server(service).to_owned() }
    }
}

/// What has made the service a server, in the user's terms.
fn why_server(service: &Service) -> &'static str {
    let spec = &service.spec;
    if spec.is_routed() {
        "it has a route"
    } else if !spec.endpoint.ports.is_empty() {
        "it publishes a port"
    } else if ServiceKind::declared_by(spec) == ServiceKind::Server {
        "its restart policy always restarts it"
    } else {
        "its first run did"
    }
}
