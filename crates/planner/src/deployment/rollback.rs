//! Rollbacks of a stack: the automatic one after a failure, and the one that a user orders.
//!
//! Both remove no volume, start no job, and keep what users changed by hand since: numbers of replicas,
//! and the data of secrets and configs. Neither changes the labels of a volume, opens a port to more clients,
//! or returns a database to an older image on newer files.

mod automatic;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::notice::Notice;
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentState, RolloutState, VersionChange, rollback_arguments,
};
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::update::may_update;
use swarm_types::{Change, ClusterTime, Deployment, IdSource, Service, ServiceKind, Task};

pub(super) use automatic::after_failure;

use super::folders::rollback_warning;
use super::objects::{ObjectChanges, bind_payloads};
use super::refusal::NoTarget;
use super::release::{Header, Release};
use super::renames::link_successors;
use super::restarts::{has_died_waiting, keeps_replicas, restarts_with};
use super::rollback_rules::keep_addresses;
use super::{DeployError, DeploymentOrigin, declarations, old_secrets, previous, service_of};
use crate::data::copies::removal::removed_volumes;
use crate::data::images::downgrade::Downgrade;
use crate::data::images::{order_again, return_warning, unrecorded_return_warning};
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::{is_same_release, newest, services_of};
use crate::review::conflicts::ConflictPolicy;

/// The state to which a user returns a stack.
#[derive(Clone, Debug)]
pub enum RollbackTarget {
    /// The state before the last release. After a rollback, that is the state to which it returned.
    Previous,
    /// The deployment with this revision, which must have completed.
    Revision(u64),
    /// The state before a deploy by single calls, such as `docker stack deploy`: each service that it
    /// changed, by name, and the secrets and configs that it rotated, newest first.
    Specs(BTreeMap<String, EarlierSpec>, Vec<VersionChange>),
}

/// The state to which one service returns.
#[derive(Clone, Debug)]
pub struct EarlierSpec {
    /// Its spec; `None` if it did not exist.
    pub spec: Option<ServiceSpec>,
    /// A user has set the present number of replicas by hand.
    pub keeps_scale: bool,
}

/// The terms of a rollback that a user asks for.
pub(crate) struct RollbackRequest<'a> {
    pub(crate) origin: DeploymentOrigin,
    /// How long it may make no progress.
    pub(crate) deadline: Duration,
    pub(crate) policy: &'a ConflictPolicy,
}

/// Collects the changes of the rollback that a user orders. A failed rollback is not itself rolled back.
///
/// # Errors
///
/// There is no such target, or the cluster would refuse its specs.
pub(crate) fn draft_rollback<'v>(
    view: &'v Snapshot,
    stack: &'v str,
    target: RollbackTarget,
    request: RollbackRequest<'_>,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<(Release<'v>, Header), DeployError> {
    let resolved = Resolved::of(view, stack, target)
        .map_err(|reason| DeployError::NoRollbackTarget { stack: stack.to_owned(), reason })?;
    draft_resolved(view, stack, resolved, request, ids, now)
}

