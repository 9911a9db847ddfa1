//! Admits the restore of a stack. Its rollback is checked now, and planned again when the copies are ready.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::history::RestoreSource;
use swarm_types::object::service::RunState;
use swarm_types::object::volume::is_volume_name;
use swarm_types::object::volume_restore::StackRestore;
use swarm_types::{Change, Expect, Expected, IdSource, ObjectId, OperationId, Volume};

use super::refusal::{InvalidRequest, RequestConflict};
use super::{AdmissionContext, Rejection, check_deployment, screen};
use crate::data::VolumeDecision;
use crate::data::images::automatic::{Ephemeral, WHY_EPHEMERAL};
use crate::data::images::newer_tasks;
use crate::data::operations::empty_volume;
use crate::data::operations::restore::{RestoreRequest, kept_for, start_restore};
use crate::data::placement::group::VolumeGroup;
use crate::data::writers::{WHY_UNTRACKED, untracked_in};
use crate::deployment::jobs::no_migration_runs;
use crate::deployment::restore::plan_specs;
use crate::deployment::{DeployPlan, is_stack_stopped};
use crate::facts::stack::newest;
use crate::stack_removal;

/// Maximum number of volumes in one restore. One log entry must hold their switch.
const MAX_VOLUMES: usize = 128;

/// A user's request to restore a stack.
#[derive(Clone, Debug)]
pub struct StackRestoreRequest {
    /// Id of the new operation.
    pub id: OperationId,
    /// The stack, and the moment whose specs it gets.
    pub stack: StackRestore,
    /// One for each volume to restore.
    pub sources: Vec<RestoreSource>,
    /// Interrupt a migration, and accept that a task on a node that is down may still write to an old copy.
    pub force: bool,
}

/// An admitted restore.
#[derive(Clone, Debug)]
pub struct StackRestorePlan {
    /// Starts the operation, and has all warnings.
    pub start: VolumeDecision,
    /// The rollback as it would be written now. It is only for the user to review.
    pub rollback: DeployPlan,
    /// The revision that will run; `None` if no deployment has recorded those specs.
    pub revision: Option<u64>,
    /// The shortest history period of the replaced state, which nodes extend to a day; `None` if that state
    /// stays until a user removes it.
    pub kept_for: Option<Duration>,
}

/// Decides on the restore of a stack.
///
/// # Errors
///
/// The data or the specs cannot go back, or the caller lacks a right for either.
pub fn admit_restore(
    cx: AdmissionContext<'_>,
    request: StackRestoreRequest,
    ids: &mut IdSource,
) -> Result<StackRestorePlan, Rejection> {
    let view = cx.view;
    let mut targets = targets(view, &request, ids).map_err(Rejection::Invalid)?;
    // A request for nothing but folders is refused below.
    let leaves_folders = !cx.caller.is_admin() && targets.iter().any(|(it, _)| it.folder.is_none());
    let left_out =
        Vec::from_iter(targets.extract_if(.., |(it, _)| leaves_folders && it.folder.is_some()));
    check_idle(view, &request).map_err(Rejection::conflict)?;
    let StackRestoreRequest { id, mut stack, force, .. } = request;
    let name = stack.name.clone();
    let mut warnings = Vec::from_iter(drop_lost_revision(view, &mut stack));
    let restored = targets.iter().map(|(volume, _)| volume.name().to_owned()).collect();
    let rollback = plan_specs(view, id, &stack, restored, ids, cx.now)?;
    screen(cx, &rollback.changes)?;
    let rollback = check_deployment(cx, rollback)?;
    let rolls_back = rollback.changes.iter().any(|it| matches!(it, Change::ReviseService(..)));
    // The revision that will run after the restore.
    let revision = match stack.revision {
        Some(of_data) => Some(of_data.number),
        // The data names no revision, and the rollback changes services. No deployment has recorded the result.
        None if rolls_back => None,
        // The current specs stay.
        None => newest(view, &name).map(|last| last.revision),
    };
    warnings.extend_from_slice(&rollback.warnings);
    warnings.extend(newer_data(view, &name, &targets, &rollback));
    warnings.extend(unrestorable_data(view, &name));
    for (folder, _) in left_out {
        warnings.push(format!(
            "volume {} is not restored: only an admin restores a host folder",
            folder.name()
        ));
    }
    if rollback.objects.is_empty() && is_stack_stopped(view, &name) {
        warnings.push(format!("stack {name} stays stopped; `swarm stack start {name}` starts it"));
    }

    let by_deployer = !cx.caller.is_admin();
    let request =
        RestoreRequest { id, owner: name.clone(), force, by_deployer, stack: Some(stack) };
    let mut start = start_restore(view, &request, &targets, cx.now).map_err(Rejection::conflict)?;
    // The restore stops every service, so the caller must be allowed to do that too.
    let stops = view.services_in(&name).map(|it| Change::SetRunState(it.id, RunState::Stopped));
    screen(cx, &Vec::from_iter(start.changes.iter().cloned().chain(stops)))?;
    start.warnings.append(&mut warnings);
    // The checks above hold only for these specs, so the restore must not start if one changes meanwhile.
    start.expect.extend(view.services_in(&name).map(|it| Expect {
        object: ObjectId::Service(it.id),
        what: Expected::SpecVersion(it.meta.spec_version),
    }));
    // Two restores with different volumes must not both start.
    view.volumes().filter(|it| it.stack == name).for_each(|it| start.expect_unchanged(it));
    let kept_for = targets.iter().filter_map(|(volume, _)| kept_for(view, volume)).min();
    Ok(StackRestorePlan { start, rollback, revision, kept_for })
}

