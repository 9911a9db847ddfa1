//! Keeps a volume's list of [spare copies](swarm_types::object::spare_copy): what each event adds to it, and which
//! records it drops. [`obsolete`](super::obsolete) decides from the list what a node removes.
//!
//! A round here is a standby round, which sends a volume's changed blocks to its standby copy.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::spare_copy::{SpareCopy, SpareRole};
use swarm_types::object::volume::{CopyMark, CurrentCopy, ReportedVolume};
use swarm_types::object::volume_operation::{Operation, OperationKind, VolumeActivity};
use swarm_types::{ClusterTime, NodeId, Volume};

use super::obsolete::is_settled;
use super::restore;
use super::running::{Step, VolumeDecision};
use crate::data::copies::pool::is_pooled;
use crate::data::placement::group::VolumeGroup;

/// How long the source of a move stays.
const SOURCE_LIFE: Duration = Duration::from_hours(7 * 24);
/// Number of sources that stay that long. More would fill the disks of a volume that moves often.
const RETAINED_SOURCES: usize = 3;

/// The volume's activity after a switch, with the records that let nodes remove its other copies later. That is
/// safe if the new copy has the same data, or if the history can undo the restore. Otherwise returns `None`: the
/// other copies may be the only trace of the earlier data, and stay until a user removes them.
pub(super) fn after_switch(
    view: &Snapshot,
    volume: &Volume,
    operation: &Operation,
    mut activity: VolumeActivity,
    now: ClusterTime,
) -> Option<VolumeActivity> {
    let CurrentCopy::Recorded { id: copy, .. } = volume.copy else { return None };
    let old_node = volume.node?;
    match operation.kind {
        OperationKind::Restore => {
            restore::kept_for(view, volume)?;
            // The snapshot that the current copy becomes has newer data than the standby copy.
            leave_standby(&mut activity);
            activity.spare.add(SpareCopy::new(old_node, SpareRole::Restored(volume.generation)));
            activity.orphaned_writer = None;
        }
        OperationKind::Failover => {
            leave_to_standby(&mut activity, old_node, volume.generation);
            await_round(&mut activity, true);
            activity.orphaned_writer = None;
        }
        OperationKind::Move | OperationKind::Convert => {
            // The labels are read again, because one may have returned after the tasks were told to stop.
            let leaves_pool = operation.kind == OperationKind::Convert
                && !VolumeGroup::of(view, volume).needs_pool()
                && is_pooled(view, volume);
            activity.leaves_pool |= leaves_pool;
            // A standby copy on a third node stays valid, unless the volume leaves the pool: it would then keep
            // that node's pool in use for nothing.
            if leaves_pool || activity.standby.as_ref().is_some_and(|it| it.node == operation.node)
            {
                leave_standby(&mut activity);
            }
            activity.spare.add(SpareCopy::new(old_node, SpareRole::Moved { copy, at: now }));
            // Outside the pool, no round follows.
            await_round(&mut activity, !leaves_pool);
            if operation.kind == OperationKind::Move {
                expire_earlier_sources(view, volume, operation.node, &mut activity);
            }
        }
        // An import brings unrelated data.
        _ => return None,
    }
    activity.forget_failures();
    Some(activity)
}

/// For a failover. The node of the current copy removes it only if nothing was written since the standby copy's
/// snapshot.
fn leave_to_standby(activity: &mut VolumeActivity, node: NodeId, generation: u64) {
    let standby = activity.standby.take();
    // The source of a move after the last round has writes that the standby copy lacks, so it stays.
    let is_in_standby = |at| standby.as_ref().is_some_and(|it| at <= it.round_started_at);
    let old_copies = &activity.old_copies;
    activity.spare.retain(|copy| match copy.role {
        SpareRole::Moved { at, .. } => is_in_standby(at),
        SpareRole::Expired(own) => {
            old_copies.iter().any(|it| it.generation == own && is_in_standby(it.left_at))
        }
        _ => true,
    });
    // Without that snapshot, the node can't look for later writes.
    if let Some(snapshot) = standby.map(|it| it.snapshot).filter(|it| !it.is_empty()) {
        activity.spare.add(SpareCopy::new(node, SpareRole::FailedOver { generation, snapshot }));
    }
}

/// Sets whether the copies wait for the next round. The source of a move has its own period instead.
fn await_round(activity: &mut VolumeActivity, awaits_round: bool) {
    let changed = |copy: &SpareCopy| match copy.role {
        SpareRole::Moved { .. } | SpareRole::Expired(_) => copy.clone(),
        _ => SpareCopy { awaits_round, ..copy.clone() },
    };
    activity.spare = activity.spare.iter().map(changed).collect();
}