/// Collects the changes that return each service to its spec in `target`. Jobs stay as they are.
pub(super) fn draft_resolved<'v>(
    view: &'v Snapshot,
    stack: &'v str,
    mut target: Resolved,
    request: RollbackRequest<'_>,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<(Release<'v>, Header), DeployError> {
    let objects = ObjectChanges::undoing(view, target.undone.iter());
    let mut release = Release::new(view, stack, objects, now);
    if !request.policy.allow_downgrade {
        hold_back_databases(&mut release, &mut target);
    }
    let restores_data = !target.restored.is_empty();
    let Resolved { revision, specs, is_repeat, restored: restored_volumes, .. } = target;
    release.declared = declarations::of_revision(view, stack, revision);
    // The state in which secrets and configs have their earlier versions.
    let bound = view.after(&release.objects.changes)?;
    let replaced = replaced_services(view, stack, &specs);
    for (name, earlier) in specs {
        let present = service_of(view, stack, &name);
        if is_one_shot(&release, &name, present, earlier.spec.as_ref()) {
            let warning = match present {
                Some(job) => leave(&mut release, job, earlier.spec.as_ref()),
                None => earlier.spec.is_some().then(|| stays_removed(&name)),
            };
            // A restore has its own warning for an existing job that the next deploy runs again.
            let restore_warns = restores_data && present.is_some() && earlier.spec.is_some();
            if !restore_warns {
                release.objects.warnings.extend(warning);
            }
            continue;
        }
        let mut spec = restored(&bound, &earlier, present)?;
        let mut removed = spec.iter().flat_map(|it| removed_volumes(view, it));
        if let Some(volume) = removed.find(|it| !restored_volumes.contains(it)) {
            return Err(DeployError::VolumeRemoved { service: name, volume });
        }
        if let Some(spec) = &mut spec {
            release.objects.warnings.extend(keep_addresses(view, spec));
        }
        if let (Some(spec), Some(present)) = (&mut spec, present) {
            keep_tasks(spec, present);
            // The spec alone would start no task, but a dependency with `restart: true` gets new tasks, or an
            // old task has exited while it waited for a dependency.
            if restarts_with(view, present, spec, &replaced) || has_died_waiting(view, present) {
                spec.task.force_update = present.spec.task.force_update.saturating_add(1);
            }
        }
        // If a node has refused to start this image on its volume, a manual rollback to it counts as consent.
        let image_order = match (present, &spec) {
            (Some(present), Some(spec)) => order_again(view, present, spec),
            _ => None,
        };
        let Some(action) = action(spec.as_ref(), present, image_order.as_ref()) else { continue };
        if action != DeployAction::Keep {
            release.changes.extend(write(view, spec.clone(), present, None, ids, now));
            let warning = spec.as_ref().and_then(|it| rollback_warning(view, it));
            release.objects.warnings.extend(warning);
        }
        if let Some((present, spec)) = present.zip(spec.as_ref()) {
            // A restore also takes back what the newer image has written.
            if !restores_data {
                release.objects.warnings.extend(return_warning(view, present, spec));
            }
            release.objects.warnings.extend(unrecorded_return_warning(view, present, spec));
        }
        release.changes.extend(image_order);
        // A failed rollback is not rolled back, hence `Continue`. `record` fills in the placeholders.
        let entry = DeployedService {
            name,
            action,
            spec,
            before: None,
            keeps_scale: earlier.keeps_scale,
            failure_action: FailureAction::Continue,
            kind: ServiceKind::Undecided,
            deployer: String::new(),
            is_declared: false,
        };
        release.record(entry, present);
    }
    link_successors(view, &mut release.changes);
    let specs = release.services.values().filter_map(|(entry, _)| entry.spec.as_ref());
    let secret_warnings = old_secrets::warnings(&release, specs);
    release.objects.warnings.extend(secret_warnings);
    let recorded = view.deployments_of(stack).find(|it| it.revision == revision);
    let provenance = recorded.map(|it| it.provenance.clone()).unwrap_or_default();
    let RollbackRequest { origin, deadline: progress_deadline, .. } = request;
    let target_revision = Some(revision);
    Ok((release, Header { origin, provenance, target_revision, progress_deadline, is_repeat }))
}

/// Takes the databases that must keep their newer images out of the `target`.
fn hold_back_databases(release: &mut Release<'_>, target: &mut Resolved) {
    let mut staying = BTreeSet::new();
    for (name, earlier) in &target.specs {
        let Some(spec) = &earlier.spec else { continue };
        let Some(downgrade) = Downgrade::of(release.view, spec, &target.restored) else { continue };
        // A plain rollback cannot name the target of a restore, or specs that no deployment recorded.
        let command = if target.revision == 0 || !target.restored.is_empty() {
            downgrade.update_command()
        } else {
            let arguments = rollback_arguments(release.stack, Some(target.revision));
            format!("swarm stack rollback --allow-downgrade {arguments}")
        };
        release.hold_back(name, &downgrade, &format!("run `{command}`"));
        staying.extend([name.clone(), downgrade.writer.to_owned()]);
    }
    target.specs.retain(|name, _| !staying.contains(name));
}

/// The names of the servers that get new tasks when they return to `specs`.
fn replaced_services(
    view: &Snapshot,
    stack: &str,
    specs: &BTreeMap<String, EarlierSpec>,
) -> BTreeSet<String> {
    let mut replaced = BTreeSet::new();
    for (name, earlier) in specs {
        let Some(present) = service_of(view, stack, name) else { continue };
        let Some(spec) = &earlier.spec else { continue };
        if present.kind == ServiceKind::OneShot {
            continue;
        }
        // The spec whose number of replicas the service has after the rollback.
        let scaled = if earlier.keeps_scale { &present.spec } else { spec };
        if keeps_replicas(present, scaled) && !is_same_release(present, spec) {
            replaced.insert(name.clone());
        }
    }
    replaced
}

