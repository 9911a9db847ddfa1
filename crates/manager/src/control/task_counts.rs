//! Counts the tasks of a service, for lists and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceMode;
use swarm_types::{Service, ServiceKind, Task, TaskState};

/// Number of tasks of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TaskCounts {
    /// Number of running tasks that are not unhealthy. For a job, completed tasks count too.
    pub(crate) running: u64,
    /// Of these, the ones that an update does not have to replace.
    pub(crate) updated: u64,
    /// Number of tasks that should run. For a job, the number of completions.
    pub(crate) desired: u64,
    /// Number of running tasks that have an earlier spec, by their image.
    pub(crate) outdated: BTreeMap<String, u64>,
}

impl TaskCounts {
    pub(crate) fn of(snapshot: &Snapshot, service: &Service) -> Self {
        let is_job = service.job.is_some();
        let counts = |task: &&Arc<Task>| match task.status.state {
            TaskState::Running => !task.status.unhealthy,
            TaskState::Complete => is_job,
            _ => false,
        };
        let present: Vec<&Arc<Task>> = present(snapshot, service).collect();
        let wanted = || present.iter().copied().filter(|task| task.wanted());
        let (updated, earlier): (Vec<_>, Vec<_>) =
            wanted().partition(|task| task.is_up_to_date(service));
        let mut outdated = BTreeMap::new();
        for task in earlier.into_iter().filter(|it| it.status.state == TaskState::Running) {
            let image = task.spec().container().map(|it| it.image.clone());
            *outdated.entry(image.unwrap_or_default()).or_default() += 1;
        }
        Self {
            running: count_slots(wanted().filter(counts)),
            updated: count_slots(updated.into_iter().filter(counts)),
            outdated,
            desired: match service.spec.mode {
                ServiceMode::Replicated { replicas } => replicas,
                ServiceMode::ReplicatedJob { .. } => service.completions(),
                ServiceMode::Global => count_slots(wanted()),
                // A node on which the job has failed still belongs to it.
                ServiceMode::GlobalJob => count_slots(
                    present.iter().copied().filter(|task| task.wanted() || task.ended_by_itself()),
                ),
            },
        }
    }
}

/// Whether a one-shot that is not a job has done its work.
pub(super) fn is_completed(snapshot: &Snapshot, service: &Service) -> bool {
    if service.job.is_some() || service.kind != ServiceKind::OneShot {
        return false;
    }
    let tasks = snapshot.tasks_of_service(&service.id).filter(|it| it.desired < TaskState::Remove);
    let last: BTreeMap<_, _> = tasks
        .map(|it| ((it.slot, it.node.filter(|_| it.template.global)), it.status.state))
        .collect();
    !last.is_empty() && last.values().all(|state| *state == TaskState::Complete)
}

/// Tasks that should run, of the present run of a job.
pub(super) fn wanted<'s>(
    snapshot: &'s Snapshot,
    service: &'s Service,
) -> impl Iterator<Item = &'s Arc<Task>> {
    present(snapshot, service).filter(|task| task.wanted())
}

/// Tasks on nodes that are not lost, of the present run of a job.
fn present<'s>(
    snapshot: &'s Snapshot,
    service: &'s Service,
) -> impl Iterator<Item = &'s Arc<Task>> {
    let iteration = service.job.map(|job| job.iteration);
    let tasks = snapshot.tasks_of_service(&service.id);
    tasks.filter(move |task| task.job_iteration == iteration && !snapshot.is_lost(task))
}

/// Number of slots that these tasks occupy. During an update a slot may have two tasks. The tasks must
/// be ordered by slot.
fn count_slots<'t>(tasks: impl Iterator<Item = &'t Arc<Task>>) -> u64 {
    let mut count = 0;
    let mut last = None;
    let mut nodes = BTreeSet::new();
    for task in tasks {
        let is_new = if task.template.global {
            nodes.insert(task.node)
        } else {
            last.replace(task.slot) != Some(task.slot)
        };
        count += u64::from(is_new);
    }
    count
}