/// Gives up the standby copy. It stays until the next round is complete.
pub(super) fn leave_standby(activity: &mut VolumeActivity) {
    if let Some(standby) = activity.standby.take() {
        let role = SpareRole::Unused(standby.name);
        activity.spare.add(SpareCopy { node: standby.node, role, awaits_round: true });
    }
}

/// Lets the node remove the copy that a failed or abandoned operation may have left. This applies only to copies
/// that are cheap to make again: those of a standby round, a conversion, or a restore from the node's history.
pub(super) fn leave_unfinished(activity: &mut VolumeActivity, operation: &Operation) {
    let is_local_restore =
        operation.kind == OperationKind::Restore && operation.backup_source().is_none();
    if is_local_restore || matches!(operation.kind, OperationKind::Standby | OperationKind::Convert)
    {
        let role = SpareRole::Unfinished(operation.copy.clone());
        activity.spare.add(SpareCopy::new(operation.node, role));
    }
}

/// After a complete round: frees the copies that were kept for it, and drops the records of those that are gone.
pub(super) fn after_round(view: &Snapshot, volume: &Volume, activity: &mut VolumeActivity) {
    let freed = |copy: &SpareCopy| {
        let role = match &copy.role {
            SpareRole::Unfinished(name) if reported(view, volume, copy).is_some() => {
                SpareRole::Unused(name.clone())
            }
            role => role.clone(),
        };
        SpareCopy::new(copy.node, role)
    };
    activity.spare = activity.spare.iter().map(freed).collect();
    activity.spare.retain(|copy| copy.is_moved() || may_exist(view, volume, copy));
}

/// Gives up the pooled copies that earlier moves have left on a node to which the volume returns. They may share
/// few blocks with the new copy, or none, and the source of this move is a newer fallback.
fn expire_earlier_sources(
    view: &Snapshot,
    volume: &Volume,
    node: NodeId,
    activity: &mut VolumeActivity,
) {
    for source in volume.activity.spare.iter().filter(|it| it.is_moved() && it.node == node) {
        if reported(view, volume, source).is_some_and(|(copy, _)| copy.is_pooled) {
            expire(view, volume, source, activity);
        }
    }
}

/// Lets the oldest source of a move expire, or waits for that time.
pub(super) fn expire_source(view: &Snapshot, volume: &Volume, now: ClusterTime) -> Step {
    let spare = &volume.activity.spare;
    let Some(oldest @ SpareCopy { role: SpareRole::Moved { at, .. }, .. }) = spare.first() else {
        return Step::Wait(None);
    };
    let expires_at = at.after(SOURCE_LIFE);
    if now < expires_at && spare.moved().count() <= RETAINED_SOURCES {
        return Step::Wait(Some(expires_at));
    }
    // Otherwise it is the fallback that a user may need now, also after a cluster restore.
    if !is_settled(view, volume) || view.unreported_nodes().next().is_some() {
        return Step::Wait(None);
    }
    let mut activity = volume.activity.clone();
    // A volume without a standby copy has no rounds that would drop these records.
    activity
        .spare
        .retain(|it| !matches!(it.role, SpareRole::Expired(_)) || may_exist(view, volume, it));
    expire(view, volume, oldest, &mut activity);
    let mut decision = VolumeDecision::default();
    decision.set(volume, activity);
    Step::Decide(decision)
}

/// Of a source that is already gone, only the record is left to remove.
fn expire(view: &Snapshot, volume: &Volume, source: &SpareCopy, activity: &mut VolumeActivity) {
    activity.spare.retain(|it| it != source);
    if let Some((_, mark)) = reported(view, volume, source) {
        activity.spare.add(SpareCopy::new(source.node, SpareRole::Expired(mark.generation)));
    }
}

/// Whether the node reports the copy, or may do so later: when its pool is back, or when the failed job has ended.
fn may_exist(view: &Snapshot, volume: &Volume, copy: &SpareCopy) -> bool {
    let Some(node) = view.node(&copy.node) else { return false };
    reported(view, volume, copy).is_some()
        || node.pool.as_ref().is_some_and(|pool| !pool.unavailable.is_empty())
        || matches!(copy.role, SpareRole::Unfinished(_))
}

fn reported<'v>(
    view: &'v Snapshot,
    volume: &Volume,
    record: &SpareCopy,
) -> Option<(&'v ReportedVolume, CopyMark)> {
    view.node(&record.node)?.volumes.iter().find_map(|copy| {
        let mark = copy.mark?;
        (mark.volume == volume.id && record.describes(&copy.name, &mark)).then_some((copy, mark))
    })
}
