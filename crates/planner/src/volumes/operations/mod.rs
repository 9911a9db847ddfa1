//! Drives the operations on volumes: moves, backups, restores, standby copies and failovers.
//!
//! ```text
//! move, conversion   Copying -> Stopping -> Finishing -> switch
//! restore, failover  Copying -> Stopping -> switch
//! import                        Stopping -> switch
//! restore point      (Preparing ->) Freezing -> Copying -> end
//! backup             (Preparing -> Freezing ->) Copying -> end
//! all others         Copying -> end
//! ```
//!
//! The phases in parentheses save several nodes as one [`point`] in time.
//! A failover copies nothing in its first phase: the standby node checks that it can run the services.
//! While the source is healthy, a [`failover`] runs as a move. The leader starts an [`auto_failover`] itself.
//!
//! [`start`] checks a request, and [`timer`] finds the operations that are due. [`jobs`] tells each node
//! its part, and [`report`] handles its answer. [`advance`] stops tasks, and ends an operation that has
//! lost a node. The switch makes the new copies of a group current in one write. Every failure before
//! it leaves the current copies as they are.
//! [`retry`] delays the next attempt, and [`obsolete`] lists the copies that nodes remove.

mod advance;
pub(crate) mod auto_failover;
mod budget;
mod conversion;
mod failover;
mod jobs;
mod obsolete;
mod point;
pub(crate) mod refusal;
pub(crate) mod release_point;
mod report;
pub(crate) mod restore;
mod retry;
pub(crate) mod running;
mod stack_stop;
mod start;
mod timer;
mod whole_stack;

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::volume_operation::Operation;
use swarm_types::{ClusterTime, ObjectId, Reason, Volume, VolumeId};

pub use jobs::{adopted_copies, moved_copies, volume_jobs};
pub use obsolete::obsolete_copies;
pub use report::{JobReport, report_job};
pub(crate) use start::empty_volume;
pub use start::{OperationRequest, start_operation};
pub(crate) use timer::last_failure;

use super::standby::affected_by;
use crate::plan::builder::PlanBuilder;
use crate::volumes::operations::refusal::OperationRefusal;
use running::{Running, Step, VolumeDecision};

/// Adds the earlier specs to the switch of a stack's restore. Deployments are a layer above volumes.
pub(crate) type AddSpecs =
    fn(&mut PlanBuilder<'_>, &Operation, VolumeDecision) -> Result<VolumeDecision, OperationFault>;

/// Ends the operation of a volume and its group. A concurrent standby round continues.
///
/// # Errors
///
/// Refuses if the volume has no operation.
pub fn cancel_operation(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    let running = volume.operation().and_then(|it| Running::of(view, it));
    let idle = || OperationRefusal::Idle { volume: volume.name().to_owned() };
    Ok(running.ok_or_else(idle)?.fail(OperationFault::Cancelled, now))
}

/// Advances the operations of these volumes, and starts those that are due. Returns when each volume
/// must be planned again.
pub(crate) fn plan(
    builder: &mut PlanBuilder<'_>,
    ids: &BTreeSet<VolumeId>,
    add_specs: AddSpecs,
) -> Vec<(VolumeId, ClusterTime)> {
    let view = builder.view;
    let now = builder.now;
    let mut planned = BTreeSet::new();
    let mut wakes = Vec::new();
    let mut ids = ids.clone();
    ids.extend(affected_by(view, &ids));
    for volume in ids.iter().filter_map(|id| view.volume(id)) {
        if planned.contains(&ObjectId::Volume(volume.id)) {
            continue;
        }
        builder.examined += 1;
        let mut step = Step::Wait(None);
        for running in Running::all_of(view, volume) {
            step = step.or_else(|| advance::step(builder, &running, add_specs));
        }
        step = step.or_else(|| release_point::step(builder, volume));
        step = step.or_else(|| auto_failover::step(builder, volume));
        match step.or_else(|| timer::step(builder, volume)) {
            Step::Wait(until) => wakes.extend(until.map(|at| (volume.id, at))),
            // Volumes of a group decide on the same objects, and the state accepts only the first.
            Step::Decide(it) if it.expect.iter().any(|it| planned.contains(&it.object)) => {
                wakes.push((volume.id, now));
            }
            Step::Decide(VolumeDecision { expect, changes, .. }) => {
                planned.extend(expect.iter().map(|it| it.object));
                let about = ObjectId::Volume(volume.id);
                if builder.decide(Reason::VolumeOperation, about, expect, changes).is_none() {
                    wakes.push((volume.id, now));
                }
            }
        }
    }
    wakes
}
