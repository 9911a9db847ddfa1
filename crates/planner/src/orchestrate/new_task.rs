//! Creates a task in a slot.

use std::sync::Arc;

use swarm_types::{
    Change, ClusterTime, CreateTask, Expect, NewTemplate, NodeId, ObjectId, Reason, Task, TaskId,
    TaskState, Template,
};

use super::desired::DesiredService;
use super::restart_delay;
use crate::allocate;
use crate::facts::slots::Slot;
use crate::facts::slots::restart::{self, Attempts};
use crate::plan::builder::{PendingTask, PlanBuilder, TargetGroup, decided_service};

/// A new task in a slot.
pub(super) struct NewTask<'a> {
    /// Its service.
    pub(super) desired: &'a DesiredService<'a>,
    /// Its slot, with all earlier tasks.
    pub(super) slot: &'a Slot<'a>,
    /// A task whose spec the new one copies, because the update has not reached the slot. `None`
    /// means the present spec.
    pub(super) again: Option<&'a Task>,
    /// The task that keeps running until the new one replaces it.
    pub(super) beside: Option<&'a Task>,
    /// The node to which it moves the task `beside`; `None` if that task cannot stay.
    pub(super) moves_to: Option<NodeId>,
}

impl NewTask<'_> {
    /// Adds the task to the plan. Changes of its predecessors are in the same group.
    pub(super) fn plan(
        self,
        builder: &mut PlanBuilder<'_>,
        reason: Reason,
        start_after: ClusterTime,
        mut expect: Vec<Expect>,
        mut changes: Vec<Change>,
    ) {
        let now = builder.now;
        let service = self.desired.service;
        let beside = self.beside.map(|task| task.id);
        let before: Vec<&Task> =
            self.slot.tasks.iter().copied().filter(|task| Some(task.id) != beside).collect();
        let start_time = restart_delay::start_time(builder, before.iter().copied(), start_after);
        let template = &self.template();
        let run = restart::run(template.spec_version, self.desired.iteration());
        let earlier = match reason {
            Reason::DependencyAway => Attempts::default(),
            _ => Attempts::to_remember(&self.slot.tasks, run, template, now),
        };
        let id = builder.task_id();
        expect.extend(decided_service(service));
        expect.extend(restart_delay::not_waited_for(builder, &before));
        let is_held = start_time > now || beside.is_some();
        let desired = if is_held { TaskState::Ready } else { self.desired.goal() };
        changes.push(Change::CreateTask(Box::new(CreateTask {
            id,
            template: NewTemplate::Service {
                service: service.id,
                spec_version: template.spec_version,
            },
            slot: self.slot.number,
            node: self.node(),
            desired,
            replaces: self.slot.newest().map(|task| task.id),
            start_after,
            job_iteration: self.desired.iteration(),
            earlier_attempts: earlier.count,
            earlier_starts: earlier.starts,
            is_move: self.moves_to.is_some(),
        })));
        let pending = match builder.held_back(service.id).cloned() {
            Some(fault) if self.may_wait(builder) => Err(Some(fault)),
            _ => allocate::pending(builder, id, template),
        };
        let is_pending = pending.is_ok();
        // A task without an address stays in state NEW, and its status names the missing part.
        changes.push(pending.unwrap_or_else(|missing| Change::ExplainTask(id, missing)));
        let about = ObjectId::Service(service.id);
        let Some(group) = builder.decide(reason, about, expect, changes) else { return };
        if start_time > now {
            builder.wake(service.id, start_time);
        }
        if is_pending {
            builder.wait(self.waiting(id, desired, now, group));
        }
    }

    /// A task with the present spec of the slot does not wait for other services. The order of a release
    /// doesn't delay any replacement of a task that has crashed or must move.
    fn may_wait(&self, builder: &PlanBuilder<'_>) -> bool {
        let is_replacement = self.slot.wanted().any(|it| {
            it.status.state > TaskState::New && it.job_iteration == self.desired.iteration()
        });
        let is_spared = is_replacement && builder.waits_in_release(self.desired.service.id);
        self.again.is_none() && !is_spared
    }

    /// The node, if it is fixed.
    fn node(&self) -> Option<NodeId> {
        self.moves_to.or(self.slot.node)
    }

    fn template(&self) -> Arc<Template> {
        let present = || Arc::clone(&self.desired.template);
        self.again.map_or_else(present, |task| self.desired.successor_template(task))
    }

    fn waiting(
        &self,
        task: TaskId,
        desired: TaskState,
        since: ClusterTime,
        group: usize,
    ) -> PendingTask {
        PendingTask {
            task,
            slot: self.slot.number,
            template: self.template(),
            job_iteration: self.desired.iteration(),
            node: self.node(),
            primary: None,
            is_held: desired == TaskState::Ready,
            leaves: self.slot.wanted().find(|task| task.may_run()).and_then(|task| task.node),
            since,
            fault: None,
            group: TargetGroup::Existing(group),
        }
    }
}
