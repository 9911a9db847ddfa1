//! Checks a request for an operation, and starts it.
//!
//! A member here is one volume of a group: the volumes that must be on one node.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault};
use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::labels::Kind;
use swarm_types::object::volume::declared_labels;
use swarm_types::object::volume::{CurrentCopy, SCOPE_LABEL, VolumeScope, is_volume_name};
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationOutcome, OperationPhase, OperationProgress,
};
use swarm_types::spec::Annotations;
use swarm_types::volume_names::{copy_name, is_folder_volume_name};
use swarm_types::{Change, ClusterTime, IdSource, Node, NodeId, OperationId, Volume, VolumeId};

use super::advance::needs_force;
use super::budget;
use super::failover::{as_move, standby_node};
use super::refusal::OperationRefusal;
use super::running::{Running, VolumeDecision, ended};
use super::{restore, retry, spare, whole_stack};
use crate::data::images::automatic::Ephemeral;
use crate::data::placement::folder_volumes::{self, check_folder_node};
use crate::data::placement::folders::check_move;
use crate::data::placement::group::{VolumeGroup, is_node_unreachable, is_unreachable, tasks_of};
use crate::data::placement::locate::locate;
use crate::data::placement::target::{Rank, check_target, not_ready, ready};
use crate::data::policy::creation::blank_volume;
use crate::data::policy::history::stack_revision;
use crate::data::policy::{backup_hook, backups};
use crate::data::repository_refusal;
use crate::data::writers::orphan::{orphan_needs_force, orphaned_writer};
use crate::facts::mounts::{Mounter, users_of};
use crate::facts::node_names::{hostname, node_name};
use crate::fit::services::best_node_for;

/// What a user asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperationRequest {
    /// Id of the new operation.
    pub id: OperationId,
    /// What it does.
    pub kind: OperationKind,
    /// Name of the volume. A restore and an import create an unknown one.
    /// Empty for a backup or a restore point of the whole `stack`.
    pub volume: String,
    /// The stack of a volume that the operation creates.
    pub stack: String,
    /// The node of the new copy. Without it, a move chooses one, and a restore takes the volume's.
    pub node: Option<NodeId>,
    /// For a restore: a state of the volume; `None` for its newest backup.
    pub source: Option<RestoreSource>,
    /// As [`Operation::snapshot`].
    pub snapshot: String,
    /// As [`Operation::new_volume`].
    pub new_volume: String,
    /// For an import: the name of the unpacked copy on `node`.
    pub copy: String,
    /// As [`Operation::force`].
    pub force: bool,
    /// For a restore: also restore the other volumes of the group, from the same backup.
    pub with_group: bool,
    /// As [`Operation::by_deployer`].
    pub by_deployer: bool,
}

impl OperationRequest {
    /// A request without options.
    #[must_use]
    pub fn new(id: OperationId, kind: OperationKind, volume: &str) -> Self {
        let volume = volume.to_owned();
        Self {
            id,
            kind,
            volume,
            stack: String::new(),
            node: None,
            source: None,
            snapshot: String::new(),
            new_volume: String::new(),
            copy: String::new(),
            force: false,
            with_group: false,
            by_deployer: false,
        }
    }

    /// Whether it restores a state that a node keeps, as opposed to a backup.
    pub(super) fn has_local_source(&self) -> bool {
        self.source.as_ref().is_some_and(|it| it.kind != SourceKind::Backup)
    }

