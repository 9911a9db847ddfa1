//! Chooses the data for a failover. While the current copies can be read, the failover is a move to the
//! standby node, and loses no write.
//!
//! A running failover changes its kind at most once. Nodes know a job by its id, so a second move would
//! accept the outdated copy of the first.

pub(crate) mod automatic;
pub(crate) mod conditions;

use swarm_state::Snapshot;
use swarm_types::fault::{OperationFault, OperationWarning};
use swarm_types::object::volume_operation::Operation;
use swarm_types::object::volume_operation::OperationKind::{Failover, Move};
use swarm_types::{ClusterTime, NodeId, Volume};

use super::advance::fault;
use super::refusal::OperationRefusal;
use super::running::{Running, VolumeDecision};
use super::start::OperationRequest;
use crate::data::copies::pool::has_damaged_log;
use crate::data::copies::recovery::Recovery;
use crate::data::copies::standby::standby_problem;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::locate::is_readable;
use crate::data::placement::target::ready;
use crate::facts::node_names::node_name;

/// The move that carries out a failover, and a note for the user. `None` for another request, and if the
/// current copies cannot be read.
pub(super) fn as_move(
    view: &Snapshot,
    volume: &Volume,
    request: &OperationRequest,
) -> Result<Option<(OperationRequest, String)>, OperationRefusal> {
    if request.kind != Failover {
        return Ok(None);
    }
    let Some(source) = volume.node else { return Ok(None) };
    let group = VolumeGroup::of(view, volume);
    if !group.volumes.iter().all(|member| is_readable(view, member)) {
        return Ok(None);
    }
    // A move would fail, and the user accepts the older standby copy.
    if request.force && group.volumes.iter().any(|member| has_damaged_log(view, member)) {
        return Ok(None);
    }
    let name = volume.name();
    let host = node_name(view, source);
    let standby = volume.activity.standby.as_ref().ok_or_else(|| OperationRefusal::NoStandby {
        volume: name.to_owned(),
        host: host.clone(),
    })?;
    let mut note =
        format!("node {host} is ready, so the failover moves volume {name} with all its writes");
    if request.force {
        note.push_str("; if that node fails meanwhile, the older standby copy is used");
    }
    Ok(Some((OperationRequest { kind: Move, node: Some(standby.node), ..request.clone() }, note)))
}

/// Changes the kind of a failover whose source has returned or failed; `None` if the kind stays.
pub(super) fn follow_source(
    view: &Snapshot,
    running: &Running<'_>,
    now: ClusterTime,
) -> Option<VolumeDecision> {
    let Operation { id, kind, failover_began_as, node, force, .. } = *running.operation;
    // Only a user's failover records its first kind. If the current kind differs, it has already changed once.
    if failover_began_as != Some(kind) {
        return None;
    }
    // Both kinds need the standby node.
    if view.is_down(node) {
        return None;
    }
    let can_move = |volume: &Volume| is_readable(view, volume) && !has_damaged_log(view, volume);
    let new_kind = match kind {
        // The source has returned, so no write needs to be lost.
        Failover if running.volumes.iter().all(|&(volume, _)| can_move(volume)) => Move,
        // The source has failed. The user was promised all writes, and only `--force` gives them up.
        Move if force && fault(view, running).is_some() && can_use_standby(view, running) => {
            Failover
        }
        _ => return None,
    };
    let mut decision = VolumeDecision::default();
    for &(volume, _) in &running.volumes {
        let fresh = OperationRequest::new(id, new_kind, volume.name()).operation(volume, node, now);
        decision.set(volume, volume.activity.with(Operation { failover_began_as, force, ..fresh }));
    }
    Some(decision)
}

/// Whether the group has a complete standby copy on a node that is not down.
fn can_use_standby(view: &Snapshot, running: &Running<'_>) -> bool {
    let standby = running.first.activity.standby.as_ref();
    standby.is_some_and(|it| !view.is_down(it.node))
        && standby_problem(view, running.first).is_none()
}

/// Wraps the fault of a failover that ran as a move in one that advises using the standby copy.
pub(super) fn with_advice(
    view: &Snapshot,
    running: &Running<'_>,
    fault: OperationFault,
) -> OperationFault {
    let is_failover_as_move =
        running.operation.failover_began_as.is_some() && running.operation.kind == Move;
    if !is_failover_as_move || !can_use_standby(view, running) {
        return fault;
    }
    let Some(source) = running.first.node else { return fault };
    OperationFault::FailoverMoveFailed {
        volume: running.first.name().to_owned(),
        node: node_name(view, source),
        cause: Box::new(fault),
    }
}

/// The warning for a failover that began as a move, and ends on the standby copy.
pub(super) fn late_loss(
    view: &Snapshot,
    running: &Running<'_>,
    now: ClusterTime,
) -> Option<OperationWarning> {
    let operation = running.operation;
    if operation.failover_began_as != Some(Move) || operation.kind != Failover {
        return None;
    }
    let standby = running.first.activity.standby.as_ref()?;
    let node = node_name(view, standby.node);
    Some(OperationWarning::FellBackToStandby { node, age: now.since(standby.taken_at) })
}

/// The node that has standby copies of the whole group from one round. Adds their age to `warnings`.
pub(super) fn standby_node(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
    warnings: &mut Vec<String>,
) -> Result<NodeId, OperationFault> {
    let missing = || {
        let recovery = Recovery::of(view, volume).unwrap_or(Recovery::Backup);
        let remedy = recovery.remedy(view, volume).into();
        OperationFault::NoStandby { volume: volume.name().to_owned(), remedy }
    };
    let standby = volume.activity.standby.as_ref().ok_or_else(missing)?;
    let node = node_name(view, standby.node);
    if ready(view, standby.node).is_none() {
        return Err(OperationFault::StandbyNotReady { node });
    }
    if let Some(cause) = standby_problem(view, volume).map(Box::new) {
        return Err(OperationFault::StandbyUnusable { node, cause });
    }
    let age = now.since(standby.taken_at);
    warnings.push(OperationWarning::WritesLeftBehind { node, age }.to_string());
    Ok(standby.node)
}
