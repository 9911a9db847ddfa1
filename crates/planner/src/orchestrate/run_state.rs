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

fn stop_in_turn(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) {
    // A job's completed task stays wanted, as the record of its work.
    let is_done = |task: &Task| service.job.is_some() && task.status.state == TaskState::Complete;
    let mut left = Vec::from_iter(tasks.iter().filter(|it| it.wanted() && !is_done(it)));
    let has_process = |task: &&Arc<Task>| task.may_have_process();
    if left.iter().any(has_process) && is_needed(builder.view, service, builder.now) {
        builder.wake(service.id, builder.now.after(POLL_INTERVAL));
        left.retain(|task| !has_process(task));
    }
    for task in left {
        stop(builder, task, Reason::StackStopped, decided_service(service).into());
    }
}

/// Whether a stopped service that must end first still runs. One that stays started is not waited for, and
/// neither is a task that has overrun its grace period.
fn is_needed(view: &Snapshot, service: &Service, now: ClusterTime) -> bool {
    let runs = |task: &Task| {
        let overdue_at = task.desired_since.after(stop_time(view, task)).after(STOP_MARGIN);
        task.may_run() && !view.is_lost(task) && (task.wanted() || now < overdue_at)
    };
    let others = stopped_first(view, service).into_iter().filter_map(|id| view.service(&id));
    let still_runs = |other: &Service| view.tasks_of_service(&other.id).any(|task| runs(task));
    let mut stopping = others.filter(|other| other.is_stopped() && still_runs(other));
    // Two services that wait for each other would never stop.
    stopping.any(|other| !stopped_first(view, other).contains(&service.id))
}

fn start_in_turn(builder: &mut PlanBuilder<'_>, service: &Service) {
    if let Some(unmet) = awaited_at_start(builder.view, service) {
        return builder.hold_back(service.id, unmet);
    }
    let started = Change::SetRunState(service.id, RunState::Started);
    let about = ObjectId::Service(service.id);
    builder.decide(Reason::StackStarted, about, decided_service(service).into(), vec![started]);
}

/// The dependency that a starting service waits for. It has run before, so it doesn't wait for one that
/// is removed or turned off, or that waits for it in turn.
pub(super) fn awaited_at_start(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    // The start has overtaken the stop, and the tasks that still run need the planner again.
    let still_runs =
        || view.tasks_of_service(&service.id).any(|it| it.wanted() && it.may_have_process());
    if service.run_state != RunState::Starting || still_runs() {
        return None;
    }
    let primary = service.spec.task.primary().map(|name| Dependency {
        service: name.to_owned(),
        condition: DependencyCondition::Started,
        restart: false,
    });
    let waiting = dependents(view, service);
    let unmet = service.spec.depends_on.iter().chain(&primary).find(|dependency| {
        view.service_by_name(&dependency.service).is_some_and(|other| {
            !other.is_turned_off()
                && !waiting.contains(&other.id)
                && !is_back(view, service, dependency, other)
        })
    });
    let Some(unmet) = unmet else {
        // A started service would bridge the release's wait with tasks of its old spec.
        let release = newest(view, service.spec.annotations.stack())?;
        if !release.status.state.is_active() {
            return None;
        }
        return restarting_dependency(view, service);
    };
    let name = unmet.service.clone();
    let fault = TaskFault::AwaitsDependency { service: name.clone(), condition: unmet.condition };
    Some(UnmetDependency { service: name, fault, is_of_release: false })
}

/// Whether `other` has met the `dependency` since its own start. A migration that is done still passes on
/// the wait for its database.
fn is_back(view: &Snapshot, dependent: &Service, dependency: &Dependency, other: &Service) -> bool {
    if other.run_state == RunState::Starting {
        return false;
    }
    let is_from_this_start = |task: &Task| {
        let is_new = task.meta.created_at >= other.started_at;
        task.wanted() && task.status.has_process() || task.ended_by_itself() && is_new
    };
    let is_over = || is_finished(view, other) || is_cancelled(view, other);
    match dependency.condition {
        DependencyCondition::Started => {
            view.tasks_of_service(&other.id).any(|it| is_from_this_start(it))
                || other.waits_for_schedule()
                || is_over()
        }
        DependencyCondition::Healthy => is_met(view, dependent, dependency),
        // After a failed migration, the rules for releases decide which spec may run.
        DependencyCondition::Completed => is_met(view, dependent, dependency) || is_over(),
    }
}
