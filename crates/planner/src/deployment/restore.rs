//! The rollback that goes with the restore of a stack's data.
//!
//! It returns to the specs that were in force when the data was saved, whether or not their deployment completed.
//! Like any rollback it starts no job, but it marks those whose work the data lacks.
//!
//! The switch is the Raft write that makes an operation's new copies the current ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{OperationFault, OperationWarning};
use swarm_types::fork::ForkRequest;
use swarm_types::history::StackRevision;
use swarm_types::image::distinctive;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::deployment::{DeployAction, DeployedService, RolloutState};
use swarm_types::object::revision::Revision;
use swarm_types::object::volume_image::is_same_image;
use swarm_types::object::volume_operation::Operation;
use swarm_types::object::volume_restore::{StackRestore, deployment_id};
use swarm_types::spec::service::{DependencyCondition, ServiceSpec};
use swarm_types::{
    Change, ClusterTime, Deployment, FreshId, IdSource, OperationId, Origin, Service, ServiceKind,
    Task, Timestamp, Volume,
};

use super::previous::is_failed_release;
use super::refusal::NoTarget;
use super::release::Release;
use super::rollback::{Resolved, RollbackRequest, draft_resolved, earlier_spec};
use super::rollback_rules::keeps_image;
use super::{DeployError, DeployPlan, DeploymentOrigin, service_of};
use crate::data::VolumeDecision;
use crate::data::operations::release_point::is_release;
use crate::facts::known_image::known_image;
use crate::facts::one_shot::is_undone;
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::{is_same_release, newest, services_of};
use crate::plan::builder::PlanBuilder;
use crate::review::conflicts::ConflictPolicy;
use crate::review::effect::Effect;
use crate::review::rollback_rights::check_rollback;

/// An upper bound for the time between a release's write and its restore point.
const MAX_POINT_DELAY: Duration = Duration::from_secs(60);

/// Adds the rollback to the `switch` of a stack's restore, so that one write changes data and code.
pub(crate) fn add_specs(
    builder: &mut PlanBuilder<'_>,
    operation: &Operation,
    switch: VolumeDecision,
) -> Result<VolumeDecision, OperationFault> {
    with_specs(builder, operation, switch)
        .map_err(|error| OperationFault::SpecsRefused { why: error.to_string() })
}

/// Does the work of [`add_specs`]. The restore of a single volume has no specs to add.
fn with_specs(
    builder: &mut PlanBuilder<'_>,
    operation: &Operation,
    mut switch: VolumeDecision,
) -> Result<VolumeDecision, DeployError> {
    let Some(restore) = operation.stack_restore() else { return Ok(switch) };
    let view = builder.view;
    let now = builder.now;
    let switched = view.after(&switch.changes)?;
    let is_part =
        |volume: &Volume| volume.stack_restore().is_some_and(|it| it.name == restore.name);
    let restored = view.volumes().filter(|it| is_part(it)).map(|it| it.name().to_owned()).collect();
    let plan = plan_specs(&switched, operation.id, restore, restored, builder.ids(), now)?;
    // An older image may only start on a volume if a user has asked for it, so record the restore's user as the
    // author of these changes.
    let origin = Origin {
        caller: restore.caller.clone(),
        command: "stack restore".to_owned(),
        run: Some(FreshId::fresh(*operation.id.bytes())),
        is_deployer: operation.by_deployer,
    };
    switch.changes.insert(0, Change::Origin(Box::new(origin)));
    switch.changes.extend(image_orders(view, &restore.name));
    switch.changes.extend(plan.changes);
    switch.expect.extend(plan.expect);
    let effect = Effect::of(view, &switch.changes)?;
    // The user may have lost a right since the restore began. There is no deployment if the specs stay.
    if let Some(deployment) = effect.after.deployment(&deployment_id(operation.id)) {
        check_rollback(&effect, deployment)?;
    }
    Ok(switch)
}

