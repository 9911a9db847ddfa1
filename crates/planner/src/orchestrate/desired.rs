//! The desired state of a service's tasks, and which tasks differ from it (dirty tasks).
//!
//! Tasks with the same spec version are equal, so each version is compared once. A task is not
//! dirty if only its placement differs and its node also satisfies the new one. The same applies if
//! only the options for pulling the image differ.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::service::UpdateState;
use swarm_types::object::task::SpecDiff;
use swarm_types::spec::service::{ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Node, Reason, Service, Task, TaskId, TaskState, Template};

use crate::data::images::refusal;
use crate::data::writers::handover::{allows_old_spec, has_previous_spec};
use crate::facts::constraint::Constraints;
use crate::facts::sidecars;
use crate::facts::slots::eligibility::{Eligibility, standing};
use crate::facts::slots::is_proven;
use crate::plan::builder::PlanBuilder;

/// A service with the desired state of its tasks.
pub(super) struct DesiredService<'a> {
    /// The service.
    pub(super) service: &'a Service,
    /// Template of new tasks, for the scheduler.
    pub(super) template: Arc<Template>,
    /// Constraints for the nodes of its tasks.
    pub(super) constraints: Constraints,
    /// How each spec version of its tasks differs from the present spec.
    versions: BTreeMap<u64, SpecDiff>,
    /// Spec versions of tasks that may end permanently, and that only rotations have outdated.
    rotated: BTreeSet<u64>,
    /// True if a rotation does not replace running tasks either, as those of a migration.
    runs_to_end: bool,
}

/// The tasks that an update to `service` would replace.
#[must_use]
pub fn replaced_tasks(view: &Snapshot, service: &Service) -> Vec<TaskId> {
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.wanted());
    let tasks: Vec<Arc<Task>> = tasks.cloned().collect();
    let desired = DesiredService::of(view, service, &tasks);
    tasks.iter().filter(|task| desired.differs_from(view, task)).map(|task| task.id).collect()
}

impl<'a> DesiredService<'a> {
    /// Compares `service` with its `tasks`. Tasks of a job are never dirty: the next run uses the
    /// new spec.
    pub(super) fn of(view: &Snapshot, service: &'a Service, tasks: &[Arc<Task>]) -> Self {
        let mut versions = BTreeMap::new();
        let mut rotated = BTreeSet::new();
        let is_job = service.spec.mode.is_job();
        for task in tasks {
            // The first task of a spec version stands for all of them.
            let Entry::Vacant(entry) = versions.entry(task.spec_version()) else { continue };
            entry.insert(if is_job {
                SpecDiff::Nothing
            } else {
                task.template.difference(service)
            });
            // A task that is not restarted after success, such as a migration, need not run again just
            // because a secret was rotated. `differs_from` makes that exception.
            let may_end = task.spec().restart.condition != RestartCondition::Any;
            if may_end && task.template.is_rotated_in(&service.spec) {
                rotated.insert(task.spec_version());
            }
        }
        // An awaited service is a migration: another service waits for its completion.
        let runs_to_end = !rotated.is_empty() && service.is_awaited;
        // New tasks get the current spec, unless a job must finish its run with the previous one.
        let present = (service.meta.spec_version, &service.spec);
        let (version, spec) = spec_of_run(view, service, tasks).unwrap_or(present);
        let constraints = Constraints::read(&sidecars::constraints(view, spec));
        let template = Arc::new(Template::of(service.id, version, spec));
        Self { service, template, constraints, versions, rotated, runs_to_end }
    }

    /// True if some tasks may be dirty.
    pub(super) fn is_mixed(&self) -> bool {
        self.versions.values().any(|difference| *difference != SpecDiff::Nothing)
    }

    /// True if the task must be replaced by one with the present spec.
    pub(super) fn is_dirty(&self, builder: &PlanBuilder<'_>, task: &Task) -> bool {
        self.differs_from(builder.view, task)
    }

    /// Whether the task is dirty, so that one with the current spec must replace it.
    fn differs_from(&self, view: &Snapshot, task: &Task) -> bool {
        // A rotated secret neither repeats finished work nor interrupts a migration.
        let is_running_migration = self.runs_to_end && task.may_run();
        let ignores_rotation = task.status.state == TaskState::Complete || is_running_migration;
        if ignores_rotation && self.rotated.contains(&task.spec_version()) {
            return false;
        }
        match self.versions.get(&task.spec_version()) {
            Some(SpecDiff::Nothing) => false,
            Some(SpecDiff::Placement) => {
                let node = task.node.and_then(|node| view.node(&node));
                let node_still_suits = node.is_some_and(|node| self.constraints.met_by(node));
                !node_still_suits
            }
            // `None`: the task was not among those compared, so it counts as dirty.
            Some(SpecDiff::More) | None => true,
        }
    }

    /// Whether the node should run a task of this global service or job.
    pub(super) fn standing(&self, node: Option<&Node>) -> Eligibility {
        standing(&self.constraints, &self.template.spec, node)
    }

