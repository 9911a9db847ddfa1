//! Records the copies that the current copy has made unnecessary, and lists them for their nodes.
//!
//! Only a record lets a node remove a copy. A copy whose record is dropped becomes a stale copy, which
//! `swarm doctor` names and a user removes.
//!
//! A copy's mark says which volume, generation and revision the copy holds. A round here is a standby round,
//! which sends a volume's changed blocks to its standby copy.

use swarm_state::Snapshot;
use swarm_types::history::{HistorySnapshot, SnapshotReason};
use swarm_types::object::old_copy::SupersededCopy;
use swarm_types::object::volume::{CurrentCopy, ReportedVolume};
use swarm_types::object::volume_job::ObsoleteCopy;
use swarm_types::object::volume_operation::{Operation, OperationKind, VolumeActivity};
use swarm_types::rehearsal::Phase;
use swarm_types::{NodeId, Volume};

use crate::data::placement::locate::is_readable;

/// Maximum number of records of a volume.
const MAX_RECORDS: usize = 32;
/// Maximum number of records of unfinished copies. Most failed operations leave no copy.
const MAX_UNFINISHED: usize = 8;

/// The copies that the node must remove now.
#[must_use]
pub fn obsolete_copies(view: &Snapshot, node: NodeId) -> Vec<ObsoleteCopy> {
    // After a cluster restore, the records may be older than the copies. So nothing is removed in a drill, or
    // until all nodes have reported.
    if view.is_drill() || view.unreported_nodes().next().is_some() {
        return Vec::new();
    }
    let copies = view.node(&node).into_iter().flat_map(|it| &it.volumes);
    let rehearsed = rehearsed_volumes(view);
    let order = |copy: &ReportedVolume| {
        if !rehearsed.iter().any(|volume| volume.has_copy(copy)) {
            return obsolete(view, node, copy);
        }
        let name = copy.name.clone();
        let copy = copy.mark.map(|mark| mark.id);
        Some(ObsoleteCopy { name, copy, snapshot: String::new(), keep_as: None })
    };
    copies.filter_map(order).collect()
}

/// The volumes that rehearsals are done with. Every copy of them is removed, also the current one.
fn rehearsed_volumes(view: &Snapshot) -> Vec<&Volume> {
    let mut found = Vec::new();
    for rehearsal in view.rehearsals().iter().filter(|it| it.phase == Phase::Cleaning) {
        let fork = rehearsal.fork();
        if view.services_in(&fork).next().is_some() {
            continue;
        }
        for volume in view.volumes_with_prefix(&fork).filter(|volume| volume.stack == fork) {
            let is_mounted = view.tasks_mounting(volume.name()).any(|task| task.may_run());
            let is_of_fork = rehearsal.owns(volume.annotations.fields.fork.as_ref());
            if is_of_fork && !is_mounted && volume.operation().is_none() {
                found.push(volume.as_ref());
            }
        }
    }
    found
}

/// The order to remove a copy that the node reports; `None` while it must stay.
fn obsolete(view: &Snapshot, node: NodeId, copy: &ReportedVolume) -> Option<ObsoleteCopy> {
    let mark = copy.mark?;
    let volume = view.volume(&mark.volume)?;
    let record = volume.superseded_copy(node, &copy.name, copy.mark)?;
    // The next standby round may send only the changes since this copy.
    if record.awaits_round {
        return None;
    }
    // Without a usable current copy, this one may be the last with the data.
    if !matches!(volume.copy, CurrentCopy::Recorded { .. }) || !is_readable(view, volume) {
        return None;
    }
    // The current copy is about to be replaced.
    if volume.operations().any(|operation| operation.kind.switches_copy()) {
        return None;
    }
    // A fork starts from this standby copy, and the next round has ended meanwhile.
    let mut restores = view.volumes().filter_map(|other| other.operation()?.restore.as_ref());
    if restores.any(|restore| restore.old_copy == Some(mark.id)) {
        return None;
    }
    // A task on that node still uses it.
    if view.tasks_mounting(&copy.name).any(|task| task.node == Some(node)) {
        return None;
    }
    // Without its log, a copy can neither become a snapshot nor be compared with one. `swarm doctor` names it.
    if copy.log_damage.is_some() && (record.joins_history || !record.snapshot.is_empty()) {
        return None;
    }
    // A copy that a restore has replaced becomes a snapshot. If that can't be described, the copy stays.
    let keep_as = if record.joins_history { Some(replaced(volume, copy)?) } else { None };
    Some(ObsoleteCopy {
        name: copy.name.clone(),
        copy: Some(mark.id),
        snapshot: record.snapshot.clone(),
        keep_as,
    })
}

/// The snapshot that an old copy becomes. It keeps its id, so the command that undoes the restore stays valid.
fn replaced(volume: &Volume, copy: &ReportedVolume) -> Option<HistorySnapshot> {
    let old = volume.old_copy(&copy.name, copy.mark)?;
    // Only a former standby copy has no id.
    let id = volume.old_copy_id(old)?;
    let taken_at = volume.meta.wall_time(old.left_at);
    Some(HistorySnapshot {
        id,
        volume: volume.id,
        name: volume.name().to_owned(),
        stack: volume.stack.clone(),
        generation: old.generation,
        reason: SnapshotReason::Replaced,
        taken_at,
        completed_at: taken_at,
        revision: old.revision,
    })
}

