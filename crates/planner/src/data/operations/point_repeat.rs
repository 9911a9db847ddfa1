//! Takes a restore point a second time if the first attempt ran out of time.
//!
//! The warning in [`ReleasePoint`] is the whole state. It tells the nodes to use the longer pause limit, and a new
//! leader that the release still waits.

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault, OperationWarning};
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::volume_operation::{Operation, OperationKind, ReleasePoint};
use swarm_types::{ClusterTime, Volume};

use super::point::Point;
use super::release_point::revision_before;
use super::running::{Step, VolumeDecision};
use super::start::{OperationRequest, check};
use crate::facts::stack::newest;
use crate::plan::builder::PlanBuilder;

/// What `point` records after an attempt has ended with that warning.
pub(super) fn after_attempt(point: &ReleasePoint, warning: OperationWarning) -> OperationWarning {
    let ran_out_of_time = match &warning {
        OperationWarning::NotOneInstant { .. } => true,
        OperationWarning::NoRestorePoint { cause, .. } => matches!(
            **cause,
            OperationFault::NodesLate { .. }
                | OperationFault::Copy(CopyFault::PauseExceeded { .. })
        ),
        _ => false,
    };
    if ran_out_of_time && !point.is_repeated() {
        return OperationWarning::PointRepeated { cause: Box::new(warning) };
    }
    warning
}

/// Whether the volume's restore point is between its two attempts.
pub(super) fn is_due(volume: &Volume) -> bool {
    volume.activity.snapshot.is_none() && volume.repeats_restore_point()
}

/// Starts the second attempt for all volumes of the first. If there can be none, the first one's result stands.
pub(super) fn step(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    let view = builder.view;
    let now = builder.now;
    if !is_due(volume) {
        return Step::Wait(None);
    }
    let Some(cause) = first_warning(volume) else { return Step::Wait(None) };
    let attempt = |it: &Volume| it.activity.outcome(OperationKind::Snapshot).map(|it| it.id);
    let volumes = view.volumes().map(|it| &**it).filter(|it| attempt(it) == attempt(volume));
    let volumes = Vec::from_iter(volumes);
    let request =
        OperationRequest::new(builder.operation_id(), OperationKind::Snapshot, volume.name());
    let is_allowed = !is_limited_by_label(&volumes, cause) && !rolls_back(view, &volume.stack);
    let point = if is_allowed { gather(view, &volumes, &request, now) } else { None };

    let mut decision = VolumeDecision::default();
    let Some(point) = point else {
        for other in volumes {
            let mut activity = other.activity.clone();
            if let Some(point) = &mut activity.release_point
                && let Some(warning) = first_warning(other)
            {
                point.warning = Some(warning.clone());
                decision.set(other, activity);
            }
        }
        return Step::Decide(decision);
    };
    // A volume that only shares a service with the others may have the record of an earlier release.
    let records = volumes.iter().filter_map(|it| it.activity.release_point.as_ref());
    let release = records.map(|it| it.first).max().unwrap_or_default();
    for (other, operation) in point.operations(view, &request, now) {
        let data_revision = revision_before(view, &other.stack, release);
        let mut activity =
            other.activity.with(Operation { is_scheduled: true, data_revision, ..operation });
        if let Some(point) = &mut activity.release_point {
            let cause = Box::new(cause.clone());
            point.warning = Some(OperationWarning::PointRepeated { cause });
        }
        decision.set(other, activity);
    }
    Step::Decide(decision)
}

fn first_warning(volume: &Volume) -> Option<&OperationWarning> {
    match volume.activity.release_point.as_ref()?.warning.as_ref()? {
        OperationWarning::PointRepeated { cause } => Some(cause),
        _ => None,
    }
}

/// Whether the limit that the first attempt has missed is a label's. The second attempt would have the same one.
fn is_limited_by_label(volumes: &[&Volume], warning: &OperationWarning) -> bool {
    let mut labeled = volumes.iter().filter_map(|it| Some((it.name(), it.policy().max_pause?)));
    match warning {
        OperationWarning::NotOneInstant { volumes: thawed } => {
            labeled.any(|(name, _)| thawed.iter().any(|it| it == name))
        }
        OperationWarning::NoRestorePoint { cause, .. } => labeled
            .any(|(_, limit)| **cause == OperationFault::Copy(CopyFault::PauseExceeded { limit })),
        _ => false,
    }
}

/// A rollback is too urgent for a long freeze.
fn rolls_back(view: &Snapshot, stack: &str) -> bool {
    newest(view, stack).is_some_and(|deployment| match deployment.status.state {
        DeploymentState::Running => deployment.is_rollback,
        state => state == DeploymentState::RollingBack,
    })
}

/// The groups of the volumes; `None` if one of them can't take part now.
fn gather<'v>(
    view: &'v Snapshot,
    volumes: &[&'v Volume],
    request: &OperationRequest,
    now: ClusterTime,
) -> Option<Point<'v>> {
    let mut point = Point::default();
    for &volume in volumes {
        if !point.has(volume) {
            point.add(&check(view, volume, request, now).ok()?);
        }
    }
    point.volumes().iter().all(|it| it.activity.snapshot.is_none()).then_some(point)
}