/// The rollback for a restore of the `restored` volumes. It has no changes if the current specs belong to the data.
pub(crate) fn plan_specs(
    view: &Snapshot,
    id: OperationId,
    restore: &StackRestore,
    restored: BTreeSet<String>,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<DeployPlan, DeployError> {
    let stack = restore.name.as_str();
    let moment = Moment::of(view, restore)?;
    let origin = DeploymentOrigin {
        id: deployment_id(id),
        principal: restore.principal.clone(),
        caller: restore.caller.clone(),
    };
    let policy = &ConflictPolicy::default();
    let request = RollbackRequest { origin, deadline: restore.progress_deadline, policy };
    let (mut release, header) =
        draft_resolved(view, stack, moment.resolve(restored), request, ids, now)?;
    moment.mark_undone_jobs(&mut release);
    release.objects.warnings.extend(moment.caveats());
    let keeps_specs = release
        .services
        .values()
        .all(|(entry, _)| matches!(entry.action, DeployAction::Keep | DeployAction::Await));
    // No deployment, update or job run has followed the data, so there is nothing to roll back.
    if moment.next.is_none() && keeps_specs && !release.changes_undone_jobs() {
        return Ok(DeployPlan {
            objects: release.held_back.into_values().collect(),
            warnings: release.objects.warnings.lines(),
            ..DeployPlan::default()
        });
    }
    release.finish(header, policy)
}

/// Records the restore's user as having asked for the current image of each service that an automatic rollback
/// has already taken back. Its volumes still record the newer image, and a restored copy cannot prove that this
/// wrote nothing, so nodes would refuse to start the older one.
fn image_orders(view: &Snapshot, stack: &str) -> Vec<Change> {
    let mut rolled_back = BTreeSet::new();
    for volume in view.volumes() {
        let Some(restore) = volume.stack_restore() else { continue };
        if restore.name != stack {
            continue;
        }
        for record in &volume.images {
            let Some(service) = service_of(view, stack, &record.service) else { continue };
            let image = service.spec.image();
            // The volume last ran another image, which a user chose later than the service's current one.
            if !is_same_image(image, &record.image) && service.order_of(image) < record.order {
                rolled_back.insert(service.id);
            }
        }
    }
    rolled_back.into_iter().map(Change::OrderImage).collect()
}

/// The spec that a service of a fork's source had at the time of the data.
pub(crate) fn spec_at_fork(
    view: &Snapshot,
    request: &ForkRequest,
    service: &str,
) -> Option<ServiceSpec> {
    let moment = Moment::at(view, &request.fork.source, request.revision, Some(request.taken_at));
    // The data never has the work of an update whose tasks had not started.
    Moment { is_before_release: true, ..moment }.spec(service).cloned()
}

/// The place of the restored data among the changes of its stack.
struct Moment<'v> {
    view: &'v Snapshot,
    stack: &'v str,
    /// When the data was saved; `None` if that is unknown.
    taken_at: Option<Timestamp>,
    /// The data may precede the tasks of an update that was already written: it is a restore point or a fork.
    is_before_release: bool,
    /// The deployment that the data belongs to.
    target: Option<&'v Deployment>,
    /// The first deployment that the restore undoes.
    next: Option<&'v Deployment>,
}

impl<'v> Moment<'v> {
    /// The moment of a restore. Fails if it names a revision that is no longer recorded.
    fn of(view: &'v Snapshot, restore: &'v StackRestore) -> Result<Self, DeployError> {
        let moment = Self::at(view, &restore.name, restore.revision, restore.taken_at);
        if let Some(revision) = restore.revision
            && moment.target.is_none()
        {
            let reason = NoTarget::Forgotten { revision: revision.number };
            return Err(DeployError::NoRollbackTarget { stack: restore.name.clone(), reason });
        }
        Ok(Self { is_before_release: restore.is_before_release, ..moment })
    }

