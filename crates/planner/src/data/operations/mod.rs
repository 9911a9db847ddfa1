//! Drives the operations on volumes: moves, backups, restores, standby copies and failovers.
//!
//! ```text
//! move, conversion   Copying -> Stopping -> Finishing -> switch
//! restore, failover  Copying -> Stopping -> switch
//! fork's restore     (Preparing -> Freezing ->) Copying -> Stopping -> switch
//! import                        Stopping -> switch
//! restore point      (Preparing ->) Freezing -> Copying -> end
//! backup             (Preparing -> Freezing ->) Copying -> end
//! all others         Copying -> end
//! ```
//!
//! The phases in parentheses save several nodes as one [`point`] in time.
//! A failover copies nothing in its first phase: the standby node checks that it can run the services.
//! While the source is healthy, a [`failover`] runs as a move. The leader starts an [automatic](failover::automatic) one itself.
//!
//! [`start`] checks a request, and [`timer`] finds the operations that are due. [`jobs`] tells each node
//! its part, and [`report`] handles its answer. [`advance`] stops tasks, and ends an operation that has
//! lost a node. The switch makes the new copies of a group current in one write. Every failure before
//! it leaves the current copies as they are.
//! [`retry`] delays the next attempt, [`spare`] records the copies that are left, and [`obsolete`] decides
//! which of them nodes remove.

mod advance;
mod budget;
mod conversion;
pub(crate) mod failover;
mod jobs;
pub(crate) mod migration_guard;
mod obsolete;
mod point;
mod point_repeat;
pub(crate) mod refusal;
pub(crate) mod release_point;
mod report;
pub(crate) mod restore;
mod retry;
pub(crate) mod running;
mod spare;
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

use super::copies::standby::affected_by;
use super::policy::folders;
use crate::data::operations::refusal::OperationRefusal;
use crate::plan::builder::PlanBuilder;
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
    let Some(running) = volume.operation().and_then(|operation| Running::of(view, operation))
    else {
        return Err(OperationRefusal::Idle { volume: volume.name().to_owned() });
    };
    Ok(running.fail(OperationFault::Cancelled, now))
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
    let mut to_plan = ids.clone();
    to_plan.extend(affected_by(view, ids));
    // The objects that earlier decisions in this plan expect to be unchanged.
    let mut claimed = BTreeSet::new();
    let mut wakes = Vec::new();
    for volume in to_plan.iter().filter_map(|id| view.volume(id)) {
        let about = ObjectId::Volume(volume.id);
        // The decision for another volume of its group has covered it.
        if claimed.contains(&about) {
            continue;
        }
        builder.examined += 1;
        match next_step(builder, volume, add_specs) {
            Step::Wait(None) => {}
            Step::Wait(Some(until)) => wakes.push((volume.id, until)),
            Step::Decide(VolumeDecision { expect, changes, .. }) => {
                // Of two decisions on the same object, the state accepts only the first.
                if expect.iter().any(|expected| claimed.contains(&expected.object)) {
                    wakes.push((volume.id, now));
                    continue;
                }
                claimed.extend(expect.iter().map(|expected| expected.object));
                let is_in_plan =
                    builder.decide(Reason::VolumeOperation, about, expect, changes).is_some();
                // The plan is full, or a disruption budget holds the decision back. Try again in the next plan.
                if !is_in_plan {
                    wakes.push((volume.id, now));
                }
            }
        }
    }
    wakes
}

/// The volume's most urgent decision, or else its shortest wait. Running operations come before new ones.
fn next_step(builder: &mut PlanBuilder<'_>, volume: &Volume, add_specs: AddSpecs) -> Step {
    let view = builder.view;
    let mut step = Step::Wait(None);
    for running in Running::all_of(view, volume) {
        step = step.or_else(|| advance::step(builder, &running, add_specs));
    }
    step.or_else(|| point_repeat::step(builder, volume))
        .or_else(|| release_point::step(builder, volume))
        .or_else(|| failover::automatic::step(builder, volume))
        .or_else(|| folders::follow_stack(view, volume).map_or(Step::Wait(None), Step::Decide))
        .or_else(|| timer::step(builder, volume))
}