    /// The new operation as `volume` records it. `node` becomes [`Operation::node`].
    pub(super) fn operation(&self, volume: &Volume, node: NodeId, now: ClusterTime) -> Operation {
        use OperationKind::{Backup, Check, Expire, Failover, Import};
        let copy = match self.kind {
            // These make no copy. An import names one that exists.
            Backup | Check | Expire | Import => self.copy.clone(),
            OperationKind::Snapshot => String::new(),
            // A failover switches to the existing standby copy.
            Failover => match &volume.activity.standby {
                Some(standby) => standby.name.clone(),
                None => String::new(),
            },
            _ => copy_name(volume.name(), self.kind, self.id),
        };
        // The node has already unpacked an import, so nothing is left to copy.
        let (phase, stopping_since) = if self.kind == Import {
            (OperationPhase::Stopping, Some(now))
        } else {
            (OperationPhase::Copying, None)
        };
        Operation {
            id: self.id,
            kind: self.kind,
            failover_began_as: None,
            group: 0,
            data_revision: None,
            at_rest: None,
            nodes: Vec::new(),
            reported: None,
            phase,
            node,
            copy,
            restore: None,
            snapshot: self.snapshot.clone(),
            new_volume: self.new_volume.clone(),
            is_scheduled: false,
            by_deployer: self.by_deployer,
            force: self.force,
            started_at: now,
            stopping_since,
            progress: OperationProgress::default(),
        }
    }
}

/// Starts the operation of a user. It replaces operations that the leader has started, and those
/// of a lost node.
///
/// # Errors
///
/// Why the operation cannot start.
pub fn start_operation(
    view: &Snapshot,
    request: &OperationRequest,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    let is_invalid = |text: &&String| text.len() > 255 || text.contains(char::is_control);
    let texts = [&request.snapshot, &request.stack, &request.new_volume, &request.copy];
    if texts.iter().any(is_invalid) {
        return Err(OperationRefusal::InvalidName);
    }
    if request.kind == OperationKind::Snapshot {
        return Err(OperationRefusal::RequestedPoint);
    }
    // A request without a volume is for the whole stack.
    if request.volume.is_empty() {
        return whole_stack::start(view, request, now);
    }
    match view.volume_by_name(&request.volume) {
        Some(volume) => start_on_existing_volume(view, volume, request, now),
        None => start_on_new_volume(view, request, ids, now),
    }
}

/// Starts the operation on `volume`, and on the members of its group that take part.
fn start_on_existing_volume(
    view: &Snapshot,
    volume: &Volume,
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    // While the current copies can be read, a failover runs as a move.
    let (move_request, move_note) = as_move(view, volume, request)?.unzip();
    let runs_as = move_request.as_ref().unwrap_or(request);
    // A failover remembers how it began, so that it can change its kind once if the source fails or returns.
    let failover_began_as = (request.kind == OperationKind::Failover).then_some(runs_as.kind);
    let Checked { volumes, node, mut warnings } = check(view, volume, runs_as, now)?;
    warnings.extend(move_note);
    if request.kind == OperationKind::Backup {
        let services =
            VolumeGroup::of(view, volume).services.into_iter().map(|(service, _)| service);
        warnings.extend(Ephemeral::of(view, services).iter().map(Ephemeral::not_saved));
    }
    warnings.extend(restore::review(view, request, &volumes, node)?);
    let mut decision = VolumeDecision { warnings, ..VolumeDecision::default() };
    let mut changed = end_other_operations(view, &volumes, request, now)?;
    for &member in &volumes {
        let operation = Operation {
            failover_began_as,
            data_revision: stack_revision(view, &member.stack),
            at_rest: if request.kind == OperationKind::Backup {
                backups::at_rest(view, member)
            } else {
                None
            },
            restore: restore::part_in(view, request, member, node)?,
            ..runs_as.operation(member, node, now)
        };
        let updated = changed.entry(member.id).or_insert_with(|| member.clone());
        updated.activity = updated.activity.with(operation);
    }
    for updated in changed.values() {
        decision.set(updated, updated.activity.clone());
    }
    budget::admit(view, runs_as, &volumes, &mut decision, now)?;
    Ok(decision)
}

