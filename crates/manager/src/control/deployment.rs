//! The control API for stacks and their deployments.
//!
//! The planner decides what a request changes. This file proposes the plan as one
//! group, and plans again after a conflict with a concurrent write.

use std::time::Duration;

use swarm_planner::{
    ConflictPolicy, DeployPlan, DeploymentOrigin, RollbackTarget, Submission, deployment_view,
    release_stage, upload_payload,
};
use swarm_proto::{RefusalCode, field, v1};
use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::object::deployment::{
    DeployAction, DeploymentState, PlannedObject, ReleaseStage, RolloutState,
};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{Change, Deployment, DeploymentId, IdSource, Refusal, RequestId, Timestamp};
use tonic::Status;

use super::admission::Readings;
use super::outcome::was_applied;
use super::{Control, credentials, invalid, single_calls};
use crate::{errors, origin};

/// Maximum number of attempts to plan a request while the state keeps changing.
const MAX_ATTEMPTS: usize = 20;
/// Bytes of secrets and configs that a deployment's own entry may have. An entry has at most 2 MiB.
const MAX_INLINE_BYTES: usize = 1 << 20;

/// The caller's conditions for a deploy or a rollback.
struct Terms {
    dry_run: bool,
    policy: ConflictPolicy,
    /// `None` if the caller accepts any loss.
    reviewed: Option<v1::ReviewedEffects>,
}

impl Terms {
    /// Refuses a loss that the user hasn't seen, as when the dry run could not read an image.
    fn check_losses(&self, plan: &DeployPlan) -> Result<(), Status> {
        let Some(reviewed) = &self.reviewed else { return Ok(()) };
        let mut losses = plan.data_effects.iter().filter(|it| it.is_loss());
        let unseen = losses.find(|it| !reviewed.effects.contains(&v1::DataEffect::from(*it)));
        let Some(loss) = unseen else { return Ok(()) };
        let text = format!(
            "the plan did not show what happens to {}, and nothing was written: review a new plan",
            loss.data
        );
        Err(RefusalCode::OutOfSequence.on(Status::failed_precondition(text)))
    }
}

impl Control {
    pub(super) async fn deploy(
        &self,
        request: RequestId,
        deploy: v1::DeployStackRequest,
    ) -> Result<v1::DeployStackResponse, Status> {
        let options: DeployOptions = field::part(deploy.options, "options").map_err(invalid)?;
        let stack: StackSpec = field::part(deploy.stack, "stack").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        let mut policy = self.conflict_policy(deploy.allow_port_conflict);
        policy.allow_downgrade = deploy.allow_downgrade;
        let submission = |view: &Snapshot, origin| {
            check_version(view, &stack.name, deploy.stack_version)?;
            Ok(Submission::Deploy(stack.clone(), options, origin))
        };
        let version = stack_version(&snapshot, &stack.name);
        let terms = Terms { dry_run: deploy.dry_run, policy, reviewed: deploy.reviewed };
        let response = self.release(request, snapshot, &terms, &stack.secrets, &submission).await?;
        Ok(v1::DeployStackResponse { stack_version: version, ..response })
    }

    pub(super) async fn roll_back_stack(
        &self,
        request: RequestId,
        rollback: v1::RollbackStackRequest,
    ) -> Result<v1::DeployStackResponse, Status> {
        let stack = &*rollback.stack;
        let deadline = Duration::from_nanos(rollback.progress_deadline_ns);
        let mut policy = self.conflict_policy(rollback.allow_port_conflict);
        policy.allow_downgrade = rollback.allow_downgrade;
        let submission = |view: &Snapshot, origin| {
            check_version(view, stack, rollback.stack_version)?;
            let target = match rollback.revision {
                0 => {
                    single_calls::rollback_target(view, stack)?.unwrap_or(RollbackTarget::Previous)
                }
                revision => RollbackTarget::Revision(revision),
            };
            Ok(Submission::RollBackStack(stack.to_owned(), target, deadline, origin))
        };
        let snapshot = self.view(false).await?.snapshot;
        let version = stack_version(&snapshot, stack);
        let terms = Terms { dry_run: rollback.dry_run, policy, reviewed: None };
        let mut response = self.release(request, snapshot, &terms, &[], &submission).await?;
        // The planner has left the work to a rollback that was running, and may have ended by now.
        if response.deployment.is_none() && !rollback.dry_run {
            let view = self.core.raft.snapshot();
            let last = view.deployments_of(stack).last();
            let running =
                last.filter(|it| it.is_rollback && it.status.state != DeploymentState::Completed);
            response.deployment = running.map(|it| (&deployment_view(&view, it)).into());
        }
        Ok(v1::DeployStackResponse { stack_version: version, ..response })
    }

