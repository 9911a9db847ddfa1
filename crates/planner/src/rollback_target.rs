//! The spec to which a rollback returns after a change of a service.
//!
//! It is the last spec whose update completed, which may not be the previous one. A change that
//! does not affect running tasks, such as a label or the number of replicas, changes neither the
//! state of an update nor the target of a rollback. A rollback keeps the number of replicas that a user has
//! set since the release.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::service::{PreviousSpec, UpdateState, UpdateStatus};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, ClusterTime, Service, Task};

/// The changes that set a new spec.
#[must_use]
pub fn update_service(view: &Snapshot, stored: &Service, spec: ServiceSpec) -> Vec<Change> {
    set_spec(view, stored, spec, false)
}

/// The changes that start a service again with a repeated `spec`. That is no release, so a rollback still
/// undoes the completed update.
pub(crate) fn revive_service(
    view: &Snapshot,
    stored: &Service,
    mut spec: ServiceSpec,
) -> Vec<Change> {
    spec.task.force_update = spec.task.force_update.saturating_add(1);
    let state = stored.update_status.as_ref().map(|status| status.state);
    set_spec(view, stored, spec, state == Some(UpdateState::Completed))
}

fn set_spec(
    view: &Snapshot,
    stored: &Service,
    spec: ServiceSpec,
    keeps_target: bool,
) -> Vec<Change> {
    let id = stored.id;
    let runs_the_same = stored.runs_alike(&stored.spec, &spec);
    let status =
        stored.update_status.clone().filter(|_| runs_the_same).map(UpdateStatus::carried_over);
    let mut changes = Vec::new();
    // A new run of a job with the same spec is not a new version.
    let is_run = stored.spec.mode.is_job() && {
        let mut run = spec.clone();
        run.task.force_update = stored.spec.task.force_update;
        run == stored.spec
    };
    let back = stored.previous.as_ref().filter(|it| {
        keeps_target || is_run || keeps_rollback_target(view, stored, it, runs_the_same)
    });
    if back.is_some_and(|back| view.can_take(id, &back.spec)) {
        // The update below then replaces the spec that did not complete.
        changes.push(Change::RollbackService(id, Box::new(UpdateStatus::swapped())));
    }
    changes.push(Change::UpdateService(id, Box::new(spec)));
    changes.extend(status.map(|status| Change::SetUpdateStatus(id, Box::new(status))));
    changes
}

fn keeps_rollback_target(
    view: &Snapshot,
    stored: &Service,
    back: &PreviousSpec,
    runs_the_same: bool,
) -> bool {
    match stored.update_status.as_ref().map(|status| status.state) {
        _ if stored.spec.mode.is_job() => false,
        Some(UpdateState::Updating | UpdateState::Paused) => true,
        Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused) => runs_the_same,
        Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
            runs_the_same && !stored.runs_alike(&back.spec, &stored.spec)
        }
        // The update has not started, or it had no task to replace.
        None => {
            let has_run = |task: &&Arc<Task>| task.ran_at != ClusterTime::default();
            let ran = view.tasks_of_service(&stored.id).filter(has_run);
            // Only the newest one counts, because an earlier release may have had the same spec.
            let newest = ran.max_by_key(|task| task.meta.spec_version);
            let is_done = newest.is_some_and(|task| task.is_up_to_date(stored));
            !is_done && !stored.runs_alike(&back.spec, &stored.spec)
        }
    }
}