/// Ends the operations of `volumes` that exclude the request. Returns an updated copy of each volume that had
/// a part in one. Refuses if one of these operations doesn't give way.
pub(super) fn end_other_operations(
    view: &Snapshot,
    volumes: &[&Volume],
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<BTreeMap<VolumeId, Volume>, OperationRefusal> {
    let mut changed = BTreeMap::new();
    for volume in volumes {
        for running in Running::all_of(view, volume) {
            if !running.operation.kind.excludes(request.kind) {
                continue;
            }
            if !gives_way(view, &running, request) {
                return Err(OperationRefusal::Busy {
                    why: volume.busy_reason().unwrap_or_default(),
                });
            }
            end_replaced(&running, request.kind, now, &mut changed);
        }
    }
    Ok(changed)
}

/// Ends `running` in each of its volumes, and keeps the updated volumes in `changed`.
fn end_replaced(
    running: &Running<'_>,
    replaced_by: OperationKind,
    now: ClusterTime,
    changed: &mut BTreeMap<VolumeId, Volume>,
) {
    let Operation { kind, is_scheduled, .. } = *running.operation;
    let fault = Some(OperationFault::Replaced { by: replaced_by.as_str().to_owned() });
    let outcome = OperationOutcome { fault, ..running.success(now) };
    for &(volume, operation) in &running.volumes {
        let updated: &mut Volume = changed.entry(volume.id).or_insert_with(|| volume.clone());
        if is_scheduled {
            // Without an outcome, the replaced operation is due again afterwards.
            *updated.activity.running_mut(kind) = None;
            spare::leave_unfinished(&mut updated.activity, operation);
            if kind == OperationKind::Convert {
                retry::record_giving_way(operation, now, &mut updated.activity);
            }
        } else {
            updated.activity = ended(updated, &outcome);
        }
    }
}

/// Whether the request may replace a running operation that excludes it.
fn gives_way(view: &Snapshot, running: &Running<'_>, request: &OperationRequest) -> bool {
    let Operation { kind, is_scheduled, phase, .. } = *running.operation;
    // A scheduled operation gives way, because the leader starts it again later. The exception is a conversion
    // that has begun to stop the services: repeating it would stop them a second time.
    let has_stopped_services = kind == OperationKind::Convert && phase != OperationPhase::Copying;
    if is_scheduled && !has_stopped_services {
        return true;
    }
    // A request that leaves the current copy as it is, such as a backup, can wait.
    if !request.kind.switches_copy() {
        return false;
    }
    // With `--force`, a move or a restore interrupts work that keeps the current copy, such as a backup.
    if request.force && !kind.switches_copy() {
        return true;
    }
    // The operation is stuck on a node that doesn't answer. That node counts as down only after its heartbeat
    // has timed out, and the request shouldn't wait for that.
    running.parts().iter().any(|part| is_node_unreachable(view, part.worker()))
}

/// Creates the requested volume together with its operation. Only an import, a restore and the removal of
/// backups can do without an existing volume.
fn start_on_new_volume(
    view: &Snapshot,
    request: &OperationRequest,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    use OperationKind::{Expire, Import, Restore, RestoreAs};
    let name = &request.volume;
    if !matches!(request.kind, Expire | Import | Restore | RestoreAs) {
        return Err(OperationRefusal::NotFound { volume: name.to_owned() });
    }
    check_free_name(view, name, request.source.as_ref())?;
    let mut volume = empty_volume(view, ids.draw(), name, &request.stack);
    let Checked { node, mut warnings, .. } = check(view, &volume, request, now)?;
    warnings.extend(restore::review(view, request, &[&volume], node)?);
    let restore = restore::part_in(view, request, &volume, node)?;
    volume.activity.operation =
        Some(Operation { restore, ..request.operation(&volume, node, now) });
    let changes = vec![Change::CreateVolume(Box::new(volume))];
    Ok(VolumeDecision { expect: Vec::new(), changes, warnings })
}

/// A volume that an operation creates. It has the options of the stack's mounts, and gets its slot from its
/// first task.
pub(crate) fn empty_volume(view: &Snapshot, id: VolumeId, name: &str, stack: &str) -> Volume {
    let mut declared = BTreeMap::new();
    // The volume has no slot yet, so the mounts of the first one count.
    let slot = 1;
    for user in users_of(view, name, slot) {
        if user.spec.annotations.stack() != stack {
            continue;
        }
        for mount in Mounter::of_service(user).mounts_of(name, slot) {
            declared.extend(declared_labels(&mount.labels));
        }
    }
    let mut labels = declared.clone();
    // The scope is a field of the volume, so its label stays only in `declared`.
    labels.remove(SCOPE_LABEL);
    if let Some(fork) = view.fork_of(stack) {
        fork.mark_empty(&mut labels);
    }
    let annotations = Annotations::of(Kind::Volume, name.to_owned(), labels);
    Volume { declared, ..blank_volume(id, annotations, stack) }
}

/// A request that can start.
pub(super) struct Checked<'v> {
    pub(super) volumes: Vec<&'v Volume>,
    /// As [`Operation::node`].
    pub(super) node: NodeId,
    pub(super) warnings: Vec<String>,
}

