//! Handles the report of a node on its job.
//!
//! A round here is a standby round, which sends a volume's changed blocks to its standby copy.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{OperationFault, OperationWarning};
use swarm_types::labels::Kind;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::object::volume_operation::{
    BackupRecord, OperationKind, OperationOutcome, OperationPhase, OperationProgress, PhaseResult,
    StandbyCopy, VolumeActivity,
};
use swarm_types::spec::Annotations;
use swarm_types::timeline::{POSITION_LEVEL, Position};
use swarm_types::volume_policy::Retention;
use swarm_types::{Change, ClockReading, ClusterTime, IdSource, Meta, NodeId, OperationId, Volume};

use super::advance::fault;
use super::failover::with_advice;
use super::running::{Running, VolumeDecision, ended};
use super::{point, spare};
use crate::data::copies::repository::damage_of_original;
use crate::data::copies::standby::{is_reported, record_round_time};
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::target::check_target;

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
    let Some(part) = running.part(node) else { return VolumeDecision::default() };
    // Of the two ends of a transfer, only the sender's report counts.
    if part.worker() != Some(node) {
        return VolumeDecision::default();
    }
    let phase = running.operation.phase;
    match report {
        JobReport::Progress(progress) => {
            let volumes = part.volumes.iter();
            let changes =
                volumes.map(|(volume, _)| Change::ReportVolumeProgress(volume.id, id, *progress));
            VolumeDecision { changes: changes.collect(), ..VolumeDecision::default() }
        }
        JobReport::Failed(fault) => {
            let mut decision = running.fail(with_advice(view, &running, fault.clone()), now);
            record_read(view, &running, Some(fault), &mut decision);
            decision
        }
        // The report is of another phase, as when the node repeats it.
        JobReport::Done(result) if result.phase != phase => VolumeDecision::default(),
        // Only the leader ends the phase `Stopping`.
        JobReport::Done(_) if phase == OperationPhase::Stopping => VolumeDecision::default(),
        JobReport::Done(result) => {
            let mut result = result.clone();
            // An older manager could not store them.
            if view.level() < POSITION_LEVEL {
                result.positions.clear();
            }
            done(view, &running, &part, &result, ids, clock)
                .unwrap_or_else(|fault| running.fail(fault, now))
        }
    }
}

/// Handles the result of the node of `part`. Stores it while other nodes still work. The last result begins the
/// next phase, or ends the operation.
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
        // Another node is still working on this phase.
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
        _ => {
            if kind.switches_copy() {
                // A node of a fork has missed the instant of the others.
                let mut all = results.iter().map(|(_, result)| *result);
                let late = all.find(|result| {
                    running.operation.copies_live_data() && !result.warnings.is_empty()
                });
                let read = results.iter().flat_map(|(_, result)| &result.positions);
                let read = Vec::from_iter(read.copied());
                let mut decision = running.enter(OperationPhase::Stopping, late, &read, clock.now);
                record_read(view, running, None, &mut decision);
                return Ok(decision);
            }
            let mut decision = record_all(view, &results, clock);
            if kind == OperationKind::RestoreAs {
                decision.changes.push(restored_volume(view, running, ids)?);
            }
            Ok(decision)
        }
    }
}

/// Records in a fork's source what the fork's restore has shown about the source's backups.
fn record_read(
    view: &Snapshot,
    running: &Running<'_>,
    fault: Option<&OperationFault>,
    decision: &mut VolumeDecision,
) {
    for (copy, _) in &running.volumes {
        if let Some((original, activity)) = damage_of_original(view, copy, fault) {
            decision.set(original, activity);
        }
    }
}

