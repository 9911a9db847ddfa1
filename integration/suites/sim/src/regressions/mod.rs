//! Cases that random histories once found, each as a short scenario.
//!
//! A seed makes a poor regression test: after any change to the generator or the planner it plays
//! another history, and passes without reaching its case. So a scenario rolls no dice. It waits for
//! each situation that it needs, and fails if the cluster comes to rest first. The rules are checked
//! after every entry, as in a random history.
//!
//! Cases that need several managers or volumes are in `fleet/regressions.rs`.

mod nodes;
mod stacks;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{ServiceSpec, UpdateConfig};
use swarm_types::{Change, ClusterTime, Group, NodeId, ServiceId, Task, TaskId, TaskState};

use crate::cluster::PLAIN;
use crate::rules::same_place;
use crate::{ROUNDS, Sim};

/// A [`Sim`] in which only the faults happen that a scenario asks for.
struct Stage {
    sim: Sim,
    /// Proposals that change this task's desired state are lost.
    blocked: Option<TaskId>,
    /// The last proposal that was lost.
    lost: Option<Group>,
}

impl Stage {
    fn new(nodes: usize) -> Self {
        Self::of(&format!("seed 0 nodes {nodes} steps 0"))
    }

    fn of(scenario: &str) -> Self {
        let mut sim = Sim::new(&scenario.parse().unwrap());
        sim.faults = false;
        Self { sim, blocked: None, lost: None }
    }

    fn view(&self) -> Snapshot {
        self.sim.cluster.view()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.view().nodes().map(|node| node.id).collect()
    }

    fn task(&self, id: TaskId) -> Arc<Task> {
        self.view().task(&id).unwrap().clone()
    }

    fn wanted(&self) -> Vec<Arc<Task>> {
        self.view().tasks().filter(|task| task.wanted()).cloned().collect()
    }

    /// The wanted tasks that have not run yet.
    fn in_flight(&self) -> Vec<TaskId> {
        self.view().tasks().filter(|task| is_in_flight(task)).map(|task| task.id).collect()
    }

    fn update_state(&self, service: ServiceId) -> Option<UpdateState> {
        self.view().service(&service).unwrap().update_state()
    }

    /// Creates a service, and lets it run for a minute.
    fn create(&mut self, replicas: u64, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
        let Change::CreateService(mut service) = self.sim.cluster.service(PLAIN, replicas) else {
            unreachable!()
        };
        service.spec.update = Some(UpdateConfig::default());
        edit(&mut service.spec);
        let id = service.id;
        self.apply(Change::CreateService(service));
        self.sim.settle();
        self.pass(60);
        id
    }

    fn edit(&mut self, service: ServiceId, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut spec = self.view().service(&service).unwrap().spec.clone();
        edit(&mut spec);
        self.apply(Change::UpdateService(service, Box::new(spec)));
    }

    /// Starts an update that replaces all tasks.
    fn update(&mut self, service: ServiceId) {
        self.edit(service, |spec| spec.task.force_update += 1);
    }

    fn down(&mut self, node: NodeId) {
        self.apply(self.sim.cluster.down(node));
    }

    fn up(&mut self, node: NodeId) {
        let up = self.sim.cluster.up(node);
        self.apply(up);
    }

    fn set_availability(&mut self, node: NodeId, availability: Availability) {
        self.apply(self.sim.cluster.turn(node, availability));
    }

    fn report(&mut self, task: TaskId, state: TaskState) {
        self.apply(self.sim.cluster.report(task, state).unwrap());
        assert_eq!(self.task(task).status.state, state);
    }

    fn pass(&mut self, seconds: u64) {
        self.sim.cluster.pass(Duration::from_secs(seconds));
    }

    fn apply(&mut self, change: Change) {
        let group = self.sim.cluster.group(change);
        self.commit(group).unwrap();
    }

    fn commit(&mut self, group: Group) -> Result<(), ProposeError> {
        self.sim.commit(vec![group]).remove(0)
    }