/// Checks that the request can start, and finds its volumes and its node. The caller checks for running
/// operations that exclude it.
pub(super) fn check<'v>(
    view: &'v Snapshot,
    volume: &'v Volume,
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<Checked<'v>, OperationFault> {
    use OperationKind::{Failover, Import, Move, Restore, RestoreAs};
    let name = volume.name();
    let kind = request.kind;
    if volume.scope == VolumeScope::PerNode {
        return Err(OperationFault::PerNode { volume: name.to_owned() });
    }
    check_repository(view, request)?;
    // The new volume would be an ordinary one, which no service mounts.
    let is_new = view.volume(&volume.id).is_none() && !volume.annotations.is_fork_copy();
    if is_new && kind.switches_copy() && is_folder_volume_name(name) {
        return Err(OperationFault::FolderUnknown { volume: name.to_owned() });
    }
    let mut group =
        if kind == Move { VolumeGroup::whole(view, volume) } else { VolumeGroup::of(view, volume) };
    let mut warnings = Vec::new();
    if kind == Move && request.node.is_some() {
        // A restore or an adoption on another node can split a group. A move joins it again, and leaves out
        // the members that are already on the target.
        group.volumes.retain(|member| member.id == volume.id || member.node != request.node);
    }
    if kind == OperationKind::Snapshot {
        // The release may add a volume to the group, which has nothing to save yet.
        group.volumes.retain(|member| member.id == volume.id || member.copy.has_data());
    }
    let node = choose_node(view, volume, &group, request, now, &mut warnings)?;
    if kind == RestoreAs {
        check_free_name(view, &request.new_volume, None)?;
    }
    let (volumes, left_out): (Vec<&Volume>, Vec<&Volume>) = group
        .volumes
        .iter()
        .copied()
        .partition(|member| takes_part(view, request, volume, &group, member));
    if kind.switches_copy() {
        volumes.iter().try_for_each(|member| check_folder_node(view, member, node))?;
        folder_volumes::check_request(view, volume, &group, kind, node)?;
    }
    // These give up the current copy, to which a task on a lost node may still write.
    if matches!(kind, Restore | Import | Failover) {
        warnings.extend(check_old_writers(view, &volumes, request)?);
    }
    // The data ends up on another node, so warn if the services can't run there. For a restore,
    // `restore::review` checks this.
    if matches!(kind, Import | Failover) && volume.node != Some(node) {
        warnings.extend(check_target(view, &group, node).err().map(|fault| fault.with_advice()));
    }
    // The user may expect the whole group to be replaced, so name the members that keep their data.
    if kind == Import || (kind == Restore && request.with_group) {
        for other in left_out {
            warnings.push(format!(
                "volume {} shares services with {name}, and keeps its current data",
                other.name()
            ));
        }
    }
    Ok(Checked { volumes, node, warnings })
}

/// Whether a `member` of the group takes part in the operation on the `requested` volume.
fn takes_part(
    view: &Snapshot,
    request: &OperationRequest,
    requested: &Volume,
    group: &VolumeGroup<'_>,
    member: &Volume,
) -> bool {
    use OperationKind::{Backup, Convert, Failover, Move, Restore, Standby};
    match request.kind {
        Move | Standby | Failover | OperationKind::Snapshot => true,
        Backup => member.id == requested.id || !backups::is_left_out(member),
        Convert => group.to_convert(view).iter().any(|other| other.id == member.id),
        Restore if request.with_group => {
            // A backup of one folder cannot replace its volume.
            let lacks_backup = member.policy().path.is_some() || backups::is_left_out(member);
            member.id == requested.id || request.has_local_source() || !lacks_backup
        }
        _ => member.id == requested.id,
    }
}

