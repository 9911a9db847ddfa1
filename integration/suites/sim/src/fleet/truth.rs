//! Invariants between the state and the simulated world.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_manager::pure::Silent;
use swarm_state::{Applied, Batch, Event, Snapshot};
use swarm_types::object::node::NodeState;
use swarm_types::{
    ClusterTime, NodeId, Object, Reason, RequestId, SessionId, Task, TaskId, TaskState,
};

use super::agent::Agent;
use super::manager::Manager;
use crate::cluster::Cluster;
use crate::feasibility;

/// How long a node may be silent.
const GRACE: Duration = Duration::from_secs(6);
/// Time that a node has to report the tasks that ended while it was away.
const REPORT: Duration = Duration::from_secs(10);

/// History that the invariants need.
#[derive(Default)]
pub(crate) struct Truth {
    /// Requests that were applied.
    applied: BTreeSet<RequestId>,
    /// Ends that a manager acknowledged.
    ended: BTreeMap<TaskId, TaskState>,
    /// When a leader last heard of a session.
    last_heartbeat: BTreeMap<NodeId, (SessionId, Duration)>,
}

impl Truth {
    /// Follows an entry: no request is applied twice.
    pub(crate) fn note(&mut self, requests: &[RequestId], applied: &Applied) {
        for (request, result) in requests.iter().zip(&applied.results) {
            if result.as_ref().is_ok_and(|it| !it.replayed) {
                assert!(self.applied.insert(*request), "{request} is applied twice");
            }
        }
    }

    /// Checks that no task is withdrawn because of an older task that has ended, unless the older task's node
    /// had time to report the end. `clock` is the writer's.
    pub(crate) fn check_cancellations(
        &self,
        view: &Snapshot,
        batch: &Batch,
        clock: ClusterTime,
        agents: &[Agent],
    ) {
        let reason = Some(Reason::Superseded);
        for event in &batch.events {
            let Event::Updated { old: Object::Task(old), new: Object::Task(new) } = event else {
                continue;
            };
            let is_cancelled = old.wanted() && !new.wanted() && new.desired_reason == reason;
            let service = new.service().filter(|_| is_cancelled).and_then(|it| view.service(&it));
            let Some(service) = service.filter(|service| new.is_up_to_date(service)) else {
                continue;
            };
            let is_known = |it: &&Arc<Task>| {
                let runs = it.wanted() && it.status.state == TaskState::Running;
                runs && it.is_up_to_date(service) && feasibility::may_stay(view, it)
            };
            for other in view.tasks_in_slot(&service.id, new.slot).filter(is_known) {
                let session = other.node.and_then(|node| view.node(&node)?.session.as_ref());
                let Some(opened) = session.map(|session| session.opened_at) else { continue };
                let is_reported = other.status.applied_at >= opened;
                let had_time = clock < opened || clock.since(opened) >= REPORT;
                let mut containers = agents.iter().filter_map(|it| it.containers.get(&other.id));
                let runs = containers.any(|it| it.runs());
                assert!(runs || is_reported || had_time, "{new:?} is withdrawn for {other:?}");
            }
        }
    }

    pub(crate) fn acknowledged(&mut self, task: TaskId, state: TaskState) {
        if state.is_terminal() {
            self.ended.entry(task).or_insert(state);
        }
    }

    pub(crate) fn vouched(&mut self, node: NodeId, session: SessionId, last_heartbeat: Duration) {
        let known = self.last_heartbeat.entry(node).or_insert((session, last_heartbeat));
        *known = (
            session,
            if known.0 == session { known.1.max(last_heartbeat) } else { last_heartbeat },
        );
    }

    /// A leader must not declare a node down that was heard, or before its own grace period is
    /// over.
    pub(crate) fn is_silent(&self, silent: &Silent, now: Duration, leads_since: Duration) {
        assert!(now > leads_since + GRACE, "a leader judges {silent:?} before it listened");
        if let Some((session, last_heartbeat)) = self.last_heartbeat.get(&silent.node)
            && Some(*session) == silent.session
        {
            assert!(now > *last_heartbeat + GRACE, "{silent:?} was heard");
        }
    }

    /// Every running container of a member is known as running, and reported states never change
    /// back.
    pub(crate) fn check(&self, view: &Snapshot, agents: &[Agent]) {
        let members = agents.iter().filter(|agent| view.node(&agent.node).is_some());
        for container in members.flat_map(|it| it.containers.values()).filter(|it| it.runs()) {
            let known = view.task(&container.task.id).is_some_and(|task| task.may_run());
            assert!(known, "runs and is free: {container:?}");
        }
        for (id, state) in &self.ended {
            let found = view.task(id).map(|task| task.status.state);
            let stays = found.is_none_or(|it| it == *state || it == TaskState::Orphaned);
            assert!(stays, "{id} was reported as {state}, and is {found:?}");
        }
    }

    /// At rest, the world is as the state says, and every replica says the same.
    pub(crate) fn check_end(&self, cluster: &Cluster, agents: &[Agent], managers: &[Manager]) {
        let view = cluster.view();
        for manager in managers {
            assert_eq!(manager.state.snapshot().applied(), view.applied(), "a replica lags");
        }
        for agent in agents.iter().filter(|agent| agent.up && !agent.cut) {
            let runs = agent.containers.values().filter(|it| it.runs());
            let running: BTreeSet<TaskId> = runs.map(|it| it.task.id).collect();
            let on_node = view.tasks_on_node(&agent.node);
            let known = on_node.filter(|it| it.status.state == TaskState::Running);
            assert_eq!(running, known.map(|it| it.id).collect(), "on {}", agent.node);
            assert!(agent.untold().is_empty(), "not reported: {:?}", agent.untold());
            match view.node(&agent.node) {
                Some(node) => assert_eq!(node.status.state, NodeState::Ready, "{node:?} is there"),
                None => assert!(agent.containers.is_empty(), "left: {:?}", agent.containers),
            }
        }
    }
}
