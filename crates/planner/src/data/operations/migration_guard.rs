//! Keeps a migration from starting while a volume with history lacks its restore point.
//!
//! Only a migration is stopped, because any other release may be the repair. Nothing here is stored: a later
//! restore point, or a deploy that waives it, lets the migration start.

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::{CopyFault, Fault, OperationFault, OperationWarning, TaskFault};
use swarm_types::object::deployment::{DeploymentState, RolloutState};
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{Service, Volume};

use super::release_point::{at_risk, is_pending, resumed_in};
use crate::facts::mounts::users_of;
use crate::facts::stack::newest;
use crate::plan::builder::{NO_SERVICE, UnmetDependency};

/// The level from which a deployment can record that it waives its restore point.
const FIRST_LEVEL: u32 = 3;

/// The revision that has ordered a run of the migration, until that run starts. A rollback orders none.
pub(super) fn unstarted_run<'v>(view: &Snapshot, service: &'v Service) -> Option<&'v Revision> {
    use RevisionKind::{Adjustment, Release, Restart, Revival, Rotation};
    if !service.blocks_release() || service.is_attached() || service.is_turned_off() {
        return None;
    }
    let order = service.revisions.iter().rfind(|it| !matches!(it.kind, Adjustment | Rotation))?;
    // A task's spec version is the index of the log entry that created it.
    let has_started = view
        .tasks_of_service(&service.id)
        .any(|task| task.meta.spec_version > order.index && task.may_have_started());
    (matches!(order.kind, Release | Restart | Revival) && !has_started).then_some(order)
}

/// Why the service is a migration that must not start; `None` if it isn't.
pub(crate) fn refusal(view: &Snapshot, service: &Service) -> Option<TaskFault> {
    let order = unstarted_run(view, service)?;
    let is_waived = newest(view, service.spec.annotations.stack())
        .is_some_and(|it| it.waives_restore_point && it.meta.spec_version >= order.index);
    if is_waived || view.level() < FIRST_LEVEL {
        return None;
    }
    let (volume, cause) = at_risk(view, service)
        .find_map(|volume| Some((volume, why_missing(view, volume, order)?)))?;
    let remedy = advice(service, &cause);
    let volume = volume.name().to_owned();
    Some(TaskFault::LacksRestorePoint { volume, cause: Box::new(cause), remedy })
}

fn advice(service: &Service, cause: &Fault) -> Advice {
    let annotations = &service.spec.annotations;
    let name = &annotations.name;
    let (again, anyway) = if annotations.stack().is_empty() {
        (
            format!("run `swarm service update --force {name}`"),
            format!("use `swarm run --like {name}`"),
        )
    } else {
        ("deploy again".to_owned(), "deploy with --without-restore-point".to_owned())
    };
    let first = cause.first_advice().and_then(|it| it.remedies().first());
    let fix = first.filter(|it| it.loss == Loss::Nothing).map_or("fix that", |it| &it.action);
    Advice::of([
        Remedy::harmless(format!("{fix}, then {again}")),
        Remedy::losing(Loss::Protection, anyway, "no restore point can undo the migration"),
    ])
}

/// Why the volume has no restore point from after the `order`; `None` if it has one, may yet get one, or needs none.
fn why_missing(view: &Snapshot, volume: &Volume, order: &Revision) -> Option<Fault> {
    let point = volume.activity.release_point.as_ref()?;
    let warning = point.warning.as_ref()?;
    if point.last < order.index || is_pending(view, volume) {
        return None;
    }
    // A migration can't reach a volume that nothing mounts.
    if users_of(view, volume.name(), volume.slot).is_empty() {
        return None;
    }
    let cause = match warning {
        OperationWarning::NoRestorePoint { cause, .. } => cause,
        // A restore would give the volumes data of different times.
        OperationWarning::NotOneInstant { .. } => return Some(warning.to_fault()),
        _ => return None,
    };
    // History begins with the conversion, which follows the release that adds the label. The plan has said so.
    if let OperationFault::Copy(CopyFault::NotPooled { volume: plain }) = &**cause
        && !view.volume_by_name(plain).is_some_and(|it| has_begun_conversion(it, order))
    {
        return None;
    }
    Some(cause.to_fault())
}

/// Whether a conversion of the volume was running, or had failed, at the time of the `order`.
fn has_begun_conversion(volume: &Volume, order: &Revision) -> bool {
    let running = volume.operations().find(|it| it.kind == OperationKind::Convert);
    let failed = volume.activity.outcome(OperationKind::Convert).filter(|it| it.fault.is_some());
    running.is_some_and(|it| it.started_at <= order.created_at)
        || failed.is_some_and(|it| it.ended_at <= order.created_at)
}

/// Holds back a refused migration. The other services of its deployment wait until that has seen the failure, or
/// one of them could start a new image on its data first.
pub(super) fn hold(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    if let Some(fault) = refusal(view, service) {
        return Some(UnmetDependency {
            service: NO_SERVICE.to_owned(),
            fault,
            is_of_release: false,
        });
    }
    let deployment = newest(view, service.spec.annotations.stack())?;
    let is_changed = service.meta.spec_version == deployment.meta.spec_version
        || resumed_in(view, service).is_some();
    if !is_changed || deployment.is_rollback || deployment.status.state != DeploymentState::Running
    {
        return None;
    }
    let fault = deployment
        .entries()
        .filter(|(_, status)| status.state == RolloutState::InProgress)
        .find_map(|(entry, _)| refusal(view, view.service_by_name(&entry.name)?))?;
    Some(UnmetDependency { service: NO_SERVICE.to_owned(), fault, is_of_release: true })
}
