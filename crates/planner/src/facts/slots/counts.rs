//! Counts the tasks of a service, for lists and metrics.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceMode;
use swarm_types::{Service, ServiceKind, Task, TaskState};

use super::{ServiceSlots, serves};

/// Number of tasks of a service. During an update a slot may have two tasks, which count as one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskCounts {
    /// Number of serving slots. For a job, completed slots count too.
    pub running: u64,
    /// Of these, the ones that an update does not have to replace.
    pub updated: u64,
    /// Number of tasks that should run: 0 while it is stopped. For a job, the number of completions.
    pub desired: u64,
    /// Number of running tasks that have an earlier spec, by their image.
    pub outdated: BTreeMap<String, u64>,
    /// Whether a one-shot that is not a job has done its work.
    pub is_completed: bool,
}

impl TaskCounts {
    /// Counts as Docker does: a global service also has the tasks that it keeps on paused nodes.
    #[must_use]
    pub fn of(view: &Snapshot, service: &Service) -> Self {
        let slots = ServiceSlots::of(view, service);
        let all = || slots.all.iter().chain(&slots.elsewhere);
        let count = |matches: &dyn Fn(&Task) -> bool| {
            all().filter(|slot| slot.tasks.iter().any(|task| matches(task))).count() as u64
        };
        let is_job = service.job.is_some();
        let runs = |task: &Task| {
            serves(view, task)
                || is_job && task.wanted() && task.status.state == TaskState::Complete
        };
        let is_wanted = |task: &Task| task.wanted() && !view.is_lost(task);
        // No update replaces the tasks of a job's run, although they may have an earlier spec.
        let is_updated =
            |task: &Task| if is_job { task.is_up_to_date(service) } else { slots.is_current(task) };
        let mut outdated = BTreeMap::new();
        let tasks = all().flat_map(|slot| slot.wanted());
        let earlier = tasks.filter(|task| is_wanted(task) && !is_updated(task));
        for task in earlier.filter(|task| task.status.state == TaskState::Running) {
            let image = task.spec().container().map(|it| it.image.clone());
            *outdated.entry(image.unwrap_or_default()).or_default() += 1;
        }
        let is_one_shot = !is_job && service.kind == ServiceKind::OneShot;
        Self {
            running: count(&runs),
            updated: count(&|task| runs(task) && is_updated(task)),
            desired: match service.spec.mode {
                _ if service.is_stopped() && !is_job => 0,
                ServiceMode::Global => count(&is_wanted),
                // A node on which the job has failed still belongs to it.
                ServiceMode::GlobalJob => count(&|task| is_wanted(task) || task.ended_by_itself()),
                ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. } => slots.desired,
            },
            outdated,
            is_completed: is_one_shot
                && all().next().is_some()
                && all().all(|slot| slots.is_completed(slot)),
        }
    }
}
