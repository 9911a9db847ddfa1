//! Refuses an update that leaves no node for a job with a schedule.

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;

use super::refusal::SpecConflict;
use crate::facts::constraint::unmet_constraints;

/// Checks an update of a job with a schedule. Such an update starts no run, so no task would show the mistake.
///
/// # Errors
///
/// Refuses if the update changes the constraints to ones that no node satisfies.
pub fn check_scheduled_job(
    view: &Snapshot,
    old: &ServiceSpec,
    new: &ServiceSpec,
) -> Result<(), SpecConflict> {
    let is_changed = old.task.placement.constraints != new.task.placement.constraints;
    if !is_changed || !new.is_scheduled() {
        return Ok(());
    }
    let Some(why) = unmet_constraints(view, &new.task) else { return Ok(()) };
    Err(SpecConflict::JobNeverRuns { why })
}