    /// Lets the planner do all that it can while time stands still and no node reports.
    fn plan(&mut self) {
        assert!((0..ROUNDS).any(|_| self.sim.round()), "the planner does not finish");
    }

    /// Runs the cluster until a task is in the given situation.
    #[track_caller]
    fn await_task(&mut self, situation: impl Fn(&Snapshot, &Task) -> bool) -> Arc<Task> {
        self.run_until(|stage| {
            let view = stage.view();
            view.tasks().find(|task| situation(&view, task)).cloned()
        })
    }

    /// Runs the cluster until the planner tries to change the task's desired state. That proposal is
    /// lost and returned, and the rest of its plan is applied.
    #[track_caller]
    fn intercept(&mut self, task: TaskId) -> Group {
        self.blocked = Some(task);
        let group = self.run_until(|stage| stage.lost.take());
        self.blocked = None;
        group
    }

    #[track_caller]
    fn run_until<T>(&mut self, mut find: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..ROUNDS {
            if let Some(found) = find(self) {
                return found;
            }
            if !self.advance() {
                break;
            }
        }
        let tasks = Vec::from_iter(self.view().tasks().map(|task| describe(task)));
        panic!("the scenario no longer reaches its case; the tasks are {tasks:#?}");
    }

    /// Takes the smallest step: a planner round, or else the nodes' reports, or else the time until the
    /// next wake-up. Returns false at rest.
    fn advance(&mut self) -> bool {
        let now = self.sim.cluster.now;
        let plan = self.sim.driver.round(&self.view(), now);
        if plan.groups.is_empty() {
            if self.sim.driver.is_due(now) || self.sim.run_agents() {
                return true;
            }
            self.sim.cluster.now = plan.wake_at.unwrap_or(now);
            return plan.wake_at.is_some();
        }
        // The planner repeats a lost proposal at once, which must not starve the nodes.
        let is_stuck = self.lost.is_some() && plan.groups.iter().all(|it| self.is_blocked(it));
        for group in plan.groups {
            let outcome = if self.is_blocked(&group) {
                self.lost = Some(group.clone());
                Err(ProposeError::Busy { retry_after: Duration::ZERO })
            } else {
                self.sim.propose(&group)
            };
            self.sim.driver.outcome(&group, &outcome);
        }
        if is_stuck {
            self.sim.run_agents();
        }
        true
    }

    fn is_blocked(&self, group: &Group) -> bool {
        group.changes.iter().any(|change| match change {
            Change::SetDesired { task, .. } => Some(*task) == self.blocked,
            _ => false,
        })
    }
}

fn describe(task: &Task) -> String {
    let Task { slot, node, desired, desired_reason, .. } = task;
    let version = task.spec_version();
    let state = task.status.state;
    format!(
        "slot {slot} on {node:?}, spec {version}: {state:?}, wants {desired:?} ({desired_reason:?})"
    )
}

fn has_run(task: &Task) -> bool {
    task.ran_at != ClusterTime::default()
}

fn is_in_flight(task: &Task) -> bool {
    task.wanted() && !has_run(task) && !task.status.state.is_terminal()
}

/// The earlier tasks of the task's slot that have run.
fn predecessors<'a>(view: &'a Snapshot, task: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> {
    same_place(view, task).take_while(|it| it.id != task.id).filter(|it| has_run(it))
}

/// A replacement has a node and is not running yet, while the old task is still wanted.
fn is_preparing(view: &Snapshot, task: &Task) -> bool {
    is_in_flight(task) && task.may_run() && predecessors(view, task).any(|it| it.wanted())
}

/// A replacement is not running yet, and the old task has been told to stop.
fn is_taking_over(view: &Snapshot, task: &Task) -> bool {
    let is_replacement = predecessors(view, task).next().is_some();
    is_in_flight(task) && is_replacement && !predecessors(view, task).any(|it| it.wanted())
}

/// A task of the first update is running.
fn runs_new_spec(_: &Snapshot, task: &Task) -> bool {
    task.spec().force_update == 1 && task.status.state == TaskState::Running
}
