//! The control API for rehearsals. The leader's planner drives a rehearsal between these calls.

use std::sync::Arc;
use std::time::Duration;

use swarm_planner::{
    DeployPlan, DeploymentOrigin, ImageReadings, RehearsalRefusal, RehearsalRequest, ReplacedBinds,
    Submission, check_rehearsal_turn, rehearsal_without_fork, rehearse_release, start_rehearsal,
};
use swarm_proto::{RefusalCode, field, v1};
use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::rehearsal::{Trigger, Verdict, fork_name};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{IdSource, Refusal, RequestId};
use tonic::{Code, Status};

use super::admission::Readings;
use super::outcome::was_applied;
use super::{Control, invalid};
use crate::{errors, origin};

/// Maximum number of attempts to plan a request while the state keeps changing.
const MAX_ATTEMPTS: usize = 20;

impl Control {
    pub(crate) async fn begin_rehearsal(
        &self,
        id: RequestId,
        start: v1::StartRehearsalRequest,
    ) -> Result<v1::RehearsalResponse, Status> {
        let stack = start.stack;
        let trigger: Trigger = field::word(start.trigger, "trigger").map_err(invalid)?;
        if start.data.is_none() {
            let view = self.view(false).await?.snapshot;
            check_rehearsal_turn(&view, &stack, self.core.raft.now())
                .map_err(|refusal| self.rehearsal_refused(&refusal))?;
            return Ok(v1::RehearsalResponse::default());
        }
        let request = RehearsalRequest {
            id,
            stack: stack.clone(),
            trigger,
            data: field::part(start.data, "data").map_err(invalid)?,
            keeps_fork: start.keeps_fork,
            progress_deadline: Duration::from_nanos(start.progress_deadline_ns),
            origin: self.deployment_origin(id),
        };
        // Otherwise the record could say that the newest backups work although nobody has read them.
        if !request.data.wants_current_data() {
            return Err(Status::invalid_argument("the managers choose the data of a rehearsal"));
        }
        let policy = self.conflict_policy(false);
        let images = ImageReadings::new();
        let binds = ReplacedBinds::new();
        for _ in 0..MAX_ATTEMPTS {
            let view = self.view(false).await?.snapshot;
            if was_applied(&view, id)? {
                return Ok(response(&view, &stack, trigger));
            }
            let cx = self.context(&view, &policy, &images, &binds);
            let plan = start_rehearsal(cx, &request, &mut IdSource::system())
                .map_err(|refusal| self.rehearsal_refused(&refusal))?;
            let warnings = plan.warnings.clone();
            let is_written = match self.write_to_fork(id, &view, &stack, plan).await {
                // No attempt can succeed, as with a fork that exceeds a log entry. Without a verdict, this
                // stack's verification would stay due, and come before those of all others.
                Err(status) if status.code() == Code::InvalidArgument => {
                    let verdict = Verdict::CannotRehearse;
                    let cause = format!("the fork is refused: {}", status.message());
                    let now = self.core.raft.clock().wall();
                    let record =
                        rehearsal_without_fork(&view, id, &stack, trigger, verdict, cause, now);
                    let plan = DeployPlan { changes: vec![record], ..DeployPlan::default() };
                    self.write_to_fork(id, &view, &stack, plan).await?
                }
                written => written?,
            };
            if is_written {
                let started = response(&self.core.raft.snapshot(), &stack, trigger);
                return Ok(v1::RehearsalResponse { warnings, ..started });
            }
        }
        Err(keeps_changing())
    }

