//! Takes a restore point before each release, and holds the release's tasks back until then.
//!
//! A release is a deployment, or a user's change of what a service runs. Each volume with history records
//! the last log entry that it has handled, so a new leader finds the same work. An attempt that runs out of
//! time gets a [`point_repeat`]. Without its restore point, the release continues with a warning, unless the
//! [`migration_guard`] stops it.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault, OperationWarning, TaskFault};
use swarm_types::history::StackRevision;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::object::volume_operation::{Operation, OperationKind, ReleasePoint};
use swarm_types::{ClusterTime, Service, Volume, VolumeId};

use super::point::Point;
use super::running::{Step, VolumeDecision};
use super::start::{OperationRequest, check};
use super::{migration_guard, point_repeat};
use crate::data::placement::group::{VolumeGroup, is_node_unreachable};
use crate::facts::mounts::{Mounter, users_of};
use crate::facts::stack::newest;
use crate::plan::builder::{NO_SERVICE, PlanBuilder, UnmetDependency};

/// How long a release waits for a node that is reconnecting or adopting a copy.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a restore point that cannot start yet looks at the stack's other volumes.
const RETRY: Duration = Duration::from_secs(1);

/// A release without a restore point.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Release {
    index: u64,
    written_at: ClusterTime,
}

/// The last log entry whose releases need no further restore point of the volume. Before its first restore
/// point, that is the entry that created the volume.
fn handled(volume: &Volume) -> u64 {
    volume.activity.release_point.as_ref().map_or(volume.meta.spec_version, |it| it.last)
}

/// The oldest release that waits for a restore point of the volume.
fn oldest_pending(view: &Snapshot, volume: &Volume) -> Option<Release> {
    // Only volumes with history get restore points, and a drill (a rehearsed cluster restore) takes none.
    if volume.history().is_none() || view.is_drill() {
        return None;
    }
    // A migration reaches its database over the network, so the whole stack counts.
    let mut services = users_of(view, volume.name(), volume.slot);
    if !volume.stack.is_empty() {
        services.extend(view.services_in(&volume.stack));
    }
    let updates = services.into_iter().flat_map(releases_of);
    let deployments = view.deployments_of(&volume.stack).map(|deployment| Release {
        index: deployment.meta.spec_version,
        written_at: deployment.meta.created_at,
    });
    updates.chain(deployments).filter(|release| release.index > handled(volume)).min()
}

/// Whether a release waits for a restore point of the volume that has yet to start.
pub(super) fn is_pending(view: &Snapshot, volume: &Volume) -> bool {
    oldest_pending(view, volume).is_some()
}

/// The releases among the service's revisions.
fn releases_of(service: &Service) -> impl Iterator<Item = Release> {
    let revisions = service.revisions.iter().filter(move |revision| is_release(service, revision));
    revisions.map(|revision| Release { index: revision.index, written_at: revision.created_at })
}

/// Whether a revision of the service gets a restore point. A rollback doesn't: it belongs to the release that it
/// undoes, whose restore point must stay the last one.
pub(crate) fn is_release(service: &Service, revision: &Revision) -> bool {
    // A revision that the managers write also belongs to an earlier release. An attached service is only the job
    // of `swarm run --like` or `swarm debug`.
    let is_by_managers = revision.author.is_empty();
    if is_by_managers || service.is_attached() {
        return false;
    }
    match revision.kind {
        RevisionKind::Release => true,
        // A migration that runs again may change the data.
        RevisionKind::Restart | RevisionKind::Revival => service.blocks_release(),
        _ => false,
    }
}

/// The volumes with history that a release of the service may change.
pub(super) fn at_risk<'v>(
    view: &'v Snapshot,
    service: &'v Service,
) -> impl Iterator<Item = &'v Volume> {
    let stack = service.spec.annotations.stack();
    let volumes = view.volumes().map(|it| &**it).filter(|it| it.history().is_some());
    volumes.filter(move |volume| {
        let is_in_stack = !stack.is_empty() && volume.stack == stack;
        is_in_stack || Mounter::of_service(service).has_volume(view, volume.name(), volume.slot)
    })
}