/// Ends the operation in the part of each node, with that node's result.
fn record_all(
    view: &Snapshot,
    results: &[(Running<'_>, &PhaseResult)],
    clock: ClockReading,
) -> VolumeDecision {
    let mut decision = VolumeDecision::default();
    // All nodes have saved the same instant, and each result says how long ago that was. A stored result's age is
    // out of date, so the largest one is used for all.
    let age = results.iter().map(|(_, result)| result.age).max().unwrap_or_default();
    for (part, result) in results {
        let aged = PhaseResult { age, ..PhaseResult::clone(result) };
        let recorded = record(view, part, &aged, clock);
        decision.expect.extend(recorded.expect);
        decision.changes.extend(recorded.changes);
    }
    decision
}

/// Checks that the node has delivered what its phase was for, and that a move can still end on its target.
fn check_result(
    view: &Snapshot,
    part: &Running<'_>,
    result: &PhaseResult,
) -> Result<(), OperationFault> {
    use OperationKind::{Backup, Failover, Move, Restore, RestoreAs, Standby};
    match part.operation.kind {
        Move => check_move(view, part),
        // The phases before `Copying` save nothing yet.
        Backup | Restore if result.phase != OperationPhase::Copying => Ok(()),
        Backup | Standby if result.snapshots.len() != part.volumes.len() => {
            Err(OperationFault::NotAllSaved)
        }
        // Nothing has changed since the last round, so there is no new copy to look for.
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

/// Checks that the whole group arrives on the target, and that its services can run there. They may have changed
/// since the move began.
fn check_move(view: &Snapshot, running: &Running<'_>) -> Result<(), OperationFault> {
    let group = VolumeGroup::whole(view, running.first);
    let arrives = |volume: &Volume| {
        volume.node == Some(running.operation.node)
            || running.volumes.iter().any(|(it, _)| it.id == volume.id)
    };
    if let Some(new) = group.volumes.iter().find(|volume| !arrives(volume)) {
        return Err(OperationFault::GroupGrew { volume: new.name().to_owned() });
    }
    check_target(view, &group, running.operation.node)
}

/// True if a standby round has made no copy because nothing has changed: each volume's standby copy is still on
/// the round's node, and already has the snapshot that the round reports.
fn is_idle_round(view: &Snapshot, running: &Running<'_>, result: &PhaseResult) -> bool {
    let is_new_copy_missing = running.missing_copy(view).is_some();
    if !is_new_copy_missing {
        return false;
    }
    running.volumes.iter().zip(&result.snapshots).all(|((volume, round), snapshot)| {
        let Some(standby) = &volume.activity.standby else { return false };
        is_reported(view, standby) && standby.node == round.node && standby.snapshot == *snapshot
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
    // The saved moment was `result.age` ago, but not before the operation began.
    let taken_at = started_at.after(now.since(started_at).saturating_sub(result.age));
    let mut decision = VolumeDecision::default();
    let is_idle = is_idle_round(view, running, result);
    // The result has its pauses and snapshots in the order of the volumes, or none at all.
    for (index, &(volume, operation)) in running.volumes.iter().enumerate() {
        let pause = result.pauses.get(index).copied().unwrap_or_default();
        let snapshot = || result.snapshots.get(index).cloned().unwrap_or_default();
        let position = Position::find(&result.positions, volume.id);
        let mut activity = ended(volume, &OperationOutcome { pause, ..outcome.clone() });
        match operation.kind {
            OperationKind::Backup => {
                activity.last_backup = Some(BackupRecord {
                    snapshot: snapshot(),
                    taken_at: taken_at.wall(clock.ahead),
                    position,
                    is_partial: volume.policy().path.is_some(),
                    revision: operation.data_revision,
                    at_rest: operation.at_rest,
                });
                warn_if_alone(volume, &mut activity);
                // Remember the retention under which this backup was saved, so that rolling back a label
                // doesn't expire it early.
                let labeled = group_retention(running, operation.group);
                activity.min_retention = Some(activity.retention(labeled));
            }
            OperationKind::Expire => {
                // The user may have removed the last backup. The result then lists it, and its record is dropped.
                activity.last_backup.take_if(|backup| result.snapshots.contains(&backup.snapshot));
            }
            OperationKind::Standby => {
                let copy = StandbyCopy {
                    node: operation.node,
                    name: operation.copy.clone(),
                    snapshot: snapshot(),
                    round_started_at: started_at,
                    taken_at,
                    clock_ahead: clock.ahead,
                    position,
                };
                record_round(&mut activity, copy, is_idle, now);
                spare::after_round(view, volume, &mut activity);
            }
            _ => {}
        }
        decision.set(volume, activity);
    }
    decision
}

/// The retention that the labels of one group in a backup ask for.
fn group_retention(running: &Running<'_>, group: u32) -> Retention {
    let members = running.volumes.iter().filter(|(_, operation)| operation.group == group);
    let policies = Vec::from_iter(members.map(|(volume, _)| volume.policy().clone()));
    Retention::of_group(&policies)
}

/// Records the standby copy of a complete round, and how long the round took.
fn record_round(
    activity: &mut VolumeActivity,
    mut copy: StandbyCopy,
    is_idle: bool,
    now: ClusterTime,
) {
    let is_on_same_node =
        activity.standby.as_ref().is_some_and(|earlier| earlier.node == copy.node);
    if is_on_same_node {
        let time = if is_idle { Duration::ZERO } else { now.since(copy.round_started_at) };
        record_round_time(activity, time);
    } else {
        // The first round to a node sends everything, so its duration says nothing about the later ones.
        activity.round_times.clear();
    }
    if is_idle && let Some(earlier) = activity.standby.take() {
        // An idle round has made no new copy, so the earlier one stays.
        copy.name = earlier.name;
    } else {
        spare::leave_standby(activity);
    }
    activity.standby = Some(copy);
    activity.forget_failures();
}

/// Warns if this is the scheduled retry of one group after the whole stack's backup failed. `volume` still has
/// the previous outcome, and the last outcome in `activity` is the new one.
fn warn_if_alone(volume: &Volume, activity: &mut VolumeActivity) {
    let previous = volume.activity.outcome(OperationKind::Backup).and_then(|it| it.fault.as_ref());
    if let Some(OperationFault::StackBackupFailed { cause }) = previous
        && volume.operation().is_some_and(|it| it.is_scheduled)
        && let Some(outcome) = activity.outcomes.last_mut()
    {
        outcome.warnings.push(OperationWarning::SavedAlone { cause: cause.clone() });
    }
}

/// Creates the new volume of `restore --as` from the restored copy. Fails if its name was taken meanwhile.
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
    // The new volume joins the stack of the first one, and has its data.
    let mut labels = BTreeMap::new();
    if let Some(fork) = &running.first.annotations.fields.fork {
        fork.mark(&mut labels);
    }
    Ok(Change::CreateVolume(Box::new(Volume {
        id: ids.draw(),
        meta: Meta::default(),
        annotations: Annotations::of(Kind::Volume, name, labels),
        declared: Default::default(),
        former_stacks: Vec::new(),
        anonymous_path: String::new(),
        folder: None,
        images: Vec::new(),
        node: Some(operation.node),
        removed_hostname: String::new(),
        // Generations start at 1. A higher one says that a user has chosen this copy, as after `adopt`, so the
        // volume waits for no other node's report.
        generation: 2,
        copy: CurrentCopy::Adopted(operation.copy.clone()),
        activity: VolumeActivity::default(),
        ..running.first.clone()
    })))
}
