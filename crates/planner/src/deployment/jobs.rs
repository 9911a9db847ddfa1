//! Rules for work that ends: jobs, and migrations, which are services whose completion others wait for.
//!
//! Only a deploy orders a run. A rollback leaves their specs in place, and cancels the runs that the
//! undone deployment ordered. A deploy never stops a migration halfway.

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::deployment::Workload;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{ClusterTime, Expect, Expected, Node, ObjectId, Service, Task, TaskState};

use super::health::Health;
use super::services_of;
use crate::one_shot::{is_cancelled, is_migration, must_complete};
use crate::plan_builder::UnmetDependency;
use crate::timing::monitor_of;

/// Whether the service starts no further task by itself, as a migration that has completed.
pub(crate) fn is_finished(view: &Snapshot, service: &Service) -> bool {
    let health = Health::of(view, service);
    let ended = health.ready().max(health.exhausted().count() as u64);
    !service.spec.is_scheduled()
        && ended >= health.desired
        && view.tasks_of_service(&service.id).all(|it| it.status.state.is_terminal())
}

/// The workload of a service, by its spec or else by its last task that has not failed.
pub(super) fn observed_workload(view: &Snapshot, service: &Service) -> Workload {
    if must_complete(view, service) || is_cancelled(view, service) {
        return Workload::OneShot;
    }
    let has_run = |task: &&Task| {
        task.status.state == TaskState::Complete
            || task.ran_at != ClusterTime::default() && !task.has_failed()
    };
    let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref).filter(has_run);
    let last = tasks.max_by_key(|task| task.meta.spec_version);
    let Some(last) = last.filter(|_| !service.spec.mode.is_job()) else { return Workload::Unknown };
    let is_stable = view.at().since(last.ran_at) >= monitor_of(service);
    match (last.status.state, last.spec().restart.condition) {
        (TaskState::Complete, RestartCondition::Any) => Workload::Unknown,
        (TaskState::Complete, _) => Workload::OneShot,
        (TaskState::Running, _) if is_stable => Workload::Server,
        _ => Workload::Unknown,
    }
}

/// Holds back the new tasks of a job whose run a rollback has cancelled.
pub(crate) fn cancellation(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let stack = service.spec.annotations.stack();
    let name = &service.spec.annotations.name;
    is_cancelled(view, service).then(|| UnmetDependency {
        service: name.clone(),
        fault: TaskFault::RunCancelled { stack: stack.to_owned(), service: name.clone() },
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
    for (name, service) in services.filter(|(_, service)| is_migration(view, service)) {
        expect.push(Expect { object: ObjectId::Service(service.id), what: Expected::Idle });
        let mut tasks = view.tasks_of_service(&service.id);
        if let Some(task) = tasks.find(|task| task.may_have_process()) {
            let node = task.node.and_then(|node| view.node(&node));
            let host = node.map_or("a removed node", |node| &node.description.hostname);
            return Err(match node.filter(|_| view.is_lost(task)) {
                Some(node) => format!(
                    "migration {name} may still run on {host}, which is down; if the node does not \
                     return, run `{}`",
                    removal_command(view, node)
                ),
                None => format!(
                    "migration {name} runs on {host}; to stop it, run `swarm service rm {name}`"
                ),
            });
        }
    }
    Ok(expect)
}

pub(crate) fn removal_command(view: &Snapshot, node: &Node) -> String {
    let volumes =
        view.volumes_concerning(node.id).filter(|it| view.volume_node(it) == Some(node.id));
    let with_data = volumes.filter(|it| it.copy.has_data()).count();
    node.removal_command(view.namesakes(node), with_data)
}
