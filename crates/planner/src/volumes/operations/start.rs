//! Checks a request for an operation, and starts it.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault};
use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::labels::Kind;
use swarm_types::object::volume::{CurrentCopy, SCOPE_LABEL, VolumeScope, is_volume_name};
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationOutcome, OperationPhase, OperationProgress,
};
use swarm_types::spec::Annotations;
use swarm_types::volume_names::copy_name;
use swarm_types::{Change, ClusterTime, IdSource, Node, NodeId, OperationId, Volume, VolumeId};

use super::advance::needs_force;
use super::budget;
use super::failover::{as_move, standby_node};
use super::refusal::OperationRefusal;
use super::running::{Running, VolumeDecision, ended};
use super::{obsolete, restore, retry, whole_stack};
use crate::facts::mounts::{Mounter, users_of};
use crate::facts::node_names::{hostname, node_name};
use crate::fit::services::best_node_for;
use crate::volumes::automatic::Ephemeral;
use crate::volumes::backup_hook;
use crate::volumes::creation::blank_volume;
use crate::volumes::declaration::declared_labels;
use crate::volumes::folders::check_move;
use crate::volumes::group::{VolumeGroup, is_node_unreachable, is_unreachable, tasks_of};
use crate::volumes::history::stack_revision;
use crate::volumes::locate::locate;
use crate::volumes::orphan::{orphan_needs_force, orphaned_writer};
use crate::volumes::repository_refusal;
use crate::volumes::target::{Rank, check_target, not_ready, ready};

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

    pub(super) fn has_local_source(&self) -> bool {
        self.source.as_ref().is_some_and(|it| it.kind != SourceKind::Backup)
    }

    pub(super) fn operation(&self, volume: &Volume, node: NodeId, now: ClusterTime) -> Operation {
        use OperationKind::{Backup, Check, Cleanup, Expire, Failover, Import};
        let is_copied = self.kind == Import;
        let copy = match self.kind {
            Backup | Check | Cleanup | Expire | Import => self.copy.clone(),
            OperationKind::Snapshot => String::new(),
            Failover => volume.activity.standby.iter().map(|it| it.name.as_str()).collect(),
            _ => copy_name(volume.name(), self.kind, self.id),
        };
        Operation {
            id: self.id,
            kind: self.kind,
            failover_began_as: None,
            group: 0,
            data_revision: None,
            nodes: Vec::new(),
            reported: None,
            phase: if is_copied { OperationPhase::Stopping } else { OperationPhase::Copying },
            node,
            copy,
            restore: None,
            snapshot: self.snapshot.clone(),
            new_volume: self.new_volume.clone(),
            is_scheduled: false,
            by_deployer: self.by_deployer,
            force: self.force,
            started_at: now,
            stopping_since: is_copied.then_some(now),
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
    // A backup outlives the fork's record, so nothing would keep it from later users of the name.
    let stack = view.volume_by_name(&request.volume).map_or(&request.stack, |it| &it.stack);
    if request.kind == OperationKind::Backup && view.fork_of(stack).is_some() {
        return Err(OperationRefusal::BackupOfFork { stack: stack.to_owned() });
    }
    if request.volume.is_empty() || request.kind == OperationKind::Snapshot {
        return whole_stack::start(view, request, now);
    }
    let Some(volume) = view.volume_by_name(&request.volume) else {
        return start_on_new_volume(view, request, ids, now);
    };
    // While the current copies can be read, a failover runs as a move.
    let (moving, note) = as_move(view, volume, request)?.unzip();
    let actual = moving.as_ref().unwrap_or(request);
    let failover_began_as = (request.kind == OperationKind::Failover).then_some(actual.kind);
    let Checked { volumes, node, mut warnings } = check(view, volume, actual, now)?;
    warnings.extend(note);
    if request.kind == OperationKind::Backup {
        let services = VolumeGroup::of(view, volume).services.into_iter().map(|(it, _)| it);
        warnings.extend(Ephemeral::of(view, services).iter().map(Ephemeral::not_saved));
    }
    warnings.extend(restore::review(view, request, &volumes, node)?);
    let mut decision = VolumeDecision { warnings, ..VolumeDecision::default() };
    let mut changed = end_other_operations(view, &volumes, request, now)?;
    for &volume in &volumes {
        let activity = &mut changed.entry(volume.id).or_insert_with(|| volume.clone()).activity;
        let data_revision = stack_revision(view, &volume.stack);
        *activity = activity.with(Operation {
            failover_began_as,
            data_revision,
            restore: restore::part_in(view, request, volume, node)?,
            ..actual.operation(volume, node, now)
        });
    }
    changed.values().for_each(|volume| decision.set(volume, volume.activity.clone()));
    budget::admit(view, actual, &volumes, &mut decision, now)?;
    Ok(decision)
}

/// The volumes whose operations the request replaces, without these operations.
pub(super) fn end_other_operations(
    view: &Snapshot,
    volumes: &[&Volume],
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<BTreeMap<VolumeId, Volume>, OperationRefusal> {
    let mut changed = BTreeMap::new();
    for volume in volumes {
        let all = Running::all_of(view, volume);
        for running in all.iter().filter(|it| it.operation.kind.excludes(request.kind)) {
            let Operation { kind, is_scheduled, .. } = *running.operation;
            if !gives_way(view, running, request) {
                return Err(OperationRefusal::Busy {
                    why: volume.busy_reason().unwrap_or_default(),
                });
            }
            let fault = Some(OperationFault::Replaced { by: request.kind.as_str().to_owned() });
            let outcome = OperationOutcome { fault, ..running.success(now) };
            for &(other, operation) in &running.volumes {
                let other: &mut Volume = changed.entry(other.id).or_insert_with(|| other.clone());
                if is_scheduled {
                    // Without an outcome, the replaced operation is due again afterwards.
                    *other.activity.running_mut(kind) = None;
                    obsolete::leave_unfinished(&mut other.activity, operation);
                    if kind == OperationKind::Convert {
                        retry::record_giving_way(operation, now, &mut other.activity);
                    }
                } else {
                    other.activity = ended(other, &outcome);
                }
            }
        }
    }
    Ok(changed)
}

/// Whether the request may replace a running operation that excludes it.
fn gives_way(view: &Snapshot, running: &Running<'_>, request: &OperationRequest) -> bool {
    let Operation { kind, is_scheduled, phase, .. } = *running.operation;
    // The leader starts its own operations again, but a conversion would stop the services a second time.
    let has_stopped_services = kind == OperationKind::Convert && phase != OperationPhase::Copying;
    if is_scheduled && !has_stopped_services {
        return true;
    }
    // A request that leaves the current copy as it is, such as a backup, can wait.
    if !request.kind.switches_copy() {
        return false;
    }
    if request.force && !kind.switches_copy() {
        return true;
    }
    // The managers notice a dead host only after its heartbeat has timed out.
    running.parts().iter().any(|part| is_node_unreachable(view, part.worker()))
}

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
    for user in
        users_of(view, name, 1).into_iter().filter(|it| it.spec.annotations.stack() == stack)
    {
        for mount in Mounter::of_service(user).mounts_of(name, 1) {
            declared.extend(declared_labels(&mount.labels));
        }
    }
    let mut labels = declared.clone();
    labels.remove(SCOPE_LABEL);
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

/// Checks everything except other operations.
pub(super) fn check<'v>(
    view: &'v Snapshot,
    volume: &'v Volume,
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<Checked<'v>, OperationFault> {
    use OperationKind::{Backup, Convert, Failover, Import, Move, Restore, RestoreAs, Standby};
    let name = volume.name();
    let kind = request.kind;
    if volume.scope == VolumeScope::PerNode {
        return Err(OperationFault::PerNode { volume: name.to_owned() });
    }
    check_repository(view, request)?;
    let mut group = VolumeGroup::of(view, volume);
    let mut warnings = Vec::new();
    if kind == Move && request.node.is_some() {
        // A restore or an adoption on another node can split a group, and a move joins it again.
        group.volumes.retain(|it| it.id == volume.id || it.node != request.node);
    }
    let node = choose_node(view, volume, &group, request, now, &mut warnings)?;
    if kind == RestoreAs {
        check_free_name(view, &request.new_volume, None)?;
    }
    let takes_part = |member: &&Volume| match kind {
        Move | Standby | Backup | Failover | OperationKind::Snapshot => true,
        Convert => group.to_convert(view).iter().any(|other| other.id == member.id),
        Restore if request.with_group => {
            // A backup of one folder cannot replace its volume.
            let is_partial = !request.has_local_source() && member.policy().path.is_some();
            member.id == volume.id || !is_partial
        }
        _ => member.id == volume.id,
    };
    let (volumes, others): (Vec<_>, Vec<_>) = group.volumes.iter().copied().partition(takes_part);
    // These give up the current copy, to which a task on a lost node may still write.
    if matches!(kind, Restore | Import | Failover) {
        warnings.extend(check_old_writers(view, &volumes, request)?);
    }
    // The services must follow the data to another node. A restore checks that itself.
    if matches!(kind, Import | Failover) && volume.node != Some(node) {
        warnings.extend(check_target(view, &group, node).err().map(|fault| fault.with_advice()));
    }
    if kind == Import || (kind == Restore && request.with_group) {
        warnings.extend(others.iter().map(|other| {
            format!(
                "volume {} shares services with {name}, and keeps its current data",
                other.name()
            )
        }));
    }
    Ok(Checked { volumes, node, warnings })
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

/// The node for [`Operation::node`].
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
        Backup => match group.volumes.iter().find_map(|it| backup_hook::stop_fault(view, it)) {
            Some(fault) => Err(fault),
            None => Ok(source(view, group)?.id),
        },
        Convert => Ok(source(view, group)?.id),
        OperationKind::Snapshot => pooled_source(view, group),
        Failover => standby_node(view, volume, now, warnings),
        Check | Cleanup | Expire | Restore | RestoreAs | Import => {
            let node = request
                .node
                .or_else(|| request.source.as_ref()?.node)
                .or_else(|| view.volume_node(volume))
                .ok_or_else(|| OperationFault::NoNode { volume: volume.name().to_owned() })?;
            let has_choice =
                !matches!(request.kind, Check | Cleanup) && !request.has_local_source();
            let hint = if has_choice { "choose another one with --node" } else { "" };
            Ok(ready(view, node).ok_or_else(|| not_ready(view, node, hint))?.id)
        }
    }
}

