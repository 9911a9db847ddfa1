//! A running operation, and the decisions that advance or end it.

use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::object::volume_operation::{
    MovedCopy, Operation, OperationKind, OperationOutcome, OperationPhase, VolumeActivity,
};
use swarm_types::{Change, ClusterTime, Expect, Expected, NodeId, ObjectId, OperationId, Volume};

use super::{auto_failover, failover, obsolete, retry};
use crate::node_names::node_name;
use crate::volumes::repository::record_damage;

/// Maximum number of sources of moves that a volume remembers. A user must remove older ones.
const MAX_MOVED: usize = 16;

/// Changes of volumes that must be committed together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VolumeDecision {
    /// The versions on which the decision is based.
    pub expect: Vec<Expect>,
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
}

impl VolumeDecision {
    pub(crate) fn expect_unchanged(&mut self, volume: &Volume) {
        let object = ObjectId::Volume(volume.id);
        let meta = &volume.meta;
        let versions =
            [Expected::Decided(meta.decided_version), Expected::SpecVersion(meta.spec_version)];
        self.expect.extend(versions.map(|what| Expect { object, what }));
    }

    pub(super) fn set(&mut self, volume: &Volume, activity: VolumeActivity) {
        self.expect_unchanged(volume);
        self.changes.push(Change::SetVolumeActivity(volume.id, Box::new(activity)));
    }
}

/// A running operation with its volumes.
pub(super) struct Running<'v> {
    /// The operation as recorded in the first volume. The volumes differ only in [`Operation::copy`].
    pub(super) operation: &'v Operation,
    /// Not empty, and sorted by name.
    pub(super) volumes: Vec<(&'v Volume, &'v Operation)>,
    pub(super) first: &'v Volume,
}

impl<'v> Running<'v> {
    /// The operations of a volume, in the order of [`Volume::operations`].
    pub(super) fn all_of(view: &'v Snapshot, volume: &Volume) -> Vec<Self> {
        volume.operations().filter_map(|it| Self::of(view, it)).collect()
    }

    pub(super) fn of(view: &'v Snapshot, &Operation { id, node, .. }: &Operation) -> Option<Self> {
        let all = view.volumes_concerning(node).map(Arc::as_ref);
        let all = all.flat_map(|volume| volume.operations().map(move |it| (volume, it)));
        let mut volumes: Vec<(&Volume, &Operation)> =
            all.filter(|(_, operation)| operation.id == id).collect();
        volumes.sort_by(|left, right| left.0.name().cmp(right.0.name()));
        let &(first, operation) = volumes.first()?;
        Some(Self { operation, volumes, first })
    }

    /// The operation with that id; `None` if it has ended, or does not concern the node.
    pub(super) fn find(view: &'v Snapshot, node: NodeId, id: OperationId) -> Option<Self> {
        let mut operations = view.volumes_concerning(node).flat_map(|it| it.operations());
        Self::of(view, operations.find(|it| it.id == id)?)
    }

    /// The node that does the work and reports it.
    pub(super) fn worker(&self) -> Option<NodeId> {
        if self.operation.kind.is_transfer() { self.first.node } else { Some(self.operation.node) }
    }

    pub(super) fn enter(&self, phase: OperationPhase, now: ClusterTime) -> VolumeDecision {
        let mut decision = VolumeDecision::default();
        for &(volume, operation) in &self.volumes {
            let stopping_since = operation.stopping_since.or(Some(now));
            let operation = Operation { phase, stopping_since, ..operation.clone() };
            decision.set(volume, volume.activity.with(operation));
        }
        decision
    }

    pub(super) fn fail(&self, fault: OperationFault, now: ClusterTime) -> VolumeDecision {
        let mut decision = VolumeDecision::default();
        let outcome = OperationOutcome { fault: Some(fault), ..self.success(now) };
        self.volumes.iter().for_each(|(volume, _)| decision.set(volume, ended(volume, &outcome)));
        decision
    }

    pub(super) fn success(&self, now: ClusterTime) -> OperationOutcome {
        let Operation { id, kind, failover_began_as, stopping_since, .. } = *self.operation;
        let kind = failover_began_as.map_or(kind, |_| OperationKind::Failover);
        let pause = stopping_since.map_or(Duration::ZERO, |since| now.since(since));

        OperationOutcome { id, kind, ended_at: now, fault: None, warnings: Vec::new(), pause }
    }