/// What the return to `spec` does with a service; `None` if it exists neither now nor afterwards.
fn action(
    spec: Option<&ServiceSpec>,
    present: Option<&Service>,
    image_order: Option<&Change>,
) -> Option<DeployAction> {
    let Some(present) = present else { return spec.is_some().then_some(DeployAction::Create) };
    let Some(spec) = spec else { return Some(DeployAction::Remove) };
    if *spec != present.spec {
        return Some(DeployAction::Update);
    }
    // The service has the spec, but its update hasn't ended, or a node has refused its image so far.
    if present.is_updating() || present.is_paused() || image_order.is_some() {
        return Some(DeployAction::Await);
    }
    Some(DeployAction::Keep)
}

/// The cause of the pauses and rollbacks that follow the failure of a deployment.
pub(super) fn stack_failed(deployment: &Deployment) -> RolloutFault {
    RolloutFault::StackFailed {
        stack: deployment.stack().to_owned(),
        revision: deployment.revision,
    }
}

/// Pauses the update of a service unless it has completed. The `obstacle` says why it is not rolled back.
pub(super) fn pause(
    service: &Service,
    cause: &RolloutFault,
    obstacle: Option<RolloutFault>,
) -> Option<Change> {
    let mut status = service.update_status()?.clone();
    match status.state {
        UpdateState::Updating => status.cause = Some(cause.clone()),
        // An update that has paused by itself keeps its cause, and only gains the obstacle.
        UpdateState::Paused if obstacle.is_some() => {}
        _ => return None,
    }
    status.state = UpdateState::Paused;
    status.obstacle = obstacle;
    Some(Change::SetUpdateStatus(service.id, Box::new(status)))
}

/// A [`RollbackTarget`] in terms of services.
pub(super) struct Resolved {
    /// 0 if no recorded deployment has these specs.
    pub(super) revision: u64,
    pub(super) specs: BTreeMap<String, EarlierSpec>,
    /// The rotations by deployments since the target, newest first.
    pub(super) undone: Vec<VersionChange>,
    /// The names of the volumes that go back too.
    pub(super) restored: BTreeSet<String>,
    /// The stack's last deployment is a rollback to this state.
    pub(super) is_repeat: bool,
}

impl Resolved {
    /// A target without data.
    pub(super) const fn new(
        revision: u64,
        specs: BTreeMap<String, EarlierSpec>,
        undone: Vec<VersionChange>,
    ) -> Self {
        Self { revision, specs, undone, restored: BTreeSet::new(), is_repeat: false }
    }

    /// The state that the rollback `last` has written. Its databases still ask for the specs that it held back.
    fn repeating(view: &Snapshot, last: &Deployment) -> Self {
        let stack = last.stack();
        let target = view.deployments_of(stack).find(|it| it.revision == last.target_revision);
        let mut specs = BTreeMap::new();
        for entry in &last.services {
            let asked = target.and_then(|it| it.service(&entry.name)?.0.spec.as_ref());
            let held = asked.filter(|it| Downgrade::of(view, it, &BTreeSet::new()).is_some());
            let spec = held.or(entry.spec.as_ref());
            specs.insert(entry.name.clone(), earlier_spec(view, stack, &entry.name, spec));
        }
        Self { is_repeat: true, ..Self::new(last.target_revision, specs, Vec::new()) }
    }

