//! Stops and starts stacks. The planner decides what a request changes.

use swarm_planner::{RunStateError, RunStatePlan, start_stack, stop_stack};
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::RequestId;
use tonic::Status;

use super::Control;
use super::outcome::was_applied;

impl Control {
    pub(super) async fn stop_services_of(
        &self,
        request: RequestId,
        stack: String,
    ) -> Result<v1::StackRunStateResponse, Status> {
        self.set_run_state(request, |view| stop_stack(view, &stack)).await
    }

    pub(super) async fn start_services_of(
        &self,
        request: RequestId,
        stack: String,
    ) -> Result<v1::StackRunStateResponse, Status> {
        self.set_run_state(request, |view| start_stack(view, &stack, self.core.raft.now())).await
    }

    async fn set_run_state(
        &self,
        request: RequestId,
        plan: impl FnOnce(&Snapshot) -> Result<RunStatePlan, RunStateError>,
    ) -> Result<v1::StackRunStateResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        if was_applied(&snapshot, request)? {
            return Ok(v1::StackRunStateResponse::default());
        }
        let plan = plan(&snapshot).map_err(|error| match error {
            RunStateError::NotFound(_) => Status::not_found(error.to_string()),
            RunStateError::Busy(_) => Status::failed_precondition(error.to_string()),
        })?;
        self.change_all(request, plan.expect, plan.changes).await?;
        Ok(v1::StackRunStateResponse { warnings: plan.warnings })
    }
}
