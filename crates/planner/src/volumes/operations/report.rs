//! Handles the report of a node on its job.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{OperationFault, OperationWarning};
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
use super::running::{Running, VolumeDecision, ended};
use super::{obsolete, point};
use crate::volumes::group::VolumeGroup;
use crate::volumes::standby::{is_reported, record_round_time};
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
    let Some(running) = Running::find(view, node, id) else { return VolumeDecision::default() };
    let part = running.part(node).filter(|it| it.worker() == Some(node));
    let Some(part) = part else { return VolumeDecision::default() };
    let phase = running.operation.phase;
    match report {
        JobReport::Progress(progress) => {
            let volumes = part.volumes.iter();
            let changes = volumes.map(|(it, _)| Change::ReportVolumeProgress(it.id, id, *progress));
            VolumeDecision { changes: changes.collect(), ..VolumeDecision::default() }
        }
        JobReport::Failed(fault) => running.fail(with_advice(view, &running, fault.clone()), now),
        // Only the leader ends the phase `Stopping`.
        JobReport::Done(result) if result.phase != phase || phase == OperationPhase::Stopping => {
            VolumeDecision::default()
        }
        JobReport::Done(result) => done(view, &running, &part, result, ids, clock)
            .unwrap_or_else(|fault| running.fail(fault, now)),
    }
}

/// Ends the phase if the node of `part` is the last one to finish it.
fn done(
    view: &Snapshot,
    running: &Running<'_>,
    part: &Running<'_>,
    result: &PhaseResult,
    ids: &mut IdSource,
    clock: ClockReading,
) -> Result<VolumeDecision, OperationFault> {
    if let Some(fault) = fault(view, running) {
        return Err(fault);
    }
    check_result(view, part, result)?;
    let mut results = Vec::new();
    for other in running.parts() {
        if other.operation.node == part.operation.node {
            results.push((other, result));
            continue;
        }
        let Some(reported) = other.operation.reported.as_ref() else {
            return Ok(await_others(running, part, result));
        };
        results.push((other, reported));
    }
    let kind = running.operation.kind;
    match result.phase {
        OperationPhase::Preparing => Ok(point::pass_barrier(running, OperationPhase::Freezing)),
        OperationPhase::Freezing => Ok(point::pass_barrier(running, OperationPhase::Copying)),
        OperationPhase::Finishing => Ok(running.switch(view, clock.now)),
        _ if kind.switches_copy() => Ok(running.enter(OperationPhase::Stopping, clock.now)),
        _ => {
            let mut decision = VolumeDecision::default();
            // The nodes have saved one instant, and the stored results have aged since their reports.
            let age = results.iter().map(|(_, it)| it.age).max().unwrap_or_default();
            for (part, result) in results {
                let recorded = record(view, &part, &PhaseResult { age, ..result.clone() }, clock);
                decision.expect.extend(recorded.expect);
                decision.changes.extend(recorded.changes);
            }
            if kind == OperationKind::RestoreAs {
                decision.changes.push(restored_volume(view, running, ids)?);
            }
            Ok(decision)
        }
    }
}

fn check_result(
    view: &Snapshot,
    part: &Running<'_>,
    result: &PhaseResult,
) -> Result<(), OperationFault> {
    use OperationKind::{Backup, Failover, Move, Restore, RestoreAs, Standby};
    match part.operation.kind {
        Move => check_move(view, part),
        Backup if result.phase != OperationPhase::Copying => Ok(()),
        Backup | Standby if result.snapshots.len() != part.volumes.len() => {
            Err(OperationFault::NotAllSaved)
        }
        Standby if is_idle_round(view, part, result) => Ok(()),
        Restore | RestoreAs | Standby | Failover => part.missing_copy(view).map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

/// Stores a node's result. The decision depends on all volumes: two nodes that report at the same time
/// must not both wait for the other.
fn await_others(running: &Running<'_>, part: &Running<'_>, result: &PhaseResult) -> VolumeDecision {
    let mut decision = VolumeDecision::default();
    for &(volume, operation) in &running.volumes {
        if operation.node == part.operation.node {
            let mut operation = operation.clone();
            operation.reported = Some(result.clone());
            decision.set(volume, volume.activity.with(operation));
        } else {
            decision.expect_unchanged(volume);
        }
    }
    decision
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
    let outcome = OperationOutcome { warnings: result.warnings.clone(), ..running.success(now) };
    let started_at = running.operation.started_at;
    let taken_at = started_at.after(now.since(started_at).saturating_sub(result.age));
    let mut decision = VolumeDecision::default();
    let is_idle = is_idle_round(view, running, result);
    let mut snapshots = result.snapshots.iter();
    let mut pauses = result.pauses.iter().copied();
    for &(volume, operation) in &running.volumes {
        let pause = pauses.next().unwrap_or_default();
        let mut activity = ended(volume, &OperationOutcome { pause, ..outcome.clone() });
        match operation.kind {
            OperationKind::Backup => {
                let snapshot = snapshots.next().cloned().unwrap_or_default();
                let is_partial = volume.policy().path.is_some();
                let taken_at = taken_at.wall(clock.ahead);
                activity.last_backup = Some(BackupRecord { snapshot, taken_at, is_partial });
                warn_if_alone(volume, &mut activity);
                let group = running.volumes.iter().filter(|(_, it)| it.group == operation.group);
                let policies = Vec::from_iter(group.map(|(it, _)| it.policy().clone()));
                activity.min_retention = Some(activity.retention(Retention::of_group(&policies)));
            }
            OperationKind::Expire => {
                activity.last_backup.take_if(|it| result.snapshots.contains(&it.snapshot));
            }
            OperationKind::Standby => {
                // A node's first copy says nothing about the later rounds.
                if activity.standby.as_ref().is_some_and(|it| it.node == operation.node) {
                    let time = if is_idle { Duration::ZERO } else { now.since(started_at) };
                    record_round_time(&mut activity, time);
                } else {
                    activity.round_times.clear();
                }
                if !is_idle {
                    obsolete::leave_standby(&mut activity);
                }
                // An idle round has made no new copy, so the earlier one stays.
                let kept = activity.standby.take();
                activity.standby = Some(StandbyCopy {
                    node: operation.node,
                    name: kept.map_or_else(|| operation.copy.clone(), |standby| standby.name),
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

/// Adds a warning to the new outcome if this backup has replaced a failed one of the whole stack.
fn warn_if_alone(volume: &Volume, activity: &mut VolumeActivity) {
    let previous = volume.activity.outcome(OperationKind::Backup).and_then(|it| it.fault.as_ref());
    if let Some(OperationFault::StackBackupFailed { cause }) = previous
        && volume.operation().is_some_and(|it| it.is_scheduled)
        && let Some(outcome) = activity.outcomes.last_mut()
    {
        outcome.warnings.push(OperationWarning::SavedAlone { cause: cause.clone() });
    }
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
        declared: Default::default(),
        former_stacks: Vec::new(),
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
