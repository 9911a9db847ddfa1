//! Changes existing tasks. Desired and observed state only increase. Managers write the states up
//! to ASSIGNED, and agents the later ones. A manager ends a task only if no agent will.

use std::sync::Arc;
use std::time::Duration;

use swarm_types::fault::TaskFault;
use swarm_types::object::node::NodeState;
use swarm_types::object::task::NetworkAttachment;
use swarm_types::{
    AssignTask, Change, Node, ObjectId, ObserveTask, Reason, Refusal, Task, TaskId, TaskState,
    TaskStatus,
};

use super::{Txn, Writer, invalid};

impl Txn {
    pub(super) fn change_task(&mut self, change: &Change) -> Result<(), Refusal> {
        match change {
            Change::CreateTask(new) => self.create_task(new),
            Change::AssignTask(assign) => self.assign_task(assign),
            Change::SetTaskPending(id, networks) => self.set_task_pending(*id, networks),
            Change::ExplainTask(id, fault) => self.explain_task(*id, fault.as_ref()),
            Change::SetDesired { task, desired, reason } => {
                self.set_desired(*task, *desired, *reason)
            }
            Change::EndTask { task, state, message } => self.end_task(*task, *state, message),
            Change::RemoveTask(id) => self.remove_task(*id),
            Change::ObserveTask(observed) => self.observe_task(observed),
            _ => Ok(()),
        }
    }

    fn set_task_pending(
        &mut self,
        id: TaskId,
        networks: &[NetworkAttachment],
    ) -> Result<(), Refusal> {
        let mut task = Task::clone(self.task(id)?);
        if task.status.state != TaskState::New {
            return invalid(format!("task {id} is {} already", task.status.state));
        }
        let used: Vec<_> = networks.iter().map(|it| ObjectId::Network(it.network)).collect();
        self.need_all(&used)?;
        task.networks = networks.to_vec();
        task.status = self.status(TaskState::Pending, "pending task scheduling");
        self.rewrite(task, Writer::Planner)
    }

    fn assign_task(&mut self, assign: &AssignTask) -> Result<(), Refusal> {
        let mut task = Task::clone(self.unassigned(assign.task)?);
        if !task.wanted() {
            return invalid(format!("task {} now has the desired state {}", task.id, task.desired));
        }
        if task.node.is_some_and(|node| node != assign.node) {
            return invalid(format!("task {} belongs on another node", task.id));
        }
        self.need::<Node>(assign.node)?;
        task.node = Some(assign.node);
        task.primary = assign.primary;
        task.outlives_primary = assign.outlives_primary;
        task.generic.clone_from(&assign.generic);
        let service = task.service().and_then(|id| self.tables.services.get(&id));
        task.has_deployer = service.is_some_and(|it| !it.deployer.is_empty());
        task.volumes = self.bind_volumes(assign.node, &assign.volumes)?;
        task.volumes.extend(self.folder_volumes(&task, assign.node));
        self.correct_slots(&task)?;
        self.set_image_guards(&mut task);
        let known_as = self.set_data_hostname(&mut task);
        task.needs_folders = self.tie_folders(&task, assign.node, &known_as)?;
        task.status = self.status(TaskState::Assigned, &assign.message);
        self.rewrite(task, Writer::Planner)
    }

    fn explain_task(&mut self, id: TaskId, fault: Option<&TaskFault>) -> Result<(), Refusal> {
        let mut task = Task::clone(self.unassigned(id)?);
        if task.status.fault.as_ref() == fault {
            return Ok(());
        }
        task.status.fault = fault.cloned();
        task.status.at = self.wall;
        task.status.applied_at = self.at;
        self.rewrite(task, Writer::Planner)
    }

    pub(super) fn set_desired(
        &mut self,
        id: TaskId,
        desired: TaskState,
        reason: Reason,
    ) -> Result<(), Refusal> {
        let mut task = Task::clone(self.task(id)?);
        let known = matches!(
            desired,
            TaskState::Ready
                | TaskState::Running
                | TaskState::Complete
                | TaskState::Shutdown
                | TaskState::Remove
        );
        if !known {
            return invalid(format!("a task cannot have the desired state {desired}"));
        }
        if desired < task.desired {
            return invalid(format!(
                "task {id} has the desired state {}, not {desired}",
                task.desired
            ));
        }
        if desired == task.desired {
            return Ok(());
        }
        self.judge(&mut task);
        if task.wanted() {
            task.desired_since = self.at;
        }
        task.desired = desired;
        task.desired_reason = Some(reason);
        self.rewrite(task, Writer::Planner)
    }