    /// Why the node of the new copies does not report all of them; `None` if it does.
    pub(super) fn missing_copy(&self, view: &Snapshot) -> Option<OperationFault> {
        let node = view.node(&self.operation.node);
        let mut copies = self.volumes.iter().map(|(_, operation)| &operation.copy);
        let copy = copies.find(|copy| node.is_none_or(|node| node.volume(copy).is_none()))?;
        let node = node_name(view, self.operation.node);
        Some(OperationFault::CopyMissing { node, copy: copy.clone() })
    }

    /// Makes the new copies current.
    pub(super) fn switch(&self, view: &Snapshot, now: ClusterTime) -> VolumeDecision {
        if let Some(fault) = self.missing_copy(view) {
            return self.fail(fault, now);
        }
        let mut decision = VolumeDecision::default();
        let mut outcome = self.success(now);
        outcome.warnings.extend(failover::late_loss(view, self, now));
        let lost_writes = auto_failover::lost_writes(view, self, now);
        // The outage of the services began with the loss of that node, not with this operation.
        let old_node = self.first.node.and_then(|node| view.node(&node));
        if old_node.is_none_or(|node| {
            node.status.state != NodeState::Ready || node.pool_fault(self.first.name()).is_some()
        }) {
            outcome.pause = Duration::ZERO;
        }
        for &(volume, operation) in &self.volumes {
            let node = operation.node;
            let name = operation.copy.clone();
            let mut activity = ended(volume, &outcome);
            activity.leave_generation(volume.generation, outcome.kind.as_str(), now);
            if let Some(lost) = lost_writes {
                auto_failover::record_loss(&mut activity, volume.generation, lost);
            }
            decision.set(volume, activity.clone());
            // This also forgets the standby copy and the sources of moves.
            decision.changes.push(Change::AdoptVolume { volume: volume.id, node, name });
            if let Some(mut activity) = continued(volume, operation, activity, now) {
                // The later writes in one old copy of a group, such as a log, are useless without the others.
                if self.volumes.len() > 1 {
                    activity.superseded.retain(|it| it.snapshot.is_empty());
                }
                decision.changes.push(Change::SetVolumeActivity(volume.id, Box::new(activity)));
            }
        }
        decision
    }
}

/// The activity after a switch to a copy of the same data; `None` for a restore and an import.
fn continued(
    volume: &Volume,
    operation: &Operation,
    mut activity: VolumeActivity,
    now: ClusterTime,
) -> Option<VolumeActivity> {
    let CurrentCopy::Recorded { id: copy, .. } = volume.copy else { return None };
    if operation.kind.has_last_pass() {
        // A standby copy on a third node stays valid.
        if activity.standby.as_ref().is_some_and(|it| it.node == operation.node) {
            obsolete::leave_standby(&mut activity);
        }
        activity.moved_from.push(MovedCopy { node: volume.node?, copy, moved_at: now });
        activity.moved_from.drain(..activity.moved_from.len().saturating_sub(MAX_MOVED));
    } else if operation.kind == OperationKind::Failover {
        // The source of a later move has writes that the standby copy lacks, so it must not expire.
        let standby_at = activity.standby.as_ref().map(|it| it.round_started_at);
        activity.moved_from.retain(|it| Some(it.moved_at) <= standby_at);
        obsolete::leave_current(&mut activity, volume);
        activity.orphaned_writer = None;
    } else {
        return None;
    }
    activity.superseded.iter_mut().for_each(|it| it.awaits_round = true);
    activity.forget_failures();
    Some(activity)
}

/// The activity of a volume after its operation has ended with that outcome.
pub(super) fn ended(volume: &Volume, outcome: &OperationOutcome) -> VolumeActivity {
    let mut activity = volume.activity.clone();
    let operation = activity.running_mut(outcome.kind).take();
    if let Some(fault) = &outcome.fault {
        retry::record_failure(volume, outcome.kind, fault, &mut activity);
        operation.iter().for_each(|it| obsolete::leave_unfinished(&mut activity, it));
    }
    activity.outcomes.retain(|it| it.kind != outcome.kind);
    activity.outcomes.push(outcome.clone());
    record_damage(volume, outcome, &mut activity);
    activity
}

/// The next step for a volume.
pub(super) enum Step {
    Decide(VolumeDecision),
    /// Nothing to do before an event, or before that time.
    Wait(Option<ClusterTime>),
}

impl Step {
    /// The first decision of the two steps, or else the shorter wait.
    pub(super) fn or_else(self, next: impl FnOnce() -> Self) -> Self {
        let Self::Wait(until) = self else { return self };
        match next() {
            Self::Wait(other) => Self::Wait(until.into_iter().chain(other).min()),
            decision @ Self::Decide(_) => decision,
        }
    }
}
