//! Checks the sources of a restore, and starts one operation for volumes on any number of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::object::volume_operation::{Operation, OperationKind, OperationPhase};
use swarm_types::object::volume_restore::{Restore, StackRestore};
use swarm_types::{Change, ClusterTime, CopyId, NodeId, OperationId, Timestamp, Volume};

use super::refusal::OperationRefusal;
use super::running::VolumeDecision;
use super::start::{OperationRequest, check, check_free_name, end_other_operations};
use crate::data::copies::pool::{Storage, is_pooled, storage};
use crate::data::copies::standby::reported_copy;
use crate::data::placement::folder_volumes::pins_nothing;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::locate::is_readable;
use crate::data::placement::target::check_host;
use crate::data::policy::history::period;
use crate::facts::node_names::node_name;

/// The pause limit for the writers of a host folder. It is shorter than a plain volume's, because a node can
/// announce only a volume's pause to the health checks of the frozen tasks' clients.
const FOLDER_MAX_PAUSE: Duration = Duration::from_secs(5);

/// What the volumes of a restore have in common.
pub(crate) struct RestoreRequest {
    pub(crate) id: OperationId,
    /// As [`Restore::owner`].
    pub(crate) owner: String,
    pub(crate) force: bool,
    pub(crate) by_deployer: bool,
    pub(crate) stack: Option<StackRestore>,
}

/// Gives each volume the state of its source. Creates the volumes that `view` lacks.
///
/// # Errors
///
/// Why the restore cannot start.
pub(crate) fn start_restore(
    view: &Snapshot,
    request: &RestoreRequest,
    targets: &[(Volume, RestoreSource)],
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    let common = OperationRequest {
        force: request.force,
        by_deployer: request.by_deployer,
        ..OperationRequest::new(request.id, OperationKind::Restore, "")
    };
    let mut decision = VolumeDecision::default();
    let mut planned = Vec::new();
    for (volume, source) in targets {
        let is_new = view.volume(&volume.id).is_none();
        // Only a new fork's volumes may have a live source. The fork has chosen it, and no client.
        let is_for_fork = is_new && volume.annotations.is_fork_copy();
        if !(is_for_fork && source.kind.is_live()) {
            check_source(volume, source, request.id)?;
        }
        if is_new {
            check_free_name(view, volume.name(), Some(source))?;
        }
        // A source that names no node goes to the node of the volume that it was saved from.
        let node = source.node.or_else(|| view.volume_by_name(&source.volume)?.node);
        let volume_request =
            OperationRequest { node, source: Some(source.clone()), ..common.clone() };
        let checked = check(view, volume, &volume_request, now)?;
        decision.warnings.extend(checked.warnings);
        let mut operation = volume_request.operation(volume, checked.node, now);
        let mut copy = old_copy(view, source, checked.node);
        if is_for_fork {
            copy = copy.or_else(|| standby_copy(view, request, source, checked.node));
        }
        operation.restore = Some(Restore {
            source: source.clone(),
            position: None,
            owner: request.owner.clone(),
            old_copy: copy,
            needs_pool: needs_pool(view, volume),
            max_pause: max_pause(view, source),
            stack: request.stack.clone(),
        });
        planned.push((volume, operation));
    }
    decision.warnings.dedup();
    decision.warnings.extend(review_placement(view, request, &planned)?);
    let nodes = BTreeSet::from_iter(planned.iter().map(|(_, operation)| operation.node));
    let volumes = Vec::from_iter(targets.iter().map(|(volume, _)| volume));
    let mut changed = end_other_operations(view, &volumes, &common, now)?;
    for (volume, mut operation) in planned {
        // `nodes` stays empty if one node restores all volumes.
        if nodes.len() > 1 {
            operation.nodes = nodes.iter().copied().collect();
            // The nodes first wait for each other, so that they all freeze at the same time.
            if operation.copies_live_data() {
                operation.phase = OperationPhase::Preparing;
            }
        }
        let updated = changed.entry(volume.id).or_insert_with(|| volume.clone());
        updated.activity.operation = Some(operation);
    }
    for volume in changed.into_values() {
        if view.volume(&volume.id).is_some() {
            decision.set(&volume, volume.activity.clone());
        } else {
            decision.changes.push(Change::CreateVolume(Box::new(volume)));
        }
    }
    Ok(decision)
}

/// The volume's current copy as the source of a fork's volume. Fails unless its node is ready and has it.
pub(crate) fn current_source(
    view: &Snapshot,
    volume: &Volume,
) -> Result<RestoreSource, OperationFault> {
    let node = super::start::source(view, &VolumeGroup::of(view, volume))?;
    let CurrentCopy::Recorded { id, .. } = volume.copy else {
        return Err(OperationFault::NoData { volume: volume.name().to_owned() });
    };
    Ok(RestoreSource {
        volume: volume.name().to_owned(),
        kind: SourceKind::Current,
        id: id.as_str().to_owned(),
        node: Some(node.id),
        taken_at: None,
    })
}

