//! A running operation, and the decisions that advance or end it.
//!
//! The switch is the Raft write that makes an operation's new copies the current ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, JobFault, OperationFault, OperationWarning};
use swarm_types::object::node::NodeState;
use swarm_types::object::spare_copy::SpareRole;
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationOutcome, OperationPhase, PhaseResult, VolumeActivity,
};
use swarm_types::timeline::Position;
use swarm_types::{
    Change, ClusterTime, Expect, Expected, NodeId, ObjectId, OperationId, Timestamp, Volume,
};

use super::failover::automatic;
use super::{failover, point_repeat, retry, spare};
use crate::data::copies::repository::record_damage;
use crate::data::policy::history::stack_revision;
use crate::facts::node_names::node_name;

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
    /// Makes the decision fail if the volume's spec or the decisions about it change first.
    pub(crate) fn expect_unchanged(&mut self, volume: &Volume) {
        let object = ObjectId::Volume(volume.id);
        let meta = &volume.meta;
        let versions =
            [Expected::Decided(meta.decided_version), Expected::SpecVersion(meta.spec_version)];
        self.expect.extend(versions.map(|what| Expect { object, what }));
    }

    /// Replaces the volume's activity, provided that the volume is unchanged.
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

    /// Finds all volumes that take part in the operation; `None` if it has ended.
    pub(super) fn of(view: &'v Snapshot, operation: &Operation) -> Option<Self> {
        let mut volumes: Vec<(&'v Volume, &'v Operation)> = Vec::new();
        for node in operation.nodes.iter().chain([&operation.node]) {
            for volume in view.volumes_concerning(*node) {
                let volume: &'v Volume = Arc::as_ref(volume);
                for recorded in volume.operations().filter(|recorded| recorded.id == operation.id) {
                    volumes.push((volume, recorded));
                }
            }
        }
        volumes.sort_by(|(left, _), (right, _)| left.name().cmp(right.name()));
        // A volume may concern several of the nodes.
        volumes.dedup_by_key(|(volume, _)| volume.id);
        Self::new(volumes)
    }

    fn new(volumes: Vec<(&'v Volume, &'v Operation)>) -> Option<Self> {
        let &(first, operation) = volumes.first()?;
        Some(Self { operation, volumes, first })
    }

    /// The operation with only the volumes in that node's job; `None` if there are none. An operation that lists no
    /// `nodes` is a single job with all volumes, which both ends of a transfer get.
    pub(super) fn part(&self, node: NodeId) -> Option<Self> {
        let mut volumes = self.volumes.clone();
        volumes.retain(|(_, operation)| {
            let is_one_job = operation.nodes.is_empty();
            is_one_job || operation.node == node
        });
        Self::new(volumes)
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

    /// Begins the phase `Stopping` or `Finishing`. The services' downtime counts from the start of `Stopping`.
    /// The warnings of `result` become those of the outcome. `positions` are those of a restore's sources.
    pub(super) fn enter(
        &self,
        phase: OperationPhase,
        result: Option<&PhaseResult>,
        positions: &[Position],
        now: ClusterTime,
    ) -> VolumeDecision {
        let mut decision = VolumeDecision::default();
        for &(volume, operation) in &self.volumes {
            let stopping_since = operation.stopping_since.or(Some(now));
            let mut operation =
                Operation { phase, stopping_since, reported: result.cloned(), ..operation.clone() };
            if let Some(restore) = &mut operation.restore {
                restore.position = Position::find(positions, volume.id);
            }
            decision.set(volume, volume.activity.with(operation));
        }
        decision
    }

    /// Ends the operation with that fault in all its volumes.
    pub(super) fn fail(&self, fault: OperationFault, now: ClusterTime) -> VolumeDecision {
        let mut decision = VolumeDecision::default();
        let is_scheduled_backup =
            self.operation.kind == OperationKind::Backup && self.operation.is_scheduled;
        // Groups are numbered from 0.
        let has_several_groups = self.volumes.iter().any(|(_, operation)| operation.group > 0);
        // After a scheduled backup of several groups has failed, each group gets another attempt alone.
        let retries_alone =
            is_scheduled_backup && has_several_groups && fault != OperationFault::Cancelled;
        let slow_group = self.slow_group(&fault);
        let too_large = match &fault {
            OperationFault::Job(JobFault::TooLargeUnasked { volume }) => Some(volume),
            _ => None,
        };
        for (volume, operation) in &self.volumes {
            // Without an outcome, the others are due again, and leave that one out.
            if too_large.is_some_and(|name| name != volume.name()) {
                decision.set(volume, VolumeActivity { operation: None, ..volume.activity.clone() });
                continue;
            }
            // `StackBackupFailed` makes the timer retry at once. A group that exceeded its pause limit keeps the plain
            // fault, because a retry would only freeze it in vain again.
            let was_too_slow = slow_group == Some(operation.group);
            let fault = if retries_alone && !was_too_slow && too_large.is_none() {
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
        let (_, operation) = self.volumes.iter().find(|(member, _)| member.name() == volume)?;
        Some(operation.group)
    }

    /// The outcome if the operation succeeds now. A failover that ran as a move still counts as a failover.
    pub(super) fn success(&self, now: ClusterTime) -> OperationOutcome {
        let Operation { id, kind, failover_began_as, stopping_since, .. } = *self.operation;
        let kind = if failover_began_as.is_some() { OperationKind::Failover } else { kind };
        let pause = stopping_since.map_or(Duration::ZERO, |since| now.since(since));

        OperationOutcome { id, kind, ended_at: now, fault: None, warnings: Vec::new(), pause }
    }

    /// Why the node of the new copies does not report all of them; `None` if it does.
    pub(super) fn missing_copy(&self, view: &Snapshot) -> Option<OperationFault> {
        for (_, operation) in &self.volumes {
            let is_reported = view
                .node(&operation.node)
                .is_some_and(|node| node.volume(&operation.copy).is_some());
            if !is_reported {
                let node = node_name(view, operation.node);
                return Some(OperationFault::CopyMissing { node, copy: operation.copy.clone() });
            }
        }
        None
    }

    /// Makes the new copies current, and records the old ones. Fails the operation if a new copy is missing.
    pub(super) fn switch(&self, view: &Snapshot, now: ClusterTime) -> VolumeDecision {
        if let Some(fault) = self.missing_copy(view) {
            return self.fail(fault, now);
        }
        let mut decision = VolumeDecision::default();
        let outcome = self.switch_outcome(view, now);
        let lost_writes = automatic::lost_writes(view, self, now);
        for &(volume, operation) in &self.volumes {
            let node = operation.node;
            let name = operation.copy.clone();
            let mut activity = ended(volume, &outcome);
            activity.leave_generation(volume.generation, outcome.kind.as_str(), now);
            if let Some(left) = activity.old_copy_mut(volume.generation) {
                left.replaced_by = Some(operation.id);
                left.cause = Some(operation.kind);
                left.rewound_to = rewinds_to(volume, operation);
                left.continued_from = continues_from(volume, operation);
                left.revision = stack_revision(view, &volume.stack);
            }
            if let Some(lost) = lost_writes {
                automatic::record_loss(&mut activity, volume.generation, lost);
            }
            decision.set(volume, activity.clone());
            // `AdoptVolume` clears the records of the volume's other copies, so those that stay valid are written
            // again after it.
            decision.changes.push(Change::AdoptVolume { volume: volume.id, node, name });
            if let Some(mut kept) = spare::after_switch(view, volume, operation, activity, now) {
                // After a failover, a record with a snapshot lets the old node remove its copy if nothing was written
                // since. A group drops these records and keeps all old copies: the later writes in one of them, such
                // as a log, are useless without the others.
                if self.volumes.len() > 1 {
                    kept.spare.retain(|it| !matches!(it.role, SpareRole::FailedOver { .. }));
                }
                decision.changes.push(Change::SetVolumeActivity(volume.id, Box::new(kept)));
            }
        }
        decision
    }

    /// The outcome of a switch that happens now.
    fn switch_outcome(&self, view: &Snapshot, now: ClusterTime) -> OperationOutcome {
        let mut outcome = self.success(now);
        if self.operation.copies_live_data()
            && let Some(copied) = &self.operation.reported
        {
            outcome.warnings.extend(copied.warnings.iter().cloned());
        }
        outcome.warnings.extend(failover::late_loss(view, self, now));
        let old_node = self.first.node.and_then(|node| view.node(&node));
        let was_out_of_service = old_node.is_none_or(|node| {
            node.status.state != NodeState::Ready || node.pool_fault(self.first.name()).is_some()
        });
        // The outage of the services began with the loss of that node, not with this operation.
        if was_out_of_service {
            outcome.pause = Duration::ZERO;
        }
        outcome
    }
}

/// The activity of a volume after its operation has ended with that outcome.
pub(super) fn ended(volume: &Volume, outcome: &OperationOutcome) -> VolumeActivity {
    let mut activity = volume.activity.clone();
    let operation = activity.running_mut(outcome.kind).take();
    if let Some(fault) = &outcome.fault {
        retry::record_failure(volume, outcome.kind, fault, &mut activity);
        if let Some(operation) = &operation {
            spare::leave_unfinished(&mut activity, operation);
        }
    }
    if let Some(operation) = &operation {
        if operation.kind == OperationKind::Backup {
            activity.backup_group = operation.group;
        }
        // The release shows the warning of its restore point.
        if operation.kind == OperationKind::Snapshot
            && let Some(point) = &mut activity.release_point
        {
            let warning = restore_point_warning(volume, outcome);
            point.warning = warning.map(|it| point_repeat::after_attempt(point, it));
        }
    }
    // Only the last outcome of each kind is kept.
    activity.outcomes.retain(|it| it.kind != outcome.kind);
    activity.outcomes.push(outcome.clone());
    record_damage(volume, outcome, &mut activity);
    activity
}

/// Why a restore point with that outcome is missing or imperfect; `None` if it is neither.
fn restore_point_warning(volume: &Volume, outcome: &OperationOutcome) -> Option<OperationWarning> {
    match &outcome.fault {
        Some(fault) => Some(OperationWarning::NoRestorePoint {
            volume: volume.name().to_owned(),
            cause: Box::new(fault.clone()),
        }),
        None => outcome.warnings.first().cloned(),
    }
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

/// As [`rewinds_to`], for the position of that state.
fn continues_from(volume: &Volume, operation: &Operation) -> Option<Position> {
    if operation.kind == OperationKind::Failover {
        return volume.activity.standby.as_ref()?.position;
    }
    operation.restore.as_ref()?.position
}
