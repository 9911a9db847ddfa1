//! Runs the planner on a copy of the state, with nodes that start and stop each task at once.

use std::sync::Arc;

use swarm_state::{Snapshot, State};
use swarm_types::fault::NodeFault;
use swarm_types::{
    Change, ClusterTime, Entry, Group, IdSource, Node, ObserveTask, Task, TaskState, TaskStatus,
};

use crate::{Dirty, Scope, round};

/// A replacement takes about six rounds, and its sidecars as many again. A running update may use up the
/// whole limit.
const MAX_ROUNDS: usize = 60;

/// The state after the planner has reacted to the loss of the node.
pub(super) fn without(view: &Snapshot, node: &Node, now: ClusterTime) -> Snapshot {
    let state = view.fork();
    // The seed depends only on the state, so asking twice gives the same forecast.
    let ids = IdSource::seeded(!view.applied());
    let mut copy = Simulation { state, dirty: Dirty::default(), ids, now };
    let session = node.session.as_ref().map(|it| it.id);
    copy.change([Change::NodeDown { node: node.id, session, fault: NodeFault::HeartbeatFailure }]);
    copy.dirty.mark(Scope::Node(node.id));
    for _ in 0..MAX_ROUNDS {
        if !copy.step(view) {
            break;
        }
    }
    copy.state.snapshot()
}

struct Simulation {
    state: State,
    dirty: Dirty,
    ids: IdSource,
    now: ClusterTime,
}

impl Simulation {
    /// Takes the first possible step: a plan, reports from nodes, or the end of a restart delay. False if
    /// none is left.
    fn step(&mut self, real: &Snapshot) -> bool {
        let view = self.state.snapshot();
        let plan = round(&view, &mut self.dirty, &mut self.ids, self.now);
        if self.apply(plan.groups) {
            return true;
        }
        if self.change(view.tasks().filter_map(|task| report(&view, task))) {
            return true;
        }
        // Nothing happens now, so skip to the end of the next restart delay.
        let simulated = view.tasks().filter(|task| real.task(&task.id).is_none());
        let starts = simulated.map(|task| task.start_after);
        let Some(next_start) = starts.filter(|at| *at > self.now).min() else { return false };
        self.now = next_start;
        true
    }

    /// Applies each change as a group of its own. Returns whether the state has accepted any.
    fn change(&mut self, changes: impl IntoIterator<Item = Change>) -> bool {
        let group = |it| Group { request: self.ids.draw(), expect: Vec::new(), changes: vec![it] };
        let groups = changes.into_iter().map(group).collect();
        self.apply(groups)
    }

    /// Applies the groups as one entry. Returns whether the state has accepted any of them.
    fn apply(&mut self, groups: Vec<Group>) -> bool {
        let view = self.state.snapshot();
        let groups = groups.into_iter().map(Arc::new).collect();
        let entry = Entry {
            level: view.level(),
            at: self.now,
            clock_ahead: Default::default(),
            groups,
            check: None,
        };
        let Ok(applied) = self.state.apply(view.applied() + 1, &entry) else { return false };
        self.dirty.note(&applied.events);
        applied.results.iter().any(Result::is_ok)
    }
}

/// The report that a node would send once the task has reached its desired state; `None` if it is there already, or
/// has no connected node.
fn report(view: &Snapshot, task: &Task) -> Option<Change> {
    let state = match task.desired {
        // A job's task starts, but never completes in the simulation.
        TaskState::Complete => TaskState::Running,
        // A task that is to be removed only has to stop.
        desired => desired.min(TaskState::Shutdown),
    };
    let is_behind = task.may_run() && task.status.state < state && !view.is_lost(task);
    if !is_behind {
        return None;
    }
    let node = task.node?;
    let session = view.node(&node)?.session.as_ref()?.id;
    let status = TaskStatus { state, ..TaskStatus::default() };
    Some(Change::ObserveTask(Box::new(ObserveTask { task: task.id, node, session, status })))
}
