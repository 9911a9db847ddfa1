//! Delays the tasks of a service until the services that it depends on are ready.
//!
//! The conditions "started" and "healthy" apply to the first start, and when both services restart
//! together, see [`super::release_order`]. Otherwise tasks are replaced
//! regardless of the dependencies, because a restart of the database must not stop the API. The
//! condition "completed" applies to each new spec, because it stands for the migration of a
//! release. The old tasks keep serving during the migration, and also if it fails.

use std::collections::BTreeMap;
use std::iter::successors;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode};
use swarm_types::{Service, Task, TaskState};

use super::release_order::restarting_dependency;
use super::run_state::awaited_at_start;
use crate::data::writers::handover::awaited_holder;
use crate::facts::sidecars::{chain, is_healthy_for_sidecars, is_live};
use crate::plan::builder::UnmetDependency;

/// Maximum number of services in a cycle of waits that is detected.
const MAX_CYCLE: usize = 64;

/// The first unmet dependency of a service; `None` if its tasks may start.
pub(crate) fn unmet_dependency(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    awaited_at_start(view, service)
        .or_else(|| unmet_in_spec(view, service))
        .or_else(|| awaited_holder(view, service))
        .or_else(|| restarting_dependency(view, service))
}

/// The first entry of `depends_on` that is not met, and that applies to the service's next tasks.
fn unmet_in_spec(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let dependencies = service.spec.depends_on.iter();
    let mut unmet = dependencies.filter(|dependency| !is_met(view, service, dependency)).peekable();
    // If all are met, skip reading the service's tasks.
    unmet.peek()?;
    // Only the task that was created last counts, because an earlier release may have had the same spec.
    let started = view.tasks_of_service(&service.id).filter(|task| has_passed_dependencies(task));
    let newest = started.max_by_key(|task| task.meta.spec_version);
    let has_started_before = newest.is_some();
    // A rollback returns to a spec whose migration has already completed.
    let is_migrated = service.update_state().is_some_and(UpdateState::is_rollback)
        || newest.is_some_and(|task| task.is_up_to_date(service));
    for dependency in unmet {
        let other = view.service_by_name(&dependency.service);
        let is_waived = match dependency.condition {
            DependencyCondition::Started | DependencyCondition::Healthy => {
                // As in Compose, a file can turn a dependency off, such as a database that production has
                // elsewhere. A stopped one doesn't come by itself either.
                has_started_before || other.is_some_and(|other| other.is_turned_off())
            }
            // If a migration service was removed, a service that has run before does not wait for it.
            DependencyCondition::Completed => {
                is_migrated || (has_started_before && other.is_none())
            }
        };
        if !is_waived {
            let name = dependency.service.clone();
            let condition = dependency.condition;
            let fault = TaskFault::AwaitsDependency { service: name.clone(), condition };
            return Some(UnmetDependency { service: name, fault, is_of_release: false });
        }
    }
    None
}

/// Whether the task was let through to a node, so that its dependencies were met or waived at the time.
fn has_passed_dependencies(task: &Task) -> bool {
    let has_ended = matches!(task.status.state, TaskState::Complete | TaskState::Failed);
    task.may_run() || task.has_run() || has_ended || task.status.container.is_some()
}

/// Whether the service that `dependency` names meets its condition now. Tasks on lost nodes don't count.
pub(super) fn is_met(view: &Snapshot, dependent: &Service, dependency: &Dependency) -> bool {
    let Some(service) = view.service_by_name(&dependency.service) else { return false };
    let mut tasks = view.tasks_of_service(&service.id).filter(|task| !view.is_lost(task));
    match dependency.condition {
        // A short task can end before a manager sees it in state RUNNING.
        // It counts until it is marked for removal.
        DependencyCondition::Started => tasks.any(|task| match task.status.state {
            TaskState::Complete | TaskState::Failed => task.desired < TaskState::Remove,
            _ => task.wanted() && task.status.has_process(),
        }),
        DependencyCondition::Healthy => {
            // A sidecar ignores its primary's port probe, because it may be what listens on that port.
            let is_sidecar = chain(view, &dependent.spec).iter().any(|it| it.id == service.id);
            tasks.filter(|task| task.wanted()).any(|task| {
                if is_sidecar { is_healthy_for_sidecars(task) } else { task.status.is_healthy() }
            })
        }
        DependencyCondition::Completed => {
            // The migration was rolled back, so a completed task has done the earlier release's work.
            let is_rolled_back = service.update_state().is_some_and(UpdateState::is_rollback);
            !is_rolled_back && has_completed(view, service)
        }
    }
}

/// True if each slot of a service has a completed task of its present spec or, for jobs, of the
/// present run. For a global service, nodes that are down are ignored.
pub(crate) fn has_completed(view: &Snapshot, service: &Service) -> bool {
    let iteration = service.job.map(|job| job.iteration);
    // A job's tasks are compared by run. Other services have no `iteration`, and are compared by spec.
    let is_current = |task: &Task| {
        task.job_iteration == iteration && (iteration.is_some() || task.is_up_to_date(service))
    };
    let mut is_done_by_slot = BTreeMap::new();
    for task in view.tasks_of_service(&service.id) {
        if !is_current(task) {
            // A slot's tasks come oldest first. Those before this one belong to an earlier release, so their
            // success doesn't count even if they had the current spec.
            is_done_by_slot.remove(&task.slot_key());
            continue;
        }
        // A task that the managers have stopped is no attempt.
        let is_attempt = task.wanted() || task.ended_by_itself() || task.was_interrupted();
        if is_attempt && !view.is_lost(task) {
            let is_done = is_done_by_slot.entry(task.slot_key()).or_insert(false);
            *is_done |= task.status.state == TaskState::Complete;
        }
    }
    let completed = is_done_by_slot.values().filter(|is_done| **is_done).count() as u64;
    let needed = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { .. } => service.completions(),
        // Each node that has tried must have completed, and at least one must have tried.
        ServiceMode::Global | ServiceMode::GlobalJob => (is_done_by_slot.len() as u64).max(1),
    };
    completed >= needed
}

/// Holds a sidecar back while its primary does not exist, or has no live task.
pub(crate) fn missing_primary(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let name = service.spec.task.primary()?;
    let fault = match view.service_by_name(name) {
        Some(primary) if view.tasks_of_service(&primary.id).any(|it| is_live(it)) => return None,
        Some(_) => TaskFault::AwaitsDependency {
            service: name.to_owned(),
            condition: DependencyCondition::Started,
        },
        None => TaskFault::PrimaryMissing { service: name.to_owned() },
    };
    Some(UnmetDependency { service: name.to_owned(), fault, is_of_release: false })
}

/// The service that this one waits for, then the one that that service waits for, and so on.
pub(crate) fn awaited_services<'v>(
    view: &'v Snapshot,
    service: &Service,
) -> impl Iterator<Item = &'v Service> + use<'v> {
    let awaited = move |it: &Service| -> Option<&'v Service> {
        view.service_by_name(&unmet_dependency(view, it)?.service).map(AsRef::as_ref)
    };
    successors(awaited(service), move |it| awaited(it)).take(MAX_CYCLE)
}

/// Whether the service is in a cycle of waits, as when two services exchange their volumes.
pub(crate) fn waits_for_itself(view: &Snapshot, service: &Service) -> bool {
    awaited_services(view, service).any(|it| it.id == service.id)
}
