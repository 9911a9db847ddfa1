//! Takes a restore point before each release, and holds the release's tasks back until then.
//!
//! A release is a deployment, or a user's change of what a service runs. Each volume with history records
//! the last log entry that it has handled, so a new leader finds the same work. The release never fails for
//! its restore point: it may be the repair. It warns instead.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault, OperationWarning, TaskFault};
use swarm_types::history::StackRevision;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::object::volume_operation::{Operation, OperationKind, ReleasePoint};
use swarm_types::{ClusterTime, Service, Volume, VolumeId};

use super::point::Point;
use super::running::{Step, VolumeDecision};
use super::start::{OperationRequest, check};
use crate::facts::mounts::{Mounter, users_of};
use crate::plan::builder::{NO_SERVICE, PlanBuilder, UnmetDependency};
use crate::volumes::group::{VolumeGroup, is_node_unreachable};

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

/// Releases up to this log entry need no restore point. Without a record, it is the one that created
/// the volume.
fn handled(volume: &Volume) -> u64 {
    volume.activity.release_point.as_ref().map_or(volume.meta.spec_version, |it| it.last)
}

/// The oldest release that waits for a restore point of the volume.
fn pending(view: &Snapshot, volume: &Volume) -> Option<Release> {
    if volume.history().is_none() || view.is_drill() {
        return None;
    }
    // A migration reaches its database over the network, so the whole stack counts.
    let mut services = users_of(view, volume.name(), volume.slot);
    if !volume.stack.is_empty() {
        services.extend(view.services_in(&volume.stack));
    }
    let updates = services
        .into_iter()
        .flat_map(|service| service.revisions.iter().filter(move |it| is_release(service, it)))
        .map(|it| Release { index: it.index, written_at: it.created_at });
    let deployments = view
        .deployments_of(&volume.stack)
        .map(|it| Release { index: it.meta.spec_version, written_at: it.meta.created_at });
    updates.chain(deployments).filter(|it| it.index > handled(volume)).min()
}

/// A service's rollback belongs to the release that it undoes, whose restore point must stay the last one.
/// So does whatever the managers write, which has no author.
pub(crate) fn is_release(service: &Service, revision: &Revision) -> bool {
    let runs_again = matches!(revision.kind, RevisionKind::Restart | RevisionKind::Revival)
        && service.blocks_release();
    (revision.kind == RevisionKind::Release || runs_again)
        && !revision.author.is_empty()
        && !service.is_attached()
}

/// The volumes with history that a release of the service may change.
fn at_risk<'v>(view: &'v Snapshot, service: &'v Service) -> impl Iterator<Item = &'v Volume> {
    let stack = service.spec.annotations.stack();
    let volumes = view.volumes().map(|it| &**it).filter(|it| it.history().is_some());
    volumes.filter(move |volume| {
        let is_in_stack = !stack.is_empty() && volume.stack == stack;
        is_in_stack || Mounter::of_service(service).has_volume(view, volume.name(), volume.slot)
    })
}

/// Holds back a service that has changed with or since a release, until the restore point has ended.
pub(crate) fn awaited(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let changed = service.current_revision()?.index;
    let volume = at_risk(view, service).find(|volume| {
        let activity = &volume.activity;
        let is_running = activity.snapshot.as_ref().is_some_and(|it| it.is_scheduled);
        // The restore point for this change is being taken.
        if is_running && activity.release_point.as_ref().is_some_and(|point| point.first <= changed)
        {
            return true;
        }
        // It has yet to start.
        changed > handled(volume) && pending(view, volume).is_some()
    })?;
    let fault = TaskFault::AwaitsVolumeOperation {
        volume: volume.name().to_owned(),
        operation: OperationKind::Snapshot.as_str().to_owned(),
    };
    Some(UnmetDependency { service: NO_SERVICE.to_owned(), fault, is_of_release: false })
}

