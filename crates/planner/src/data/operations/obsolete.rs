//! Decides which copies a node removes without an order of a user. No other code does.

use swarm_state::Snapshot;
use swarm_types::history::{HistorySnapshot, SnapshotReason};
use swarm_types::object::spare_copy::SpareRole;
use swarm_types::object::volume::{CurrentCopy, ReportedVolume};
use swarm_types::object::volume_job::ObsoleteCopy;
use swarm_types::rehearsal::Phase;
use swarm_types::{NodeId, Volume};

use crate::data::placement::locate::is_readable;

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
    let record = volume.spare_copy(node, &copy.name, copy.mark)?;
    // The next standby round may send only the changes since this copy.
    if record.awaits_round || !is_settled(view, volume) {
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
    if copy.log_damage.is_some() && record.may_be_ahead() {
        return None;
    }
    let name = copy.name.clone();
    let order = ObsoleteCopy { name, copy: Some(mark.id), snapshot: String::new(), keep_as: None };
    match &record.role {
        SpareRole::Moved { .. } => None,
        SpareRole::Expired(_) | SpareRole::Unused(_) | SpareRole::Unfinished(_) => Some(order),
        SpareRole::FailedOver { snapshot, .. } => {
            Some(ObsoleteCopy { snapshot: snapshot.clone(), ..order })
        }
        // If its snapshot can't be described, the copy stays.
        SpareRole::Restored(_) => {
            Some(ObsoleteCopy { keep_as: Some(replaced(volume, copy)?), ..order })
        }
    }
}

/// Whether the volume has a usable current copy that is not about to be replaced. Otherwise any other copy may be the
/// last with the data.
pub(super) fn is_settled(view: &Snapshot, volume: &Volume) -> bool {
    matches!(volume.copy, CurrentCopy::Recorded { .. })
        && is_readable(view, volume)
        && volume.operations().all(|operation| !operation.kind.switches_copy())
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
