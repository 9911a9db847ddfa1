//! Collects the changes of a deploy or a rollback, checks them as a whole, and adds the deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentFailure, DeploymentState, DeploymentStatus,
    PlannedObject, RolloutState, ServiceStatus,
};
use swarm_types::object::service::RunState;
use swarm_types::provenance::Provenance;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::{
    Change, ClusterTime, Deployment, Expect, Expected, Meta, ObjectId, Service, ServiceKind,
};

use super::objects::{ObjectChanges, remove_unused_archives, remove_unused_versions};
use super::refusal::NoTarget;
use super::run_state::is_stack_stopped;
use super::{DeployError, DeployPlan, DeploymentOrigin, data_effects, declared_volumes, retention};
use crate::data::images::downgrade::Downgrade;
use crate::data::policy::declaration::Declarer;
use crate::data::writers::written;
use crate::facts::one_shot::{is_cancelled, is_undone};
use crate::facts::sidecars::chain;
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::{is_same_release, is_unfinished, newest, services_of};
use crate::orchestrate::desired::replaced_tasks;
use crate::orchestrate::first_run::corrected_kind;
use crate::review::conflicts::{Conflict, ConflictPolicy, Review, review};
use crate::review::effect::{Effect, Files};

/// The changes of one stack that will be written together.
pub(crate) struct Release<'v> {
    /// The state before the changes.
    pub(super) view: &'v Snapshot,
    now: ClusterTime,
    pub(super) stack: &'v str,
    pub(super) objects: ObjectChanges,
    /// Changes of services.
    pub(super) changes: Vec<Change>,
    /// The services that the caller has decided on, by name. Others stay as they are.
    pub(super) services: BTreeMap<String, (DeployedService, ServiceStatus)>,
    /// The names of the services that the files define.
    pub(super) declared: BTreeSet<String>,
    /// `None` for a rollback, which declares no volumes.
    pub(super) declarer: Option<Declarer<'v>>,
    /// The databases that don't get the requested spec, by name.
    pub(super) held_back: BTreeMap<String, PlannedObject>,
    /// As in [`Deployment`].
    pub(super) waives_restore_point: bool,
}

/// The parts of a new deployment that do not follow from its changes.
pub(crate) struct Header {
    pub(super) origin: DeploymentOrigin,
    pub(super) provenance: Provenance,
    /// `Some` for a rollback; see [`Deployment::target_revision`].
    pub(super) target_revision: Option<u64>,
    pub(super) progress_deadline: Duration,
    /// The request repeats the stack's last deployment, which is a rollback.
    pub(super) is_repeat: bool,
}

impl<'v> Release<'v> {
    pub(super) fn new(
        view: &'v Snapshot,
        stack: &'v str,
        objects: ObjectChanges,
        now: ClusterTime,
    ) -> Self {
        Self {
            view,
            now,
            stack,
            objects,
            changes: Vec::new(),
            services: BTreeMap::new(),
            declared: BTreeSet::new(),
            declarer: None,
            held_back: BTreeMap::new(),
            waives_restore_point: false,
        }
    }

    /// Leaves a database as it is, and tells the user. `action` would start the older image.
    pub(super) fn hold_back(&mut self, name: &str, downgrade: &Downgrade<'_>, action: &str) {
        let mut object = PlannedObject::new("service", name, DeployAction::Keep);
        object.held_back = downgrade.refusal(action);
        self.held_back.insert(name.to_owned(), object);
        self.objects.warnings.push(downgrade.warning());
    }

    /// The service's entry in the stack's newest deployment, if that hasn't run to its end and its change is
    /// still in place: the service has the spec that it wrote, or is still removed (`present` is `None`).
    pub(super) fn unfinished(
        &self,
        name: &str,
        present: Option<&Service>,
    ) -> Option<(&'v DeployedService, &'v ServiceStatus)> {
        let last = newest(self.view, self.stack)?;
        if !is_unfinished(last) {
            return None;
        }
        let (entry, status) = last.service(name)?;
        // The deployment hasn't changed the service, or has taken its change back.
        if entry.action == DeployAction::Keep
            || matches!(status.state, RolloutState::RollingBack | RolloutState::RolledBack)
        {
            return None;
        }
        let is_in_place = match (present, &entry.spec) {
            (Some(present), Some(spec)) => is_same_release(present, spec),
            (None, None) => true,
            _ => false,
        };
        is_in_place.then_some((entry, status))
    }

