//! Drives the deployments that have not ended.
//!
//! | a service | the deployment |
//! |---|---|
//! | fails with the action `rollback` | rolls back, unless it is the stack's first |
//! | fails with `pause` | fails at once, and pauses the updates of the other services |
//! | fails with `continue` | fails after the other services have ended their updates |
//! | gets another spec, or is stopped or removed by hand | is superseded |
//!
//! A service that waits for a failed one keeps its old tasks, and is not blamed.
//!
//! A missed progress deadline is a failure of the service that blocks the deployment.
//! Too many failed requests are a failure of the service that has the limit. If that one is unchanged,
//! the actions of the changed services apply.

mod deadline;
mod standby;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentFailure, DeploymentState, DeploymentStatus,
    RolloutState,
};
use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::FailureAction;
use swarm_types::{
    Change, ClusterTime, Deployment, Expect, Expected, IdSource, ObjectId, Reason, Service, Task,
    TaskState,
};

use super::crashes::{self, Crashes};
use super::health::{Health, Verdict};
use super::request_watch::{self, Look, Phase};
use super::{rollback, service_of};
use crate::RequestSeries;
use crate::facts::sidecars::has_yet_to_follow;
use crate::facts::slots::restart::{stays_interrupted, was_cut_off};
use crate::facts::stack::is_same_release;
use crate::orchestrate::dependencies::awaited_services;
use crate::plan::builder::{PlanBuilder, decided_service};

/// Plans all active deployments. Returns when to plan them again; `None` if none is active.
pub(crate) fn plan(builder: &mut PlanBuilder<'_>, requests: &RequestSeries) -> Option<ClusterTime> {
    let view = builder.view;
    let now = builder.now;
    let mut wakes = Vec::new();
    for deployment in view.deployments().filter(|it| it.status.state.is_active()) {
        let mut step = Step::new(view, deployment, now);
        step.advance(builder.ids(), requests);
        let Step { status, mut expect, mut changes, wake, examined, .. } = step;
        builder.examined += examined;
        wakes.push(wake);
        if status != deployment.status {
            let about = ObjectId::Deployment(deployment.id);
            let what = Expected::Decided(deployment.meta.decided_version);
            expect.push(Expect { object: about, what });
            changes.push(Change::SetDeploymentStatus(deployment.id, Box::new(status)));
            if builder.decide(Reason::Update, about, expect, changes).is_none() {
                wakes.push(now);
            }
        }
    }
    wakes.into_iter().min()
}

/// One evaluation of a deployment.
struct Step<'v> {
    view: &'v Snapshot,
    deployment: &'v Deployment,
    now: ClusterTime,
    status: DeploymentStatus,
    expect: Vec<Expect>,
    changes: Vec<Change>,
    wake: ClusterTime,
    examined: usize,
    /// Number of ready tasks and healthy services.
    progress: u64,
    /// The services that are neither healthy nor failed, with their positions.
    pending: Vec<(usize, &'v Service)>,
    /// When the last pending service whose tasks all run will be healthy.
    watched_until: ClusterTime,
    /// The services that have failed in this step by their crashes. Their updates may still run.
    crashed: Vec<&'v Service>,
    /// The actions of the services that have failed in this step.
    actions: Vec<FailureAction>,
}

impl<'v> Step<'v> {
    fn new(view: &'v Snapshot, deployment: &'v Deployment, now: ClusterTime) -> Self {
        Self {
            view,
            deployment,
            now,
            status: deployment.status.clone(),
            expect: Vec::new(),
            changes: Vec::new(),
            wake: ClusterTime(i64::MAX),
            examined: 0,
            progress: 0,
            pending: Vec::new(),
            watched_until: ClusterTime::default(),
            crashed: Vec::new(),
            actions: Vec::new(),
        }
    }

    fn rolls_back(&self) -> bool {
        self.deployment.status.state == DeploymentState::RollingBack
    }