    /// Admits and writes a submission. An empty plan is also proposed: it uses up the request id, so the
    /// state ignores delayed duplicates.
    async fn release(
        &self,
        request: RequestId,
        mut snapshot: Snapshot,
        terms: &Terms,
        mut unchecked_secrets: &[SecretSpec],
        submission: &(dyn Fn(&Snapshot, DeploymentOrigin) -> Result<Submission, Status> + Sync),
    ) -> Result<v1::DeployStackResponse, Status> {
        let policy = &terms.policy;
        let id: DeploymentId = request.created();
        let origin = DeploymentOrigin {
            id,
            principal: self.principal.principal.clone(),
            caller: origin::caller(),
        };
        let mut readings = Readings::default();
        for _ in 0..MAX_ATTEMPTS {
            let submission = submission(&snapshot, origin.clone());
            let written = snapshot.deployment(&id);
            if written.is_some() || was_applied(&snapshot, request)? {
                let target_revision = written.map_or(0, |it| it.target_revision);
                let plan = submission.map(|it| self.plan_of_retry(&snapshot, it, policy));
                let plan = DeployPlan { target_revision, ..plan.unwrap_or_default() };
                return Ok(response(&snapshot, id, plan, false));
            }
            let submission = submission?;
            if self.check_binds(&snapshot, &submission, &mut readings).await {
                snapshot = self.view(false).await?.snapshot;
                continue;
            }
            let mut plan = self
                .admit(&snapshot, submission, policy, &mut readings)
                .await
                .map_err(|it| self.with_names(&errors::rejected(&it)))?;
            if plan.target_revision != 0 {
                self.require_images(&snapshot, &plan).await?;
            }
            // This check calls the repository of the backups, so sizes and rights come first.
            for spec in std::mem::take(&mut unchecked_secrets) {
                super::backup::check_rotation(&snapshot, spec).await?;
            }
            terms.check_losses(&plan)?;
            if terms.dry_run {
                return Ok(response(&snapshot, id, plan, true));
            }
            if let Some(cause) = plan.blocked_by {
                return Err(RefusalCode::Blocked.on(Status::failed_precondition(cause)));
            }
            if !self.upload_large_payloads(&snapshot, &plan.changes).await? {
                let expect = std::mem::take(&mut plan.expect);
                let changes = std::mem::take(&mut plan.changes);
                match self.propose(request, expect, changes).await? {
                    Ok(()) => return Ok(response(&self.core.raft.snapshot(), id, plan, false)),
                    // The plan was checked against its snapshot, so the state has changed.
                    Err(ProposeError::Refused(refusal))
                        if !matches!(refusal, Refusal::Panicked(_) | Refusal::Aborted(_)) =>
                    {
                        tracing::debug!(%refusal, "a deployment is planned again");
                    }
                    Err(error) => return Err(errors::not_proposed(&error)),
                }
            }
            snapshot = self.view(false).await?.snapshot;
        }
        Err(Status::failed_precondition(
            "the stack keeps changing, and nothing was written: try again",
        ))
    }

    /// Writes the new secrets and configs as unused versions if one entry has no room for them. Returns
    /// whether it did.
    pub(super) async fn upload_large_payloads(
        &self,
        snapshot: &Snapshot,
        changes: &[Change],
    ) -> Result<bool, Status> {
        let uploads: Vec<Change> =
            changes.iter().filter_map(|change| upload_payload(snapshot, change)).collect();
        let bytes = |change: &Change| match change {
            Change::CreateSecret(it) => it.spec.data.expose().len(),
            Change::CreateConfig(it) => it.spec.data.len(),
            _ => 0,
        };
        let bytes: usize = uploads.iter().map(bytes).sum();
        if bytes <= MAX_INLINE_BYTES {
            return Ok(false);
        }
        for upload in uploads {
            self.change(IdSource::system().draw(), Vec::new(), upload).await?;
        }
        Ok(true)
    }

