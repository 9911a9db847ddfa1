//! Runs one task from its assignment to its removal.
//!
//! Each task has a runner, which does one step at a time. A new target cancels the step only if the
//! target needs a different step. So a repeated target never restarts a grace period. When the
//! agent stops, the runner returns and leaves the container running for the next agent.
//!
//! The result of a step is stored before it is reported. A failed task is reported only after its
//! container has stopped, because the container holds ports and addresses until then.

mod fence;
mod in_place;
mod readiness;
mod retry;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swarm_types::fault::AccessFault;
use swarm_types::object::task::{ContainerStatus, Interruption};
use swarm_types::{ClusterTime, Task, TaskId, TaskState, TaskStatus, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use self::fence::fenced;
use self::readiness::Readiness;
use self::retry::Retry;
use super::adoption::Adoption;
use super::health::HealthState;
use super::step::{self, Call, CallOutcome, Step};
use super::target::{FailureReason, Target, TaskAction, Work, grace, memory_limit, wanted};
use super::watch::{Age, Seen, until_changed};
use super::{client, ending, port};
use crate::executor::{ExecError, Executor, Exit, Pid};
use crate::lease::Lease;
use crate::reporter::Reporter;
use crate::store::{Change, Store, StoreError};

/// Longest pause before a failed step is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

/// How a piece of work ended.
enum Done {
    Entered(Box<TaskStatus>),
    Failing(FailureReason),
    /// The managers have not answered for too long. The process must have ended at that time.
    Disconnected(Instant),
    LeaseSet {
        lease: Option<Duration>,
        index: u64,
    },
    Killed,
    Deregistered,
    RetentionOver,
    Again(&'static str, ExecError),
    Removed,
}

/// Runs one task.
pub(crate) struct Runner<E> {
    pub(crate) executor: Arc<E>,
    pub(crate) reporter: Reporter,
    pub(crate) store: Store,
    pub(crate) adoption: Adoption,
    pub(crate) lease: Lease,
    pub(crate) task: TaskId,
    /// Last observed status.
    pub(crate) status: TaskStatus,
    pub(crate) life: Life,
}

/// Runner state that is not stored, since a restart may lose it.
#[derive(Default)]
pub(crate) struct Life {
    /// When SIGKILL is due. The first stop sets it, and later stops never extend it.
    kill_at: Option<Instant>,
    /// True if a task has ended and its container certainly has no process.
    quiet: bool,
    /// True if no node sends new connections to the task.
    deregistered: bool,
    /// True if the last target was [`Target::Retire`].
    is_retired: bool,
    /// True if the time to keep a retired task is over.
    retention_over: bool,
    readiness: Mutex<Readiness>,
    failure: Option<FailureReason>,
    /// The lease of the task, as of its last assignment.
    lease: Option<Duration>,
    /// The lease that this runner has given to the watchdog.
    watched_lease: Option<Duration>,
    /// True once the lease has run out.
    disconnected: bool,
    retry: Retry,
    /// When this runner last changed the time of the status.
    entered_at: Option<Instant>,
}

impl<E: Executor> Runner<E> {
    /// Follows the targets until the task is removed, and returns true. Returns false if the sender
    /// of the targets was dropped, or if the store failed.
    pub(crate) async fn run(&mut self, targets: &mut watch::Receiver<Target>) -> bool {
        loop {
            let target = targets.borrow_and_update().clone();
            if let Target::Pursue(task) = &target {
                self.life.lease = task.lease();
            }
            if self.restore_status(&target).await.is_err() {
                return false;
            }
            self.readiness().adopt(self.status.readiness);
            self.remind(&target);
            let work = self.work(&target);
            if work.ends() {
                self.kill_by(Instant::now() + target.grace());
            }
            let fence = self.fence(target.grace());
            let stored = match self.follow(&work, target.grace(), targets).await {
                Some(Done::Entered(status)) => {
                    let passing = matches!(work, Work::Pursue(_, TaskAction::Step(Step::Enter(_))));
                    fenced(self.enter(*status, passing), fence).await
                }
                Some(Done::Failing(failure)) => {
                    self.life.failure = Some(failure);
                    fenced(self.report_stopping(), fence).await
                }
                Some(Done::Disconnected(kill_at)) => {
                    self.disconnect(kill_at);
                    fenced(self.report_stopping(), fence).await
                }
                Some(Done::LeaseSet { lease, index }) => {
                    fenced(self.confirm_lease(lease, index), fence).await
                }
                Some(Done::Killed) => {
                    self.end_lease();
                    self.life.quiet = true;
                    Ok(())
                }
                Some(Done::Deregistered) => {
                    self.life.deregistered = true;
                    Ok(())
                }
                Some(Done::RetentionOver) => {
                    self.life.retention_over = true;
                    Ok(())
                }
                Some(Done::Again(verb, error)) => {
                    if fenced(self.report_retry(&work, &error), fence).await.is_err() {
                        return false;
                    }
                    self.again(verb, &error, targets).await;
                    continue;
                }
                Some(Done::Removed) => {
                    self.end_lease();
                    self.reporter.forget(self.task);
                    return self.store.note(vec![Change::Forget(self.task)]).await.is_ok();
                }
                None if targets.has_changed().is_err() => return false,
                None => Ok(()),
            };
            if stored.is_err() {
                return false;
            }
            self.life.retry = Retry::default();
        }
    }

    /// The worker stores the managers' status of a retired task that is assigned again. They may not know
    /// that it has ended.
    async fn restore_status(&mut self, target: &Target) -> Result<(), StoreError> {
        let was_retired = self.life.is_retired;
        self.life.is_retired = matches!(target, Target::Retire { .. });
        if was_retired && !self.life.is_retired && self.status.state.is_terminal() {
            self.store.note(vec![Change::Status(self.task, self.status.clone())]).await?;
        }
        Ok(())
    }

    fn kill_by(&mut self, deadline: Instant) {
        self.life.kill_at = Some(self.life.kill_at.map_or(deadline, |at| at.min(deadline)));
    }

    /// Interrupts the task, because the managers may soon start its replacement.
    fn disconnect(&mut self, kill_at: Instant) {
        self.life.disconnected = true;
        warn!(task = %self.task, lease = ?self.life.lease, "stops a task, because no manager answers");
        self.kill_by(kill_at);
        self.life.failure.get_or_insert(FailureReason::Interrupted(Interruption::Lease));
    }

    /// Reports the last status again. Managers that were restored from an older state may not know
    /// it.
    fn remind(&self, target: &Target) {
        if let Target::Pursue(task) = target
            && self.status.progress() > task.status.progress()
        {
            self.reporter.observe(self.task, self.status.clone());
        }
    }

    /// Does `work` as long as the targets require it; `None` if a new target requires other work.
    async fn follow(
        &self,
        work: &Work,
        grace: Duration,
        targets: &mut watch::Receiver<Target>,
    ) -> Option<Done> {
        let mut checking = pin!(self.check_readiness(work, targets.clone()));
        let mut doing = pin!(self.perform(work));
        let limit = self.life.lease.unwrap_or_default();
        let is_leased =
            !limit.is_zero() && !self.life.disconnected && !self.status.state.is_terminal();
        loop {
            tokio::select! {
                biased;
                kill_at = self.lease.expiry(limit, grace), if is_leased => {
                    return Some(Done::Disconnected(kill_at));
                }
                changed = targets.changed() => {
                    if changed.is_err() || !self.goes_on(work, &targets.borrow_and_update()) {
                        return None;
                    }
                }
                never = &mut checking => match never {},
                // Poll the work last, so that an immediate failure cannot hide that the agent is stopping.
                done = &mut doing => return Some(done),
            }
        }
    }

    /// Whether `work` continues under `target`: it must require the same work, lease and grace
    /// period.
    fn goes_on(&self, work: &Work, target: &Target) -> bool {
        let is_sooner = |at: Instant| Instant::now() + target.grace() < at;
        let has_other_lease =
            matches!(target, Target::Pursue(task) if task.lease() != self.life.lease);
        work.goes_on_as(&self.work(target))
            && !has_other_lease
            && !self.life.kill_at.is_some_and(is_sooner)
    }

    fn work(&self, target: &Target) -> Work {
        match target {
            Target::Remove { .. } => Work::Remove,
            Target::Retire { .. } if self.life.retention_over => Work::Remove,
            Target::Retire { until, .. } => Work::Retire(*until),
            Target::Pursue(task) => Work::Pursue(Arc::clone(task), self.pursuit(task)),
        }
    }

    fn pursuit(&self, task: &Task) -> TaskAction {
        match &self.life.failure {
            _ if self.status.state.is_terminal() && self.life.quiet => TaskAction::Step(Step::Rest),
            _ if self.status.state.is_terminal() => TaskAction::Kill,
            Some(failure) => TaskAction::Fail(failure.clone()),
            // An earlier agent has started to stop the task.
            None if self.status.stopping => TaskAction::Fail(match self.status.interruption {
                Some(interruption) => FailureReason::Interrupted(interruption),
                None => FailureReason::Unhealthy { why: String::new() },
            }),
            None => match step::next(self.status.state, wanted(task)) {
                Step::Call(Call::Stop) if self.is_serving() => TaskAction::Deregister,
                Step::Rest | Step::Call(Call::Start | Call::Wait) if !self.is_watched(task) => {
                    TaskAction::SetLease
                }
                // The task waits for its first passed health check, or for its port.
                Step::Call(Call::Start) if self.status.has_process() => {
                    TaskAction::Step(Step::Call(Call::Wait))
                }
                next => TaskAction::Step(next),
            },
        }
    }

    fn is_serving(&self) -> bool {
        self.status.state == TaskState::Running && !self.life.deregistered
    }

    async fn perform(&self, work: &Work) -> Done {
        match work {
            Work::Pursue(_, TaskAction::Step(Step::Rest)) => {
                self.adoption.done(self.task);
                std::future::pending().await
            }
            Work::Pursue(_, TaskAction::Step(Step::Enter(state))) => self.entered(*state, |_| {}),
            Work::Pursue(task, TaskAction::Step(Step::Call(call))) => self.call(*call, task).await,
            Work::Pursue(task, TaskAction::Kill) => match self.kill(grace(task)).await {
                Ok(()) => Done::Killed,
                Err(error) => Done::Again("quell", error),
            },
            Work::Pursue(task, TaskAction::Deregister) => {
                tokio::select! {
                    () = self.executor.deregistered(task) => {}
                    () = self.gone(task) => {}
                }
                Done::Deregistered
            }
            Work::Pursue(task, TaskAction::SetLease) => self.set_lease(task),
            Work::Pursue(task, TaskAction::Fail(failure)) => self.fail(task, failure).await,
            Work::Retire(until) => self.retire(*until).await,
            Work::Remove => self.remove().await,
        }
    }

    /// Resolves when the process has ended by itself. An error of containerd does not prove that.
    async fn gone(&self, task: &Task) {
        while let Err(error) = self.executor.wait(task).await
            && !matches!(error, ExecError::Gone | ExecError::HostShutdown)
        {
            debug!(task = %self.task, error = error.in_full(), "cannot watch a task that is drained");
            sleep(MAX_RETRY_DELAY).await;
        }
    }

    async fn call(&self, call: Call, task: &Task) -> Done {
        match call {
            Call::Prepare => match self.executor.prepare(task).await {
                Ok(prepared) => self.apply_outcome(CallOutcome::Prepared, |status| {
                    status.container = Some(ContainerStatus {
                        image_id: prepared.image_id,
                        image: Some(prepared.image),
                        ..self.container(0)
                    });
                    status.ports = prepared.ports;
                    status.warnings = prepared.warnings;
                }),
                Err(error) if error.is_temporary() => Done::Again("prepare", error),
                // The container was not started.
                Err(error) => {
                    warn!(task = %self.task, error = error.in_full(), "task is rejected");
                    self.apply_outcome(CallOutcome::Impossible, |status| {
                        status.fault = Some(error.fault());
                    })
                }
            },
            Call::Start => {
                self.start(task).await.unwrap_or_else(|error| self.refused("start", error))
            }
            Call::Wait => match self.watch(task).await {
                Ok(Seen::Exited(exit)) => {
                    self.report_exit(task);
                    match self.restart_in_place(task, Some(exit)).await {
                        Some(restarted) => restarted,
                        None => self.release(task, exit).await,
                    }
                }
                Ok(Seen::Healthy) if self.status.state == TaskState::Running => {
                    self.revised(|status| {
                        status.unhealthy = false;
                        status.fault = None;
                    })
                }
                Ok(Seen::Healthy) => self.apply_outcome(CallOutcome::Started, |_| {}),
                Ok(Seen::Unhealthy { why }) if task.template.keeps_unhealthy() => {
                    let access = self.executor.denied_mount(task).await;
                    self.revised(|status| {
                        status.unhealthy = true;
                        status.fault = Some(ending::unhealthy(None, &why).with_access(access));
                    })
                }
                Ok(Seen::Unhealthy { why }) => {
                    let restarted = self.restart_in_place(task, None).await;
                    restarted.unwrap_or(Done::Failing(FailureReason::Unhealthy { why }))
                }
                Ok(Seen::PortClosed(fault)) => self.revised(|status| status.fault = Some(fault)),
                Err(
                    error @ (ExecError::Gone | ExecError::Unattended | ExecError::HostShutdown),
                ) => self.refused("wait for", error),
                // The wait failed, but the container may still run.
                Err(error) => Done::Again("wait for", error),
            },
            Call::Stop => match self.executor.stop(self.task, self.grace_left()).await {
                Ok(exit) => {
                    self.apply_outcome(CallOutcome::Stopped, |status| self.exited(status, exit))
                }
                Err(error) => Done::Again("stop", error),
            },
        }
    }

    async fn watch(&self, task: &Task) -> Result<Seen, ExecError> {
        let check = self.executor.check(task).await?;
        self.adoption.done(self.task);
        if check.is_none()
            && let Some(port) = port::awaited(task, &self.status)
        {
            return port::until_changed(&*self.executor, task, port, &self.status, self.age())
                .await;
        }
        let known = match self.status.state {
            _ if self.status.unhealthy => HealthState::Unhealthy,
            TaskState::Running => HealthState::Healthy,
            _ => HealthState::Starting,
        };
        let tasks = &self.store.tasks;
        if known == HealthState::Healthy && self.status.restarts > 0 {
            // The task has stayed RUNNING, but its new process needs the start period again.
            let starting = HealthState::Starting;
            match until_changed(&*self.executor, tasks, task, check.clone(), starting, self.age())
                .await?
            {
                Seen::Healthy => {}
                seen => return Ok(seen),
            }
        }
        let changed = until_changed(&*self.executor, tasks, task, check, known, self.age());
        client::while_attached(&*self.executor, task, changed).await
    }

    /// Starts the process. A task with a health check or a route stays STARTING, and reports its process.
    async fn start(&self, task: &Task) -> Result<Done, ExecError> {
        client::arrived(&*self.executor, task).await?;
        let pid = self.executor.start(task).await?;
        let note = |status: &mut TaskStatus| {
            status.container = Some(self.container(pid));
            status.fault = None;
        };
        let has_check = self.executor.check(task).await?.is_some();
        Ok(if !has_check && port::awaited(task, &self.status).is_none() {
            self.apply_outcome(CallOutcome::Started, note)
        } else if pid == 0 {
            // An earlier call has started the process, and the process has ended since.
            self.release(task, self.executor.wait(task).await?).await
        } else {
            self.revised(note)
        })
    }

    /// Reports the exit ahead of the terminal state. On a busy host the cleanup in between can outlast the
    /// monitor period, and the managers would accept a release whose task is dead.
    fn report_exit(&self, task: &Task) {
        if self.status.state == TaskState::Running && task.job_iteration.is_none() {
            let revision = self.status.revision.saturating_add(1);
            let status = TaskStatus { revision, has_exited: true, ..self.status.clone() };
            self.reporter.observe(self.task, self.with_readiness(status));
        }
    }

    async fn release(&self, task: &Task, exit: Exit) -> Done {
        let access = if exit.code == 0 { None } else { self.executor.denied_mount(task).await };
        match self.executor.release(task, exit).await {
            Ok(()) => self.ended(task, exit, access),
            Err(error) => Done::Again("release", error),
        }
    }

    fn ended(&self, task: &Task, exit: Exit, access: Option<AccessFault>) -> Done {
        self.apply_outcome(CallOutcome::Exited { code: exit.code }, |status| {
            self.exited(status, Some(exit));
            status.fault =
                ending::exited(exit, memory_limit(task)).map(|it| it.with_access(access));
        })
    }

    /// Stops a failed or interrupted task, with retries, and then reports why it ended.
    async fn fail(&self, task: &Task, failure: &FailureReason) -> Done {
        // Before the stop releases the secrets. The end of a lease must not wait for the check.
        let access = match failure {
            FailureReason::Unhealthy { .. } => self.executor.denied_mount(task).await,
            FailureReason::Refused(_) | FailureReason::Interrupted(_) => None,
        };
        let exit = match self.executor.stop(self.task, self.grace_left()).await {
            Ok(exit) => exit,
            Err(error) => return Done::Again("end", error),
        };
        let fault = match failure {
            FailureReason::Refused(fault) => fault.clone(),
            FailureReason::Interrupted(interruption) => {
                return self.apply_outcome(CallOutcome::Stopped, |status| {
                    self.exited(status, exit);
                    status.interruption = Some(*interruption);
                    status.fault = Some((*interruption).into());
                });
            }
            FailureReason::Unhealthy { why } => ending::unhealthy(exit, why).with_access(access),
        };
        self.apply_outcome(CallOutcome::Impossible, |status| {
            self.exited(status, exit);
            status.fault = Some(fault);
        })
    }

    /// Stops all processes of the task.
    async fn kill(&self, grace: Duration) -> Result<(), ExecError> {
        self.executor.stop(self.task, grace).await?;
        self.executor.reap(self.task).await
    }

    /// Stops a task, and keeps its container until `until`.
    async fn retire(&self, until: Timestamp) -> Done {
        self.adoption.done(self.task);
        let reaped = match self.stop_unassigned().await {
            Ok(()) => self.executor.reap(self.task).await,
            Err(error) => Err(error),
        };
        if let Err(error) = reaped {
            return Done::Again("retire", error);
        }
        sleep(until.since(Timestamp::now())).await;
        Done::RetentionOver
    }

    /// Stops a task that the managers no longer assign. They get no report, but this node lists the
    /// container until its removal, so it stores the exit.
    async fn stop_unassigned(&self) -> Result<(), ExecError> {
        let exit = self.executor.stop(self.task, self.grace_left()).await?;
        let stopped = self.apply_outcome(CallOutcome::Stopped, |status| self.exited(status, exit));
        if let Done::Entered(status) = stopped {
            // A failed store stops the agent.
            let _ = self.store.note(vec![Change::Status(self.task, *status)]).await;
        }
        Ok(())
    }

    async fn remove(&self) -> Done {
        self.adoption.done(self.task);
        let gone = match self.stop_unassigned().await {
            Ok(()) => self.executor.remove(self.task).await,
            Err(error) => Err(error),
        };
        match gone {
            Ok(()) => Done::Removed,
            Err(error) => Done::Again("remove", error),
        }
    }

    fn apply_outcome(&self, outcome: CallOutcome, note: impl FnOnce(&mut TaskStatus)) -> Done {
        match step::after(self.status.state, outcome) {
            Some(state) => self.entered(state, note),
            // The container has ended for another reason, so there is no exit to report.
            None => Done::Killed,
        }
    }

    fn refused(&self, verb: &'static str, error: ExecError) -> Done {
        if error.is_temporary() {
            return Done::Again(verb, error);
        }
        warn!(task = %self.task, verb, error = error.in_full(), "task cannot continue");
        Done::Failing(match error {
            ExecError::HostShutdown => FailureReason::Interrupted(Interruption::Shutdown),
            ExecError::Gone => FailureReason::Interrupted(Interruption::Lost),
            error => FailureReason::Refused(error.fault()),
        })
    }

    fn entered(&self, state: TaskState, note: impl FnOnce(&mut TaskStatus)) -> Done {
        let mut status = TaskStatus {
            state,
            at: Timestamp::now(),
            message: step::message(state).unwrap_or(&self.status.message).to_owned(),
            fault: None,
            applied_at: ClusterTime::default(),
            stopping: false,
            has_exited: false,
            unhealthy: false,
            ..self.status.clone()
        };
        note(&mut status);
        Done::Entered(Box::new(status))
    }

    /// A status with the same state and time.
    fn revised(&self, note: impl FnOnce(&mut TaskStatus)) -> Done {
        let revision = self.status.revision.saturating_add(1);
        let mut status = TaskStatus { revision, ..self.status.clone() };
        note(&mut status);
        Done::Entered(Box::new(status))
    }

    /// Stores a new state. An intermediate state need not be durable, because the agent can
    /// determine it again.
    async fn enter(&mut self, status: TaskStatus, passing: bool) -> Result<(), StoreError> {
        let status = self.with_readiness(status);
        info!(task = %self.task, state = %status.state, err = status.error(), "task");
        let change = vec![Change::Status(self.task, status.clone())];
        if passing {
            self.store.note(change).await?;
        } else {
            self.store.keep(change).await?;
        }
        self.reporter.observe(self.task, status.clone());
        if status.at != self.status.at {
            self.life.entered_at = Some(Instant::now());
        }
        self.status = status;
        Ok(())
    }

    /// Asks the managers to take the task out of the load balancing while it stops.
    async fn report_stopping(&mut self) -> Result<(), StoreError> {
        if self.status.state != TaskState::Running || self.status.stopping {
            return Ok(());
        }
        self.status = self.with_readiness(TaskStatus { stopping: true, ..self.status.clone() });
        if let Some(FailureReason::Interrupted(interruption)) = self.life.failure {
            self.status.interruption = Some(interruption);
        }
        self.reporter.observe(self.task, self.status.clone());
        self.store.note(vec![Change::Status(self.task, self.status.clone())]).await
    }

    /// Time since the last state change, which was the start of the process.
    fn age(&self) -> Age {
        // Only the wall clock knows about a change from before the daemon's start.
        let by_wall_clock = || Timestamp::now().since(self.status.at);
        Age::of(self.life.entered_at.map_or_else(by_wall_clock, |at| at.elapsed()))
    }

    fn container(&self, pid: Pid) -> ContainerStatus {
        let known = self.status.container.clone().unwrap_or_default();
        ContainerStatus { id: self.task.to_string(), pid, ..known }
    }

    /// Writes exit code and time of the process into `status`, if they are known.
    fn exited(&self, status: &mut TaskStatus, exit: Option<Exit>) {
        let pid = status.container.as_ref().map_or(0, |container| container.pid);
        if let Some(exit) = exit {
            status.container = Some(ContainerStatus {
                exit_code: Some(exit.code),
                out_of_memory: exit.out_of_memory.is_some(),
                ..self.container(pid)
            });
            status.at = exit.at.unwrap_or(status.at);
        }
    }

    fn grace_left(&self) -> Duration {
        let left = |at: Instant| at.saturating_duration_since(Instant::now());
        self.life.kill_at.map(left).unwrap_or_default()
    }
}