    /// Managers end a task only if it was never assigned, or if its node was removed. Any other
    /// task may have a running container, which needs its slot, ports and addresses.
    fn end_task(&mut self, id: TaskId, state: TaskState, message: &str) -> Result<(), Refusal> {
        let mut task = Task::clone(self.task(id)?);
        let found = task.status.state;
        if found.is_terminal() {
            return invalid(format!("task {id} has already stopped: {found}"));
        }
        match state {
            TaskState::Shutdown if found < TaskState::Assigned => {}
            TaskState::Shutdown => {
                return invalid(format!("task {id} is {found}: only its node can stop it"));
            }
            TaskState::Orphaned if self.node_is_gone(&task) => {
                self.record_orphaned_writer(&task)?
            }
            TaskState::Orphaned => return invalid(format!("the node of task {id} is not down")),
            _ => return invalid(format!("a manager cannot end a task as {state}")),
        }
        let at = self.wall;
        let applied_at = self.at;
        let message = message.to_owned();
        task.status = TaskStatus { state, message, at, applied_at, ..task.status };
        self.rewrite(task, Writer::Planner)
    }

    fn node_is_gone(&self, task: &Task) -> bool {
        task.node.is_some_and(|id| match self.tables.nodes.get(&id) {
            Some(node) => node.status.state == NodeState::Down,
            None => true,
        })
    }

    fn remove_task(&mut self, id: TaskId) -> Result<(), Refusal> {
        let task = self.task(id)?;
        if !task.status.state.is_terminal() {
            return invalid(format!("task {id} is {}: stop it first", task.status.state));
        }
        self.drop_task(id)
    }

    /// A report without news is not an error. Agents repeat all reports in every new session.
    fn observe_task(&mut self, observed: &ObserveTask) -> Result<(), Refusal> {
        let ObserveTask { task: id, node, status, .. } = observed;
        let mut task = Task::clone(self.task(*id)?);
        self.check_report(&task, observed)?;
        if !status.supersedes(&task.status) {
            return Ok(());
        }
        // The task may have earned its verdict before this report, while no leader asked for it.
        self.judge_as_of(&mut task, self.at.before(Duration::from_nanos(1)));
        // The container has started for the first time, or its node has restarted it.
        let is_new_process =
            task.status.state < TaskState::Running || status.restarts > task.status.restarts;
        if is_new_process && status.state == TaskState::Running {
            task.ran_at = self.at;
            if task.needs_folders {
                self.confirm_folders(&task, *node)?;
            }
        }
        let was_ready = task.passes_readiness();
        let service = task.service();
        task.status = self.stamped(status, &task.status);
        self.judge(&mut task);
        let has_become_ready = task.passes_readiness() && !was_ready;
        self.rewrite(task, Writer::Report)?;
        if has_become_ready && let Some(service) = service {
            self.revoke_stale_readiness(service, *id)?;
        }
        Ok(())
    }

    /// Refuses a report unless the task's node sends it in its present session, with a state that nodes set.
    fn check_report(&self, task: &Task, observed: &ObserveTask) -> Result<(), Refusal> {
        let ObserveTask { task: id, node, session, status } = observed;
        if task.node != Some(*node) {
            return invalid(format!("task {id} is not on node {node}"));
        }
        let present = self.need::<Node>(*node)?.session.as_ref().map(|it| it.id);
        if present != Some(*session) {
            return Err(Refusal::Superseded(*session));
        }
        if task.status.state < TaskState::Assigned {
            return invalid(format!("task {id} is not assigned yet"));
        }
        if matches!(status.state, TaskState::Remove | TaskState::Orphaned) {
            return invalid(format!("a node cannot report a task as {}", status.state));
        }
        Ok(())
    }

    fn unassigned(&self, id: TaskId) -> Result<&Arc<Task>, Refusal> {
        let task = self.task(id)?;
        if task.status.state < TaskState::Assigned {
            return Ok(task);
        }
        invalid(format!("task {id} is {} already", task.status.state))
    }

    fn status(&self, state: TaskState, message: &str) -> TaskStatus {
        let message = message.to_owned();
        TaskStatus { state, at: self.wall, message, applied_at: self.at, ..TaskStatus::default() }
    }
}