    /// The moment of data that was saved under `revision` at `taken_at`. Either may be unknown.
    fn at(
        view: &'v Snapshot,
        stack: &'v str,
        revision: Option<StackRevision>,
        taken_at: Option<Timestamp>,
    ) -> Self {
        let all: Vec<&Deployment> = view.deployments_of(stack).map(AsRef::as_ref).collect();
        let wanted = revision.map(|it| it.deployment);
        let target = all.iter().copied().find(|it| Some(it.id) == wanted);
        let next = match target {
            Some(target) => all.into_iter().find(|later| later.revision > target.revision),
            // No recorded deployment belongs to the data, so all count as later ones.
            None if taken_at.is_some() => all.first().copied(),
            // Nothing says where the data belongs.
            None => None,
        };
        Self { view, stack, taken_at, is_before_release: false, target, next }
    }

    /// The rollback to this moment, for the services that exist now or existed then.
    fn resolve(&self, restored: BTreeSet<String>) -> Resolved {
        let view = self.view;
        let stack = self.stack;
        let earlier = |name: &str| earlier_spec(view, stack, name, self.spec(name));
        let mut specs = BTreeMap::new();
        for (name, service) in services_of(view, stack) {
            // The job of `swarm run --like` or `swarm debug` belongs to its client, and is left alone.
            if !service.is_attached() {
                specs.insert(name.to_owned(), earlier(name));
            }
        }
        let Some(target) = self.target else {
            // No recorded deployment belongs to the data, which revision 0 stands for.
            return Resolved { restored, ..Resolved::new(0, specs, Vec::new()) };
        };
        for entry in &target.services {
            specs.insert(entry.name.clone(), earlier(&entry.name));
        }
        let deployments = view.deployments_of(stack);
        let later = Vec::from_iter(deployments.filter(|other| other.revision > target.revision));
        let undone =
            later.iter().rev().flat_map(|deployment| deployment.versions.clone()).collect();
        Resolved { restored, ..Resolved::new(target.revision, specs, undone) }
    }