    /// The entry of the last deployment, if its rollback had to leave the service on the image of `spec`.
    pub(super) fn retained(
        &self,
        spec: &ServiceSpec,
    ) -> Option<(&'v DeployedService, &'v ServiceStatus)> {
        let (entry, status) = newest(self.view, self.stack)?.service(&spec.annotations.name)?;
        if status.state != RolloutState::Retained {
            return None;
        }
        let retained_image = entry.spec.as_ref()?.image();
        (retained_image == spec.image()).then_some((entry, status))
    }

    /// Records what the deployment does with a service. Fills in `before`, `kind`, `deployer` and
    /// `is_declared`.
    pub(super) fn record(&mut self, mut entry: DeployedService, present: Option<&Service>) {
        let mut status = ServiceStatus::default();
        entry.is_declared = self.declared.contains(&entry.name);
        if let Some(service) = present {
            entry.kind = service.kind;
            entry.deployer = service.deployer.clone();
        } else if let Some((removal, _)) = self.unfinished(&entry.name, None) {
            // An unfinished deployment has removed the service, so only its entry knows these.
            entry.kind = removal.kind;
            entry.deployer = removal.deployer.clone();
        } else {
            // The service is new.
            entry.kind = ServiceKind::default();
            entry.deployer = String::new();
        }
        if entry.action == DeployAction::Keep {
            // A job that stays as it is keeps the marks of an earlier restore or rollback.
            status.is_undone = present.is_some_and(|service| is_undone(self.view, service));
            if present.is_some_and(|service| is_cancelled(self.view, service)) {
                status.state = RolloutState::Cancelled;
            }
        } else {
            if let Some((earlier, earlier_status)) = self.continued(&entry, present) {
                // The last change hasn't completed, so a rollback must go back to before it.
                entry.before = earlier.before.clone();
                status.is_irreversible = earlier_status.is_irreversible;
            } else {
                entry.before = present.map(|service| proven_spec(self.view, service).clone());
            }
            // A removal has no rollout to wait for.
            status.state = match entry.action {
                DeployAction::Remove => RolloutState::Healthy,
                _ => RolloutState::InProgress,
            };
        }
        self.services.insert(entry.name.clone(), (entry, status));
    }

    /// The service's entry in the last deployment, if a rollback of the new `entry` must return to the spec
    /// from before that deployment. That is so if its change never completed, or could not be rolled back.
    fn continued(
        &self,
        entry: &DeployedService,
        present: Option<&Service>,
    ) -> Option<(&'v DeployedService, &'v ServiceStatus)> {
        let last = newest(self.view, self.stack)?;
        // A first deployment has no earlier specs, and the specs of a rollback have completed before.
        if !last.is_first
            && !last.is_rollback
            && let Some(unfinished) = self.unfinished(&entry.name, present)
        {
            return Some(unfinished);
        }
        // The last rollback had to leave the service on its newer image, and this deploy keeps that image.
        let (earlier, status) = self.retained(entry.spec.as_ref()?)?;
        let service = present?;
        let target = earlier.before.as_ref()?;
        // The target is useless if an object that it names is gone, or its port or route is taken.
        self.view.can_take(service.id, target).then_some((earlier, status))
    }

    /// Records a service that stays as it is.
    pub(super) fn keep(&mut self, service: &Service) {
        let entry = DeployedService {
            name: service.spec.annotations.name.clone(),
            action: DeployAction::Keep,
            spec: Some(service.spec.clone()),
            before: None,
            keeps_scale: true,
            failure_action: FailureAction::Continue,
            kind: ServiceKind::Undecided,
            deployer: String::new(),
            is_declared: false,
        };
        self.record(entry, Some(service));
    }

    pub(crate) fn all_changes(&self) -> Vec<Change> {
        [&self.objects.changes[..], &self.changes[..]].concat()
    }

