//! Judges the rollout of one service, for a deployment or for a command that waits.
//!
//! A service is healthy when each slot is ready and its task has a verdict, the update has ended, and all
//! older tasks have stopped. After a crash, the tasks must also outlive the crashed ones. All of that is in
//! the replicated state, so a caller only needs to know when the change was written.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{Fault, RolloutFault, TaskFault};
use swarm_types::object::job::RunOutcome;
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateStatus;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::FailureAction;
use swarm_types::verdict::{MAX_FAILURES, PastFailure};
use swarm_types::{ClusterTime, Service, ServiceKind, Task, TaskState};

use super::crashes::Crashes;
use crate::data::fork;
use crate::data::operations::{migration_guard, release_point};
use crate::facts::sidecars;
use crate::facts::slots::eligibility::no_suitable_node;
use crate::facts::slots::granted::Drain;
use crate::facts::slots::{ServiceSlots, Slot, serves};
use crate::facts::timing::is_over;
use crate::orchestrate::budget::blocked_update;
use crate::orchestrate::dependencies::unmet_dependency;
use crate::orchestrate::roll_forward::awaited_order;
use crate::orchestrate::verdicts;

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

    /// Judges a change of this one service, outside of a deployment, by the revision `number` that it wrote.
    /// The current run of a job must complete, even if the job has a schedule.
    pub(super) fn of_revision(view: &'v Snapshot, service: &'v Service, number: u64) -> Self {
        let own_position = service.revisions.partition_point(|revision| revision.number < number);
        let (earlier, since_change) = service.revisions.split_at(own_position);
        let own = since_change.first();
        // If this state has no such revision, the change counts as just written.
        let written_at = own.map_or(view.at(), |revision| revision.created_at);
        // If the service was stopped and started after the change, only failures since that start count.
        let mut health = Self::of(view, service, written_at.max(service.started_at));
        // The service's update status says nothing about this change if the change began no update, as with
        // scaling, or if the service was started again and that update no longer runs.
        let began_no_update = since_change.iter().all(|revision| revision.update.is_none());
        let was_started_after_update = service.started_at > written_at && !service.is_updating();
        health.has_earlier_update = began_no_update || was_started_after_update;
        health.stays_paused = health.has_earlier_update && service.is_paused();
        if let Some(own) = own
            && let Some(previous) = earlier.last()
        {
            // The user has asked for a number of tasks. Scaling to the current number leaves the spec as it is.
            health.needs_all_slots = own.scales || own.spec == previous.spec;
        }
        health.slots.rule.must_complete |= service.spec.mode.is_job();
        health
    }

    /// Number of tasks that have failed in the slot since the change.
    pub(super) fn failures_in(&self, slot: &Slot<'v>) -> usize {
        self.slots.failures(slot).iter().filter(|it| it.ended_at > self.since).count()
    }

    /// Whether the service is healthy, has failed, or needs more time. The first rule that applies decides.
    pub(super) fn verdict(&self, crashes: &Crashes<'_>, now: ClusterTime) -> Verdict {
        let must_complete = self.slots.rule.must_complete;
        // A stopped service should have no tasks, so there is nothing to wait for.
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
        if let Some(fault) = fork::copies::failure(self.view, self.service) {
            return Verdict::Failed(fault);
        }
        if let Some(cause) = migration_guard::refusal(self.view, self.service).map(Box::new) {
            return Verdict::Failed(RolloutFault::MigrationRefused { cause });
        }
        // A node refuses to start the image on a volume that another image has changed, until a user chooses
        // one.
        if let Some(why) = awaited_order(self.view, self.service).map(|it| it.message()) {
            return Verdict::Failed(RolloutFault::ImageAwaitsRequest { why });
        }
        let stable_at = self.all_stable_at();
        // The work is done, whatever has failed on the way.
        if must_complete && stable_at.is_some() {
            return Verdict::Healthy;
        }
        if let Some(update) = self.failed_update() {
            return Verdict::Failed(self.fault_of(update));
        }
        if let Some(task) = self.refused_server() {
            return Verdict::Failed(self.describe(task));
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

    /// The status of the service's update, if that makes the change fail.
    pub(super) fn failed_update(&self) -> Option<&'v UpdateStatus> {
        let update = self.service.update_status()?;
        // An update from before the change only fails it if it has broken slots that the change needs.
        if self.has_earlier_update {
            return self.has_too_few_intact_slots().then_some(update);
        }
        if update.state.is_paused() {
            return Some(update);
        }
        // The update has completed although some tasks had no node, and the slots still aren't all ready.
        let left_unplaced = update.has_unplaced_tasks() && update.completed_at >= Some(self.since);
        if left_unplaced && self.all_stable_at().is_none() {
            return Some(update);
        }
        None
    }

    /// Whether the change asks for more tasks than the slots that an earlier update hasn't broken can run.
    fn has_too_few_intact_slots(&self) -> bool {
        let broken = self.slots.all.iter().filter(|slot| self.is_broken(slot)).count();
        if !self.needs_all_slots || broken == 0 {
            return false;
        }
        // A scale-down may be about to remove the broken slots.
        let intact = (self.slots.all.len() - broken) as u64;
        intact < self.slots.desired
    }

    /// Why an update has failed. For a paused update that is the last task that failed since the change, if
    /// any. Otherwise it is what the update's status has recorded.
    fn fault_of(&self, update: &UpdateStatus) -> RolloutFault {
        if update.state.is_paused() {
            let last_failed = self.slots.failed_tasks().max_by_key(|task| task.status.applied_at);
            if let Some(task) = last_failed
                && task.status.applied_at >= self.since
            {
                return self.describe(task);
            }
            // No task has failed since the change, so report why the update was paused.
            if let Some(cause) = &update.cause {
                return cause.clone();
            }
        }
        // The update has left tasks without a node, or has recorded why it can't roll back.
        if let Some(obstacle) = &update.obstacle {
            return obstacle.clone();
        }
        // The update is paused and has recorded no reason, so report a failed task without details.
        RolloutFault::TasksFailed { count: 1, cause: None }
    }

    /// A task that its node has kept off the data of another server. Further attempts would fail too.
    fn refused_server(&self) -> Option<&'v Task> {
        // A running update pauses or rolls back by itself, unless it is told to continue.
        let update = self.service.spec.update.as_ref();
        let continues = update.is_some_and(|it| it.failure_action == FailureAction::Continue);
        if self.service.is_updating() && !continues || self.stays_paused {
            return None;
        }
        // The same release may be moving the first server to other data.
        let may_leave = |first: &Task| {
            let service = first.service().and_then(|id| self.view.service(&id));
            !first.wanted() || service.is_some_and(|it| !first.is_up_to_date(it))
        };
        let unready = self.slots.all.iter().filter(|slot| !self.slots.is_ready(slot));
        unready.flat_map(|slot| self.slots.fresh(slot)).find(|task| {
            let Some(TaskFault::SecondServer { first, .. }) = &task.status.fault else {
                return false;
            };
            let first = first.and_then(|id| self.view.task(&id));
            task.meta.created_at >= self.since && !first.is_some_and(|it| may_leave(it))
        })
    }

    /// The last task of a slot that has no attempt left, or has failed too often.
    fn hopeless_task(&self, crashes: &Crashes<'_>) -> Option<&'v Task> {
        let slots = &self.slots;
        // A running update judges its failed tasks itself. However, it would repeat a migration forever.
        let update_judges = self.service.is_updating() && !slots.rule.must_complete;
        let is_left_to_update = |task: &Task| update_judges && task.has_failed();
        // The restart policy has given up.
        for task in slots.exhausted() {
            let ended_badly = slots.rule.is_failure(task) || task.was_interrupted();
            if ended_badly && !is_left_to_update(task) {
                return Some(task);
            }
        }
        // A dependency that was still starting may have caused the failures.
        if matches!(crashes, Crashes::Excused) {
            return None;
        }
        // The restart policy keeps trying, and the tasks keep failing.
        for slot in &slots.all {
            if slots.is_ready(slot) || self.failures_in(slot) < MAX_FAILURES {
                continue;
            }
            let last_failed =
                slots.fresh(slot).into_iter().rfind(|task| slots.rule.is_failure(task));
            if let Some(task) = last_failed
                && !is_left_to_update(task)
            {
                return Some(task);
            }
        }
        None
    }

    /// The fault for a slot whose `last` task has failed, with the slot's number of failures since the change.
    fn describe(&self, last: &Task) -> RolloutFault {
        let slot = self.slots.all.iter().find(|slot| (slot.number, slot.node) == last.slot_key());
        failed(self.service, last, slot.map_or(0, |slot| self.failures_in(slot)))
    }

    /// Fails the service if a task still fails its probe after `probe_limit`, counted from the change at the
    /// earliest; `None` otherwise. Only waiting commands need this, because a deployment has its progress
    /// deadline.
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
        if self.all_stable_at().is_some() {
            return Some(Fault::note(self.last_step(now)));
        }
        if let Some(unmet) = unmet_dependency(self.view, self.service) {
            return Some(unmet.fault.to_fault());
        }
        if let Some(over) = blocked_update(self.view, self.service, now) {
            return Some(Fault::note(over.status()));
        }
        if let Some(host) = self.lost_job_host() {
            return Some(Fault::note(format!("node {host} is down, and may still run it")));
        }
        for slot in &self.slots.all {
            if let Some(fault) =
                self.slots.rollout_gap(slot, now).and_then(|gap| gap.obstacle.fault())
            {
                return Some(fault);
            }
        }
        self.drain(now).map(|drain| Fault::note(drain.to_string()))
    }

    /// What a service still waits for when all its slots are ready.
    fn last_step(&self, now: ClusterTime) -> String {
        match Drain::last(self.view, self.tasks().filter(|task| task.may_run())) {
            Some(drain) if drain.ends > now => drain.to_string(),
            Some(drain) => drain.overdue(),
            None if self.has_leaving_task() => "old tasks stop".to_owned(),
            None => "checking that it stays up".to_owned(),
        }
    }

    /// The hostname of a node that is down, and has a task that must complete.
    fn lost_job_host(&self) -> Option<&'v str> {
        if !self.slots.rule.must_complete {
            return None;
        }
        let task = self.tasks().find(|task| task.wanted() && self.view.is_lost(task))?;
        let node = self.view.node(&task.node?)?;
        Some(node.description.hostname.as_str())
    }

    /// Of the tasks that are stopping within their grace period, the one that may take the longest. For a
    /// sidecar, the tasks of its primaries count too.
    pub(super) fn drain(&self, now: ClusterTime) -> Option<Drain<'v>> {
        // A sidecar's task that stops because its primary has exited doesn't count. Otherwise a primary that
        // keeps crashing would suspend the deadline of its sidecar forever.
        let follows_crash = |task: &Task| {
            let primary = task.primary.and_then(|id| self.view.task(&id));
            primary.is_some_and(|it| it.ended_by_itself())
        };
        let view = self.view;
        let primaries = sidecars::chain(view, &self.service.spec).into_iter();
        let primary_tasks =
            primaries.flat_map(|primary| view.tasks_of_service(&primary.id).map(AsRef::as_ref));
        let tasks = self.tasks().chain(primary_tasks);
        Drain::current(view, tasks.filter(|task| !follows_crash(task)), now)
    }

    /// The warnings about a rollout, in one line: those of a new task, that no task is ready, and that the
    /// release lacks its restore point. Empty if there are none.
    pub(super) fn warning(&self) -> String {
        let mut warnings = Vec::from_iter(self.task_warning());
        let running = || self.tasks().filter(|task| task.status.state == TaskState::Running);
        if running().next().is_some() && running().all(|task| task.fails_readiness()) {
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
        let task = new.find(|task| task.warnings().next().is_some())?;
        let host = &self.view.node(&task.node?)?.description.hostname;
        // Leave out the container's output: users with the viewer role get this text, and redaction doesn't
        // search strings.
        let warnings = task.warnings();
        let messages = warnings.map(|it| it.to_fault().without_output().with_advice());
        Some(format!("node {host}: {}", Vec::from_iter(messages).join("; ")))
    }

    /// When all slots are stable; `None` while one is not ready.
    pub(super) fn all_stable_at(&self) -> Option<ClusterTime> {
        let watch = self.watch();
        let mut ready_slots = 0;
        let mut latest = ClusterTime::default();
        for slot in &self.slots.all {
            // The update has yet to replace a task here.
            if !self.stays_paused && !self.slots.outdated(slot).is_empty() {
                return None;
            }
            if let Some(stable_at) = self.stable_at(slot, watch) {
                ready_slots += 1;
                latest = latest.max(stable_at);
            } else if slot.wanted().any(|task| !self.view.is_lost(task)) {
                // The slot waits for its task. One that is empty, or on a node that is down, isn't counted.
                return None;
            }
        }
        // No node suits a global service. Its 0 of 0 ready slots prove nothing.
        if self.slots.is_unplaced && !self.stays_paused {
            return None;
        }
        (ready_slots == self.slots.desired).then_some(latest)
    }

    /// When the slot's task has run for `watch`; `None` if the slot is not ready. A slot with nothing to watch
    /// is stable from the beginning.
    fn stable_at(&self, slot: &Slot<'v>, watch: Duration) -> Option<ClusterTime> {
        if self.slots.is_completed(slot) {
            return Some(ClusterTime::default());
        }
        if let Some(task) = self.running_task(slot) {
            return Some(task.ran_at.after(watch));
        }
        // The change doesn't wait for a slot that an earlier update has broken.
        if self.is_broken(slot) {
            return Some(ClusterTime::default());
        }
        None
    }

    /// The slot's ready task, or the outdated one that a paused update has spared.
    fn running_task(&self, slot: &Slot<'v>) -> Option<&'v Task> {
        if let Some(task) = self.slots.ready_task(slot) {
            return Some(task);
        }
        if self.stays_paused && !self.slots.rule.must_complete {
            return slot.wanted().find(|task| serves(self.view, task));
        }
        None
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
        // A task was told to stop, and hasn't yet.
        if self.tasks().any(|task| !task.wanted() && reporting_node(task).is_some()) {
            return true;
        }
        // After a rename, the tasks of the old service serve until the new ones have their verdicts. Once those
        // are in, the old tasks are about to be stopped.
        let predecessors = self.service.predecessors.iter();
        let mut renamed = predecessors.flat_map(|id| self.view.tasks_of_service(id));
        if renamed.any(|task| task.wanted()) && !self.slots.awaits_verdict() {
            return true;
        }
        // A paused update leaves the tasks where they are.
        if self.service.is_paused() {
            return false;
        }
        // A task is on a node that should no longer have one. A paused node keeps its tasks.
        let mut elsewhere = self.slots.elsewhere.iter().flat_map(Slot::wanted);
        elsewhere.any(|task| {
            reporting_node(task).is_some_and(|node| node.spec.availability != Availability::Pause)
        })
    }

    /// How long a task must run to count as stable. Without crashes that is the monitor period. Otherwise the
    /// task must outlive the longest run of a crashed one: by the monitor period, or by half of that run if
    /// that is more, because the time of a crash varies.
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

/// The fault for a slot that has lost `count` tasks, worded after how the `last` one ended.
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

/// Why the service is expected to keep running, for the message about tasks that exit without an error.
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
