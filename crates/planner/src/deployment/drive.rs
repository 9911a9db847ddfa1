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
use crate::facts::exposure::keep_narrower;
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
        // A step only has changes for services when it also changes the deployment's state.
        if status == deployment.status {
            continue;
        }
        // An earlier stage has decided on one of its services, so the state would refuse the step.
        if expect.iter().any(|it| builder.sets_update_status(it.object)) {
            wakes.push(now);
            continue;
        }
        let about = ObjectId::Deployment(deployment.id);
        let what = Expected::Decided(deployment.meta.decided_version);
        expect.push(Expect { object: about, what });
        changes.push(Change::SetDeploymentStatus(deployment.id, Box::new(status)));
        // The builder hasn't taken the changes, so the next round tries again at once.
        if builder.decide(Reason::Update, about, expect, changes).is_none() {
            wakes.push(now);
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

    /// Whether the managers are undoing this deployment. A manual rollback is a deployment of its own.
    fn rolls_back(&self) -> bool {
        self.deployment.status.state == DeploymentState::RollingBack
    }

    /// Whether the services return to earlier specs, in an automatic or a manual rollback.
    fn is_any_rollback(&self) -> bool {
        self.rolls_back() || self.deployment.is_rollback
    }

    /// Updates the status of each service, and then decides whether the deployment continues, rolls back or
    /// ends.
    fn advance(&mut self, ids: &mut IdSource, requests: &RequestSeries) {
        for (position, (entry, status)) in self.deployment.entries().enumerate() {
            // `observe` records the service's progress, and returns a fault if a user has changed it meanwhile.
            if self.awaits(entry, status.state)
                && let Some(fault) = self.observe(position, entry)
            {
                self.status.state = DeploymentState::Superseded;
                self.status.failures.push(DeploymentFailure::new(&entry.name, fault));
                return;
            }
        }
        let is_watching = self.watch_requests(requests);
        // Services that only wait for a failed one are not blamed for missing the deadline.
        if !self.is_blocked() {
            self.check_deadline();
        }
        let must_interrupt = self.actions.iter().any(|action| *action != FailureAction::Continue);
        // A failure during a rollback doesn't interrupt the other services.
        if must_interrupt && !self.rolls_back() {
            self.apply_failure_action(ids);
        } else if self.is_blocked() {
            self.stop();
        } else if !is_watching && self.pending.is_empty() {
            self.status.state = self.final_state();
        }
    }

    /// Whether the deployment follows the rollout of a service. A removal has none.
    fn awaits(&self, entry: &DeployedService, state: RolloutState) -> bool {
        match state {
            RolloutState::InProgress | RolloutState::Healthy => {
                !self.rolls_back() && entry.spec.is_some()
            }
            // Without an earlier spec, the rollback removes the service.
            RolloutState::RollingBack | RolloutState::RolledBack => entry.before.is_some(),
            _ => false,
        }
    }

    /// Reacts to a failure with the action `pause` or `rollback`.
    fn apply_failure_action(&mut self, ids: &mut IdSource) {
        // A stack's first deployment has nothing to return to.
        if self.deployment.is_first || self.actions.contains(&FailureAction::Pause) {
            self.stop();
        } else {
            self.roll_back(ids);
        }
    }

    /// The state of a deployment that waits for no service any more. It is still `Running` while it waits for
    /// standby copies.
    fn final_state(&mut self) -> DeploymentState {
        let has_service_in = |state| self.status.services.iter().any(|it| it.state == state);
        if has_service_in(RolloutState::Failed) {
            return DeploymentState::Failed;
        }
        // An unchanged service has exceeded its error limit, which doesn't mark it as failed.
        let mut faults = self.status.failures.iter().map(|failure| &failure.fault);
        if !self.rolls_back() && faults.any(|it| matches!(it, RolloutFault::RequestsFailed { .. }))
        {
            return DeploymentState::Failed;
        }
        // A service keeps its new image, because that may have changed its data.
        if has_service_in(RolloutState::Retained) {
            return DeploymentState::NotRolledBack;
        }
        if self.rolls_back() {
            return DeploymentState::RolledBack;
        }
        // A standby copy still lacks the work of a migration.
        if self.awaits_rounds() {
            return DeploymentState::Running;
        }
        DeploymentState::Completed
    }

    /// Whether each pending service waits for one that has failed, so that nothing can make progress.
    fn is_blocked(&self) -> bool {
        // In a rollback, the services that have waited for a failed one begin anyway.
        if self.is_any_rollback() {
            return false;
        }
        let mut failed_names = Vec::new();
        for (entry, status) in self.deployment.services.iter().zip(&self.status.services) {
            if status.state == RolloutState::Failed {
                failed_names.push(entry.name.as_str());
            }
        }
        if failed_names.is_empty() || self.pending.is_empty() {
            return false;
        }
        let is_failed =
            |service: &Service| failed_names.contains(&service.spec.annotations.name.as_str());
        self.pending.iter().all(|(_, service)| awaited_services(self.view, service).any(is_failed))
    }

    /// Updates the status of one service. Returns a fault only if a user has superseded the deployment by
    /// removing, stopping or changing the service.
    fn observe(&mut self, position: usize, entry: &'v DeployedService) -> Option<RolloutFault> {
        let service = service_of(self.view, self.deployment.stack(), &entry.name);
        let Some(service) = service.filter(|it| it.removal.is_none()) else {
            return Some(RolloutFault::ServiceRemoved);
        };
        // A release needs tasks to prove itself. The specs of a rollback have run before.
        if service.is_stopped() && !self.is_any_rollback() {
            return Some(RolloutFault::ServiceStopped);
        }
        let before = if self.rolls_back() { entry.before.as_ref() } else { None };
        let restored = before.map(|before| {
            let mut spec = before.clone();
            keep_narrower(self.view, &mut spec, service);
            spec
        });
        let target_spec = if self.rolls_back() { &restored } else { &entry.spec };
        let update = service.update_status();
        // A node has refused the earlier image, and the service has the newer one again.
        if self.rolls_back()
            && target_spec.as_ref().is_some_and(|spec| spec.image() != service.spec.image())
            && let Some(obstacle @ RolloutFault::DataChanged { .. }) =
                update.and_then(|it| it.obstacle.clone())
        {
            self.status.services[position].state = RolloutState::Retained;
            self.status.failures.push(DeploymentFailure::new(&entry.name, obstacle));
            return None;
        }
        // Equal versions mean that one log entry wrote the deployment and the service's spec. A later forced
        // restart or secret rotation changes the version, but it is still the same release.
        let has_target_spec = service.meta.spec_version == self.deployment.meta.spec_version
            || target_spec.as_ref().is_some_and(|spec| is_same_release(service, spec));
        if has_target_spec {
            self.follow_rollout(position, entry, service);
            return None;
        }
        // The service alone was rolled back, so its release has failed.
        if let Some(rollback) = update.filter(|it| it.state == UpdateState::RollbackStarted) {
            self.fail(position, rollback.cause.clone().unwrap_or(RolloutFault::ServiceChanged));
            return None;
        }
        Some(RolloutFault::ServiceChanged)
    }

    /// Records the progress of a service that has the deployment's spec.
    fn follow_rollout(&mut self, position: usize, entry: &DeployedService, service: &'v Service) {
        let health = self.health(service);
        let Some(mut status) = self.status.services.get(position).cloned() else { return };
        let drain = health.drain(self.now).or_else(|| self.pruned_drain(&health));
        status.drained_at = match drain {
            Some(drain) => drain.ends,
            // If a drain has ended early, the progress deadline counts from now.
            None => status.drained_at.min(self.now),
        };
        // No rollback undoes the work of a job that has started.
        if !self.rolls_back() && entry.is_one_shot(Some(service)) {
            status.is_irreversible |= health.slots.any_fresh(Task::may_have_started);
        }
        // Only an update fails by its crashes. A new or rolled back service gets the usual number of attempts.
        let is_update = entry.before.is_some() && !self.rolls_back();
        let crashes = if is_update || self.is_impatient_rehearsal(service) {
            crashes::judge(self.view, service, &health, self.changing())
        } else {
            Crashes::Tolerated
        };
        let verdict = self.verdict(service, &health, &crashes);
        let is_healthy = verdict == Verdict::Healthy;
        if is_healthy && status.is_irreversible {
            status.completed_at.get_or_insert(self.now);
        }
        status.state = match (is_healthy, self.rolls_back()) {
            (true, true) => RolloutState::RolledBack,
            (true, false) => RolloutState::Healthy,
            (false, true) => RolloutState::RollingBack,
            (false, false) => RolloutState::InProgress,
        };
        self.status.services[position] = status;
        // The progress deadline starts again whenever the sum over all services reaches a new high.
        self.progress += health.slots.ready().min(health.slots.desired) + u64::from(is_healthy);
        // Counts the service and its tasks, as a measure of the plan's cost.
        self.examined += 1 + usize::try_from(health.slots.serving()).unwrap_or_default();
        match verdict {
            Verdict::Healthy => {}
            Verdict::Pending(healthy_at) => {
                if let Some(healthy_at) = healthy_at {
                    self.wake = self.wake.min(healthy_at);
                    self.watched_until = self.watched_until.max(healthy_at);
                }
                self.pending.push((position, service));
            }
            Verdict::Failed(fault) => {
                if matches!(crashes, Crashes::Fatal(_)) {
                    self.crashed.push(service);
                }
                self.fail(position, fault);
            }
        }
    }

    /// Whether crashes fail a service in the first deployment of a rehearsal, as in an update. They don't beside
    /// a database without a health check, which may still be recovering its copy.
    fn is_impatient_rehearsal(&self, service: &Service) -> bool {
        if !self.deployment.is_first || self.view.rehearsal_on(self.deployment.stack()).is_none() {
            return false;
        }
        let may_recover = |other: &Service| {
            other.spec.task.volume_sources().next().is_some() && !other.spec.has_health_check()
        };
        !self.changing().any(|other| other.id != service.id && may_recover(other))
    }

    /// The verdict of `health`, with the rules that only apply in a deployment.
    fn verdict(&self, service: &'v Service, health: &Health<'v>, crashes: &Crashes<'_>) -> Verdict {
        let verdict = health.verdict(crashes, self.now);
        if matches!(verdict, Verdict::Pending(_)) && self.is_half_migrated(service, health) {
            return Verdict::Failed(RolloutFault::MigrationInterrupted);
        }
        // A sidecar isn't done before it has joined the new tasks of its primary. In a rollback, it may
        // also fail until its earlier primary is back.
        let depends_on_primary = verdict == Verdict::Healthy || self.rolls_back();
        if depends_on_primary && has_yet_to_follow(self.view, service) {
            return Verdict::Pending(None);
        }
        verdict
    }

    /// Judges the requests of the services that have an error limit. Returns whether any is still watched.
    fn watch_requests(&mut self, series: &RequestSeries) -> bool {
        let view = self.view;
        let deployment = self.deployment;
        let now = self.now;
        let is_unchanged = deployment.services.iter().all(|it| it.action == DeployAction::Keep);
        if self.rolls_back() || is_unchanged {
            return false;
        }
        // The phase is the same for all services, so it is computed at most once.
        let mut known_phase = self.pending.is_empty().then_some(Phase::RolledOut);
        let mut is_watching = false;
        for (position, entry) in deployment.services.iter().enumerate() {
            let limit = entry.spec.as_ref().and_then(|it| it.annotations.fields.error_limit);
            let Some(limit) = limit else { continue };
            let Some(service) = service_of(view, deployment.stack(), &entry.name) else { continue };
            let look = Look { view, series, service, limit, now };
            let status = &mut self.status.services[position];
            // The first look at a service records its error rate before the deployment.
            let watch = status.watch.get_or_insert_with(|| look.begin(deployment));
            if watch.has_ended || status.state == RolloutState::Failed {
                continue;
            }
            let phase = *known_phase.get_or_insert_with(|| Phase::of_rollout(view, deployment));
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
            if let Err(why) = outcome {
                self.fail_for_requests(
                    position,
                    RolloutFault::RequestsFailed { why: why.to_string() },
                );
            }
        }
        is_watching
    }

    /// Records that a service has exceeded its error limit.
    fn fail_for_requests(&mut self, position: usize, fault: RolloutFault) {
        let deployment = self.deployment;
        let entry = &deployment.services[position];
        if entry.action != DeployAction::Keep {
            self.fail(position, fault);
            return;
        }
        // The service itself is unchanged, so the actions of the changed services apply.
        let changed = deployment.services.iter().filter(|other| other.action != DeployAction::Keep);
        self.actions.extend(changed.map(|other| other.failure_action));
        self.report(&entry.name, fault);
    }

    /// Whether the service is a migration whose task was cut off before it could exit, during this deployment.
    /// That counts even if its restart policy would start it again.
    fn is_half_migrated(&self, service: &Service, health: &Health<'_>) -> bool {
        if self.rolls_back() || !service.is_awaited {
            return false;
        }
        let began_at = self.deployment.meta.created_at;
        health.slots.any_fresh(|task| was_cut_off(task) && task.status.applied_at > began_at)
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
        let mut since = self.deployment.meta.created_at;
        for (entry, status) in self.deployment.entries() {
            // The rollback has written the last revision of each service that it takes back.
            if matches!(status.state, RolloutState::RollingBack | RolloutState::RolledBack)
                && let Some(restored) = service_of(self.view, self.deployment.stack(), &entry.name)
                && let Some(revision) = restored.revisions.last()
            {
                since = since.max(revision.created_at);
            }
        }
        Health::of(self.view, service, since)
    }

    /// Marks a service as failed. [`Self::advance`] applies its failure action afterwards.
    fn fail(&mut self, position: usize, fault: RolloutFault) {
        let entry = &self.deployment.services[position];
        self.status.services[position].state = RolloutState::Failed;
        self.actions.push(entry.failure_action);
        if self.is_any_rollback() {
            // The services that have waited for this one begin now.
            self.status.progressed_at = self.now;
        }
        self.report(&entry.name, fault);
    }

    /// Adds a failure, with the last task of the service that ended during the deployment.
    fn report(&mut self, name: &str, fault: RolloutFault) {
        let service = service_of(self.view, self.deployment.stack(), name);
        let tasks = service.into_iter().flat_map(|it| self.view.tasks_of_service(&it.id));
        let ended = tasks
            .filter(|task| task.ended_by_itself() || stays_interrupted(task))
            .filter(|task| task.status.applied_at >= self.deployment.meta.created_at);
        // A task that has failed explains more than a later one that has completed.
        let task = ended
            .max_by_key(|task| (task.status.state != TaskState::Complete, task.status.applied_at))
            .map(|task| task.id);
        let is_of_rollback = self.rolls_back();
        let failure =
            DeploymentFailure { task, is_of_rollback, ..DeploymentFailure::new(name, fault) };
        self.status.failures.push(failure);
    }

    /// Fails the deployment where it is, and pauses the updates that still run.
    fn stop(&mut self) {
        self.status.state = DeploymentState::Failed;
        let cause = rollback::stack_failed(self.deployment);
        let pending = self.pending.iter().map(|(_, service)| service);
        for service in pending.chain(&self.crashed) {
            if let Some(change) = rollback::pause(service, &cause, None) {
                self.expect.extend(decided_service(service));
                self.changes.push(change);
            }
        }
    }

    /// Starts the automatic rollback. If that is refused, the deployment stops and records why.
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
                // The failure concerns the whole stack, so it names no service.
                self.status.failures.push(DeploymentFailure::new("", fault));
            }
        }
    }
}