    /// A plan of these changes and of those that their `review` adds, and the state after them. The plan only
    /// applies if no service of the stack gets another spec in the meantime.
    pub(super) fn plan(&mut self, review: Review) -> (DeployPlan, Snapshot) {
        let mut plan = DeployPlan {
            changes: self.all_changes(),
            objects: std::mem::take(&mut self.objects.objects),
            data_effects: review.left_behind,
            warnings: self.objects.warnings.lines(),
            ..DeployPlan::default()
        };
        plan.changes.extend(review.changes);
        plan.warnings.extend(review.warnings.lines());
        for service in services_of(self.view, self.stack).into_values() {
            let what = Expected::SpecVersion(service.meta.spec_version);
            plan.expect.push(Expect { object: ObjectId::Service(service.id), what });
        }
        (plan, review.after)
    }

    /// Reviews the changes, and returns the whole plan. It adds no deployment if the stack ends up without
    /// services, or if nothing changes and the last deployment has completed. For a manual rollback that
    /// changes nothing, it is enough that the last deployment was rolled back automatically.
    pub(crate) fn finish(
        mut self,
        header: Header,
        policy: &ConflictPolicy,
    ) -> Result<DeployPlan, DeployError> {
        let view = self.view;
        let stack = self.stack;
        for (name, service) in services_of(view, stack) {
            if !self.services.contains_key(name) {
                self.keep(service);
            }
        }
        if header.is_repeat && self.is_under_way() {
            return Ok(DeployPlan {
                objects: self.held_back.into_values().collect(),
                warnings: self.objects.warnings.lines(),
                target_revision: header.target_revision.unwrap_or_default(),
                ..DeployPlan::default()
            });
        }
        let is_rollback = header.target_revision.is_some();
        if is_rollback {
            self.stay_stopped();
        }
        let review = self.review(policy)?;
        if is_rollback {
            self.check_keeps_stack(&review.after)?;
        }
        let (mut plan, after) = self.plan(review);
        declared_volumes::add_to(&mut plan, view, &after);
        self.await_sidecars(&after);
        self.decide_kinds(&after);
        // So far `plan.objects` only has the changed networks, secrets, configs and volumes.
        let changes_nothing = plan.objects.is_empty() && self.keeps_services();
        for (entry, _) in self.services.values() {
            plan.objects.extend(planned(view, &after, entry));
        }
        self.mark_held_back(&mut plan.objects);
        plan.data_effects.extend(data_effects::of(view, &after, &plan.objects));
        plan.data_effects.sort();
        plan.data_effects.dedup();
        // 0 for a deploy, which returns to no revision.
        plan.target_revision = header.target_revision.unwrap_or_default();
        if changes_nothing && self.is_settled(&header) {
            return Ok(plan);
        }
        // The stack has no service left whose rollout a deployment could follow.
        if services_of(&after, stack).is_empty() {
            return Ok(plan);
        }
        self.await_started(&after);
        self.add_deployment(&mut plan, header, &after)?;
        Ok(plan)
    }

    /// Whether the running deployment has already written all that this one would.
    fn is_under_way(&self) -> bool {
        let mut actions = self.services.values().map(|(entry, _)| entry.action);
        newest(self.view, self.stack).is_some_and(|last| last.status.state.is_active())
            && actions.all(|action| matches!(action, DeployAction::Keep | DeployAction::Await))
    }

    fn mark_held_back(&self, objects: &mut Vec<PlannedObject>) {
        for held in self.held_back.values() {
            match objects.iter_mut().find(|it| it.kind == held.kind && it.name == held.name) {
                Some(object) => object.held_back.clone_from(&held.held_back),
                // The database has another name now, or was removed.
                None => objects.push(held.clone()),
            }
        }
    }

    /// Refuses a rollback that removes the stack's last service, because the revisions would go with it.
    pub(super) fn check_keeps_stack(&self, after: &Snapshot) -> Result<(), DeployError> {
        let has_services = |view: &Snapshot| !services_of(view, self.stack).is_empty();
        if has_services(self.view) && !has_services(after) {
            let stack = self.stack.to_owned();
            return Err(DeployError::NoRollbackTarget { stack, reason: NoTarget::OnlyJobs });
        }
        Ok(())
    }

