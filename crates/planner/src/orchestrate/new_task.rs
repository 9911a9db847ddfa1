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
    /// Adds the task to the plan, and queues it for the scheduler. `changes` are those of its predecessors;
    /// they go into the same group, under the conditions in `expect`.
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
        let predecessors = self.predecessors();
        let start_time =
            restart_delay::start_time(builder, predecessors.iter().copied(), start_after);
        // A task that must wait for its start time, or for a takeover, is only prepared.
        let is_held = start_time > now || self.beside.is_some();
        let desired_state = if is_held { TaskState::Ready } else { self.desired.goal() };
        let template = &self.template();
        let earlier = self.earlier_attempts(reason, template, now);
        let id = builder.task_id();
        expect.extend(decided_service(service));
        expect.extend(restart_delay::not_waited_for(builder, &predecessors));
        changes.push(Change::CreateTask(Box::new(CreateTask {
            id,
            template: NewTemplate::Service {
                service: service.id,
                spec_version: template.spec_version,
            },
            slot: self.slot.number,
            node: self.node(),
            desired: desired_state,
            replaces: self.slot.newest().map(|task| task.id),
            start_after,
            job_iteration: self.desired.iteration(),
            earlier_attempts: earlier.count,
            earlier_starts: earlier.starts,
            is_move: self.moves_to.is_some(),
        })));
        let allocation = match builder.held_back(service.id).cloned() {
            // The service waits for another one, so the task gets no addresses yet.
            Some(fault) if self.may_wait(builder) => Err(Some(fault)),
            _ => allocate::pending(builder, id, template),
        };
        let is_schedulable = allocation.is_ok();
        // A task that waits for another service or for an address stays in state NEW, and its status says why.
        changes.push(allocation.unwrap_or_else(|fault| Change::ExplainTask(id, fault)));
        let about = ObjectId::Service(service.id);
        // The plan may not take the group, as when it is full.
        let Some(group) = builder.decide(reason, about, expect, changes) else { return };
        if start_time > now {
            builder.wake(service.id, start_time);
        }
        if is_schedulable {
            builder.wait(self.waiting(id, desired_state, now, group));
        }
    }

    /// The tasks of the slot that must end before this one starts.
    fn predecessors(&self) -> Vec<&Task> {
        let beside = self.beside.map(|task| task.id);
        self.slot.tasks.iter().copied().filter(|task| Some(task.id) != beside).collect()
    }

    /// The slot's attempts that count against the restart policy of this task.
    fn earlier_attempts(&self, reason: Reason, template: &Template, now: ClusterTime) -> Attempts {
        // The outage of a dependency excuses all failures so far.
        if reason == Reason::DependencyAway {
            return Attempts::default();
        }
        let run = restart::run(template.spec_version, self.desired.iteration());
        Attempts::to_remember(&self.slot.tasks, run, template, now)
    }

    /// Whether this task waits while its service is held back for another one.
    fn may_wait(&self, builder: &PlanBuilder<'_>) -> bool {
        // The task keeps the slot's old spec, and the wait is for the new one.
        if self.again.is_some() {
            return false;
        }
        // The order of a release doesn't delay the replacement of a task that has crashed or must move.
        let is_replacement = self.slot.wanted().any(|task| {
            task.status.state > TaskState::New && task.job_iteration == self.desired.iteration()
        });
        let is_exempt = is_replacement && builder.waits_in_release(self.desired.service.id);
        !is_exempt
    }

    /// The node, if it is fixed.
    fn node(&self) -> Option<NodeId> {
        self.moves_to.or(self.slot.node)
    }

    fn template(&self) -> Arc<Template> {
        match self.again {
            Some(task) => self.desired.successor_template(task),
            None => Arc::clone(&self.desired.template),
        }
    }

    /// The task as the scheduler needs it to choose a node in this plan. `group` is the one that creates it.
    fn waiting(
        &self,
        task: TaskId,
        desired: TaskState,
        since: ClusterTime,
        group: usize,
    ) -> PendingTask {
        // The node of the slot's current task, which ends when this one replaces it.
        let leaves = self.slot.wanted().find(|task| task.may_run()).and_then(|task| task.node);
        PendingTask {
            task,
            slot: self.slot.number,
            template: self.template(),
            job_iteration: self.desired.iteration(),
            node: self.node(),
            primary: None,
            is_held: desired == TaskState::Ready,
            leaves,
            since,
            fault: None,
            group: TargetGroup::Existing(group),
        }
    }
}
