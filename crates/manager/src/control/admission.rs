//! Runs the planner's admission for a request, on a state that is new enough.

use swarm_planner::{
    AdmissionContext, ConflictPolicy, DeployPlan, Rejection, Submission, admit, authorize_write,
    retry_warnings,
};
use swarm_state::Snapshot;
use swarm_types::{Group, IdSource, Refusal, RequestId};
use tonic::Status;

use super::Control;
use crate::errors::rejected;

impl Control {
    /// Admits and writes a service or network. Returns warnings.
    pub(super) async fn submit(
        &self,
        request: RequestId,
        submission: Submission,
        policy: &ConflictPolicy,
    ) -> Result<Vec<String>, Status> {
        let decide = |view: &Snapshot, submission| match view.request(&request) {
            // A retry gets the stored outcome.
            Some(_) => Ok(self.plan_of_retry(view, submission, policy)),
            None => self.admit(view, submission, policy),
        };
        let plan = match decide(&self.core.raft.snapshot(), submission.clone()) {
            decided @ (Ok(_) | Err(Rejection::Invalid(_) | Rejection::Unsupported(_))) => decided,
            // This replica may lag behind the state that the caller has seen.
            Err(_) => decide(&self.view(false).await?.snapshot, submission),
        };
        let plan = plan.map_err(|rejection| self.with_names(&rejected(&rejection)))?;
        self.change_all(request, plan.expect, plan.changes).await?;
        Ok(plan.warnings)
    }

    pub(super) fn admit(
        &self,
        view: &Snapshot,
        submission: Submission,
        policy: &ConflictPolicy,
    ) -> Result<DeployPlan, Rejection> {
        let cx =
            AdmissionContext { view, caller: &self.principal, policy, now: self.core.raft.now() };
        admit(cx, submission, &mut IdSource::system())
    }

    /// A plan with warnings, and without changes.
    pub(super) fn plan_of_retry(
        &self,
        view: &Snapshot,
        submission: Submission,
        policy: &ConflictPolicy,
    ) -> DeployPlan {
        let cx =
            AdmissionContext { view, caller: &self.principal, policy, now: self.core.raft.now() };
        let warnings = retry_warnings(cx, submission, &mut IdSource::system());
        DeployPlan { warnings, ..DeployPlan::default() }
    }

    pub(super) fn conflict_policy(&self, allow_port_conflict: bool) -> ConflictPolicy {
        let managers = self.core.managers();
        let ports = managers.iter().filter_map(|(_, addr)| addr.rsplit_once(':')?.1.parse().ok());
        ConflictPolicy {
            manager_ports: ports.collect(),
            allow_port_conflict,
            allow_second_writer: false,
            allow_older_image: false,
        }
    }

    /// Authorizes any group for the caller. Returns the group to propose, or the refusal that the state would
    /// give.
    pub(super) async fn authorized(
        &self,
        mut group: Group,
    ) -> Result<Result<Group, Refusal>, Status> {
        let state = if self.principal.is_admin() {
            self.core.raft.snapshot()
        } else {
            self.view(false).await?.snapshot
        };
        if state.request(&group.request).is_some() {
            // A retry gets the stored outcome. That outcome may expire before `apply`, so the group
            // must have no unchecked changes.
            group.changes.clear();
        }
        match authorize_write(&state, &self.principal, &group.changes) {
            Ok(conditions) => group.expect.extend(conditions),
            Err(Rejection::Refused(refusal)) => return Ok(Err(refusal)),
            Err(rejection) => return Err(rejected(&rejection)),
        }
        Ok(Ok(group))
    }
}
