//! Plans a service that is stopped, or that waits for its turn to start.
//!
//! Such a service gets no new task. A stop goes through the stack from the dependents to their
//! dependencies, and a start in the other direction. The stopped tasks stay as history, so the other
//! rules still see which work is done, and which spec each slot had.

use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::service::RunState;
use swarm_types::spec::service::{Dependency, DependencyCondition};
use swarm_types::{Change, ClusterTime, ObjectId, Reason, Service, Task, TaskState};

use super::dependencies::is_met;
use super::release_order::restarting_dependency;
use super::stopping::stop;
use crate::facts::one_shot::is_cancelled;
use crate::facts::slots::granted::{STOP_MARGIN, stop_time};
use crate::facts::slots::is_finished;
use crate::facts::stack::newest;
use crate::plan::builder::{PlanBuilder, UnmetDependency, decided_service};
use crate::stack_removal::{dependents, stopped_first};

/// Interval at which a stopped service looks at the tasks that must end before its own.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Takes the next step of a stop or a start. Returns true if no other stage may plan the tasks.
pub(crate) fn holds(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) -> bool {
    match service.run_state {
        RunState::Started => return false,
        RunState::Stopped => stop_in_turn(builder, service, tasks),
        RunState::Starting => start_in_turn(builder, service),
    }
    true
}

/// Stops the service's tasks. Those with a process wait while a service that must end first still runs.
fn stop_in_turn(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) {
    // A job's completed task stays wanted, as the record of its work.
    let is_done = |task: &Task| service.job.is_some() && task.status.state == TaskState::Complete;
    let to_stop = Vec::from_iter(tasks.iter().filter(|task| task.wanted() && !is_done(task)));
    let has_process = to_stop.iter().any(|task| task.may_have_process());
    let must_wait = has_process && is_needed(builder.view, service, builder.now);
    if must_wait {
        builder.wake(service.id, builder.now.after(POLL_INTERVAL));
    }
    for task in to_stop {
        if must_wait && task.may_have_process() {
            continue;
        }
        stop(builder, task, Reason::StackStopped, decided_service(service).into());
    }
}

/// Whether `service` must keep running for now, because a dependent that is being stopped still has tasks.
fn is_needed(view: &Snapshot, service: &Service, now: ClusterTime) -> bool {
    let is_awaited = |task: &Task| {
        // A task that has overrun its grace period is not waited for.
        let overdue_at = task.desired_since.after(stop_time(view, task)).after(STOP_MARGIN);
        task.may_run() && !view.is_lost(task) && (task.wanted() || now < overdue_at)
    };
    for id in stopped_first(view, service) {
        let Some(other) = view.service(&id) else { continue };
        let is_stopping =
            other.is_stopped() && view.tasks_of_service(&id).any(|task| is_awaited(task));
        // Two services that wait for each other would never stop.
        if is_stopping && !stopped_first(view, other).contains(&service.id) {
            return true;
        }
    }
    false
}

/// Marks the service as started once its dependencies are back, and holds it back until then.
fn start_in_turn(builder: &mut PlanBuilder<'_>, service: &Service) {
    if let Some(unmet) = awaited_at_start(builder.view, service) {
        return builder.hold_back(service.id, unmet);
    }
    let started = Change::SetRunState(service.id, RunState::Started);
    let about = ObjectId::Service(service.id);
    builder.decide(Reason::StackStarted, about, decided_service(service).into(), vec![started]);
}

/// The dependency that a starting service waits for.
pub(super) fn awaited_at_start(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    if service.run_state != RunState::Starting {
        return None;
    }
    // The service was started again before its tasks were stopped. Waiting would leave them unmanaged.
    if view.tasks_of_service(&service.id).any(|task| task.wanted() && task.may_have_process()) {
        return None;
    }
    if let Some(unmet) = dependency_not_back(view, service) {
        return Some(unmet);
    }
    // During a release, also wait for the dependencies that it restarts. Otherwise the service would fill the
    // wait with tasks of its old spec.
    let release = newest(view, service.spec.annotations.stack())?;
    if release.status.state.is_active() { restarting_dependency(view, service) } else { None }
}

/// The first dependency, or else the primary, that has yet to come back. The service has run before, so it
/// doesn't wait for one that is removed or turned off, or that waits for it in turn.
fn dependency_not_back(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let primary = service.spec.task.primary().map(|name| Dependency {
        service: name.to_owned(),
        condition: DependencyCondition::Started,
        restart: false,
    });
    let waiting_for_service = dependents(view, service);
    for dependency in service.spec.depends_on.iter().chain(&primary) {
        let Some(other) = view.service_by_name(&dependency.service) else { continue };
        if other.is_turned_off() || waiting_for_service.contains(&other.id) {
            continue;
        }
        if !is_back(view, service, dependency, other) {
            let name = dependency.service.clone();
            let condition = dependency.condition;
            let fault = TaskFault::AwaitsDependency { service: name.clone(), condition };
            return Some(UnmetDependency { service: name, fault, is_of_release: false });
        }
    }
    None
}

/// Whether `other` has met the `dependency` since its own start.
fn is_back(view: &Snapshot, dependent: &Service, dependency: &Dependency, other: &Service) -> bool {
    // `other` still waits for its own dependencies. Even if it is a completed migration, its dependents must
    // wait for the database behind it.
    if other.run_state == RunState::Starting {
        return false;
    }
    let is_from_this_start = |task: &Task| {
        let runs = task.wanted() && task.status.has_process();
        let has_exited_since = task.ended_by_itself() && task.meta.created_at >= other.started_at;
        runs || has_exited_since
    };
    let will_not_run_again = || is_finished(view, other) || is_cancelled(view, other);
    match dependency.condition {
        DependencyCondition::Started => {
            view.tasks_of_service(&other.id).any(|it| is_from_this_start(it))
                || other.waits_for_schedule()
                || will_not_run_again()
        }
        DependencyCondition::Healthy => is_met(view, dependent, dependency),
        // After a failed migration, the rules for releases decide which spec may run.
        DependencyCondition::Completed => {
            is_met(view, dependent, dependency) || will_not_run_again()
        }
    }
}