    /// Reviews all changes as a whole, and refuses the first conflict.
    fn review(&self, policy: &ConflictPolicy) -> Result<Review, DeployError> {
        let entries = self.services.values().map(|(entry, _)| entry).collect();
        let mut effect = Effect::of(self.view, &self.all_changes())?.with_files(Files { entries });
        effect.declarer = self.declarer;
        let mut review = review(&effect, policy)?;
        if let Some(Conflict { object, reason }) = review.conflicts.drain(..).next() {
            return Err(DeployError::conflict(object, reason));
        }
        Ok(review)
    }

    /// Records which services are servers and which are one-shots after the changes.
    fn decide_kinds(&mut self, after: &Snapshot) {
        for (entry, status) in self.services.values_mut() {
            let Some(service) = after.service_by_name(&entry.name) else { continue };
            // A cancelled run stays a one-shot, also if the rollback has removed its dependents.
            entry.kind = if status.state == RolloutState::Cancelled {
                ServiceKind::OneShot
            } else {
                corrected_kind(after, service, self.now)
            };
        }
    }

    /// Whether a new deployment would record nothing new about the services.
    fn keeps_services(&self) -> bool {
        self.services.values().all(|(entry, _)| entry.action == DeployAction::Keep)
            && !self.changes_undone_jobs()
            && !self.declares_more_writers()
    }

    /// Whether the last deployment has ended as the request wants it.
    fn is_settled(&self, header: &Header) -> bool {
        match newest(self.view, self.stack).map(|last| last.status.state) {
            Some(DeploymentState::Completed) => true,
            // The automatic rollback has done the work of a manual one.
            Some(DeploymentState::RolledBack) => header.target_revision.is_some(),
            // The failed database stays, so no deployment may report success in its place.
            Some(DeploymentState::NotRolledBack | DeploymentState::Failed) => {
                !self.held_back.is_empty()
            }
            _ => false,
        }
    }

    /// Adds the new deployment. It supersedes an active one, and displaces old revisions with the secrets and
    /// configs that only they need.
    fn add_deployment(
        self,
        plan: &mut DeployPlan,
        header: Header,
        after: &Snapshot,
    ) -> Result<(), DeployError> {
        let view = self.view;
        let stack = self.stack;
        let last = newest(view, stack);
        let revision = last.map_or(1, |it| it.revision.saturating_add(1));
        let mut changes = Vec::new();
        if let Some(last) = last.filter(|it| it.status.state.is_active()) {
            let what = Expected::Decided(last.meta.decided_version);
            plan.expect.push(Expect { object: ObjectId::Deployment(last.id), what });
            changes.push(supersede(last, revision, &header.origin.caller));
        }
        let expired = retention::expired(view, stack, self.now);
        changes.extend(expired.iter().map(|it| Change::RemoveDeployment(it.id)));
        changes.push(Change::CreateDeployment(Box::new(self.deployment(header, revision))));
        let recorded = after.after(&changes)?;
        plan.changes.extend(changes);
        plan.changes.extend(remove_unused_versions(&recorded, stack));
        plan.changes.extend(remove_unused_archives(view, &recorded, stack));
        Ok(())
    }

    /// In a stack that is stopped, even in part, the services that a rollback creates again are stopped too.
    fn stay_stopped(&mut self) {
        let services = services_of(self.view, self.stack);
        if !services.values().any(|service| service.is_stopped()) {
            return;
        }
        let mut stops = Vec::new();
        for change in &self.changes {
            if let Change::CreateService(created) = change {
                stops.push(Change::SetRunState(created.id, RunState::Stopped));
            }
        }
        self.changes.append(&mut stops);
        let stack = self.stack;
        let warning = if is_stack_stopped(self.view, stack) {
            format!("stack {stack} stays stopped; `swarm stack start {stack}` starts it")
        } else {
            format!(
                "the rollback starts no stopped or removed service; run `swarm stack start {stack}`"
            )
        };
        self.objects.warnings.push(warning);
    }