    fn advance(&mut self, ids: &mut IdSource, requests: &RequestSeries) {
        for (position, (entry, status)) in self.deployment.entries().enumerate() {
            let is_awaited = match status.state {
                RolloutState::InProgress | RolloutState::Healthy => {
                    !self.rolls_back() && entry.spec.is_some()
                }
                RolloutState::RollingBack | RolloutState::RolledBack => entry.before.is_some(),
                _ => false,
            };
            if is_awaited && let Some(fault) = self.observe(position, entry) {
                self.status.state = DeploymentState::Superseded;
                return self.status.failures.push(DeploymentFailure::new(&entry.name, fault));
            }
        }
        let is_watching = self.watch_requests(requests);
        if !self.is_blocked() {
            self.check_deadline();
        }
        let is_blocked = self.is_blocked();
        let is_going_on = !is_blocked && (is_watching || !self.pending.is_empty());
        let has_failed = self.status.services.iter().any(|it| it.state == RolloutState::Failed)
            || (!self.rolls_back()
                && self
                    .status
                    .failures
                    .iter()
                    .any(|it| matches!(it.fault, RolloutFault::RequestsFailed { .. })));
        let is_first = self.deployment.is_first;
        let has_retained = self.status.services.iter().any(|it| it.state == RolloutState::Retained);
        if self.rolls_back() || self.actions.iter().all(|it| *it == FailureAction::Continue) {
            self.status.state = match (is_going_on, has_failed) {
                (true, _) => self.status.state,
                (false, true) => DeploymentState::Failed,
                (false, false) if has_retained => DeploymentState::NotRolledBack,
                (false, false) if self.rolls_back() => DeploymentState::RolledBack,
                (false, false) if self.awaits_rounds() => DeploymentState::Running,
                (false, false) => DeploymentState::Completed,
            };
            if is_blocked {
                self.stop();
            }
        } else if is_first || self.actions.contains(&FailureAction::Pause) {
            self.stop();
        } else {
            self.roll_back(ids);
        }
    }

    /// Whether each pending service waits for one that has failed, so that nothing can make progress.
    fn is_blocked(&self) -> bool {
        let entries = self.deployment.services.iter().zip(&self.status.services);
        let failed = entries.filter(|(_, status)| status.state == RolloutState::Failed);
        let failed = Vec::from_iter(failed.map(|(entry, _)| &entry.name));
        let is_failed = |it: &Service| failed.contains(&&it.spec.annotations.name);
        !self.rolls_back()
            && !self.deployment.is_rollback
            && !failed.is_empty()
            && !self.pending.is_empty()
            && self.pending.iter().all(|(_, it)| awaited_services(self.view, it).any(is_failed))
    }