    pub(super) async fn deployments(
        &self,
        request: v1::ListDeploymentsRequest,
    ) -> Result<v1::ListDeploymentsResponse, Status> {
        let view = self.view(request.stale).await?;
        let snapshot = &view.snapshot;
        let mut listed: Vec<&Deployment> = match request.stack.as_str() {
            "" => snapshot.newest_deployments().map(AsRef::as_ref).collect(),
            stack => snapshot.deployments_of(stack).map(AsRef::as_ref).collect(),
        };
        listed.retain(|it| request.revision == 0 || it.revision == request.revision);
        listed.reverse();
        let mut views: Vec<_> = listed.iter().map(|it| deployment_view(snapshot, it)).collect();
        // The other requests are polled, and must not wait for nodes.
        if !request.stack.is_empty() && request.revision == 0 {
            self.add_lost_images(snapshot, &mut views).await;
        }
        let entries = listed.iter().flat_map(|it| &it.services);
        let changed = entries.filter(|entry| entry.action != DeployAction::Keep);
        let mut services = changed.filter_map(|entry| snapshot.service_by_name(&entry.name));
        let networks_applied = request.revision != 0
            && services.all(|service| self.networks_applied(snapshot, service));
        let stage = if networks_applied && let Some(deployment) = listed.first() {
            release_stage(snapshot, deployment, Timestamp::now())
        } else {
            ReleaseStage::Pending
        };
        Ok(v1::ListDeploymentsResponse {
            networks_applied,
            stage: field::put_word(stage),
            deployments: views.iter().map(Into::into).collect(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn forget(
        &self,
        request: RequestId,
        stack: String,
    ) -> Result<v1::ForgetDeploymentsResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        if was_applied(&snapshot, request)? {
            return Ok(v1::ForgetDeploymentsResponse::default());
        }
        let mut all: Vec<_> = snapshot.deployments_of(&stack).collect();
        if all.is_empty() {
            return Err(Status::not_found(format!("stack {stack} has no deployment")));
        }
        let needed = swarm_planner::revisions_in_history(&snapshot, &stack, self.core.raft.now());
        if !needed.is_empty() && !self.principal.is_admin() {
            return Err(Status::permission_denied(format!(
                "the history of stack {stack} needs its revisions: ask an admin to forget them"
            )));
        }
        // Without its deployment, a cancelled job would start.
        all.pop_if(|newest| {
            let mut services = newest.status.services.iter();
            newest.status.state.is_active()
                || services.any(|it| it.state == RolloutState::Cancelled)
        });
        let changes = all.iter().map(|it| Change::RemoveDeployment(it.id)).collect();
        self.change_all(request, Vec::new(), changes).await?;
        Ok(v1::ForgetDeploymentsResponse { revisions: all.iter().map(|it| it.revision).collect() })
    }

    /// Removes the services of a stack in one group, so that one refusal keeps all of them. The leader
    /// completes the removal of those that others depend on.
    pub(super) async fn remove_services_of(
        &self,
        request: RequestId,
        stack: String,
    ) -> Result<v1::RemoveServiceResponse, Status> {
        // Services outside of any stack have the empty name.
        if stack.is_empty() {
            return Err(Status::invalid_argument("a stack needs a name"));
        }
        let snapshot = self.view(false).await?.snapshot;
        let origin = match origin::change(&self.principal) {
            Some(Change::Origin(origin)) => *origin,
            _ => swarm_types::Origin::default(),
        };
        let changes = swarm_planner::remove_stack(&snapshot, &stack, &origin, self.core.raft.now());
        self.change_all(request, Vec::new(), changes).await?;
        Ok(v1::RemoveServiceResponse::default())
    }
}

/// Refuses a write if the stack has changed since the dry run.
pub(super) fn check_version(
    view: &Snapshot,
    stack: &str,
    expected: Option<u64>,
) -> Result<(), Status> {
    if expected.is_some_and(|it| it != stack_version(view, stack)) {
        let text = format!(
            "stack {stack} has changed, and nothing was written: review the changes and try again"
        );
        return Err(RefusalCode::OutOfSequence.on(Status::failed_precondition(text)));
    }
    Ok(())
}

/// A sum of versions. Unlike their maximum, it also changes when a service is removed.
pub(super) fn stack_version(view: &Snapshot, stack: &str) -> u64 {
    let services = view.services_in(stack);
    let newest = view.deployments_of(stack).last().map(|it| it.meta.spec_version);
    services.map(|it| it.meta.spec_version).chain(newest).fold(0, u64::wrapping_add)
}

fn response(
    snapshot: &Snapshot,
    id: DeploymentId,
    plan: DeployPlan,
    dry_run: bool,
) -> v1::DeployStackResponse {
    let object = |mut it: PlannedObject| {
        if !dry_run {
            it.spec = None;
            it.replaced_tasks = Vec::new();
        }
        let object = v1::PlannedObject::from(&it);
        v1::PlannedObject { spec: object.spec.map(credentials::without_in_spec), ..object }
    };
    let planned_revision = plan.changes.iter().find_map(|change| match change {
        Change::CreateDeployment(deployment) => Some(deployment.revision),
        _ => None,
    });
    v1::DeployStackResponse {
        planned_revision: planned_revision.unwrap_or_default(),
        deployment: snapshot.deployment(&id).map(|it| (&deployment_view(snapshot, it)).into()),
        objects: plan.objects.into_iter().map(object).collect(),
        data_effects: plan.data_effects.iter().map(Into::into).collect(),
        warnings: plan.warnings,
        blocked_by: plan.blocked_by.unwrap_or_default(),
        target_revision: plan.target_revision,
        stack_version: 0,
    }
}