    /// Makes the deployment wait for the unchanged servers that it starts. The release has not touched them,
    /// so their failure rolls nothing back.
    fn await_started(&mut self, after: &Snapshot) {
        for (name, service) in services_of(self.view, self.stack) {
            let Some((entry, _)) = self.services.get(name) else { continue };
            let is_server = service.job.is_none() && service.kind != ServiceKind::OneShot;
            if entry.action == DeployAction::Keep && is_server && is_started(service, after) {
                let action = DeployAction::Await;
                let failure_action = FailureAction::Continue;
                self.record(
                    DeployedService { action, failure_action, ..entry.clone() },
                    Some(service),
                );
            }
        }
    }

    /// Whether a restore undoes the run of a job, or brings its work back. Only a deployment records that.
    pub(super) fn changes_undone_jobs(&self) -> bool {
        self.services.iter().any(|(name, (_, status))| {
            let job = self.view.service_by_name(name);
            job.is_some_and(|it| is_undone(self.view, it) != status.is_undone)
        })
    }

    /// Whether the files now declare that a service writes data which the last files didn't, as when a user
    /// first added the mount by hand. The spec stays the same, but only a deployment records what the files
    /// declare.
    fn declares_more_writers(&self) -> bool {
        let view = self.view;
        let Some(last) = newest(view, self.stack) else { return false };
        if last.status.state != DeploymentState::Completed {
            return false;
        }
        self.declared.iter().any(|name| {
            let Some(service) = view.service_by_name(name) else { return false };
            let written_data = |spec: &ServiceSpec| {
                BTreeSet::from_iter(written(view, service.id, spec).into_keys())
            };
            let last_declared_spec = match last.service(name) {
                Some((entry, _)) if entry.is_declared => entry.spec.as_ref(),
                // The last files didn't define the service, so none of its writes were declared.
                _ => None,
            };
            let declared_data = last_declared_spec.map(written_data).unwrap_or_default();
            !written_data(&service.spec).is_subset(&declared_data)
        })
    }

    /// Makes the deployment wait for each unchanged sidecar that it restarts by replacing the tasks of a
    /// primary.
    fn await_sidecars(&mut self, after: &Snapshot) {
        let mut awaited = Vec::new();
        for (entry, _) in self.services.values() {
            if entry.action == DeployAction::Keep
                && let Some(sidecar) = after.service_by_name(&entry.name)
                && self.restarts_sidecar(after, sidecar)
            {
                awaited.push(DeployedService { action: DeployAction::Await, ..entry.clone() });
            }
        }
        let view = self.view;
        for entry in awaited {
            let present = view.service_by_name(&entry.name).map(AsRef::as_ref);
            self.record(entry, present);
        }
    }

    /// Whether the service is a sidecar that will run again beside the new tasks of a primary.
    fn restarts_sidecar(&self, after: &Snapshot, sidecar: &Service) -> bool {
        // Its tasks are meant to end.
        if sidecar.kind == ServiceKind::OneShot || sidecar.spec.mode.is_job() {
            return false;
        }
        if sidecar.is_stopped() {
            return false;
        }
        let primaries = chain(after, &sidecar.spec);
        let is_replaced = |primary: &Service| {
            let entry = self.services.get(&primary.spec.annotations.name);
            entry.is_some_and(|(entry, _)| entry.action != DeployAction::Keep)
                && !replaced_tasks(after, primary).is_empty()
        };
        if !primaries.iter().copied().any(is_replaced) {
            return false;
        }
        // The wait would never end if the sidecar has exited permanently, or lacks a task to join.
        let desired = ServiceSlots::of(after, sidecar).desired;
        let stays_up = |service: &Service| {
            let slots = ServiceSlots::of(after, service);
            slots.desired >= desired && slots.exhausted().next().is_none()
        };
        desired > 0 && stays_up(sidecar) && primaries.iter().copied().all(stays_up)
    }

    /// Whether the stack has nothing to roll back to.
    fn is_first(&self) -> bool {
        let present = services_of(self.view, self.stack);
        if present.is_empty() {
            return true;
        }
        let Some(last) = newest(self.view, self.stack) else { return false };
        // The first deployment didn't complete, and all services are still as it left them.
        last.is_first
            && is_unfinished(last)
            && present
                .into_iter()
                .all(|(name, service)| self.unfinished(name, Some(service)).is_some())
    }

