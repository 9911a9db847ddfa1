//! Sorts the tasks of a slot: the current task stays, and the outgoing task must leave.
//!
//! A task must leave after an update of its service, or if its node is drained, down or no longer
//! suitable. It keeps serving until a new task can replace it, see [`super::succession`].

use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::{Expect, Reason, Task, TaskState};

use super::desired::DesiredService;
use crate::data::placement::folders::is_left_behind;
use crate::facts::slots::Slot;
use crate::facts::{constraint, sidecars};
use crate::plan::builder::PlanBuilder;

/// Whether a task can stay on its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tenure {
    /// The task can stay.
    Stays,
    /// The task must leave as soon as another one can serve, because the node is drained, its host
    /// shuts down, or the constraints exclude it.
    Leaves(Reason),
    /// The node is down. It may come back with the task.
    Away,
    /// The node was removed, or it no longer has the resources for the task, or its primary ends.
    Lost(Reason),
}

impl Tenure {
    /// Checks a task's node.
    pub(super) fn of(builder: &PlanBuilder<'_>, desired: &DesiredService<'_>, task: &Task) -> Self {
        // A task that waits for a node has none to leave.
        let Some(id) = task.node else { return Self::Stays };
        let Some(node) = builder.view.node(&id) else { return Self::Lost(Reason::NodeInvalid) };
        if let Some(primary) = task.primary {
            // A sidecar that has not done its work ends with the task that it has joined.
            let is_live = builder.view.task(&primary).is_some_and(|it| sidecars::is_live(it));
            if !is_live && task.status.state != TaskState::Complete {
                return Self::Lost(Reason::PrimaryEnded);
            }
            // A sidecar leaves its node only together with its primary.
            if node.status.state == NodeState::Down || node.gives_up_tasks() {
                return Self::Stays;
            }
        }
        if node.status.state == NodeState::Down {
            return Self::Away;
        }
        // The node is drained, or its host shuts down.
        if node.gives_up_tasks() {
            return Self::Leaves(Reason::NodeInvalid);
        }
        // A paused node keeps its tasks, whether or not it still suits them.
        if node.spec.availability != Availability::Active {
            return Self::Stays;
        }
        // The node has fewer CPUs or less memory than its tasks reserve.
        if builder.is_evicted(task.id) {
            return Self::Lost(Reason::NodeUnfit);
        }
        // The node has changed, as by losing a label. If it still meets the task's own constraints, only the
        // service has changed, and its update replaces the task.
        let task_constraints = &task.spec().placement.constraints;
        if !desired.constraints.met_by(node) && !constraint::met(task_constraints, node) {
            return Self::Leaves(Reason::NodeUnfit);
        }
        // A user has moved the service's host folders, and no update replaces the task.
        if is_left_behind(builder.view, desired.service, task) {
            return Self::Leaves(Reason::NodeUnfit);
        }
        Self::Stays
    }

    /// Why the task cannot stay; `None` if it can.
    pub(super) const fn reason(self) -> Option<Reason> {
        match self {
            Self::Stays => None,
            Self::Away => Some(Reason::NodeInvalid),
            Self::Leaves(reason) | Self::Lost(reason) => Some(reason),
        }
    }
}

/// An outgoing task.
#[derive(Clone, Copy)]
pub(super) struct Outgoing<'t> {
    /// The task.
    pub(super) task: &'t Task,
    /// Why it leaves, if its node is the reason.
    pub(super) tenure: Tenure,
}

impl Outgoing<'_> {
    /// True if the task never served, so that stopping it affects no client.
    pub(super) fn is_idle(&self) -> bool {
        !self.task.has_run()
    }

    /// True if the task may have clients.
    pub(super) fn serves(&self) -> bool {
        self.task.status.state == TaskState::Running && self.tenure != Tenure::Away
    }

    /// True if the task must stop soon, even if no other node has room for a replacement.
    pub(super) const fn has_to_leave(&self) -> bool {
        matches!(self.tenure, Tenure::Leaves(_))
    }

    /// True if the task must leave, but serves on while its replacements fail on their nodes, as without
    /// their image. A host that shuts down cannot wait.
    pub(super) fn outlasts_failures(&self, builder: &PlanBuilder<'_>) -> bool {
        let node = self.task.node.and_then(|node| builder.view.node(&node));
        let can_wait = node.is_some_and(|node| !node.status.host_stops);
        self.has_to_leave() && self.serves() && can_wait
    }

    /// If the node is the reason, expects that the node has not changed.
    pub(super) fn expect(&self, builder: &PlanBuilder<'_>) -> Option<Expect> {
        if self.tenure == Tenure::Stays {
            return None;
        }
        self.task.node.map(|node| builder.unchanged(node))
    }
}

