//! What a slot is, and whether it serves.
//!
//! A [`Slot`] holds the tasks of one replica, or those of a global service on one node. [`ServiceSlots`] has
//! all slots of a service, and answers every question about them:
//!
//! | a slot is | if |
//! |---|---|
//! | serving | a task of any spec runs and is healthy, on a node that is not down |
//! | completed | a task of the current spec has exited with 0, and the service is not a server |
//! | ready | it is completed, or it serves with the current spec and its tasks need not complete |
//! | starting, draining, retrying or given up | see [`Obstacle`] |
//!
//! Updates, deployments, waiting commands, problems, lists and metrics read these answers and the tasks'
//! [verdicts](swarm_types::verdict). They have no rules of their own for a task or a slot.

mod counts;
pub(crate) mod eligibility;
mod gap;
pub(crate) mod granted;
pub(crate) mod restart;
mod slot;

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::crash_loop::LOOP_LENGTH;
use swarm_types::object::task::SpecDiff;
use swarm_types::spec::service::ServiceMode;
use swarm_types::verdict::{PastFailure, VerdictRule, crashes_in_a_row};
use swarm_types::{ClusterTime, Service, Task, TaskState};

pub use counts::TaskCounts;
pub(crate) use gap::Obstacle;
pub(crate) use slot::{Slot, has_stopped_slot, nodes, slots, tasks_in};

use eligibility::{constraints_of, global_slots};
use slot::group;

/// The slots of a service. A job has those of its current run.
pub(crate) struct ServiceSlots<'v> {
    view: &'v Snapshot,
    service: &'v Service,
    pub(crate) rule: VerdictRule,
    /// Number of slots that the service should have. A global service has one on each node that accepts tasks.
    pub(crate) desired: u64,
    /// No node satisfies the requirements of a global service.
    pub(crate) is_unplaced: bool,
    pub(crate) all: Vec<Slot<'v>>,
    /// The slots of a global service on nodes that get no task now.
    pub(crate) elsewhere: Vec<Slot<'v>>,
    /// How the spec versions of the tasks differ from the current spec.
    versions: BTreeMap<u64, SpecDiff>,
}