    /// Updates the status of one service. Returns the change by hand that has superseded the deployment.
    fn observe(&mut self, position: usize, entry: &'v DeployedService) -> Option<RolloutFault> {
        let service = service_of(self.view, self.deployment.stack(), &entry.name);
        let Some(service) = service.filter(|it| it.removal.is_none()) else {
            return Some(RolloutFault::ServiceRemoved);
        };
        // A release needs tasks to prove itself. The specs of a rollback have run before.
        if service.is_stopped() && !self.rolls_back() && !self.deployment.is_rollback {
            return Some(RolloutFault::ServiceStopped);
        }
        let spec = if self.rolls_back() { &entry.before } else { &entry.spec };
        let is_replaced = service.meta.spec_version != self.deployment.meta.spec_version
            && !spec.as_ref().is_some_and(|spec| is_same_release(service, spec));
        let update = service.update_status();
        // A node has refused the earlier image, and the service has the newer one again.
        if self.rolls_back()
            && spec.as_ref().is_some_and(|it| it.image() != service.spec.image())
            && let Some(obstacle @ RolloutFault::DataChanged { .. }) =
                update.and_then(|it| it.obstacle.clone())
        {
            self.status.services[position].state = RolloutState::Retained;
            self.status.failures.push(DeploymentFailure::new(&entry.name, obstacle));
            return None;
        }
        if is_replaced {
            let rollback = update.filter(|it| it.state == UpdateState::RollbackStarted);
            let Some(rollback) = rollback else { return Some(RolloutFault::ServiceChanged) };
            self.fail(position, rollback.cause.clone().unwrap_or(RolloutFault::ServiceChanged));
            return None;
        }
        let health = self.health(service);
        let mut status = self.status.services.get(position)?.clone();
        let drain = health.drain(self.now).or_else(|| self.pruned_drain(&health));
        status.drained_at = drain.map_or(status.drained_at.min(self.now), |it| it.ends);
        if !self.rolls_back() && entry.is_one_shot(Some(service)) {
            status.is_irreversible |= health.slots.any_fresh(Task::may_have_started);
        }
        let crashes = if entry.before.is_some() && !self.rolls_back() {
            crashes::judge(self.view, service, &health, self.changing())
        } else {
            Crashes::Tolerated
        };
        let verdict = match health.verdict(&crashes, self.now) {
            Verdict::Pending(_) if self.is_half_migrated(service, &health) => {
                Verdict::Failed(RolloutFault::MigrationInterrupted)
            }
            verdict => verdict,
        };
        // In a rollback, a sidecar may fail until its earlier primary is back.
        let is_early = (verdict == Verdict::Healthy || self.rolls_back())
            && has_yet_to_follow(self.view, service);
        let verdict = if is_early { Verdict::Pending(None) } else { verdict };
        let is_healthy = verdict == Verdict::Healthy;
        if is_healthy && status.is_irreversible {
            status.completed_at.get_or_insert(self.now);
        }
        status.state = match (self.rolls_back(), is_healthy) {
            (false, false) => RolloutState::InProgress,
            (false, true) => RolloutState::Healthy,
            (true, false) => RolloutState::RollingBack,
            (true, true) => RolloutState::RolledBack,
        };
        self.status.services[position] = status;
        self.progress += health.slots.ready().min(health.slots.desired) + u64::from(is_healthy);
        self.examined += 1 + usize::try_from(health.slots.serving()).unwrap_or_default();
        match verdict {
            Verdict::Healthy => {}
            Verdict::Pending(until) => {
                self.wake = until.map_or(self.wake, |until| until.min(self.wake));
                self.watched_until = self.watched_until.max(until.unwrap_or_default());
                self.pending.push((position, service));
            }
            Verdict::Failed(fault) => {
                self.crashed.extend(matches!(crashes, Crashes::Fatal(_)).then_some(service));
                self.fail(position, fault);
            }
        }
        None
    }

    /// Judges the requests of the services that have a limit. Returns whether a watch goes on.
    fn watch_requests(&mut self, series: &RequestSeries) -> bool {
        let view = self.view;
        let deployment = self.deployment;
        let now = self.now;
        let is_unchanged = deployment.services.iter().all(|it| it.action == DeployAction::Keep);
        if self.rolls_back() || is_unchanged {
            return false;
        }
        let mut phase = self.pending.is_empty().then_some(Phase::RolledOut);
        let mut is_watching = false;
        for (position, entry) in deployment.services.iter().enumerate() {
            let limit = entry.spec.as_ref().and_then(|it| it.annotations.fields.error_limit);
            let Some(limit) = limit else { continue };
            let Some(service) = service_of(view, deployment.stack(), &entry.name) else { continue };
            let look = Look { view, series, service, limit, now };
            let status = &mut self.status.services[position];
            let watch = status.watch.get_or_insert_with(|| look.begin(deployment));
            if watch.has_ended || status.state == RolloutState::Failed {
                continue;
            }
            let phase = *phase.get_or_insert_with(|| Phase::of_rollout(view, deployment));
            let outcome = look.advance(watch, phase);
            is_watching |= !watch.has_ended;
            if watch.rolled_out_at.is_some() {
                // A task may be replaced during the watch. Its progress deadline begins afterwards.
                self.watched_until = self.watched_until.max(now.after(request_watch::INTERVAL));
                if watch.has_ended {
                    self.status.progressed_at = now;
                }
            }
            self.wake = self.wake.min(now.after(request_watch::INTERVAL));
            match outcome.map_err(|why| RolloutFault::RequestsFailed { why }) {
                Ok(()) => {}
                Err(fault) if entry.action == DeployAction::Keep => {
                    let changed =
                        deployment.services.iter().filter(|it| it.action != DeployAction::Keep);
                    self.actions.extend(changed.map(|it| it.failure_action));
                    self.report(&entry.name, fault);
                }
                Err(fault) => self.fail(position, fault),
            }
        }
        is_watching
    }

