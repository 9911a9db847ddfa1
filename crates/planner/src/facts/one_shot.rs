//! Which runs of jobs and migrations must not start.

use swarm_state::Snapshot;
use swarm_types::object::deployment::{RolloutState, ServiceStatus};
use swarm_types::object::task::SpecDiff;
use swarm_types::{Service, Template};

use crate::facts::stack::{is_same_release, newest};

/// Whether others wait for the completion of the service, or did so before a rollback.
pub(crate) fn is_migration(view: &Snapshot, service: &Service) -> bool {
    service.is_awaited || is_cancelled(view, service)
}

/// Whether a rollback has cancelled the run of the job, and no user has ordered another one.
pub(crate) fn is_cancelled(view: &Snapshot, service: &Service) -> bool {
    run_status(view, service).is_some_and(|it| it.state == RolloutState::Cancelled)
}

/// Whether a restore has taken the data back to before the job's run, and no user has ordered another one.
pub(crate) fn is_undone(view: &Snapshot, service: &Service) -> bool {
    run_status(view, service).is_some_and(|it| it.is_undone)
}

/// The job's status in its stack's newest deployment, if a rollback has cancelled the job's current run
/// or a restore has undone it. `None` in all other cases.
fn run_status<'v>(view: &'v Snapshot, service: &Service) -> Option<&'v ServiceStatus> {
    let annotations = &service.spec.annotations;
    // A service outside a stack has no deployments.
    if annotations.stack().is_empty() {
        return None;
    }
    let (entry, status) = newest(view, annotations.stack())?.service(&annotations.name)?;
    let is_cancelled_or_undone = status.state == RolloutState::Cancelled || status.is_undone;
    if !is_cancelled_or_undone {
        return None;
    }
    // The entry has no spec if the deployment removes the job.
    let spec = entry.spec.as_ref()?;
    // The status no longer applies once a forced update or another release has ordered a new run.
    let is_same_run = spec.task.force_update == service.spec.task.force_update;
    (is_same_run && is_same_release(service, spec)).then_some(status)
}

/// Whether a task must not get a node or the order to start: a rollback has cancelled its run, or it
/// belongs to an earlier version of a migration, and is about to be replaced. The plan builder
/// enforces that for both decisions.
pub(crate) fn must_not_start(view: &Snapshot, template: &Template, iteration: Option<u64>) -> bool {
    let Some(service) = template.service.and_then(|id| view.service(&id)) else { return false };
    if is_cancelled(view, service) {
        return true;
    }
    // Only a migration, whose completion another service waits for, is held back for being outdated.
    if !service.is_awaited {
        return false;
    }
    // `iteration` numbers the runs of a job, so a task with another number is of an earlier run.
    if let Some(job) = service.job {
        return iteration != Some(job.iteration);
    }
    // Otherwise the task is outdated if an update must replace it (`More`), unless only its secrets or
    // configs were rotated.
    template.difference(service) == SpecDiff::More && !template.is_rotated_in(&service.spec)
}