/// Checks that the cluster has a backup repository if the request needs one, and may write to it.
fn check_repository(view: &Snapshot, request: &OperationRequest) -> Result<(), OperationFault> {
    let is_restore = matches!(request.kind, OperationKind::Restore | OperationKind::RestoreAs);
    let reads = is_restore && !request.has_local_source();
    let writes = request.kind.writes_repository();
    let has_repository = view.cluster().is_some_and(|cluster| cluster.spec.backup.is_some());
    if (reads || writes) && !has_repository {
        return Err(CopyFault::NoRepository.into());
    }
    if writes && let Some(refusal) = repository_refusal(view) {
        return Err(refusal.into());
    }
    Ok(())
}

/// The node for [`Operation::node`]. For a failover, adds the writes that it leaves behind to `warnings`.
fn choose_node(
    view: &Snapshot,
    volume: &Volume,
    group: &VolumeGroup<'_>,
    request: &OperationRequest,
    now: ClusterTime,
    warnings: &mut Vec<String>,
) -> Result<NodeId, OperationFault> {
    use OperationKind::{
        Backup, Check, Cleanup, Convert, Expire, Failover, Import, Move, Restore, RestoreAs,
        Standby,
    };
    match request.kind {
        Move | Standby => target(view, volume, group, request),
        // A backup hook can't run while its service is stopped.
        Backup => match group.volumes.iter().find_map(|it| backup_hook::stop_fault(view, it)) {
            Some(fault) => Err(fault),
            None => Ok(source(view, group)?.id),
        },
        Convert => Ok(source(view, group)?.id),
        OperationKind::Snapshot => pooled_source(view, group),
        Failover => standby_node(view, volume, now, warnings),
        Check | Cleanup | Expire | Restore | RestoreAs | Import => {
            requested_node(view, volume, request)
        }
    }
}

/// The node that the request or its source names, or else the volume's own. It must be ready.
fn requested_node(
    view: &Snapshot,
    volume: &Volume,
    request: &OperationRequest,
) -> Result<NodeId, OperationFault> {
    let source_node = request.source.as_ref().and_then(|source| source.node);
    let Some(node) = request.node.or(source_node).or_else(|| view.volume_node(volume)) else {
        return Err(OperationFault::NoNode { volume: volume.name().to_owned() });
    };
    if let Some(ready_node) = ready(view, node) {
        return Ok(ready_node.id);
    }
    // Checks and restores from a node's own history can't run elsewhere.
    let is_tied_to_node = request.kind == OperationKind::Check || request.has_local_source();
    let hint = if is_tied_to_node { "" } else { "choose another one with --node" };
    Err(not_ready(view, node, hint))
}

/// Checks that a new volume may have this name: it is valid, and neither the managers nor a node know it.
/// `source` is the state that the volume is restored from.
pub(super) fn check_free_name(
    view: &Snapshot,
    name: &str,
    source: Option<&RestoreSource>,
) -> Result<(), OperationFault> {
    if !is_volume_name(name) {
        return Err(OperationFault::InvalidName { volume: name.to_owned() });
    }
    // A removed volume is being restored from its history on one node. Other nodes may still have old copies under
    // its name. These carry the cluster's mark, and don't count as holders of the name.
    let own_history =
        source.filter(|source| source.kind == SourceKind::Local && source.volume == name);
    let history_node = own_history.and_then(|source| source.node);
    let has_old_copy = |node: &Node| {
        history_node.is_some_and(|home| home != node.id)
            && node.volume(name).is_some_and(|copy| copy.mark.is_some())
    };
    let holder = view.nodes_reporting(name).find(|node| !has_old_copy(node));
    let node = holder.map(|holder| hostname(holder).to_owned());
    if node.is_some() || view.volume_by_name(name).is_some() {
        return Err(OperationFault::NameTaken { volume: name.to_owned(), node });
    }
    Ok(())
}