    /// Looks up the specs of `target` in the stack's deployments.
    fn of(view: &Snapshot, stack: &str, target: RollbackTarget) -> Result<Self, NoTarget> {
        let all: Vec<&Deployment> = view.deployments_of(stack).map(AsRef::as_ref).collect();
        let deployment = match target {
            RollbackTarget::Specs(specs, undone) => {
                // The specs are from before a deploy by single calls, so they have no revision, which 0 stands
                // for.
                return Ok(Self::new(0, specs, undone));
            }
            RollbackTarget::Previous => match all.last() {
                Some(last) if last.is_rollback => return Ok(Self::repeating(view, last)),
                _ => previous::revision(&all)?,
            },
            RollbackTarget::Revision(revision) => Some(completed_revision(&all, stack, revision)?),
        };
        let Some(last) = all.last() else {
            return Err(NoTarget::NeverDeployed);
        };
        let earlier = |name: &str, spec: Option<&ServiceSpec>| {
            (name.to_owned(), earlier_spec(view, stack, name, spec))
        };
        let Some(deployment) = deployment else {
            if last.is_first {
                return Err(NoTarget::FirstDeploy);
            }
            // No earlier deployment has completed, but the services existed before the last one, as after
            // `docker stack deploy`. Undo what that one changed. Those specs have no revision, which 0 stands
            // for.
            let changed = last.services.iter().filter(|it| it.action != DeployAction::Keep);
            let specs = changed.map(|it| earlier(&it.name, it.before.as_ref())).collect();
            return Ok(Self::new(0, specs, last.versions.clone()));
        };
        // Each current service is removed, unless the target deployment has a spec for it.
        let current_names = services_of(view, stack).into_keys();
        let mut specs = BTreeMap::from_iter(current_names.map(|name| earlier(name, None)));
        specs.extend(
            deployment.services.iter().map(|entry| earlier(&entry.name, entry.spec.as_ref())),
        );
        let revision = deployment.revision;
        let later = all.iter().rev().filter(|other| other.revision > revision);
        let undone = later.flat_map(|other| other.versions.clone()).collect();
        Ok(Self::new(revision, specs, undone))
    }
}

/// The state to which a service returns: `spec`, and whether it keeps its current number of replicas because a
/// user has scaled it since the last deployment.
pub(super) fn earlier_spec(
    view: &Snapshot,
    stack: &str,
    name: &str,
    spec: Option<&ServiceSpec>,
) -> EarlierSpec {
    let Some((entry, status)) = newest(view, stack).and_then(|last| last.service(name)) else {
        // No record says how many replicas were deployed, so the earlier number applies.
        return EarlierSpec { spec: spec.cloned(), keeps_scale: false };
    };
    let last_written = match status.state {
        RolloutState::RollingBack | RolloutState::RolledBack => entry.before.as_ref(),
        _ => entry.spec.as_ref(),
    };
    let keeps_scale = is_scaled_by_hand(entry, last_written, service_of(view, stack, name));
    EarlierSpec { spec: spec.cloned(), keeps_scale }
}

/// The deployment with that revision among `all` of its stack.
///
/// # Errors
///
/// Why a rollback cannot return to that revision.
fn completed_revision<'v>(
    all: &[&'v Deployment],
    stack: &str,
    revision: u64,
) -> Result<&'v Deployment, NoTarget> {
    let stack = stack.to_owned();
    match all.iter().copied().find(|deployment| deployment.revision == revision) {
        Some(found) if found.status.state == DeploymentState::Completed => Ok(found),
        Some(found) => Err(NoTarget::Incomplete { stack, revision, state: found.status.state }),
        None if all.last().is_some_and(|newest| newest.revision > revision) => {
            Err(NoTarget::Removed { stack, revision })
        }
        None => Err(NoTarget::Unknown { stack, revision }),
    }
}

/// Whether the number of replicas comes from a user and not from the deployment, which wrote `written`.
fn is_scaled_by_hand(
    entry: &DeployedService,
    written: Option<&ServiceSpec>,
    present: Option<&Service>,
) -> bool {
    entry.keeps_scale || written.map(|spec| spec.mode) != present.map(|it| it.spec.mode)
}

/// Whether writing the `earlier` spec would run the work of a job or migration again.
fn is_one_shot(
    release: &Release<'_>,
    name: &str,
    present: Option<&Service>,
    earlier: Option<&ServiceSpec>,
) -> bool {
    // The service may be gone, and then only its last entry knows its kind.
    let entries = release.view.deployments_of(release.stack).filter_map(|it| it.service(name));
    if entries.last().is_some_and(|(entry, _)| entry.kind == ServiceKind::OneShot) {
        return true;
    }
    if present.is_some_and(|service| service.kind == ServiceKind::OneShot) {
        return true;
    }
    // A job with a schedule, or a rehearsal's check, doesn't run when its spec is written.
    earlier.is_some_and(|spec| spec.mode.is_job() && !spec.is_scheduled() && !spec.is_check())
}

