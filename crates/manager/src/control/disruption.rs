//! Commands that stop members. The planner's disruption budget decides.

use swarm_planner::{authorize_write, check_disruption, drain_members};
use swarm_proto::RefusalCode;
use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::{Change, Expect, Node, Reason, Refusal, RequestId, TaskId, TaskState};
use tonic::Status;

use super::outcome::was_applied;
use super::{Control, retry};
use crate::errors;

/// The part of a drain that concerns members.
#[derive(Default)]
pub(super) struct Drain {
    pub(super) expect: Vec<Expect>,
    pub(super) changes: Vec<Change>,
    pub(super) warning: Option<String>,
}

impl Control {
    /// Stops the members on a node. Without `force`, refuses a drain that exceeds a budget.
    pub(super) fn drain(&self, view: &Snapshot, node: &Node, force: bool) -> Result<Drain, Status> {
        let changes = drain_members(view, node.id);
        match check_disruption(view, &changes, self.core.raft.now()) {
            Ok(expect) => Ok(Drain { expect, changes, warning: None }),
            Err(over) if force => {
                Ok(Drain { expect: Vec::new(), changes, warning: Some(over.warning()) })
            }
            Err(over) => {
                let name = node.reference(view.namesakes(node));
                let remedy = format!("run `swarm node update --availability drain --force {name}`");
                Err(Status::failed_precondition(over.refusal(&remedy)))
            }
        }
    }

    /// Stops a task for a restart. Without `force`, refuses a restart that exceeds a budget.
    pub(super) async fn order_restart(
        &self,
        request: RequestId,
        task: TaskId,
        force: bool,
    ) -> Result<(), Status> {
        let desired = TaskState::Shutdown;
        let reason = Reason::Restarted;
        for _ in 0..retry::MAX_ATTEMPTS {
            let view = self.view(false).await?.snapshot;
            if was_applied(&view, request)? {
                return Ok(());
            }
            let changes = vec![Change::SetDesired { task, desired, reason }];
            let expect = match check_disruption(&view, &changes, self.core.raft.now()) {
                Ok(expect) => expect,
                // The proposal refuses a caller without rights, who must learn nothing about the members.
                Err(_) if force || authorize_write(&view, &self.principal, &changes).is_err() => {
                    Vec::new()
                }
                Err(over) => {
                    let remedy = format!("run `swarm task restart --force {task}`");
                    let refusal = Status::failed_precondition(over.refusal(&remedy));
                    return Err(RefusalCode::BudgetExceeded.on(refusal));
                }
            };
            match self.propose(request, expect, changes).await? {
                Err(ProposeError::Refused(Refusal::Stale { .. })) => {}
                done => {
                    return done.map_err(|error| self.with_names(&errors::not_proposed(&error)));
                }
            }
        }
        let unchecked = Status::failed_precondition("the other members keep changing: try again");
        Err(RefusalCode::BudgetExceeded.on(unchecked))
    }
}