/// The tasks of a slot that should run.
#[derive(Default)]
pub(super) struct Occupants<'t> {
    /// The current task. Its node can keep it, and its spec is up to date. While an update is
    /// paused or waits, it may have the old spec.
    pub(super) current: Option<&'t Task>,
    /// The outgoing task.
    pub(super) outgoing: Option<Outgoing<'t>>,
    /// Surplus tasks that may run.
    pub(super) surplus: Vec<&'t Task>,
    /// Tasks that have ended or are lost, oldest first.
    pub(super) ended: Vec<&'t Task>,
}

impl<'t> Occupants<'t> {
    /// Sorts the tasks of a slot. If several tasks are suitable, a running one has priority, then
    /// the newest.
    pub(super) fn of(
        builder: &PlanBuilder<'_>,
        desired: &DesiredService<'_>,
        slot: &Slot<'t>,
    ) -> Self {
        let mut all = Self::default();
        let is_live = |task: &Task| {
            !task.status.state.is_terminal() && Tenure::of(builder, desired, task) == Tenure::Stays
        };
        // `is_mixed` only saves the comparisons when no task is outdated.
        let has_updated_task = desired.is_mixed()
            && slot.wanted().any(|task| !desired.is_dirty(builder, task) && is_live(task));
        let has_suitable_spec = |task: &Task| {
            if !desired.is_dirty(builder, task) {
                return true;
            }
            // While the update waits, the old spec will do in a slot that it has not reached.
            !has_updated_task && desired.keeps_spec(builder, task)
        };
        // Ignore tasks of earlier runs of a job.
        for task in slot.wanted().filter(|task| task.job_iteration == desired.iteration()) {
            let tenure = Tenure::of(builder, desired, task);
            if has_completed(task) {
                // The slot of the job is finished, so all remaining tasks are surplus.
                all.surplus.extend(all.current.replace(task));
            } else if task.status.state.is_terminal() || matches!(tenure, Tenure::Lost(_)) {
                all.ended.push(task);
            } else if tenure == Tenure::Stays && has_suitable_spec(task) {
                all.add_suitable(task);
            } else {
                all.add_outgoing(Outgoing { task, tenure });
            }
        }
        // A task that never served has nothing to hand over.
        if all.current.is_some() && all.outgoing.is_some_and(|it| it.is_idle()) {
            all.dismiss_outgoing();
        }
        all
    }

    /// Adds a task that could be the current one. It is newer than those that were added before.
    fn add_suitable(&mut self, task: &'t Task) {
        let Some(older) = self.current else {
            self.current = Some(task);
            return;
        };
        if task.is_move && task.replaces == Some(older.id) {
            // Rebalancing moves the older task to another node. It serves until the new one takes over.
            self.dismiss_outgoing();
            self.outgoing = Some(Outgoing { task: older, tenure: Tenure::Stays });
            self.current = Some(task);
        } else if has_completed(older) || (runs(older) && !runs(task)) {
            // The older task has got further, as when its node has returned with it.
            self.surplus.push(task);
        } else {
            self.surplus.push(older);
            self.current = Some(task);
        }
    }

    /// Adds a task that must leave. It is newer than those that were added before. A slot has only one outgoing
    /// task: a running one has priority, then the newest.
    fn add_outgoing(&mut self, newer: Outgoing<'t>) {
        if self.outgoing.is_some_and(|older| runs(older.task) && !runs(newer.task)) {
            self.surplus.push(newer.task);
        } else {
            self.dismiss_outgoing();
            self.outgoing = Some(newer);
        }
    }

    /// Makes the outgoing task surplus, so that it stops without waiting for a successor.
    fn dismiss_outgoing(&mut self) {
        self.surplus.extend(self.outgoing.take().map(|outgoing| outgoing.task));
    }
}

/// True if the task of a job has succeeded.
fn has_completed(task: &Task) -> bool {
    task.job_iteration.is_some() && task.status.state == TaskState::Complete
}

fn runs(task: &Task) -> bool {
    task.status.state == TaskState::Running
}
