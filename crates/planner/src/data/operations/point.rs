//! Saves several groups of volumes as of one instant: in a backup, or in a restore point.
//!
//! On several nodes, each phase is a barrier. `Preparing` does the slow work, so that the freeze is short.
//! `Freezing` ends when all nodes have frozen their tasks and have their snapshots. No task thaws earlier. See
//! `docs/decisions/0023-stack-restore.md`.
//!
//! A member here is one volume of a group: the volumes that must be on one node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::volume_operation::{Operation, OperationKind, OperationPhase};
use swarm_types::volume_policy::PLAIN_MAX_PAUSE;
use swarm_types::{ClusterTime, NodeId, Volume, VolumeId};

use super::running::{Running, Step, VolumeDecision};
use super::start::{Checked, OperationRequest};
use crate::data::policy::backups;
use crate::data::policy::history::stack_revision;
use crate::facts::node_names::node_name;

/// How long the nodes may take for a restore point. A release waits for it.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a scheduled backup waits for its slowest node to get ready.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3600);

/// The volumes that one operation saves.
#[derive(Default)]
pub(super) struct Point<'v> {
    members: BTreeMap<VolumeId, Member<'v>>,
    groups: u32,
}

struct Member<'v> {
    volume: &'v Volume,
    node: NodeId,
    group: u32,
}

impl<'v> Point<'v> {
    /// Adds a group under the next group number. A volume that an earlier group has brought stays in that one.
    pub(super) fn add(&mut self, group: &Checked<'v>) {
        for &volume in &group.volumes {
            let member = Member { volume, node: group.node, group: self.groups };
            self.members.entry(volume.id).or_insert(member);
        }
        self.groups += 1;
    }

    pub(super) fn has(&self, volume: &Volume) -> bool {
        self.members.contains_key(&volume.id)
    }

    pub(super) fn volumes(&self) -> Vec<&'v Volume> {
        self.members.values().map(|it| it.volume).collect()
    }

    /// Each volume with its part of the new operation.
    pub(super) fn operations(
        &self,
        view: &Snapshot,
        request: &OperationRequest,
        now: ClusterTime,
    ) -> Vec<(&'v Volume, Operation)> {
        let nodes = BTreeSet::from_iter(self.members.values().map(|it| it.node));
        let mut operations = Vec::new();
        for &Member { volume, node, group } in self.members.values() {
            let mut operation = request.operation(volume, node, now);
            operation.group = group;
            operation.data_revision = stack_revision(view, &volume.stack);
            if request.kind == OperationKind::Backup {
                operation.at_rest = backups::at_rest(view, volume);
            }
            // Several nodes first wait for each other, so that they all freeze at the same time.
            if nodes.len() > 1 {
                operation.nodes = nodes.iter().copied().collect();
                operation.phase = OperationPhase::Preparing;
            } else if request.kind == OperationKind::Snapshot {
                // A single node needs no barrier. But when the leader ends this phase, the node knows that the
                // release was still held back while it took the snapshots.
                operation.phase = OperationPhase::Freezing;
            }
            operations.push((volume, operation));
        }
        operations
    }
}

/// Lets all nodes begin the next `phase`.
pub(super) fn pass_barrier(running: &Running<'_>, phase: OperationPhase) -> VolumeDecision {
    let mut decision = VolumeDecision::default();
    for &(volume, operation) in &running.volumes {
        let operation = Operation { phase, reported: None, ..operation.clone() };
        decision.set(volume, volume.activity.with(operation));
    }
    decision
}

/// Waits for the nodes' reports, and fails an operation whose delay holds up other work.
pub(super) fn await_nodes(view: &Snapshot, running: &Running<'_>, now: ClusterTime) -> Step {
    let operation = running.operation;
    // Before `Copying`, the nodes of a backup wait for each other.
    let is_at_barrier = operation.phase != OperationPhase::Copying;
    let limit = match operation.kind {
        OperationKind::Snapshot => SNAPSHOT_TIMEOUT.saturating_add(time_for_long_pause(running)),
        OperationKind::Backup if operation.is_scheduled && is_at_barrier => BARRIER_TIMEOUT,
        _ => return Step::Wait(None),
    };
    let deadline = operation.started_at.after(limit);
    if now < deadline {
        return Step::Wait(Some(deadline));
    }
    let late = running.parts().into_iter().filter(|part| part.operation.reported.is_none());
    let nodes = late.map(|part| node_name(view, part.operation.node)).collect();
    Step::Decide(running.fail(OperationFault::NodesLate { nodes, limit }, now))
}

/// The second attempt at a restore point has time for its longest pause. The first gets none.
fn time_for_long_pause(running: &Running<'_>) -> Duration {
    let volumes = running.volumes.iter().map(|(volume, _)| *volume);
    if !volumes.clone().any(Volume::repeats_restore_point) {
        return Duration::ZERO;
    }
    volumes.filter_map(|it| it.policy().max_pause).fold(PLAIN_MAX_PAUSE, Duration::max)
}