/// The node that has the current copies of the whole group. Fails unless they are all on one ready node.
pub(super) fn source<'v>(
    view: &'v Snapshot,
    group: &VolumeGroup<'_>,
) -> Result<&'v Node, OperationFault> {
    let mut nodes = Vec::new();
    for volume in &group.volumes {
        let node = locate(view, volume, |_| true)?;
        match (node, &volume.copy) {
            (Some(node), CurrentCopy::Recorded { .. }) => nodes.push(node.id),
            // The volume has just switched to a new copy, which its node has yet to report.
            (_, CurrentCopy::Adopted(_)) => {
                return Err(OperationFault::Switching { volume: volume.name().to_owned() });
            }
            _ => return Err(OperationFault::NoData { volume: volume.name().to_owned() }),
        }
    }
    nodes.dedup();
    let [node] = nodes[..] else {
        return Err(OperationFault::GroupSplit { volumes: group.names() });
    };
    ready(view, node).ok_or_else(|| OperationFault::SourceNotReady {
        volumes: group.names(),
        node: node_name(view, node),
    })
}

/// The node that has the group's current copies. Fails if one is outside the pool, where it can't be snapshotted.
fn pooled_source(view: &Snapshot, group: &VolumeGroup<'_>) -> Result<NodeId, OperationFault> {
    match group.unconverted(view).first() {
        Some(plain) => Err(CopyFault::NotPooled { volume: plain.name().to_owned() }.into()),
        None => Ok(source(view, group)?.id),
    }
}

/// The node to which a move or a standby copy goes.
fn target(
    view: &Snapshot,
    volume: &Volume,
    group: &VolumeGroup<'_>,
    request: &OperationRequest,
) -> Result<NodeId, OperationFault> {
    let source = source(view, group)?;
    if request.node == Some(source.id) {
        let node = hostname(source).to_owned();
        return Err(OperationFault::AlreadyThere { volume: volume.name().to_owned(), node });
    }
    if let Some(node) = request.node {
        return check_target(view, group, node).map(|()| node);
    }
    let can_receive = |node: &Node| node.id != source.id && node.peer_addr().is_some();
    let services_can_follow = |node: &Node| check_move(view, group, node.id).is_ok();
    let rank_of = |node: &Node| Rank::of(view, volume, node);
    // The best rank comes first. Among the nodes of one rank, the services' placement decides.
    for rank in BTreeSet::from_iter(view.nodes().map(|node| rank_of(node))) {
        let best = best_node_for(view, &group.services, |node| {
            rank_of(node) == rank && can_receive(node) && services_can_follow(node)
        });
        if let Some(node) = best {
            return Ok(node);
        }
    }
    // No node fits. If a host folder or a device ties a service to its node, return that more specific fault.
    for node in view.nodes().filter(|node| node.takes_tasks() && can_receive(node)) {
        check_move(view, group, node.id)?;
    }
    Err(OperationFault::NoTarget { volumes: group.names() })
}

/// Looks for a task on a lost node that may still write to the volumes. Fails if no lease will stop it. With
/// `--force`, returns a warning instead.
fn check_old_writers(
    view: &Snapshot,
    volumes: &[&Volume],
    request: &OperationRequest,
) -> Result<Option<String>, OperationFault> {
    for volume in volumes {
        // The managers have given up a task whose node never confirmed its end.
        let Some(writer) = orphaned_writer(view, volume) else { continue };
        if request.force {
            let service = &writer.service;
            return Ok(Some(format!("service {service} may still write to the old copy")));
        }
        if writer.lease_ends_at.is_none() {
            return Err(orphan_needs_force(view, volume, writer));
        }
    }
    for task in tasks_of(view, volumes.iter().copied()) {
        if !is_unreachable(view, task) {
            continue;
        }
        if request.force {
            return Ok(Some(format!("task {} may still write to the old copy", task.name())));
        }
        // A task with a lease is no obstacle: the operation later waits until the lease has expired.
        if task.enforced_lease().is_none() {
            return Err(needs_force(view, task));
        }
    }
    Ok(None)
}
