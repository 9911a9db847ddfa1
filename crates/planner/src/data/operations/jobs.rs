//! The work on volumes that the managers send to a node.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::spare_copy::SpareCopy;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::object::volume_job::{ImagePull, VolumeJob};
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationPhase, OperationProgress,
};
use swarm_types::{Meta, NodeId, Volume};

use super::advance::fault;
use super::running::Running;
use crate::data::copies::standby::is_reported;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::locate::locate;
use crate::data::policy::backups;
use crate::facts::mounts::users_of;

/// The jobs of a node. Their backup repositories are left empty for the caller to fill in.
#[must_use]
pub fn volume_jobs(view: &Snapshot, node: NodeId) -> Vec<VolumeJob> {
    let mut ids = BTreeSet::new();
    for volume in view.volumes_concerning(node) {
        let is_home = volume.node == Some(node);
        for operation in volume.operations() {
            if is_home || operation.node == node {
                ids.insert(operation.id);
            }
        }
    }
    let mut jobs = Vec::new();
    for id in ids {
        let Some(running) = Running::find(view, node, id) else { continue };
        let Some(part) = running.part(node) else { continue };
        jobs.extend(job(view, &part, node));
    }
    jobs
}

/// The node's job in an operation; `None` if it has nothing to do now.
fn job(view: &Snapshot, running: &Running<'_>, node: NodeId) -> Option<VolumeJob> {
    let operation = running.operation;
    let worker = running.worker()?;
    let is_transfer = operation.kind.is_transfer();
    let is_receiver = is_transfer && operation.node == node;
    // The node has no part in it, such as the old node of a failover.
    if !is_receiver && worker != node {
        return None;
    }
    // While the leader stops the tasks, the job stays only if the node has more to copy afterwards.
    let copies_again = is_transfer || operation.kind.has_last_pass();
    if operation.phase == OperationPhase::Stopping && !copies_again {
        return None;
    }
    // The leader is about to end the operation.
    if fault(view, running).is_some() {
        return None;
    }
    // Only a transfer has a peer: the node at its other end.
    let peer = is_transfer.then_some(if is_receiver { worker } else { operation.node });
    let peer_node = peer.and_then(|id| view.node(&id));
    // The sender connects to the receiver.
    let peer_addr = if is_receiver { None } else { peer_node.and_then(|node| node.peer_addr()) };
    // The peer may authenticate with its node key or its manager key. The latter is empty if it has none.
    let peer_keys =
        peer_node.into_iter().flat_map(|peer| [&peer.key_fingerprint, &peer.manager_key]);
    Some(VolumeJob {
        id: operation.id,
        volumes: running.volumes.iter().map(|(volume, own)| for_job(view, volume, own)).collect(),
        peer,
        peer_keys: peer_keys.filter(|key| !key.is_empty()).cloned().collect(),
        peer_addr: peer_addr.map(|addr| addr.to_string()).unwrap_or_default(),
        is_receiver,
        images: if needs_images(running, node) { images(view, running.first) } else { Vec::new() },
        repositories: Vec::new(),
        repository_fault: None,
    })
}

/// Whether the node must pull the images of the volumes' services, because it may get their tasks.
fn needs_images(running: &Running<'_>, node: NodeId) -> bool {
    let operation = running.operation;
    // Only the node of the new copy gets tasks, and a conversion leaves them where they are.
    if operation.node != node || operation.kind == OperationKind::Convert {
        return false;
    }
    // A restore in place may undo a bad release. Its images may be missing, and must not delay that.
    if operation.restore.is_some() && running.first.node == Some(node) {
        return false;
    }
    operation.kind.is_transfer() || operation.kind.switches_copy()
}

/// The volume as a node gets it. Leaves out what changes with each report, so that the job is not sent again.
fn for_node(volume: &Volume) -> Volume {
    let mut volume = Volume { meta: Meta::default(), ..volume.clone() };
    volume.activity.outcomes.clear();
    volume.activity.old_copies.clear();
    volume.activity.spare.retain(SpareCopy::is_moved);
    volume.activity.operation = None;
    volume.activity.standby_round = None;
    volume.activity.snapshot = None;
    volume
}

/// The volume as a node gets it in a job: with only that job's operation, and without its progress.
fn for_job(view: &Snapshot, volume: &Volume, operation: &Operation) -> Volume {
    let mut volume = for_node(volume);
    // If the standby copy is gone, hide its record. The node could otherwise find no changes and send nothing.
    volume.activity.standby.take_if(|standby| !is_reported(view, standby));
    if let Some(followed) = backups::followed(view, &volume) {
        let retention =
            followed.activity.retention(followed.policy().retention.unwrap_or_default());
        volume.annotations.fields.policy.retention.get_or_insert(retention);
    }
    // No task is left that could run the command.
    if operation.is_scheduled
        && operation.at_rest.is_some()
        && users_of(view, volume.name(), volume.slot).is_empty()
    {
        volume.annotations.fields.policy.before = None;
    }
    let progress = OperationProgress::default();
    volume.activity = volume.activity.with(Operation { progress, ..operation.clone() });
    volume
}

/// The images that the tasks of the volume's group need, each once for each owner.
fn images(view: &Snapshot, volume: &Volume) -> Vec<ImagePull> {
    let mut images = BTreeMap::new();
    for (service, tasks) in VolumeGroup::of(view, volume).services {
        // None of the service's slots mounts these volumes, as when it is scaled to 0.
        if tasks == 0 {
            continue;
        }
        let Some(container) = service.spec.task.container() else { continue };
        let owner = service.spec.annotations.image_owner();
        let pull = ImagePull {
            image: container.image.clone(),
            registry_auth: container.pull.registry_auth.clone(),
            owner: owner.clone(),
        };
        images.insert((&container.image, owner), pull);
    }
    images.into_values().collect()
}

/// The volumes whose new copy the node must rename and mark, so that the managers can record it
/// without a task.
#[must_use]
pub fn adopted_copies(view: &Snapshot, node: NodeId) -> Vec<Volume> {
    let mut adopted = Vec::new();
    for volume in view.volumes_concerning(node) {
        let is_adopted_here =
            volume.node == Some(node) && matches!(volume.copy, CurrentCopy::Adopted(_));
        // While the volume has a fault that would hold back a task, its copy isn't touched either.
        if is_adopted_here && locate(view, volume, |_| true).is_ok() {
            adopted.push(for_node(volume));
        }
    }
    adopted
}

/// The volumes that have moved away from the node, while their old copy there still has their name. A
/// container could otherwise write to a copy that its node deletes later.
#[must_use]
pub fn moved_copies(view: &Snapshot, node: NodeId) -> Vec<Volume> {
    view.volumes_concerning(node)
        .filter(|volume| has_left_named_copy(view, volume, node))
        .map(|volume| for_node(volume))
        .collect()
}

/// Whether a move has left a copy on `node` that still has the volume's name.
fn has_left_named_copy(view: &Snapshot, volume: &Volume, node: NodeId) -> bool {
    // The volume is on this node, as after a conversion. Adopting the new copy then renames the old one.
    if volume.node == Some(node) {
        return false;
    }
    let mark = view.node(&node).and_then(|it| it.volume(volume.name())?.mark);
    volume.spare_copy(node, volume.name(), mark).is_some_and(SpareCopy::is_moved)
}