    /// Whether the service is a migration that was cut off during this deployment, under any restart policy.
    fn is_half_migrated(&self, service: &Service, health: &Health<'_>) -> bool {
        let since = self.deployment.meta.created_at;
        !self.rolls_back()
            && health.slots.any_fresh(|it| was_cut_off(it) && it.status.applied_at > since)
            && service.is_awaited
    }

    /// The services for which the deployment waits or has waited, without those that have failed.
    fn changing(&self) -> impl Iterator<Item = &'v Service> + use<'v> {
        let view = self.view;
        let deployment = self.deployment;
        let awaited = deployment.entries().filter(|(_, status)| {
            matches!(status.state, RolloutState::InProgress | RolloutState::Healthy)
        });
        awaited.filter_map(move |(entry, _)| service_of(view, deployment.stack(), &entry.name))
    }

    /// Judges a service by its failures since the deployment began, or since it began to roll back: an unchanged
    /// sidecar may have failed only because of the release.
    fn health(&self, service: &'v Service) -> Health<'v> {
        let returning = self.deployment.entries().filter(|(_, status)| {
            matches!(status.state, RolloutState::RollingBack | RolloutState::RolledBack)
        });
        let written = returning.filter_map(|(entry, _)| {
            let service = service_of(self.view, self.deployment.stack(), &entry.name)?;
            Some(service.revisions.last()?.created_at)
        });
        Health::of(self.view, service, written.fold(self.deployment.meta.created_at, Ord::max))
    }

    fn fail(&mut self, position: usize, fault: RolloutFault) {
        let entry = &self.deployment.services[position];
        self.status.services[position].state = RolloutState::Failed;
        self.actions.push(entry.failure_action);
        if self.rolls_back() || self.deployment.is_rollback {
            // The services that have waited for this one begin now.
            self.status.progressed_at = self.now;
        }
        self.report(&entry.name, fault);
    }

    /// Adds a failure, with the last task of the service that ended during the deployment.
    fn report(&mut self, name: &str, fault: RolloutFault) {
        let service = service_of(self.view, self.deployment.stack(), name);
        let tasks = service.into_iter().flat_map(|it| self.view.tasks_of_service(&it.id));
        let ended = tasks.filter(|it| {
            (it.ended_by_itself() || stays_interrupted(it))
                && it.status.applied_at >= self.deployment.meta.created_at
        });
        let task =
            ended.max_by_key(|it| (it.status.state != TaskState::Complete, it.status.applied_at));
        let task = task.map(|task| task.id);
        let is_of_rollback = self.rolls_back();
        let failure =
            DeploymentFailure { task, is_of_rollback, ..DeploymentFailure::new(name, fault) };
        self.status.failures.push(failure);
    }

    /// Ends the deployment where it is.
    fn stop(&mut self) {
        self.status.state = DeploymentState::Failed;
        let cause = rollback::stack_failed(self.deployment);
        for service in self.pending.iter().map(|(_, it)| it).chain(&self.crashed) {
            if let Some(change) = rollback::pause(service, &cause, None) {
                self.expect.extend(decided_service(service));
                self.changes.push(change);
            }
        }
    }

    fn roll_back(&mut self, ids: &mut IdSource) {
        let mut status = self.status.clone();
        match rollback::after_failure(self.view, self.deployment, &mut status, ids, self.now) {
            Ok(plan) => {
                self.expect = plan.expect;
                self.changes = plan.changes;
                let state = DeploymentState::RollingBack;
                let progressed_at = self.now;
                self.status = DeploymentStatus { state, progress: 0, progressed_at, ..status };
            }
            Err(error) => {
                self.stop();
                let fault = RolloutFault::RollbackRefused { why: error.to_string() };
                self.status.failures.push(DeploymentFailure::new("", fault));
            }
        }
    }
}