/// Why the service's new tasks must wait: it has changed with or since a release whose restore point is still
/// pending or running, or is missing before a migration. `None` if they needn't wait.
pub(crate) fn awaited(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    at_risk(view, service).next()?;
    // A migration that an earlier release has left unstarted waits for the restore points of later ones too.
    let changed_in = match migration_guard::unstarted_run(view, service) {
        Some(_) => u64::MAX,
        None => resumed_in(view, service).unwrap_or(service.current_revision()?.index),
    };
    let Some(volume) = at_risk(view, service).find(|it| holds_back(view, it, changed_in)) else {
        return migration_guard::hold(view, service);
    };
    // A volume outside the pool gets no restore point. The tasks only wait until `step` has recorded that.
    let is_pooled = VolumeGroup::of(view, volume).unconverted(view).is_empty();
    let operation = if is_pooled { OperationKind::Snapshot.as_str() } else { "leader's check" };
    let fault = TaskFault::AwaitsVolumeOperation {
        volume: volume.name().to_owned(),
        operation: operation.to_owned(),
    };
    Some(UnmetDependency { service: NO_SERVICE.to_owned(), fault, is_of_release: false })
}

/// The log entry of the running deploy that continues an earlier update of the service, as after a pause.
pub(super) fn resumed_in(view: &Snapshot, service: &Service) -> Option<u64> {
    let deployment = newest(view, service.spec.annotations.stack())?;
    let index = deployment.meta.spec_version;
    let is_running = deployment.status.state == DeploymentState::Running && !deployment.is_rollback;
    let is_earlier = service.current_revision()?.index < index;
    (is_running && is_earlier && service.is_updating()).then_some(index)
}

/// Whether the change in the log entry `changed_in` waits for a restore point of the volume.
fn holds_back(view: &Snapshot, volume: &Volume, changed_in: u64) -> bool {
    let activity = &volume.activity;
    let is_running = activity.snapshot.as_ref().is_some_and(|operation| operation.is_scheduled)
        || point_repeat::is_due(volume);
    // A release's restore point is being taken, and this change came with or after that release.
    if is_running && activity.release_point.as_ref().is_some_and(|point| point.first <= changed_in)
    {
        return true;
    }
    // No restore point has covered this change yet, and one is about to start.
    changed_in > handled(volume) && is_pending(view, volume)
}

/// Warns in a plan of each volume that cannot get a restore point yet. `after` is the state just after the release.
pub(crate) fn plan_warnings(after: &Snapshot) -> Vec<String> {
    let volumes = after.volumes().filter(|volume| {
        // This release is the last applied log entry. Snapshots need the node's pool, so a group that has yet
        // to be converted gets none.
        let is_due_for_this_release =
            oldest_pending(after, volume).is_some_and(|release| release.index == after.applied());
        is_due_for_this_release && !VolumeGroup::of(after, volume).unconverted(after).is_empty()
    });
    let notices = volumes.map(|volume| {
        Notice::about(volume.name(), |name| format!(
            "this release gets no restore point of volume {name}, whose history begins after its conversion: \
             before a release that may damage data, wait until `swarm volume ls` shows the history"
        ))
    });
    Notices::from_iter(notices).lines()
}

/// Whether the release's plan has already shown this warning: [`plan_warnings`] covers volumes outside the pool.
fn is_in_plan(warning: &OperationWarning) -> bool {
    let OperationWarning::NoRestorePoint { cause, .. } = warning else { return false };
    matches!(**cause, OperationFault::Copy(CopyFault::NotPooled { .. }))
}

/// What went wrong with the restore point before the service's last release, and wasn't known in its plan.
pub(crate) fn warnings(view: &Snapshot, service: &Service) -> Vec<String> {
    let mut texts = Vec::new();
    for volume in at_risk(view, service) {
        let Some(point) = &volume.activity.release_point else { continue };
        let Some(warning) = &point.warning else { continue };
        // The volume remembers only its last restore point, which may have been for another service's release.
        let covered = point.first..=point.last;
        let is_for_service =
            service.revisions.iter().any(|revision| covered.contains(&revision.index));
        // A repeated deploy starts the migration without a new revision of it.
        let is_waived = service.blocks_release()
            && newest(view, &volume.stack).is_some_and(|it| {
                it.waives_restore_point && covered.contains(&it.meta.spec_version)
            });
        if (is_for_service || is_waived)
            && !point.is_repeated()
            && !is_in_plan(warning)
            && !is_stopped(view, &volume.stack, point)
        {
            // Users with the viewer role see this text, and it can't be redacted later, so command output is left out.
            texts.push(warning.to_fault().without_output().with_advice());
        }
    }
    texts.sort();
    texts.dedup();
    texts
}