    /// The spec that a service had when the data was saved; `None` if it didn't exist.
    fn spec(&self, name: &str) -> Option<&'v ServiceSpec> {
        let present = service_of(self.view, self.stack, name);
        if let Some(revision) = present.and_then(|it| self.own_update(it)) {
            return Some(&revision.spec);
        }
        // No deployment has recorded the specs of that time, so the current one stays.
        let Some(target) = self.target else { return present.map(|it| &it.spec) };
        let (entry, status) = target.service(name)?;
        let was_rolled_back =
            matches!(status.state, RolloutState::RollingBack | RolloutState::RolledBack);
        // The deployment's spec wasn't running: it was rolled back, or still waited for a migration.
        if was_rolled_back || self.awaited_migration(entry) {
            return entry.before.as_ref();
        }
        entry.spec.as_ref()
    }

    /// True if the target deployment changes the service, but its `depends_on` led to a migration that had
    /// not completed at the data's time. The service then still ran its earlier spec.
    fn awaited_migration(&self, entry: &DeployedService) -> bool {
        let Some((target, taken_at)) = self.target.zip(self.taken_at) else { return false };
        let is_changed = matches!(entry.action, DeployAction::Create | DeployAction::Update);
        if target.is_first || target.is_rollback || !is_changed {
            return false;
        }
        // Follow `depends_on` transitively.
        let mut seen = BTreeSet::new();
        let mut to_visit = vec![entry];
        while let Some(dependent) = to_visit.pop() {
            for dependency in dependent.spec.iter().flat_map(|spec| &spec.depends_on) {
                let Some((other, status)) = target.service(&dependency.service) else { continue };
                let was_unfinished = match status.completed_at {
                    Some(at) => target.meta.wall_time(at) > taken_at,
                    // The deployment has changed it, and never saw it succeed.
                    None => {
                        other.action != DeployAction::Keep && status.state != RolloutState::Healthy
                    }
                };
                if dependency.condition == DependencyCondition::Completed && was_unfinished {
                    return true;
                }
                if seen.insert(&other.name) {
                    to_visit.push(other);
                }
            }
        }
        false
    }

    /// The service's last change between the target deployment and the data, as by `swarm service update`.
    fn own_update(&self, service: &'v Service) -> Option<&'v Revision> {
        let taken_at = self.taken_at?;
        // A deployment's `spec_version` is the index of the log entry that wrote it, like a revision's `index`.
        let mut newest_first = service.revisions.iter().rev().filter(|revision| {
            self.target.is_none_or(|target| revision.index > target.meta.spec_version)
                && self.next.is_none_or(|next| revision.index < next.meta.spec_version)
                && service.meta.wall_time(revision.created_at) <= taken_at
        });
        let last = newest_first.next()?;
        // That update hadn't started a task, so the data belongs to the one before it.
        if self.awaited_point(service, last, taken_at) {
            return newest_first.next();
        }
        Some(last)
    }

    /// Whether the data is the restore point that was taken for the update `revision`. Such a point is taken
    /// after the update is written but before its tasks start, so the data belongs to the spec before it.
    fn awaited_point(&self, service: &Service, revision: &Revision, taken_at: Timestamp) -> bool {
        if !self.is_before_release {
            return false;
        }
        // The point belongs to the next deployment, which was written after this update.
        if self.next.is_some_and(|next| next.meta.wall_created_at() <= taken_at) {
            return false;
        }
        let delay = taken_at.since(service.meta.wall_time(revision.created_at));
        // The update is too old to have caused this point, or of a kind that gets none.
        if delay >= MAX_POINT_DELAY || !is_release(service, revision) {
            return false;
        }
        let had_run = |task: &Task| {
            task.spec_version() == revision.spec_version
                && task.has_run()
                && task.meta.wall_time(task.ran_at) <= taken_at
                && task.meta.created_at >= revision.created_at
        };
        !self.view.tasks_of_service(&service.id).any(|task| had_run(task))
    }

    /// Warnings about specs that the revision's number doesn't describe.
    fn caveats(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(failed) = self.target
            && super::is_undone(failed)
        {
            let number = failed.revision;
            warnings.push(format!(
                "revision {number} had failed: the specs that its rollback left will run"
            ));
        } else if let Some(target) = self.target {
            let waiting = target.services.iter().filter(|it| self.awaited_migration(it));
            warnings.extend(waiting.map(|it| {
                format!(
                    "service {} returns to its state before revision {}, whose migration had not \
                     completed at that time",
                    it.name, target.revision
                )
            }));
        }
        for (name, service) in services_of(self.view, self.stack) {
            if let Some(spec) = self.spec(name)
                && self.is_in_doubt(service, spec)
            {
                warnings.push(format!(
                    "the updates of service {name} around that time are no longer recorded: check that \
                     {} can read the data",
                    distinctive(spec.image())
                ));
            }
        }
        warnings
    }

    /// Whether the service may have run another image than that of `spec` when the data was saved. A service
    /// stores only some of its revisions, and may have dropped the one of that time.
    fn is_in_doubt(&self, service: &Service, spec: &ServiceSpec) -> bool {
        let Some(taken_at) = self.taken_at else { return false };
        // A rollback starts no job, so its image doesn't matter.
        if service.kind == ServiceKind::OneShot {
            return false;
        }
        let mut revisions = service.revisions.iter();
        let first_after_data =
            revisions.find(|revision| service.meta.wall_time(revision.created_at) > taken_at);
        // Without a later revision, the current one was in force, and that is never dropped.
        let Some(Revision { number, .. }) = first_after_data else { return false };
        // The revision in force was the one before it. There is no doubt if there was none, or it is still
        // stored.
        if *number <= 1 || service.revision(*number - 1).is_some() {
            return false;
        }
        // The next deployment has recorded the spec that it found. The same image removes the doubt.
        let Some(next) = self.next else { return true };
        let Some((entry, _)) = next.service(&spec.annotations.name) else { return true };
        let Some(found) = entry.before.as_ref().or(entry.spec.as_ref()) else { return true };
        found.image() != spec.image()
    }

    /// Marks the jobs whose work the data lacks, warns of each, and cancels their unfinished runs.
    fn mark_undone_jobs(&self, release: &mut Release<'_>) {
        let services = services_of(self.view, self.stack).into_iter();
        for (name, job) in services.filter(|(_, it)| it.kind == ServiceKind::OneShot) {
            let Some((_, status)) = release.services.get_mut(name) else { continue };
            status.is_undone = self.lacks_work_of(job);
            if !status.is_undone {
                continue;
            }
            let slots = ServiceSlots::of(self.view, job);
            // The run hasn't completed, and must not continue on the restored data.
            if slots.ready() < slots.desired {
                status.state = RolloutState::Cancelled;
            }
            release.objects.warnings.push(format!(
                "the restored data lacks the last run of job {name}: the next deploy runs it again"
            ));
        }
    }

    /// Whether the data was saved without the result of the job's last run.
    fn lacks_work_of(&self, job: &Service) -> bool {
        let name = &job.spec.annotations.name;
        // The job was changed or run again after the data was saved.
        let is_same_run = self.spec(name).is_some_and(|spec| {
            is_same_release(job, spec) && spec.task.force_update == job.spec.task.force_update
        });
        if !is_same_run {
            return true;
        }
        // An earlier restore had already undone the run at that time.
        let was_undone = match self.target {
            Some(target) => target.service(name).is_some_and(|(_, status)| status.is_undone),
            None => is_undone(self.view, job),
        };
        if was_undone {
            return true;
        }
        // The spec is the same, so the work is only missing if a task ended after the data was saved.
        let mut ended = self.view.tasks_of_service(&job.id).filter(|task| task.ended_by_itself());
        match self.taken_at {
            Some(at) => ended.any(|task| task.meta.wall_time(task.status.applied_at) > at),
            // Data of an unknown time and revision may be older than any run.
            None => self.target.is_none() && ended.next().is_some(),
        }
    }
}