/// Warns of the stack's data that has no snapshots.
fn unrestorable_data(view: &Snapshot, stack: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for data in untracked_in(view, stack) {
        warnings.push(format!("{data} is not restored: {WHY_UNTRACKED}"));
    }
    for data in Ephemeral::in_stack(view, stack) {
        warnings.push(format!("{data} is not restored: {WHY_EPHEMERAL}"));
    }
    warnings
}

/// Warns of volumes that are left out of the restore although the specs go back. They keep what newer images and
/// later runs of jobs wrote.
fn newer_data(
    view: &Snapshot,
    stack: &str,
    targets: &[(Volume, RestoreSource)],
    rollback: &DeployPlan,
) -> Vec<String> {
    let keeps_data = |volume: &Volume| {
        volume.copy.has_data() && targets.iter().all(|(it, _)| it.id != volume.id)
    };
    let mut warnings = BTreeSet::new();
    for spec in rollback.objects.iter().filter_map(|it| it.spec.as_ref()) {
        let name = &spec.annotations.name;
        let Some(service) = view.service_by_name(name) else { continue };
        for (_, volume) in newer_tasks(view, service, spec) {
            if !keeps_data(volume) {
                continue;
            }
            warnings.insert(format!(
                "service {name} returns to an earlier image, but volume {} is not restored, and keeps what \
                 the newer one wrote",
                volume.name()
            ));
        }
    }
    // The restore goes back to before the run of a job, such as a migration, which will then run again.
    let undoes_job = rollback.changes.iter().any(|change| match change {
        Change::CreateDeployment(deployment) => {
            deployment.status.services.iter().any(|status| status.is_undone)
        }
        _ => false,
    });
    if undoes_job {
        for volume in view.volumes().filter(|volume| volume.stack == stack && keeps_data(volume)) {
            warnings.insert(format!(
                "volume {} is not restored, and keeps any work of the jobs that will run again",
                volume.name()
            ));
        }
    }
    warnings.into_iter().collect()
}

/// Validates the request, and returns the volume of each source. A removed one is created again.
fn targets(
    view: &Snapshot,
    request: &StackRestoreRequest,
    ids: &mut IdSource,
) -> Result<Vec<(Volume, RestoreSource)>, InvalidRequest> {
    let stack = &request.stack.name;
    // The names of a stack's volumes begin with `STACK_`, so that prefix must be valid in a volume's name.
    if stack.is_empty() || !is_volume_name(&format!("{stack}_")) {
        return Err(InvalidRequest::StackName);
    }
    if request.stack.progress_deadline.is_zero() {
        return Err(InvalidRequest::ZeroDeadline);
    }
    let names = BTreeSet::from_iter(request.sources.iter().map(|it| &it.volume));
    let has_duplicate = names.len() != request.sources.len();
    if has_duplicate || !(1..=MAX_VOLUMES).contains(&names.len()) {
        return Err(InvalidRequest::VolumeCount { limit: MAX_VOLUMES });
    }
    let is_mounted = |volume: &Volume| {
        let services = VolumeGroup::of(view, volume).services;
        services.iter().any(|(it, _)| it.spec.annotations.stack() == stack)
    };
    let mut targets = Vec::new();
    for source in &request.sources {
        let volume = match view.volume_by_name(&source.volume) {
            // The stack owns the volume, or one of its services uses it, as with an external volume.
            Some(it) if it.stack == *stack || is_mounted(it) => Volume::clone(it),
            Some(it) => {
                return Err(InvalidRequest::ForeignVolume {
                    volume: it.name().to_owned(),
                    stack: stack.to_owned(),
                });
            }
            None => empty_volume(view, ids.draw(), &source.volume, stack),
        };
        targets.push((volume, source.clone()));
    }
    Ok(targets)
}

/// Refuses while the stack is being removed or restored, and without `force` while a migration runs.
fn check_idle(view: &Snapshot, request: &StackRestoreRequest) -> Result<(), RequestConflict> {
    let stack = &request.stack.name;
    stack_removal::check_settled(view, stack)?;
    match no_migration_runs(view, stack) {
        Err(migration) if !request.force => Err(RequestConflict::Migration(migration)),
        _ => Ok(()),
    }
}

/// Clears the revision in `restore` if its deployment is no longer recorded, so that only the data goes back.
/// Returns a warning about that, or about a stack without services.
fn drop_lost_revision(view: &Snapshot, restore: &mut StackRestore) -> Option<String> {
    let name = &restore.name;
    let is_recorded = |id| view.deployments_of(name).any(|deployment| deployment.id == id);
    let lost = restore.revision.take_if(|revision| !is_recorded(revision.deployment));
    if view.services_in(name).next().is_none() {
        return Some(format!("stack {name} has no services: deploy it again to use the data"));
    }
    // Nothing is lost if the revision is still recorded, or if the data names none.
    let number = lost?.number;
    // With a time, the restore would still undo the later updates of single services.
    restore.taken_at = None;
    Some(format!(
        "the data belongs to a revision {number} that is no longer recorded, so the current specs will run on it"
    ))
}