    /// State of the update; `None` before the first one.
    pub(super) fn state(&self) -> Option<UpdateState> {
        self.service.update_state()
    }

    /// True while a rollback is running or paused.
    pub(super) fn rolls_back(&self) -> bool {
        self.service.is_rolling_back()
    }

    /// True after the update of a global service. Nodes that missed it get their tasks without a new update.
    pub(super) fn catches_up(&self) -> bool {
        self.service.spec.mode.is_global() && self.state().is_some_and(UpdateState::is_completed)
    }

    /// True while an update or a rollback is paused.
    pub(super) fn is_paused(&self) -> bool {
        self.service.is_paused()
    }

    /// True while the update is paused, or waits for another service.
    pub(super) fn update_waits(&self, builder: &PlanBuilder<'_>) -> bool {
        self.is_paused() || builder.held_back(self.service.id).is_some()
    }

    /// The state that its tasks should reach.
    pub(super) fn goal(&self) -> TaskState {
        if self.service.spec.mode.is_job() { TaskState::Complete } else { TaskState::Running }
    }

    /// Number of the present run of a job; `None` for other services.
    pub(super) fn iteration(&self) -> Option<u64> {
        self.service.job.map(|job| job.iteration)
    }

    /// True if an ended task is replaced by one with the same old spec, because the update is
    /// paused or waits for another service.
    pub(super) fn keeps_spec(&self, builder: &PlanBuilder<'_>, task: &Task) -> bool {
        // A task in state NEW has no addresses and no process yet, so its spec is not worth keeping.
        let has_begun = task.status.state > TaskState::New;
        if !self.update_waits(builder) || !has_begun {
            return false;
        }
        // Of all old specs, only the rollback target can get new tasks.
        if !has_previous_spec(self.service, task) || !self.is_dirty(builder, task) {
            return false;
        }
        // A newer image has changed the task's volume.
        if refusal(builder.view, self.service, task).is_some() {
            return false;
        }
        // The old spec may mount storage that the service has since handed over to another one.
        allows_old_spec(builder.view, self.service, task)
    }

    /// The template for the successor of a task that keeps its spec, with rotated secrets and configs.
    pub(super) fn successor_template(&self, task: &Task) -> Arc<Template> {
        match self.service.rollback_target() {
            // The previous spec has changed since the task was created, as by a rotation.
            Some(previous) if previous.spec_version != task.spec_version() => {
                Arc::new(Template::of(self.service.id, previous.spec_version, &previous.spec))
            }
            _ => Arc::clone(&task.template),
        }
    }

    /// Whether the successor of `old` can take over. Returning to a spec that has run before needs no proof.
    pub(super) fn can_take_over(&self, builder: &PlanBuilder<'_>, new: &Task, old: &Task) -> bool {
        if self.is_dirty(builder, old) { self.is_good(new) } else { new.status.is_healthy() }
    }

    /// Whether the update may rely on a new task. Without a monitor period it does so at once.
    pub(super) fn is_good(&self, new: &Task) -> bool {
        is_proven(new) || (new.status.is_healthy() && self.config().monitor.is_zero())
    }

    /// The settings for the present update or rollback.
    pub(super) fn config(&self) -> UpdateConfig {
        let spec = &self.service.spec;
        let config = if self.rolls_back() { &spec.rollback } else { &spec.update };
        config.clone().unwrap_or_default()
    }

    /// Whether the old task stops before the new one starts.
    pub(super) fn order(&self) -> UpdateOrder {
        let spec = &self.service.spec;
        let config = if self.rolls_back() { &spec.rollback } else { &spec.update };
        config.as_ref().map_or_else(UpdateOrder::default, |config| config.order)
    }
}

/// A job that was updated in the middle of a run finishes that run with its previous spec. Returns that spec
/// and its version, or `None` if new tasks get the current spec.
fn spec_of_run<'s>(
    view: &Snapshot,
    service: &'s Service,
    tasks: &[Arc<Task>],
) -> Option<(u64, &'s ServiceSpec)> {
    // A run that has an outcome is over.
    let job = service.job.filter(|job| job.outcome().is_none())?;
    let previous = service.rollback_target()?;
    let of_run = || tasks.iter().filter(|task| task.job_iteration == Some(job.iteration));
    // `RunAgain` marks a task that was stopped to get the current spec. It may have ended without ever having
    // a node.
    let found_node = |task: &Task| {
        task.status.state >= TaskState::Assigned && task.desired_reason != Some(Reason::RunAgain)
    };
    let began_with_previous = of_run().any(|task| task.spec_version() == previous.spec_version);
    if !began_with_previous {
        return None;
    }
    // A run whose task found no node takes the present spec instead, which may correct that.
    if !of_run().all(|task| found_node(task)) {
        return None;
    }
    // An object that the previous spec names may be gone, or its port taken.
    view.can_take(service.id, &previous.spec).then_some((previous.spec_version, &*previous.spec))
}