/// The record of a copy that never was current, such as a standby copy. Its generation is 0, so only its
/// name identifies it.
fn by_name(node: NodeId, name: String) -> SupersededCopy {
    SupersededCopy { name, ..by_generation(node, 0) }
}

/// The record of the copy of that generation, under any name.
fn by_generation(node: NodeId, generation: u64) -> SupersededCopy {
    SupersededCopy {
        node,
        generation,
        name: String::new(),
        snapshot: String::new(),
        awaits_round: false,
        is_unfinished: false,
        joins_history: false,
    }
}

/// Adds a record, and drops the oldest ones beyond the limits.
fn add(activity: &mut VolumeActivity, record: SupersededCopy) {
    let records = &mut activity.superseded;
    records.push(record);
    let unfinished = records.iter().filter(|record| record.is_unfinished).count();
    if unfinished > MAX_UNFINISHED
        && let Some(oldest) = records.iter().position(|record| record.is_unfinished)
    {
        records.remove(oldest);
    }
    let excess = records.len().saturating_sub(MAX_RECORDS);
    records.drain(..excess);
}

/// Lets the node remove the copy that a failed or abandoned operation may have left. This applies only to copies
/// that are cheap to make again: those of a standby round, a conversion, or a restore from the node's history.
pub(super) fn leave_unfinished(activity: &mut VolumeActivity, operation: &Operation) {
    let is_local_restore =
        operation.kind == OperationKind::Restore && operation.backup_source().is_none();
    if is_local_restore || matches!(operation.kind, OperationKind::Standby | OperationKind::Convert)
    {
        let copy = by_name(operation.node, operation.copy.clone());
        add(activity, SupersededCopy { is_unfinished: true, ..copy });
    }
}

/// Gives up the standby copy. It stays until the next round is complete.
pub(super) fn leave_standby(activity: &mut VolumeActivity) {
    if let Some(standby) = activity.standby.take() {
        add(activity, SupersededCopy { awaits_round: true, ..by_name(standby.node, standby.name) });
    }
}

/// Gives up the pooled copies that earlier moves have left on a node to which the volume returns. They may share
/// few blocks with the new copy, or none, and the source of this move is a newer fallback.
pub(super) fn leave_earlier_sources(view: &Snapshot, node: NodeId, activity: &mut VolumeActivity) {
    let copies = view.node(&node).into_iter().flat_map(|it| &it.volumes);
    for mark in copies.filter(|copy| copy.is_pooled).filter_map(|copy| copy.mark) {
        let mut sources = activity.moved_from.iter();
        if let Some(index) =
            sources.position(|source| source.node == node && source.copy == mark.id)
        {
            activity.moved_from.remove(index);
            add(activity, by_generation(node, mark.generation));
        }
    }
}

/// For a failover: records the current copy as superseded by the standby copy. Its node removes it only if nothing
/// was written to it since the standby copy's snapshot.
pub(super) fn leave_current(activity: &mut VolumeActivity, volume: &Volume) {
    let Some(standby) = activity.standby.take() else { return };
    let Some(node) = volume.node else { return };
    // Without the standby copy's snapshot, the node can't look for later writes, so the old copy stays.
    if standby.snapshot.is_empty() {
        return;
    }
    let copy = by_generation(node, volume.generation);
    add(activity, SupersededCopy { snapshot: standby.snapshot, awaits_round: true, ..copy });
}

/// For a restore: records that the current copy becomes a snapshot in the history. The standby copy is given up
/// too, because that snapshot has newer data.
pub(super) fn leave_to_history(activity: &mut VolumeActivity, volume: &Volume) {
    leave_standby(activity);
    activity.orphaned_writer = None;
    if let Some(node) = volume.node {
        let copy = by_generation(node, volume.generation);
        add(activity, SupersededCopy { joins_history: true, ..copy });
    }
}

/// After a complete standby round: allows the removal of the superseded copies that were kept for it, and drops
/// the records of those that are gone.
pub(super) fn release(view: &Snapshot, volume: &Volume, activity: &mut VolumeActivity) {
    activity.superseded.retain_mut(|record| {
        // The node has been removed from the cluster.
        let Some(node) = view.node(&record.node) else { return false };
        record.awaits_round = false;
        let is_reported = node.volumes.iter().any(|copy| {
            copy.mark
                .is_some_and(|mark| mark.volume == volume.id && record.describes(&copy.name, &mark))
        });
        if is_reported {
            record.is_unfinished = false;
            return true;
        }
        // The node may report the copy later: when its pool is back, or when the failed job has ended.
        let is_pool_unavailable =
            node.pool.as_ref().is_some_and(|pool| !pool.unavailable.is_empty());
        is_pool_unavailable || record.is_unfinished
    });
}
