//! Rules for work that ends: jobs, and migrations, which are services whose completion others wait for.
//!
//! Only a deploy orders a run. A rollback leaves their specs in place, and cancels the runs that the
//! undone deployment ordered. A deploy never stops a migration halfway.

use swarm_state::Snapshot;
use swarm_types::object::deployment::RolloutState;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Expect, Expected, ObjectId, Service, Task, TaskState, Timestamp};

use super::{is_same_release, newest, services_of};
use crate::orchestrate::{UnmetDependency, is_meant_to_end};

/// Whether a deployment waits until the tasks of the service have completed.
pub(super) fn must_complete(view: &Snapshot, service: &Service) -> bool {
    service.spec.mode.is_job() && !service.spec.is_scheduled() || is_meant_to_end(view, service)
}

/// Whether another spec would run the work of the service again. Beside jobs and migrations, this is
/// true for a service whose last task without a failure exited with code 0 and was not restarted.
pub(super) fn runs_once(view: &Snapshot, service: &Service) -> bool {
    let has_run = |task: &&Task| {
        task.status.state == TaskState::Complete
            || task.ran_at != Timestamp::default() && !task.has_failed()
    };
    let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref).filter(has_run);
    let is_final = |task: &Task| {
        task.status.state == TaskState::Complete
            && task.spec().restart.condition != RestartCondition::Any
    };
    let last = tasks.max_by_key(|task| task.meta.spec_version);
    must_complete(view, service) || !service.spec.mode.is_job() && last.is_some_and(is_final)
}

/// Whether the process of the task has started, or may start without a further decision.
pub(super) fn may_have_started(task: &Task) -> bool {
    let had_process = task.status.container.as_ref().is_some_and(|it| it.exit_code.is_some());
    match task.status.state {
        TaskState::Starting | TaskState::Running | TaskState::Complete | TaskState::Failed => true,
        TaskState::Rejected => false,
        _ if task.may_run() => task.wanted() && task.desired > TaskState::Ready,
        _ => had_process || task.ran_at != Timestamp::default(),
    }
}

/// Holds back the new tasks of a job whose run a rollback has cancelled.
pub(crate) fn cancellation(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let (stack, name) = (service.spec.annotations.stack(), &service.spec.annotations.name);
    is_cancelled(view, service).then(|| UnmetDependency {
        service: name.clone(),
        explanation: format!(
            "not started, because stack {stack} was rolled back: deploy it again, or run `swarm \
             service update --force {name}`"
        ),
    })
}

/// Whether a rollback has cancelled the run of the job, and no user has ordered another one.
pub(super) fn is_cancelled(view: &Snapshot, service: &Service) -> bool {
    let annotations = &service.spec.annotations;
    let entry = newest(view, annotations.stack()).and_then(|it| it.service(&annotations.name));
    let cancelled = entry.filter(|(_, status)| status.state == RolloutState::Cancelled);
    cancelled.and_then(|(entry, _)| entry.spec.as_ref()).is_some_and(|spec| {
        spec.task.force_update == service.spec.task.force_update && is_same_release(service, spec)
    })
}

/// Checks that no migration of the stack runs. Returns the conditions under which that stays so.
///
/// # Errors
///
/// A sentence about a migration that runs, or may run on a node that is down.
pub(super) fn no_migration_runs(view: &Snapshot, stack: &str) -> Result<Vec<Expect>, String> {
    let mut expect = Vec::new();
    let services = services_of(view, stack).into_iter();
    for (name, service) in services.filter(|(_, service)| is_meant_to_end(view, service)) {
        for task in view.tasks_of_service(&service.id).filter(|it| !it.status.state.is_terminal()) {
            if !may_have_started(task) {
                let what = Expected::Decided(task.meta.decided_version);
                expect.push(Expect { object: ObjectId::Task(task.id), what });
                continue;
            }
            let node = task.node.and_then(|node| view.node(&node));
            let host = node.map_or("a removed node", |node| &node.description.hostname);
            return Err(match view.is_lost(task) {
                true => format!(
                    "migration {name} may still run on {host}, which is down; if the node does not \
                     return, run `swarm node rm {host}`"
                ),
                false => format!(
                    "migration {name} runs on {host}; to stop it, run `swarm service rm {name}`"
                ),
            });
        }
    }
    Ok(expect)
}