impl<'v> ServiceSlots<'v> {
    /// Sorts the service's tasks into slots, without those that are being removed or belong to an earlier run.
    pub(crate) fn of(view: &'v Snapshot, service: &'v Service) -> Self {
        let iteration = service.job.map(|job| job.iteration);
        let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref);
        let is_relevant =
            |task: &&Task| task.desired < TaskState::Remove && task.job_iteration == iteration;
        let mut all = group(tasks.filter(is_relevant));
        // Tasks of one spec version share the result, so each version is compared with the current spec
        // once.
        let mut versions = BTreeMap::new();
        for task in all.iter().flat_map(|slot| &slot.tasks) {
            versions
                .entry(task.spec_version())
                .or_insert_with(|| task.template.difference(service));
        }
        let mut elsewhere = Vec::new();
        let mut is_unplaced = false;
        let desired = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { .. } => service.completions(),
            ServiceMode::Global | ServiceMode::GlobalJob => {
                // `None` means that no node satisfies the service's requirements.
                let placement = global_slots(view, service);
                is_unplaced = placement.is_none();
                let nodes = placement.unwrap_or_default();
                let is_elsewhere =
                    |slot: &mut Slot<'_>| slot.node.is_some_and(|id| !nodes.contains(&id));
                elsewhere.extend(all.extract_if(.., is_elsewhere));
                nodes.len() as u64
            }
        };
        let rule = view.verdict_rule(service);
        Self { view, service, rule, desired, is_unplaced, all, elsewhere, versions }
    }

    /// Whether no update has to replace the task.
    pub(crate) fn is_current(&self, task: &Task) -> bool {
        // A job's new spec applies to its next run.
        if self.service.job.is_some() {
            return true;
        }
        match self.versions.get(&task.spec_version()) {
            Some(SpecDiff::Nothing) => true,
            Some(SpecDiff::Placement) => {
                // A stopped task need not move. Any other stays if its node still qualifies.
                if !task.wanted() {
                    return true;
                }
                let node = task.node.and_then(|id| self.view.node(&id));
                node.is_some_and(|node| constraints_of(self.view, self.service).met_by(node))
            }
            // The spec has changed, or the task is in none of these slots. It stays only if it has
            // completed and just a secret or config was rotated since: finished work doesn't run again.
            Some(SpecDiff::More) | None => task.has_finished_before_rotation(self.service),
        }
    }

    /// The slot's tasks of the current spec, oldest first, without lost ones. An earlier release may have had
    /// the same spec, so the history before a task of another spec is left out.
    pub(crate) fn fresh(&self, slot: &Slot<'v>) -> Vec<&'v Task> {
        let mut fresh: Vec<&Task> = Vec::new();
        for task in slot.tasks.iter().filter(|task| !self.view.is_lost(task)) {
            if self.is_current(task) {
                fresh.push(task);
            } else {
                // The stopped tasks before this one belong to an earlier release.
                fresh.retain(|earlier| earlier.wanted());
            }
        }
        fresh
    }

    /// [`Self::fresh`] for all slots.
    pub(crate) fn fresh_tasks(&self) -> impl Iterator<Item = &'v Task> {
        self.all.iter().flat_map(|slot| self.fresh(slot))
    }

    /// The slot's tasks of other specs that are still wanted, without lost ones.
    pub(crate) fn outdated(&self, slot: &Slot<'v>) -> Vec<&'v Task> {
        slot.wanted().filter(|task| !self.view.is_lost(task) && !self.is_current(task)).collect()
    }

    pub(crate) fn is_serving(&self, slot: &Slot<'v>) -> bool {
        slot.tasks.iter().any(|task| serves(self.view, task))
    }

    pub(crate) fn is_completed(&self, slot: &Slot<'v>) -> bool {
        self.rule.may_complete
            && self.fresh(slot).iter().any(|task| task.status.state == TaskState::Complete)
    }

    /// The task with which the slot is ready, unless it is completed.
    pub(crate) fn ready_task(&self, slot: &Slot<'v>) -> Option<&'v Task> {
        if self.rule.must_complete {
            return None;
        }
        slot.wanted().find(|task| serves(self.view, task) && self.is_current(task))
    }

    pub(crate) fn is_ready(&self, slot: &Slot<'v>) -> bool {
        self.ready_task(slot).is_some() || self.is_completed(slot)
    }

    /// Number of serving slots. A global service serves on its former nodes until the new ones take over.
    pub(crate) fn serving(&self) -> u64 {
        let count =
            |slots: &[Slot<'v>]| slots.iter().filter(|slot| self.is_serving(slot)).count() as u64;
        let own = count(&self.all);
        // The former nodes only stand in for slots that are missing.
        let missing = self.desired.saturating_sub(own);
        own + missing.min(count(&self.elsewhere))
    }

    /// Number of ready slots.
    pub(crate) fn ready(&self) -> u64 {
        self.all.iter().filter(|slot| self.is_ready(slot)).count() as u64
    }

    /// Whether a slot is ready with a task that has no verdict yet.
    pub(crate) fn awaits_verdict(&self) -> bool {
        let running = self.all.iter().filter(|slot| !self.is_completed(slot));
        running.filter_map(|slot| self.ready_task(slot)).any(|task| task.verdict.is_pending())
    }

    /// Whether a task of the current spec matches.
    pub(crate) fn any_fresh(&self, matches: impl Fn(&Task) -> bool) -> bool {
        self.fresh_tasks().any(matches)
    }

    /// The tasks of the current spec that have failed.
    pub(crate) fn failed_tasks(&self) -> impl Iterator<Item = &'v Task> {
        self.fresh_tasks().filter(|task| self.rule.is_failure(task))
    }

    /// The slot's latest failures with the current spec, oldest first. Their tasks may have been deleted.
    pub(crate) fn failures(&self, slot: &Slot<'v>) -> Vec<PastFailure> {
        let newest = slot.newest().filter(|task| self.is_current(task));
        newest.map(|task| self.rule.failures(task, self.view.at())).unwrap_or_default()
    }

    /// When the slot's crash loop began; `None` without one. The loop lasts while its next task runs.
    pub(crate) fn crash_loop(&self, slot: &Slot<'v>, now: ClusterTime) -> Option<ClusterTime> {
        let failures = self.rule.failures(slot.wanted().last()?, now);
        let crashes = crashes_in_a_row(&failures);
        if crashes.len() < LOOP_LENGTH {
            return None;
        }
        crashes.first().map(|first| first.ended_at)
    }

    /// The slot's task that keeps running while its health check fails.
    pub(crate) fn unhealthy(&self, slot: &Slot<'v>) -> Option<&'v Task> {
        let task = slot.wanted().last()?;
        (task.may_run() && task.status.unhealthy && !self.view.is_lost(task)).then_some(task)
    }

    /// The last task of each slot whose restart policy allows no further attempt with the current spec.
    pub(crate) fn exhausted(&self) -> impl Iterator<Item = &'v Task> {
        self.all.iter().filter_map(|slot| self.final_task(slot))
    }

    /// The slot's last task of the current spec, if all have ended and no other will follow.
    fn final_task(&self, slot: &Slot<'v>) -> Option<&'v Task> {
        // An update has yet to replace a task.
        if !self.outdated(slot).is_empty() {
            return None;
        }
        let fresh = self.fresh(slot);
        if !fresh.iter().all(|task| task.status.state.is_terminal()) {
            return None;
        }
        let last = *fresh.last()?;
        // A failed task that is still wanted may yet be replaced.
        if last.wanted() && last.has_failed() {
            return None;
        }
        // The task has exited by itself, and the managers have stopped it or wanted it to run only
        // once.
        let stays_ended = last.desired >= TaskState::Complete && last.ended_by_itself();
        (stays_ended || restart::stays_interrupted(last)).then_some(last)
    }
}

/// Whether the task should run, runs and is healthy, on a node that is not down.
pub(crate) fn serves(view: &Snapshot, task: &Task) -> bool {
    task.wanted() && task.status.is_healthy() && !view.is_lost(task)
}

/// Whether others may rely on a new task: it is healthy now, and a health check or its verdict vouches for it.
/// With a health check, RUNNING is only reported after the first success.
pub(crate) fn is_proven(task: &Task) -> bool {
    task.status.is_healthy() && (task.has_health_check() || !task.verdict.is_pending())
}

/// Whether the service starts no further task by itself, as a migration that has completed.
pub(crate) fn is_finished(view: &Snapshot, service: &Service) -> bool {
    // Its schedule starts further runs.
    if service.spec.is_scheduled() {
        return false;
    }
    let slots = ServiceSlots::of(view, service);
    // Each slot has completed or given up. A serving slot is ready too, but the last check rules that
    // out.
    let are_slots_done =
        slots.ready() >= slots.desired || slots.exhausted().count() as u64 >= slots.desired;
    are_slots_done && view.tasks_of_service(&service.id).all(|task| task.status.state.is_terminal())
}