/// As [`Restore::max_pause`]. The shortest limit in a group's labels applies to all its volumes, as in a backup.
pub(crate) fn max_pause(view: &Snapshot, source: &RestoreSource) -> Option<Duration> {
    match source.kind {
        SourceKind::Current => {
            let group = VolumeGroup::of(view, view.volume_by_name(&source.volume)?);
            group.volumes.iter().filter_map(|member| member.policy().max_pause).min()
        }
        SourceKind::Folder => Some(FOLDER_MAX_PAUSE),
        SourceKind::Local | SourceKind::Backup => None,
    }
}

/// Checks that the services can use the `planned` copies. For a stack that comes only from backups, returns a
/// warning instead of refusing.
fn review_placement(
    view: &Snapshot,
    request: &RestoreRequest,
    planned: &[(&Volume, Operation)],
) -> Result<Option<String>, OperationRefusal> {
    let copies =
        Vec::from_iter(planned.iter().map(|(volume, operation)| (*volume, operation.node)));
    let Err(refusal) = check_placement(view, &copies) else { return Ok(None) };
    let is_from_backups = planned.iter().all(|(_, operation)| operation.backup_source().is_some());
    // After the loss of a host, the data must come back even if its services cannot run yet.
    if request.stack.is_some() && is_from_backups {
        return Ok(Some(refusal.to_string()));
    }
    Err(refusal)
}

/// The part of `volume` in a request for one volume or group; `None` unless that is a restore.
pub(super) fn part_in(
    view: &Snapshot,
    request: &OperationRequest,
    volume: &Volume,
    node: NodeId,
) -> Result<Option<Restore>, OperationRefusal> {
    if !matches!(request.kind, OperationKind::Restore | OperationKind::RestoreAs) {
        return Ok(None);
    }
    let newest_backup = || RestoreSource::backup(&request.volume, "");
    let mut source = request.source.clone().unwrap_or_else(newest_backup);
    // The source must be a state of the requested volume. `request.snapshot` is only for removing backups, so a
    // restore that sets it is refused too.
    if source.volume != request.volume || !request.snapshot.is_empty() {
        return Err(OperationRefusal::ForeignSource { volume: request.volume.to_owned() });
    }
    source.taken_at = source.taken_at.or_else(|| recorded_time(view, &source));
    // `volume` may be another member of the requested volume's group. It gets its own state of the same moment.
    volume.name().clone_into(&mut source.volume);
    check_source(volume, &source, request.id)?;
    let old_copy = old_copy(view, &source, node);
    let needs_pool = request.kind == OperationKind::Restore && needs_pool(view, volume);
    let owner = volume.stack.clone();
    Ok(Some(Restore {
        source,
        position: None,
        owner,
        old_copy,
        needs_pool,
        max_pause: None,
        stack: None,
    }))
}

/// The time of the source if it is its volume's last backup, which a client may name by its id alone.
fn recorded_time(view: &Snapshot, source: &RestoreSource) -> Option<Timestamp> {
    let backup = view.volume_by_name(&source.volume)?.activity.last_backup.as_ref()?;
    (source.kind == SourceKind::Backup && source.id == backup.snapshot).then_some(backup.taken_at)
}

/// Whether the restored copy belongs in the node's pool: as the group's labels say, or else like the current copy.
fn needs_pool(view: &Snapshot, volume: &Volume) -> bool {
    let wanted = VolumeGroup::of(view, volume).wanted_storage(view);
    wanted.or_else(|| storage(view, volume)) == Some(Storage::Pool)
}

/// Checks the form of the source's id, and that no earlier restore of the volume had the operation's `id`.
fn check_source(
    volume: &Volume,
    source: &RestoreSource,
    id: OperationId,
) -> Result<(), OperationRefusal> {
    let is_valid = match source.kind {
        SourceKind::Backup => source.id.len() <= 255 && !source.id.contains(char::is_control),
        SourceKind::Local => source.id.parse::<OperationId>().is_ok(),
        SourceKind::Current | SourceKind::Folder => false,
    };
    let name = volume.name();
    if !is_valid {
        return Err(OperationRefusal::InvalidSnapshot { volume: name.to_owned() });
    }
    // The client chooses the operation's id, which also becomes the id of the replaced copy. A repeated request
    // would give two old copies the same id.
    if volume.activity.old_copies.iter().any(|it| volume.old_copy_id(it) == Some(id)) {
        return Err(OperationRefusal::RepeatedRestore { volume: name.to_owned(), id });
    }
    Ok(())
}

/// The old copy on `node` that the source names; `None` if the source is a snapshot or a backup.
fn old_copy(view: &Snapshot, source: &RestoreSource, node: NodeId) -> Option<CopyId> {
    if source.kind != SourceKind::Local {
        return None;
    }
    let volume = view.volume_by_name(&source.volume)?;
    for reported in &view.node(&node)?.volumes {
        let Some(mark) = reported.mark else { continue };
        let Some(record) = volume.old_copy(&reported.name, reported.mark) else { continue };
        if volume.old_copy_id(record).is_some_and(|id| id.as_str() == source.id) {
            return Some(mark.id);
        }
    }
    None
}