/// Warns in a plan of each volume that cannot get a restore point yet. `after` is the state just after the release.
pub(crate) fn plan_warnings(after: &Snapshot) -> Vec<String> {
    let volumes = after.volumes().filter(|volume| {
        pending(after, volume).is_some_and(|it| it.index == after.applied())
            && !VolumeGroup::of(after, volume).unconverted(after).is_empty()
    });
    let notices = volumes.map(|volume| {
        Notice::about(volume.name(), |name| format!(
            "this release gets no restore point of volume {name}, whose history begins after its conversion: \
             before a release that may damage data, wait until `swarm volume ls` shows the history"
        ))
    });
    Notices::from_iter(notices).lines()
}

/// Whether [`plan_warnings`] has already said this.
fn is_in_plan(warning: &OperationWarning) -> bool {
    let OperationWarning::NoRestorePoint { cause, .. } = warning else { return false };
    matches!(**cause, OperationFault::Copy(CopyFault::NotPooled { .. }))
}

/// What went wrong with the restore point before the service's last release, and wasn't known in its plan.
pub(crate) fn warnings(view: &Snapshot, service: &Service) -> Vec<String> {
    let points = at_risk(view, service).filter_map(|it| it.activity.release_point.as_ref());
    let own = points.filter(|point| {
        service.revisions.iter().any(|it| (point.first..=point.last).contains(&it.index))
    });
    let warnings = own.filter_map(|it| it.warning.as_ref()).filter(|it| !is_in_plan(it));
    // Viewers get this text, and redaction doesn't search strings.
    let mut texts = Vec::from_iter(warnings.map(|it| it.to_fault().without_output().with_advice()));
    texts.sort();
    texts.dedup();
    texts
}

/// Starts the restore point of the volume's stack if a release waits for it.
pub(super) fn step(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    let view = builder.view;
    let now = builder.now;
    let Some(release) = pending(view, volume) else { return Step::Wait(None) };
    let request =
        OperationRequest::new(builder.operation_id(), OperationKind::Snapshot, volume.name());
    let may_wait = now.since(release.written_at) < START_TIMEOUT;
    let mut point = Point::default();
    let mut changed = BTreeMap::<VolumeId, Volume>::new();
    for other in saved_with(view, volume) {
        let Some(own) = pending(view, other) else { continue };
        // An earlier restore point is still being taken.
        if other.activity.snapshot.is_some() {
            return Step::Wait(Some(now.after(RETRY)));
        }
        let warning = match check(view, other, &request, now) {
            // A volume without data has nothing to lose, so it needs no warning.
            _ if !other.copy.has_data() => None,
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
        };
        let activity = &mut changed.entry(other.id).or_insert_with(|| other.clone()).activity;
        activity.release_point =
            Some(ReleasePoint { first: own.index, last: view.applied(), warning });
    }
    for (other, operation) in point.operations(view, &request, now) {
        if other.activity.snapshot.is_some() {
            return Step::Wait(Some(now.after(RETRY)));
        }
        let data_revision = revision_before(view, &other.stack, release);
        let activity = &mut changed.entry(other.id).or_insert_with(|| other.clone()).activity;
        activity.snapshot = Some(Operation { is_scheduled: true, data_revision, ..operation });
    }
    let mut decision = VolumeDecision::default();
    changed.values().for_each(|it| decision.set(it, it.activity.clone()));
    Step::Decide(decision)
}

fn saved_with<'v>(view: &'v Snapshot, volume: &'v Volume) -> Vec<&'v Volume> {
    if volume.stack.is_empty() {
        return VolumeGroup::of(view, volume).volumes;
    }
    view.volumes().map(|it| &**it).filter(|it| it.stack == volume.stack).collect()
}

fn will_pass(view: &Snapshot, volume: &Volume, fault: &OperationFault) -> bool {
    matches!(fault, OperationFault::Switching { .. } | OperationFault::SourceNotReady { .. })
        && !is_node_unreachable(view, volume.node)
}

fn revision_before(view: &Snapshot, stack: &str, release: Release) -> Option<StackRevision> {
    let earlier = view.deployments_of(stack).take_while(|it| it.meta.spec_version < release.index);
    earlier.last().map(|it| StackRevision { deployment: it.id, number: it.revision })
}
