//! Operations on the volumes of members wait for the [disruption budget](crate::plan::disruption), or are refused.
//!
//! Members are the replicas of a service that has a volume for each slot, such as a database cluster.

use swarm_state::Snapshot;
use swarm_types::{ClusterTime, ObjectId, Reason, Task, TaskState, Volume};

use super::OperationRequest;
use super::refusal::OperationRefusal;
use super::running::VolumeDecision;
use crate::data::placement::group::{is_unreachable, tasks_of};
use crate::plan::disruption::{Outlook, OverBudget, check_disruption, stop_order};

/// Checks the `decision` that starts a user's operation on these volumes against the disruption budgets. With
/// `--force`, an exceeded budget only adds a warning.
pub(super) fn admit(
    view: &Snapshot,
    request: &OperationRequest,
    volumes: &[&Volume],
    decision: &mut VolumeDecision,
    now: ClusterTime,
) -> Result<(), OperationRefusal> {
    let over = match check_disruption(view, &decision.changes, now) {
        // A move or a restore stops the tasks only later, so check that stop too.
        Ok(_) if request.kind.switches_copy() => blocked_stop(view, volumes, now),
        Ok(expect) => {
            decision.expect.extend(expect);
            None
        }
        Err(over) => Some(over),
    };
    let Some(over) = over else { return Ok(()) };
    if !request.force {
        return Err(over.fault("add --force").into());
    }
    decision.warnings.push(over.warning());
    Ok(())
}

/// The budget that stopping the volumes' tasks would exceed; `None` if there is none, or it may recover by itself.
/// The tasks stop only after the first copy, and the leader checks again then. Checking now avoids a wasted copy.
fn blocked_stop(view: &Snapshot, volumes: &[&Volume], now: ClusterTime) -> Option<OverBudget> {
    let mut tasks = tasks_of(view, volumes.iter().copied());
    tasks.retain(|task| !is_unreachable(view, task));
    let orders = Vec::from_iter(tasks.iter().map(|task| stop_order(task, Reason::VolumeOperation)));
    check_disruption(view, &orders, now).err().filter(|it| it.outlook == Outlook::Lasting)
}

/// Whether a scheduled operation may start: it fits the disruption budget, and no other member has a better claim.
/// Frequent standby rounds of one member must not starve other work. So the operation waits for another member's
/// prepared update, for its move, and for its volume if that `is_due_longer`.
pub(super) fn has_turn(
    view: &Snapshot,
    decision: &VolumeDecision,
    is_due_longer: impl Fn(&Volume) -> bool,
    now: ClusterTime,
) -> bool {
    let comes_first = |object: ObjectId| {
        // The operation doesn't wait for its own volumes.
        if decision.expect.iter().any(|own| own.object == object) {
            return false;
        }
        match object {
            ObjectId::Volume(id) => view.volume(&id).is_some_and(|volume| {
                volume.blocking_operation().is_some() || is_due_longer(volume)
            }),
            ObjectId::Task(id) => {
                view.task(&id).is_some_and(|task| has_prepared_update(view, task))
            }
            _ => false,
        }
    };
    // A successful check returns the tasks and volumes of all members that share the budget.
    let Ok(rivals) = check_disruption(view, &decision.changes, now) else { return false };
    !rivals.iter().any(|rival| comes_first(rival.object))
}

/// Whether a new task is ready in the slot of `old`, and only waits for its order to start.
fn has_prepared_update(view: &Snapshot, old: &Task) -> bool {
    let Some(service) = old.template.service else { return false };
    view.tasks_in_slot(&service, old.slot)
        .any(|new| new.desired == TaskState::Ready && new.status.state == TaskState::Ready)
}