/// A volume that returns from its history may have left old copies with its name on other nodes. They stay.
pub(super) fn check_free_name(
    view: &Snapshot,
    name: &str,
    source: Option<&RestoreSource>,
) -> Result<(), OperationFault> {
    if !is_volume_name(name) {
        return Err(OperationFault::InvalidName { volume: name.to_owned() });
    }
    let history = source.filter(|it| it.kind == SourceKind::Local && it.volume == name);
    let is_old_copy = |node: &&Node| {
        history.and_then(|it| it.node).is_some_and(|home| home != node.id)
            && node.volume(name).is_some_and(|it| it.mark.is_some())
    };
    let node = view.nodes_reporting(name).find(|it| !is_old_copy(it));
    let node = node.map(|node| hostname(node).to_owned());
    if node.is_some() || view.volume_by_name(name).is_some() {
        return Err(OperationFault::NameTaken { volume: name.to_owned(), node });
    }
    Ok(())
}

/// The node that has the current copies of the whole group.
fn source<'v>(view: &'v Snapshot, group: &VolumeGroup<'_>) -> Result<&'v Node, OperationFault> {
    let mut nodes = Vec::new();
    for volume in &group.volumes {
        let node = locate(view, volume, |_| true)?;
        match (node, &volume.copy) {
            (Some(node), CurrentCopy::Recorded { .. }) => nodes.push(node.id),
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

/// As [`source`], for a group that must be in the node's pool.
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
    let is_candidate = |node: &Node| node.id != source.id && node.peer_addr().is_some();
    let is_untied =
        |it: &Node| is_candidate(it) && check_move(view, &group.services, it.id).is_ok();
    let rank = |node: &Node| Rank::of(view, volume, node);
    let ranks = BTreeSet::from_iter(view.nodes().map(|it| rank(it)));
    let best =
        |wanted| best_node_for(view, &group.services, |it| rank(it) == wanted && is_untied(it));
    ranks.into_iter().find_map(best).ok_or_else(|| {
        let mut others = view.nodes().filter(|it| it.takes_tasks() && is_candidate(it));
        let tied = others.find_map(|it| check_move(view, &group.services, it.id).err());
        tied.unwrap_or_else(|| OperationFault::NoTarget { volumes: group.names() })
    })
}

/// Returns a warning if the user accepts a task that may still write.
fn check_old_writers(
    view: &Snapshot,
    volumes: &[&Volume],
    request: &OperationRequest,
) -> Result<Option<String>, OperationFault> {
    for volume in volumes {
        match orphaned_writer(view, volume) {
            Some(writer) if request.force => {
                let service = &writer.service;
                return Ok(Some(format!("service {service} may still write to the old copy")));
            }
            Some(writer) if writer.lease_ends_at.is_none() => {
                return Err(orphan_needs_force(view, volume, writer));
            }
            _ => {}
        }
    }
    for task in tasks_of(view, volumes.iter().copied()) {
        if !is_unreachable(view, task) {
            continue;
        }
        if request.force {
            return Ok(Some(format!("task {} may still write to the old copy", task.name())));
        }
        // With a lease, the operation would wait until that has expired.
        if task.enforced_lease().is_none() {
            return Err(needs_force(view, task));
        }
    }
    Ok(None)
}