/// Whether the deployment has started a migration, or one of its new images may have damaged a volume.
pub(super) fn may_have_damaged_data(view: &Snapshot, deployment: &Deployment) -> bool {
    let has_migrated = deployment.status.services.iter().any(|it| it.is_irreversible);
    let mut entries = deployment.entries();
    has_migrated
        || entries
            .any(|(entry, progress)| may_have_damaged(view, deployment, entry, progress.state))
}

/// Whether the stack's newest release has failed after it may have damaged data that has a restore point.
pub(crate) fn offers_data_rollback(view: &Snapshot, deployment: &Deployment) -> bool {
    let has_point = |volume: &Volume| {
        let Some(point) = &volume.activity.release_point else { return false };
        // The release went ahead without its restore point.
        if matches!(point.warning, Some(OperationWarning::NoRestorePoint { .. })) {
            return false;
        }
        // Both are log indexes: of the last release that the point covers, and of this deployment. A smaller
        // one means that the point belongs to an earlier release.
        point.last >= deployment.meta.spec_version
    };
    is_failed_release(deployment)
        && may_have_damaged_data(view, deployment)
        && newest(view, deployment.stack()).is_some_and(|it| it.id == deployment.id)
        && view.volumes().any(|it| it.stack == deployment.stack() && has_point(it))
}

/// Whether the service's new image has written to its volume and may have damaged it: the service is a
/// database, or may have caused the deployment's failure.
fn may_have_damaged(
    view: &Snapshot,
    deployment: &Deployment,
    entry: &DeployedService,
    state: RolloutState,
) -> bool {
    let Some(service) = view.service_by_name(&entry.name) else { return false };
    let has_written =
        state == RolloutState::Retained || keeps_image(view, entry, service).is_some();
    if !has_written {
        return false;
    }
    // A new version of a database may convert its files, even if it is healthy.
    if known_image(view, service.id, &service.spec.task).is_some_and(ImageMetadata::is_database) {
        return true;
    }
    // A service that didn't fail has only written its users' data, which a restore would lose. A failure with
    // an empty name concerns the whole stack, so it may be this service's.
    let mut causes = deployment.status.failures.iter().filter(|failure| !failure.is_of_rollback);
    causes.any(|failure| failure.service == entry.name || failure.service.is_empty())
}