    pub(super) async fn release_on_fork(
        &self,
        request: RequestId,
        release: v1::RehearseReleaseRequest,
    ) -> Result<v1::RehearsalResponse, Status> {
        let id: RequestId = field::id(&release.rehearsal, "rehearsal").map_err(invalid)?;
        let deploy = release.deploy.unwrap_or_default();
        let options: DeployOptions = field::part(deploy.options, "options").map_err(invalid)?;
        let stack: StackSpec = field::part(deploy.stack, "stack").map_err(invalid)?;
        let mut policy = self.conflict_policy(deploy.allow_port_conflict);
        policy.allow_downgrade = deploy.allow_downgrade;
        let images = ImageReadings::new();
        let binds = ReplacedBinds::new();
        let mut readings = Readings::default();
        for _ in 0..MAX_ATTEMPTS {
            let view = self.view(false).await?.snapshot;
            if was_applied(&view, request)? {
                return Ok(response(&view, &stack.name, Trigger::Release));
            }
            let origin = self.deployment_origin(request);
            let submission = Submission::Deploy(stack.clone(), options, origin.clone());
            let production = self
                .admit(&view, submission, &policy, &mut readings)
                .await
                .map_err(|rejection| self.with_names(&errors::rejected(&rejection)))?;
            let cx = self.context(&view, &policy, &images, &binds);
            let plan =
                rehearse_release(cx, id, &stack.name, &production, origin, &mut IdSource::system())
                    .map_err(|refusal| self.rehearsal_refused(&refusal))?;
            if self.write_to_fork(request, &view, &stack.name, plan).await? {
                return Ok(response(&self.core.raft.snapshot(), &stack.name, Trigger::Release));
            }
        }
        Err(keeps_changing())
    }

    pub(super) async fn rehearsals(
        &self,
        request: v1::ListRehearsalsRequest,
    ) -> Result<v1::ListRehearsalsResponse, Status> {
        let view = self.view(request.stale).await?.snapshot;
        let all = view.rehearsals().iter();
        let listed = all.filter(|it| request.stack.is_empty() || it.stack == request.stack);
        Ok(v1::ListRehearsalsResponse { rehearsals: listed.map(Into::into).collect() })
    }

    /// Proposes a plan for the fork of `stack`, to which the caller needs no grant. Returns false if the request
    /// must be planned again.
    async fn write_to_fork(
        &self,
        request: RequestId,
        view: &Snapshot,
        stack: &str,
        plan: DeployPlan,
    ) -> Result<bool, Status> {
        let principal = Arc::new(self.principal.with_stack(&fork_name(stack)));
        let control = Self { core: Arc::clone(&self.core), access: self.access, principal };
        if control.upload_large_payloads(view, &plan.changes).await? {
            return Ok(false);
        }
        match control.propose(request, plan.expect, plan.changes).await? {
            Ok(()) => Ok(true),
            // The plan was checked against its snapshot, so the state has changed.
            Err(ProposeError::Refused(refusal))
                if !matches!(refusal, Refusal::Panicked(_) | Refusal::Aborted(_)) =>
            {
                tracing::debug!(%refusal, "a rehearsal is planned again");
                Ok(false)
            }
            Err(error) => Err(errors::not_proposed(&error)),
        }
    }

    fn deployment_origin(&self, request: RequestId) -> DeploymentOrigin {
        let principal = self.principal.principal.clone();
        DeploymentOrigin { id: request.created(), principal, caller: origin::caller() }
    }

    fn rehearsal_refused(&self, refusal: &RehearsalRefusal) -> Status {
        match refusal {
            RehearsalRefusal::Busy { stack } => {
                let may_read =
                    self.principal.is_admin() || self.principal.rights.stacks.contains(stack);
                let text = if may_read {
                    refusal.to_string()
                } else {
                    "another stack is being rehearsed".to_owned()
                };
                RefusalCode::Blocked.on(Status::failed_precondition(text))
            }
            RehearsalRefusal::BackupRuns { .. } => {
                RefusalCode::Blocked.on(Status::failed_precondition(refusal.to_string()))
            }
            _ => Status::failed_precondition(refusal.to_string()),
        }
    }
}

fn response(view: &Snapshot, stack: &str, trigger: Trigger) -> v1::RehearsalResponse {
    let rehearsal = view.rehearsal(stack, trigger).map(Into::into);
    v1::RehearsalResponse { rehearsal, warnings: Vec::new() }
}

fn keeps_changing() -> Status {
    Status::failed_precondition("the stack keeps changing, and nothing was written: try again")
}