    /// The new deployment, in its initial state.
    fn deployment(self, header: Header, revision: u64) -> Deployment {
        let is_first = self.is_first();
        // As in `continued`, the rollback of this deployment also undoes an unfinished release before it.
        let continued_versions = match newest(self.view, self.stack) {
            Some(last) if is_unfinished(last) && !last.is_first && !last.is_rollback => {
                last.versions.as_slice()
            }
            _ => &[],
        };
        let (services, statuses) = self.services.into_values().unzip();
        let DeploymentOrigin { id, principal, caller } = header.origin;
        Deployment {
            id,
            meta: Meta::default(),
            annotations: Annotations { name: self.stack.to_owned(), ..Annotations::default() },
            revision,
            principal,
            caller,
            provenance: header.provenance,
            is_first,
            // If volumes keep snapshots, a restore may return to these specs even after they have failed.
            retains_all_specs: retention::history_period(self.view, self.stack).is_some(),
            waives_restore_point: self.waives_restore_point,
            is_rollback: header.target_revision.is_some(),
            target_revision: header.target_revision.unwrap_or_default(),
            progress_deadline: header.progress_deadline,
            services,
            versions: self.objects.into_versions(self.view, continued_versions),
            status: DeploymentStatus {
                state: DeploymentState::Running,
                services: statuses,
                progress: 0,
                progressed_at: ClusterTime::default(),
                failures: Vec::new(),
            },
        }
    }
}

/// The current spec of the service, or its rollback target while the update to it hasn't completed. A
/// target that the service's data forbids doesn't count.
fn proven_spec<'s>(view: &Snapshot, service: &'s Service) -> &'s ServiceSpec {
    if !service.is_unproven() {
        return &service.spec;
    }
    // The new image may have changed the data, so the earlier one must not start on it.
    let obstacle = service.update_status().and_then(|update| update.obstacle.as_ref());
    if matches!(obstacle, Some(RolloutFault::DataChanged { .. })) {
        return &service.spec;
    }
    match service.previous_spec() {
        Some(target) if view.can_take(service.id, target) => target,
        // There is no target, an object that it names is gone, or its port or route is taken.
        _ => &service.spec,
    }
}

/// What the user's plan shows about a service; `None` for one that an earlier deployment has removed.
fn planned(view: &Snapshot, after: &Snapshot, entry: &DeployedService) -> Option<PlannedObject> {
    let mut object = PlannedObject::new("service", &entry.name, entry.action);
    let old = view.service_by_name(&entry.name);
    let Some(new) = after.service_by_name(&entry.name) else {
        return old.is_some().then_some(object);
    };
    // A job counts its runs. Any other service, such as a migration, runs again when its tasks are replaced.
    let is_new_run = match old {
        Some(old) if old.job.is_some() => {
            old.job.map(|job| job.iteration) != new.job.map(|job| job.iteration)
        }
        Some(old) => !old.runs_alike(&old.spec, &new.spec),
        None => true,
    };
    // A rollback has cancelled the job's run before its end, and this deploy resumes it.
    let is_resumed = entry.action == DeployAction::Await && is_cancelled(view, new) && {
        let slots = ServiceSlots::of(after, new);
        slots.ready() < slots.desired
    };
    object.runs_job = (is_new_run || is_resumed) && new.blocks_release();
    object.starts = old.is_some_and(|it| is_started(it, after));
    object.spec = Some(new.spec.clone());
    if entry.action != DeployAction::Keep {
        object.replaced_tasks = replaced_tasks(after, new);
    }
    Some(object)
}

/// Whether the changes that lead to `after` start the stopped service.
fn is_started(service: &Service, after: &Snapshot) -> bool {
    service.is_stopped() && after.service(&service.id).is_some_and(|it| !it.is_stopped())
}

/// Ends the active deployment `last`, because `caller` has started `revision`.
fn supersede(last: &Deployment, revision: u64, caller: &str) -> Change {
    let mut status = DeploymentStatus { state: DeploymentState::Superseded, ..last.status.clone() };
    let fault = RolloutFault::Superseded { revision, caller: caller.to_owned() };
    status.failures.push(DeploymentFailure::new("", fault));
    Change::SetDeploymentStatus(last.id, Box::new(status))
}