/// Leaves a job in place, and cancels a run that an unfinished deployment has started. Returns a warning unless
/// the job's spec is the `earlier` one anyway.
fn leave(
    release: &mut Release<'_>,
    job: &Service,
    earlier: Option<&ServiceSpec>,
) -> Option<Notice> {
    let name = &job.spec.annotations.name;
    let slots = ServiceSlots::of(release.view, job);
    let has_pending_run =
        release.unfinished(name, Some(job)).is_some() && slots.ready() < slots.desired;
    release.keep(job);
    if let Some((_, status)) = release.services.get_mut(name)
        && has_pending_run
    {
        status.state = RolloutState::Cancelled;
        status.is_irreversible = slots.any_fresh(Task::may_have_started);
    }
    let Some(earlier) = earlier else { return Some(stays_behind(name)) };
    (!is_same_release(job, earlier)).then(|| {
        Notice::about(name, |name| {
            format!("job {name} keeps its newer spec, because a rollback starts no job")
        })
    })
}

fn stays_behind(job: &str) -> Notice {
    Notice::about(job, |name| {
        format!(
            "job {name} is not part of the earlier revision, but stays listed and does not run again: \
             remove it with `swarm service rm {name}` unless you deploy it again"
        )
    })
}

fn stays_removed(job: &str) -> Notice {
    Notice::about(job, |name| {
        format!(
            "job {name} stays removed, because a rollback starts no job; a deploy of the earlier \
             files runs it again"
        )
    })
}

/// The earlier spec, with the current secrets, configs and credentials; `None` if the service didn't exist.
/// `bound` is the state in which the rollback has given secrets and configs their earlier versions.
fn restored(
    bound: &Snapshot,
    earlier: &EarlierSpec,
    present: Option<&Service>,
) -> Result<Option<ServiceSpec>, DeployError> {
    let Some(mut spec) = earlier.spec.clone() else { return Ok(None) };
    bind_payloads(bound, &mut spec)?;
    let Some(present) = present.map(|service| &service.spec) else { return Ok(Some(spec)) };
    may_update(present, &spec).map_err(|reason| DeployError::NotUpdatable {
        service: spec.annotations.name.clone(),
        reason,
    })?;
    if earlier.keeps_scale {
        spec.keep_scale(present);
    }
    if spec.mode.is_job() {
        // Another value would start a run.
        spec.task.force_update = present.task.force_update;
    }
    Ok(Some(spec.with_current_login(present)))
}

/// Sets the restart counter (`force_update`) of `spec` to that of the running tasks, if they differ in nothing
/// else. Otherwise the rollback would replace them for nothing.
fn keep_tasks(spec: &mut ServiceSpec, present: &Service) {
    if is_same_release(present, spec) {
        spec.task.force_update = present.spec.task.force_update;
        return;
    }
    // Another value would start a run.
    if spec.mode.is_job() {
        return;
    }
    // Tasks of the previous spec still run if the last update hasn't replaced them all.
    let Some(previous) = present.previous_spec() else { return };
    let before_update = Service { spec: previous.clone(), ..present.clone() };
    if is_same_release(&before_update, spec) {
        spec.task.force_update = previous.task.force_update;
    }
}

/// The changes that create, update or remove (`spec` is `None`) a service. Unless it is a job, it gets the
/// update status `RollbackStarted`: that selects its rollback settings, and keeps its tasks from waiting for a
/// migration.
fn write(
    view: &Snapshot,
    spec: Option<ServiceSpec>,
    present: Option<&Service>,
    cause: Option<&RolloutFault>,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Vec<Change> {
    let Some(spec) = spec else {
        return present.map(|service| Change::RemoveService(service.id)).into_iter().collect();
    };
    let id = present.map_or_else(|| ids.draw(), |service| service.id);
    let is_job = spec.mode.is_job();
    let mut changes = Vec::new();
    match present {
        // The service has the spec already, and only gets the status.
        Some(present) if present.spec == spec => {}
        Some(_) => changes.push(Change::ReviseService(id, Box::new(spec), RevisionKind::Rollback)),
        None => {
            let deployer = last_deployer(view, &spec);
            let service = Service { deployer, ..Service::new(id, spec) };
            changes.push(Change::CreateService(Box::new(service)));
        }
    }
    if !is_job {
        let status = UpdateStatus {
            cause: cause.cloned(),
            ..UpdateStatus::new(UpdateState::RollbackStarted, now)
        };
        changes.push(Change::SetUpdateStatus(id, Box::new(status)));
    }
    changes
}

/// The [`Service::deployer`] of a removed service, from the last deployment that lists it.
fn last_deployer(view: &Snapshot, spec: &ServiceSpec) -> String {
    let deployments = view.deployments_of(spec.annotations.stack());
    let entries = deployments.filter_map(|deployment| deployment.service(&spec.annotations.name));
    entries.last().map(|(entry, _)| entry.deployer.clone()).unwrap_or_default()
}
