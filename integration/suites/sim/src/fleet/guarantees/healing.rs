//! G6: when the faults end, each service returns, or `doctor` names it and it has a reason to stay away.

use std::collections::BTreeSet;

use swarm_planner::{Observations, problems};
use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::deployment::RolloutState;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Reason, Service, ServiceKind, Task, TaskState};

use super::{describe, image, replicas};
use crate::{Fleet, end};

/// Steps between two checks.
const INTERVAL: u64 = 10;
/// Checks in a row that must pass. A cluster with a crash loop never comes to rest.
const MIN_PASSES: u64 = 4;
/// Checks in 15 minutes, which is more than the default progress deadline.
const MAX_CHECKS: u64 = 180;

impl Fleet {
    pub(crate) fn await_healing(&mut self) {
        let mut passes = 0;
        let mut last = None;
        for _ in 0..MAX_CHECKS {
            (0..INTERVAL).for_each(|_| self.step());
            match self.obstacle() {
                None if passes + 1 == MIN_PASSES => return self.check_attempts(),
                None => passes += 1,
                found => {
                    passes = 0;
                    last = found;
                }
            }
        }
        let (name, details) = last.unwrap();
        self.guarantees.fail(name, &format_args!("{details}"));
    }

    /// The name of the failure if the cluster stays as it is, and details.
    fn obstacle(&self) -> Option<(&'static str, String)> {
        let view = self.cluster.view();
        if let Some(it) = view.deployments().find(|it| it.status.state.is_active()) {
            return Some(("endless-deployment", format!("{:?}", it.status)));
        }
        if let Some(it) = view.volumes().find_map(|it| it.operation()) {
            return Some(("endless-operation", format!("{it:?}")));
        }
        let runs = |it: &Service| view.tasks_of_service(&it.id).any(|it| it.may_run());
        if let Some(service) = view.services().find(|it| it.is_stopped() && runs(it)) {
            return Some(("runs-while-stopped", format!("{:?}", describe(&view, service))));
        }
        let now = self.cluster.now.max(view.at());
        let voters = self.managers.len();
        let problems = problems(&view, &Observations { now, voters, ..Observations::default() });
        // A rollback starts no job, and says so. What is left of that run is no problem.
        let is_cancelled = |service: &Service| {
            let names = &service.spec.annotations;
            let newest = view.deployments_of(names.stack()).last();
            let status = newest.and_then(|it| it.service(&names.name)).map(|(_, it)| it.state);
            let mut wanted = view.tasks_of_service(&service.id).filter(|it| it.wanted());
            service.kind == ServiceKind::OneShot
                && status == Some(RolloutState::Cancelled)
                && wanted.any(|it| matches!(it.status.fault, Some(TaskFault::RunCancelled { .. })))
        };
        view.services().filter(|it| is_short(&view, it) && !is_cancelled(it)).find_map(|service| {
            let has_reason = |task: &Task| {
                if task.wanted() {
                    let agent = self.agents.iter().find(|it| Some(it.node) == task.node);
                    !image(task.spec()).ends_with("good")
                        || end::waits_rightly(&view, task)
                        || agent.is_some_and(|it| it.disk.would_refuse_image(task))
                } else {
                    let policy = &task.spec().restart;
                    policy.condition != RestartCondition::Any || policy.max_attempts > 0
                }
            };
            let name = if problems.iter().all(|it| it.object != service.spec.annotations.name) {
                "down-in-silence"
            } else if !view.tasks_of_service(&service.id).any(|it| has_reason(it)) {
                "down-without-reason"
            } else {
                return None;
            };
            Some((name, format!("{:?}", describe(&view, service))))
        })
    }

    /// Only the failures of a service itself may use up its `max_attempts`.
    fn check_attempts(&mut self) {
        let view = self.cluster.view();
        for service in view.services().filter(|it| is_short(&view, it)) {
            let policy = &service.spec.task.restart;
            let failures = self.guarantees.ended.get(&service.id).map_or(0, Vec::len) as u64;
            if policy.condition != RestartCondition::None
                && policy.max_attempts >= failures.max(1)
                && view.tasks_of_service(&service.id).all(|it| !it.wanted())
            {
                self.guarantees.fail("attempts-used-without-failure", &describe(&view, service));
            }
        }
    }
}

/// Whether the service lacks tasks, although no user has stopped it.
pub(super) fn is_short(view: &Snapshot, service: &Service) -> bool {
    !service.is_stopped() && served_slots(view, service) < replicas(service)
}

/// Number of slots with a task that runs, or that has exited with 0 under a policy that accepts it.
fn served_slots(view: &Snapshot, service: &Service) -> usize {
    let tasks = view.tasks_of_service(&service.id).filter(|it| match it.status.state {
        TaskState::Running => is_wanted(view, it) && !view.is_lost(it),
        TaskState::Complete => it.spec().restart.condition != RestartCondition::Any,
        _ => false,
    });
    BTreeSet::from_iter(tasks.map(|it| it.slot)).len()
}

/// One round can both complete a deployment and stop a task for a move or a drain that has waited for it. That
/// task counts for this instant.
pub(super) fn is_wanted(view: &Snapshot, task: &Task) -> bool {
    let moves = matches!(task.desired_reason, Some(Reason::VolumeOperation | Reason::NodeInvalid));
    task.wanted() || moves && task.desired_since == view.at()
}
