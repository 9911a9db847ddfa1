//! A running operation, and the decisions that advance or end it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault, OperationWarning};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::object::volume_operation::{
    MovedCopy, Operation, OperationKind, OperationOutcome, OperationPhase, VolumeActivity,
};
use swarm_types::{
    Change, ClusterTime, Expect, Expected, NodeId, ObjectId, OperationId, Timestamp, Volume,
};

use super::{auto_failover, failover, obsolete, restore, retry};
use crate::facts::node_names::node_name;
use crate::volumes::group::VolumeGroup;
use crate::volumes::history::stack_revision;
use crate::volumes::pool::is_pooled;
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
    /// The operation as recorded in the first volume. The volumes differ in their copy and their node.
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

    pub(super) fn of(view: &'v Snapshot, operation: &Operation) -> Option<Self> {
        let nodes = operation.nodes.iter().chain([&operation.node]);
        let all = nodes.flat_map(|node| view.volumes_concerning(*node)).map(Arc::as_ref);
        let all = all.flat_map(|volume| volume.operations().map(move |it| (volume, it)));
        let mut volumes: Vec<(&Volume, &Operation)> =
            all.filter(|(_, it)| it.id == operation.id).collect();
        volumes.sort_by(|left, right| left.0.name().cmp(right.0.name()));
        volumes.dedup_by_key(|(volume, _)| volume.id);
        Self::new(volumes)
    }

    fn new(volumes: Vec<(&'v Volume, &'v Operation)>) -> Option<Self> {
        let &(first, operation) = volumes.first()?;
        Some(Self { operation, volumes, first })
    }

    /// The volumes in a node's job. Both ends of a transfer have all of them.
    pub(super) fn part(&self, node: NodeId) -> Option<Self> {
        let volumes = self.volumes.iter().copied();
        Self::new(volumes.filter(|(_, it)| it.nodes.is_empty() || it.node == node).collect())
    }

    /// The part of each node that reports a result.
    pub(super) fn parts(&self) -> Vec<Self> {
        let nodes = BTreeSet::from_iter(self.volumes.iter().map(|(_, it)| it.node));
        nodes.into_iter().filter_map(|node| self.part(node)).collect()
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
            let operation =
                Operation { phase, stopping_since, reported: None, ..operation.clone() };
            decision.set(volume, volume.activity.with(operation));
        }
        decision
    }

    pub(super) fn fail(&self, fault: OperationFault, now: ClusterTime) -> VolumeDecision {
        let mut decision = VolumeDecision::default();
        let is_of_schedule =
            self.operation.kind == OperationKind::Backup && self.operation.is_scheduled;
        let has_several_groups = self.volumes.iter().any(|(_, it)| it.group > 0);
        let is_joint = is_of_schedule && has_several_groups && fault != OperationFault::Cancelled;
        let slow_group = self.slow_group(&fault);
        for (volume, operation) in &self.volumes {
            // Each group gets another attempt alone, unless that would only freeze it in vain again.
            let fault = if is_joint && slow_group != Some(operation.group) {
                OperationFault::StackBackupFailed { cause: Box::new(fault.clone()) }
            } else {
                fault.clone()
            };
            let outcome = OperationOutcome { fault: Some(fault), ..self.success(now) };
            decision.set(volume, ended(volume, &outcome));
        }
        decision
    }

    /// The group whose copy doesn't fit into its pause limit, if that is the fault.
    fn slow_group(&self, fault: &OperationFault) -> Option<u32> {
        let OperationFault::Copy(CopyFault::PlainPauseExceeded { volume, .. }) = fault else {
            return None;
        };
        self.volumes.iter().find(|(it, _)| it.name() == volume).map(|(_, it)| it.group)
    }

    pub(super) fn success(&self, now: ClusterTime) -> OperationOutcome {
        let Operation { id, kind, failover_began_as, stopping_since, .. } = *self.operation;
        let kind = if failover_began_as.is_some() { OperationKind::Failover } else { kind };
        let pause = stopping_since.map_or(Duration::ZERO, |since| now.since(since));

        OperationOutcome { id, kind, ended_at: now, fault: None, warnings: Vec::new(), pause }
    }

    /// Why the node of the new copies does not report all of them; `None` if it does.
    pub(super) fn missing_copy(&self, view: &Snapshot) -> Option<OperationFault> {
        let is_missing = |it: &&Operation| {
            view.node(&it.node).is_none_or(|node| node.volume(&it.copy).is_none())
        };
        let missing = self.volumes.iter().map(|(_, it)| *it).find(is_missing)?;
        let node = node_name(view, missing.node);
        Some(OperationFault::CopyMissing { node, copy: missing.copy.clone() })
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
        let was_out_of_service = old_node.is_none_or(|node| {
            node.status.state != NodeState::Ready || node.pool_fault(self.first.name()).is_some()
        });
        if was_out_of_service {
            outcome.pause = Duration::ZERO;
        }
        for &(volume, operation) in &self.volumes {
            let node = operation.node;
            let name = operation.copy.clone();
            let mut activity = ended(volume, &outcome);
            activity.leave_generation(volume.generation, outcome.kind.as_str(), now);
            if let Some(left) = activity.old_copy_mut(volume.generation) {
                left.replaced_by = Some(operation.id);
                left.cause = Some(operation.kind);
                left.rewound_to = rewinds_to(volume, operation);
                left.revision = stack_revision(view, &volume.stack);
            }
            if let Some(lost) = lost_writes {
                auto_failover::record_loss(&mut activity, volume.generation, lost);
            }
            decision.set(volume, activity.clone());
            // This also forgets the standby copy and the sources of moves.
            decision.changes.push(Change::AdoptVolume { volume: volume.id, node, name });
            if let Some(mut activity) = continued(view, volume, operation, activity, now) {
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

/// The activity after a switch to a copy of the same data, or after a restore that the history can undo.
/// `None` if the other copies may now be the only trace of the earlier data.
fn continued(
    view: &Snapshot,
    volume: &Volume,
    operation: &Operation,
    mut activity: VolumeActivity,
    now: ClusterTime,
) -> Option<VolumeActivity> {
    let CurrentCopy::Recorded { id: copy, .. } = volume.copy else { return None };
    // A label may have returned after the tasks were told to stop.
    let leaves_pool = operation.kind == OperationKind::Convert
        && !VolumeGroup::of(view, volume).needs_pool()
        && is_pooled(view, volume);
    activity.leaves_pool |= leaves_pool;
    if operation.kind == OperationKind::Restore {
        // A replaced copy that doesn't join the history stays an old copy, and must not become obsolete.
        restore::kept_for(view, volume)?;
        obsolete::leave_to_history(&mut activity, volume);
        activity.forget_failures();
        return Some(activity);
    }
    if operation.kind.has_last_pass() {
        // A standby copy on a third node stays valid, but would keep that node's pool after the last label.
        if leaves_pool || activity.standby.as_ref().is_some_and(|it| it.node == operation.node) {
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
    activity.superseded.iter_mut().for_each(|it| it.awaits_round = !leaves_pool);
    if operation.kind == OperationKind::Move {
        obsolete::leave_earlier_sources(view, operation.node, &mut activity);
    }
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
    match (&operation, &mut activity.release_point) {
        (Some(it), _) if it.kind == OperationKind::Backup => activity.backup_group = it.group,
        (Some(it), Some(point)) if it.kind == OperationKind::Snapshot && it.is_scheduled => {
            let missing = outcome.fault.clone().map(|fault| OperationWarning::NoRestorePoint {
                volume: volume.name().to_owned(),
                cause: Box::new(fault),
            });
            point.warning = missing.or_else(|| outcome.warnings.first().cloned());
        }
        _ => {}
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

/// The time to which the switch of this operation takes the volume back; `None` if it keeps all writes, or
/// brings data of an unknown time.
fn rewinds_to(volume: &Volume, operation: &Operation) -> Option<Timestamp> {
    let activity = &volume.activity;
    if operation.kind == OperationKind::Failover {
        return activity.standby.as_ref().map(|it| it.wall_taken_at());
    }
    operation.restore.as_ref()?.source.taken_at
}