/// The standby copy on `node` that the source names. The node clones it like an old copy, so only a volume of
/// the request's owner counts.
fn standby_copy(
    view: &Snapshot,
    request: &RestoreRequest,
    source: &RestoreSource,
    node: NodeId,
) -> Option<CopyId> {
    let volume = view.volume_by_name(&source.volume)?;
    if source.kind != SourceKind::Local || volume.stack != request.owner {
        return None;
    }
    reported_copy(view, volume, node).filter(|id| id.as_str() == source.id)
}

/// Checks a request that restores one volume or group on `node`. Returns its warnings.
pub(super) fn review(
    view: &Snapshot,
    request: &OperationRequest,
    volumes: &[&Volume],
    node: NodeId,
) -> Result<Vec<String>, OperationRefusal> {
    if request.kind != OperationKind::Restore {
        return Ok(Vec::new());
    }
    let Some(first) = volumes.first() else { return Ok(Vec::new()) };
    let mut warnings = Vec::new();
    if request.has_local_source() {
        let copies = Vec::from_iter(volumes.iter().map(|volume| (*volume, node)));
        check_placement(view, &copies)?;
    } else if first.node != Some(node) {
        // After the loss of a host, a backup must come back even if its services cannot run there yet.
        let unfit = check_host(view, &VolumeGroup::of(view, first), node).err();
        warnings.extend(unfit.map(|it| it.with_advice()));
    }
    warnings.extend(mismatch_warning(view, request, volumes));
    Ok(warnings)
}

/// The warning that the stack's other volumes keep their data, while the `restored` ones go back in time.
fn mismatch_warning(
    view: &Snapshot,
    request: &OperationRequest,
    restored: &[&Volume],
) -> Option<String> {
    let first = restored.first()?;
    let stack = &first.stack;
    if stack.is_empty() {
        return None;
    }
    // After a cluster restore, `swarm restore` brings back all lost volumes with one request each. The others will
    // follow, so a warning would be wrong.
    let is_cluster_restored = view.cluster().is_some_and(|cluster| cluster.restored.is_some());
    if is_cluster_restored && !request.with_group && !is_readable(view, first) {
        return None;
    }
    let others = view
        .volumes()
        .filter(|volume| volume.stack == *stack)
        .filter(|volume| volume.scope == VolumeScope::Single && volume.copy.has_data())
        .filter(|volume| restored.iter().all(|own| own.id != volume.id));
    let mut names = Vec::from_iter(others.map(|volume| volume.name()));
    if names.is_empty() {
        return None;
    }
    names.sort_unstable();
    let names = names.join(", ");
    let mismatch = format!("volume {} may no longer match the data in {names}", request.volume);
    // The user replaces lost data, and doesn't want to go back. The other volumes may have just failed over.
    if !is_readable(view, first) {
        return Some(mismatch);
    }
    Some(format!(
        "{mismatch}: `swarm stack restore {stack} --at TIME` restores a stack's volumes together, \
         which also sets aside the later writes to {names}"
    ))
}

/// Refuses new copies on nodes where their services could not use them.
fn check_placement(view: &Snapshot, copies: &[(&Volume, NodeId)]) -> Result<(), OperationRefusal> {
    // Only tracked volumes with data belong to a group, so the check uses a state that has the new volumes.
    let mut creations = Vec::new();
    for &(volume, node) in copies {
        if view.volume(&volume.id).is_none() {
            let copy = CurrentCopy::Adopted(volume.name().to_owned());
            let created = Volume { node: Some(node), copy, ..volume.clone() };
            creations.push(Change::CreateVolume(Box::new(created)));
        }
    }
    let after = view.after(&creations)?;
    let new_nodes = BTreeMap::from_iter(copies.iter().map(|(volume, node)| (volume.id, *node)));
    let node_afterwards = |volume: &Volume| new_nodes.get(&volume.id).copied().or(volume.node);
    for &(volume, node) in copies {
        // The volume stays where its services already use it.
        if volume.node == Some(node) {
            continue;
        }
        let group = VolumeGroup::whole(&after, volume);
        // Volumes that a task mounts together must end up on the same node.
        let mut bound = group.volumes.iter().filter(|it| !pins_nothing(&after, it));
        if let Some(other) = bound.find(|member| node_afterwards(member) != Some(node)) {
            let fault = OperationFault::RestoreSplitsGroup {
                volume: volume.name().to_owned(),
                node: node_name(&after, node),
                other: other.name().to_owned(),
            };
            return Err(fault.into());
        }
        if !group.services.is_empty() {
            check_host(&after, &group, node)?;
        }
    }
    Ok(())
}

/// How long the history would keep the current copy's data if a restore replaced it now. `None` if it would
/// instead stay as an old copy: without history, outside the pool, or on a lost node. Such a node may return
/// after the history has expired, with writes that nobody has seen.
pub(crate) fn kept_for(view: &Snapshot, volume: &Volume) -> Option<Duration> {
    let period = period(view, volume)?;
    (is_pooled(view, volume) && is_readable(view, volume)).then_some(period)
}
