//! Handles the report of a node on its job.

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::object::volume_operation::{
    BackupRecord, OperationKind, OperationOutcome, OperationPhase, OperationProgress, PhaseResult,
    StandbyCopy, VolumeActivity,
};
use swarm_types::spec::Annotations;
use swarm_types::volume_policy::Retention;
use swarm_types::{Change, ClockReading, IdSource, Meta, NodeId, OperationId, Volume};

use super::advance::fault;
use super::failover::with_advice;
use super::obsolete;
use super::running::{Running, VolumeDecision, ended};
use crate::volumes::group::VolumeGroup;
use crate::volumes::standby::is_reported;
use crate::volumes::target::check_target;

/// What a node says about its job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JobReport {
    /// The job goes on.
    Progress(OperationProgress),
    /// A phase has succeeded.
    Done(PhaseResult),
    /// The job has failed, for that reason.
    Failed(OperationFault),
}

/// The changes for a report. There are none if the operation or the phase has ended, or if the job
/// belongs to another node.
#[must_use]
pub fn report_job(
    view: &Snapshot,
    node: NodeId,
    id: OperationId,
    report: &JobReport,
    ids: &mut IdSource,
    clock: ClockReading,
) -> VolumeDecision {
    let now = clock.now;
    let running = Running::find(view, node, id).filter(|running| running.worker() == Some(node));
    let Some(running) = running else { return VolumeDecision::default() };
    let phase = running.operation.phase;
    match report {
        JobReport::Progress(progress) => {
            let volumes = running.volumes.iter();
            let changes = volumes.map(|(it, _)| Change::ReportVolumeProgress(it.id, id, *progress));
            VolumeDecision { changes: changes.collect(), ..VolumeDecision::default() }
        }
        JobReport::Failed(fault) => running.fail(with_advice(view, &running, fault.clone()), now),
        // Only the leader ends the phase `Stopping`.
        JobReport::Done(result) if result.phase != phase || phase == OperationPhase::Stopping => {
            VolumeDecision::default()
        }
        JobReport::Done(result) => done(view, &running, result, ids, clock)
            .unwrap_or_else(|fault| running.fail(fault, now)),
    }
}

fn done(
    view: &Snapshot,
    running: &Running<'_>,
    result: &PhaseResult,
    ids: &mut IdSource,
    clock: ClockReading,
) -> Result<VolumeDecision, OperationFault> {
    let now = clock.now;
    fault(view, running).map_or(Ok(()), Err)?;
    let kind = running.operation.kind;
    match kind {
        OperationKind::Move => check_move(view, running)?,
        OperationKind::Backup | OperationKind::Standby
            if result.snapshots.len() != running.volumes.len() =>
        {
            return Err(OperationFault::NotAllSaved);
        }
        OperationKind::Standby if is_idle_round(view, running, result) => {}
        OperationKind::Restore
        | OperationKind::RestoreAs
        | OperationKind::Standby
        | OperationKind::Failover => {
            running.missing_copy(view).map_or(Ok(()), Err)?;
        }
        _ => {}
    }
    match result.phase {
        OperationPhase::Finishing => Ok(running.switch(view, now)),
        _ if kind.switches_copy() => Ok(running.enter(OperationPhase::Stopping, now)),
        _ => {
            let mut decision = record(view, running, result, clock);
            if kind == OperationKind::RestoreAs {
                decision.changes.push(restored_volume(view, running, ids)?);
            }
            Ok(decision)
        }
    }
}

/// Services may have changed since the move began.
fn check_move(view: &Snapshot, running: &Running<'_>) -> Result<(), OperationFault> {
    let group = VolumeGroup::of(view, running.first);
    let arrives = |volume: &Volume| {
        volume.node == Some(running.operation.node)
            || running.volumes.iter().any(|(it, _)| it.id == volume.id)
    };
    if let Some(new) = group.volumes.iter().find(|volume| !arrives(volume)) {
        return Err(OperationFault::GroupGrew { volume: new.name().to_owned() });
    }
    check_target(view, &group, running.operation.node)
}

/// True if a round has made no copy, because the standby copies already show its snapshots.
fn is_idle_round(view: &Snapshot, running: &Running<'_>, result: &PhaseResult) -> bool {
    let mut volumes = running.volumes.iter().zip(&result.snapshots);
    running.missing_copy(view).is_some()
        && volumes.all(|((volume, round), snapshot)| {
            let standby = volume.activity.standby.as_ref().filter(|it| is_reported(view, it));
            standby.is_some_and(|it| it.node == round.node && it.snapshot == *snapshot)
        })
}

/// Ends an operation that leaves the current copies as they are.
fn record(
    view: &Snapshot,
    running: &Running<'_>,
    result: &PhaseResult,
    clock: ClockReading,
) -> VolumeDecision {
    let now = clock.now;
    let pause = result.pause;
    let warnings = result.warnings.clone();
    let outcome = OperationOutcome { pause, warnings, ..running.success(now) };
    let started_at = running.operation.started_at;
    let taken_at = started_at.after(now.since(started_at).saturating_sub(result.age));
    let mut decision = VolumeDecision::default();
    let is_idle = is_idle_round(view, running, result);
    let mut snapshots = result.snapshots.iter();
    for &(volume, operation) in &running.volumes {
        let mut activity = ended(volume, &outcome);
        match operation.kind {
            OperationKind::Backup => {
                let snapshot = snapshots.next().cloned().unwrap_or_default();
                let is_partial = volume.policy().path.is_some();
                let taken_at = taken_at.wall(clock.ahead);
                activity.last_backup = Some(BackupRecord { snapshot, taken_at, is_partial });
                let policies =
                    Vec::from_iter(running.volumes.iter().map(|it| it.0.policy().clone()));
                activity.min_retention = Some(activity.retention(Retention::of_group(&policies)));
            }
            OperationKind::Expire => {
                activity.last_backup.take_if(|it| result.snapshots.contains(&it.snapshot));
            }
            OperationKind::Standby => {
                if !is_idle {
                    obsolete::leave_standby(&mut activity);
                }
                activity.standby = Some(StandbyCopy {
                    node: operation.node,
                    name: activity
                        .standby
                        .take()
                        .map_or_else(|| operation.copy.clone(), |it| it.name),
                    snapshot: snapshots.next().cloned().unwrap_or_default(),
                    round_started_at: started_at,
                    taken_at,
                    clock_ahead: clock.ahead,
                });
                activity.forget_failures();
                obsolete::release(view, volume, &mut activity);
            }
            OperationKind::Cleanup => {
                activity.moved_from.retain(|it| it.copy.as_str() != operation.copy);
            }
            _ => {}
        }
        decision.set(volume, activity);
    }
    decision
}

fn restored_volume(
    view: &Snapshot,
    running: &Running<'_>,
    ids: &mut IdSource,
) -> Result<Change, OperationFault> {
    let operation = running.operation;
    let name = running.operation.new_volume.clone();
    if view.volume_by_name(&name).is_some() {
        return Err(OperationFault::NameTakenMeanwhile {
            volume: name,
            copy: operation.copy.clone(),
        });
    }
    Ok(Change::CreateVolume(Box::new(Volume {
        id: ids.draw(),
        meta: Meta::default(),
        annotations: Annotations { name, ..Annotations::default() },
        anonymous_path: String::new(),
        images: Vec::new(),
        node: Some(operation.node),
        removed_hostname: String::new(),
        // As after `adopt`, a user has chosen this copy, so it waits for no node's report.
        generation: 2,
        copy: CurrentCopy::Adopted(operation.copy.clone()),
        activity: VolumeActivity::default(),
        ..running.first.clone()
    })))
}