/// Whether the stack's release has stopped before its migration for lack of the `point`. Its failure says so.
fn is_stopped(view: &Snapshot, stack: &str, point: &ReleasePoint) -> bool {
    // A repeated deploy doesn't change the migration's spec again.
    let is_deploy = newest(view, stack)
        .is_some_and(|it| !it.is_rollback && it.meta.spec_version >= point.first);
    view.services_in(stack).any(|service| {
        let is_changed = service.current_revision().is_some_and(|it| it.index >= point.first);
        (is_deploy || is_changed) && migration_guard::refusal(view, service).is_some()
    })
}

/// Starts the restore point of the volume's stack if a release waits for it. Each waiting volume records the
/// release as handled, with a warning if it can't take part.
pub(super) fn step(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    let view = builder.view;
    let now = builder.now;
    let Some(release) = oldest_pending(view, volume) else { return Step::Wait(None) };
    let request =
        OperationRequest::new(builder.operation_id(), OperationKind::Snapshot, volume.name());
    let may_wait = now.since(release.written_at) < START_TIMEOUT;
    let mut point = Point::default();
    let mut changed = BTreeMap::<VolumeId, Volume>::new();
    for other in saved_with(view, volume) {
        let Some(other_release) = oldest_pending(view, other) else { continue };
        // An earlier restore point is still being taken.
        if is_taking_point(other) {
            return Step::Wait(Some(now.after(RETRY)));
        }
        let warning = if other.copy.has_data() {
            match check(view, other, &request, now) {
                Ok(group) => {
                    point.add(&group);
                    None
                }
                Err(fault) if may_wait && will_pass(view, other, &fault) => {
                    return Step::Wait(Some(now.after(RETRY)));
                }
                Err(fault) => Some(OperationWarning::NoRestorePoint {
                    volume: other.name().to_owned(),
                    cause: Box::new(fault),
                }),
            }
        } else {
            // A volume without data has nothing to lose, so it needs no warning.
            None
        };
        let activity = &mut changed.entry(other.id).or_insert_with(|| other.clone()).activity;
        activity.release_point =
            Some(ReleasePoint { first: other_release.index, last: view.applied(), warning });
    }
    for (other, operation) in point.operations(view, &request, now) {
        // A group can include volumes that the first loop has skipped, and one of them may still be taking an
        // earlier restore point.
        if is_taking_point(other) {
            return Step::Wait(Some(now.after(RETRY)));
        }
        let data_revision = revision_before(view, &other.stack, release.index);
        let activity = &mut changed.entry(other.id).or_insert_with(|| other.clone()).activity;
        activity.snapshot = Some(Operation { is_scheduled: true, data_revision, ..operation });
    }
    let mut decision = VolumeDecision::default();
    for updated in changed.values() {
        decision.set(updated, updated.activity.clone());
    }
    Step::Decide(decision)
}

fn is_taking_point(volume: &Volume) -> bool {
    volume.activity.snapshot.is_some() || volume.repeats_restore_point()
}

/// The volumes that share a restore point with `volume`: those of its stack, or its group without a stack.
fn saved_with<'v>(view: &'v Snapshot, volume: &'v Volume) -> Vec<&'v Volume> {
    if volume.stack.is_empty() {
        return VolumeGroup::of(view, volume).volumes;
    }
    view.volumes().map(|it| &**it).filter(|it| it.stack == volume.stack).collect()
}

/// Whether the fault should end in a moment, because the volume's node is adopting a copy or reconnecting.
fn will_pass(view: &Snapshot, volume: &Volume, fault: &OperationFault) -> bool {
    matches!(fault, OperationFault::Switching { .. } | OperationFault::SourceNotReady { .. })
        && !is_node_unreachable(view, volume.node)
}

/// The stack's last deployment before the log entry `release`. The data in the restore point belongs to it.
pub(super) fn revision_before(view: &Snapshot, stack: &str, release: u64) -> Option<StackRevision> {
    // The deployments come oldest first.
    let earlier =
        view.deployments_of(stack).take_while(|deployment| deployment.meta.spec_version < release);
    let previous = earlier.last()?;
    Some(StackRevision { deployment: previous.id, number: previous.revision })
}
