//! Starts the failover of a group whose node is down, if the label of each volume accepts the loss.
//!
//! [`assess`] has all conditions.

use swarm_state::Snapshot;
use swarm_types::object::old_copy::LostWrites;
use swarm_types::object::volume_operation::OperationKind::{Failover, Standby};
use swarm_types::object::volume_operation::{Operation, VolumeActivity};
use swarm_types::{ClusterTime, NodeId, Service, Volume};

use crate::data::operations::failover::conditions::{
    RETRY, assess, has_just_switched, is_automatic, placed_tasks,
};
use crate::data::operations::running::{Running, Step, VolumeDecision};
use crate::data::operations::start::OperationRequest;
use crate::data::placement::group::VolumeGroup;
use crate::plan::builder::PlanBuilder;

/// Starts the failover when it is due.
pub(in crate::data::operations) fn step(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    let view = builder.view;
    let now = builder.now;
    let is_down = volume.node.is_some_and(|node| view.is_down(node));
    if volume.policy().auto_failover.is_none() || !is_down {
        return Step::Wait(None);
    }
    let Ok(allowed) = assess(view, volume, now) else {
        // No failover is allowed now. Poll, because the obstacle may end without any change to the volume, as when
        // the standby node has room again.
        return Step::Wait(Some(now.after(RETRY)));
    };
    // The group has an operation, which may be this failover.
    if allowed.volumes.iter().any(|member| member.operation().is_some()) {
        return Step::Wait(Some(now.after(RETRY)));
    }
    if allowed.starts_at > now {
        return Step::Wait(Some(allowed.starts_at));
    }
    let request = OperationRequest::new(builder.operation_id(), Failover, volume.name());
    let mut decision = VolumeDecision::default();
    for volume in allowed.volumes {
        let operation = request.operation(volume, allowed.standby.node, now);
        decision.set(volume, volume.activity.with(Operation { is_scheduled: true, ..operation }));
    }
    Step::Decide(decision)
}

/// Ends an automatic failover that is no longer due, as after the return of the old node.
pub(in crate::data::operations) fn withdraw(
    view: &Snapshot,
    running: &Running<'_>,
    now: ClusterTime,
) -> Option<VolumeDecision> {
    if !is_automatic(running.operation) {
        return None;
    }
    let is_still_due =
        assess(view, running.first, now).is_ok_and(|allowed| allowed.starts_at <= now);
    if is_still_due {
        return None;
    }
    let mut decision = VolumeDecision::default();
    for &(volume, _) in &running.volumes {
        decision.set(volume, VolumeActivity { operation: None, ..volume.activity.clone() });
    }
    Some(decision)
}

/// True while the switch must wait for another group that fails over to the same node. That node may have
/// room for only one of them, and the other one must then keep its writes.
pub(in crate::data::operations) fn awaits_turn(
    view: &Snapshot,
    running: &Running<'_>,
    now: ClusterTime,
) -> bool {
    // A user's failover doesn't wait for other groups.
    if !is_automatic(running.operation) {
        return false;
    }
    let node = running.operation.node;
    view.volumes_concerning(node).any(|volume| {
        volume.operations().any(|other| switches_before(other, running.operation))
            || awaits_tasks(view, volume, node, now)
    })
}

/// Of two automatic failovers that are about to switch to one node, the one with the lower id goes first.
fn switches_before(other: &Operation, own: &Operation) -> bool {
    let is_rival = is_automatic(other) && other.node == own.node;
    is_rival && other.stopping_since.is_some() && other.id < own.id
}

/// Whether the volume has just failed over to `node`, and its services have yet to take their room there.
fn awaits_tasks(view: &Snapshot, volume: &Volume, node: NodeId, now: ClusterTime) -> bool {
    if volume.node != Some(node) || !has_just_switched(volume, now) {
        return false;
    }
    // Jobs aren't waited for. Any other service needs a task on the node for each slot that mounts the group.
    let lacks_tasks = |&(service, count): &(&Service, u64)| {
        service.job.is_none() && count > placed_tasks(view, service, node)
    };
    VolumeGroup::of(view, volume).services.iter().any(lacks_tasks)
}

/// The writes that the switch of an automatic failover leaves behind; `None` for other operations.
pub(in crate::data::operations) fn lost_writes(
    view: &Snapshot,
    running: &Running<'_>,
    now: ClusterTime,
) -> Option<LostWrites> {
    if !is_automatic(running.operation) {
        return None;
    }
    let allowed = assess(view, running.first, now).ok()?;
    let until = allowed.lease_ends_at.wall(allowed.standby.clock_ahead);
    Some(LostWrites { node: allowed.source.id, since: allowed.standby.wall_taken_at(), until })
}

/// Records the lost writes with the old copy of that generation, and forgets the outcome of the last round.
pub(crate) fn record_loss(activity: &mut VolumeActivity, generation: u64, lost: LostWrites) {
    for old_copy in &mut activity.old_copies {
        if old_copy.generation == generation {
            old_copy.lost_writes = Some(lost);
        }
    }
    // The last round may have failed because the node was lost. Its retry delay must not hold up the new standby
    // copy.
    activity.outcomes.retain(|it| it.kind != Standby);
}

/// Delays automatic failovers after an outage of the managers: records in each volume with automatic failover
/// that the quorum has returned at `now`.
#[must_use]
pub fn delay_failovers(view: &Snapshot, now: ClusterTime) -> VolumeDecision {
    let mut decision = VolumeDecision::default();
    let quorum_returned_at = Some(now);
    for volume in view.volumes().filter(|it| it.policy().auto_failover.is_some()) {
        decision.set(volume, VolumeActivity { quorum_returned_at, ..volume.activity.clone() });
    }
    decision
}
