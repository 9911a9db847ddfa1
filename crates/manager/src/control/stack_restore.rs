//! Starts the restore of a stack. The planner decides, and the leader drives it to its end.

use std::time::Duration;

use swarm_planner::{
    ImageReadings, ReplacedBinds, StackRestorePlan, StackRestoreRequest, admit_restore,
};
use swarm_proto::{DecodeError, v1};
use swarm_raft::ProposeError;
use swarm_types::history::{RestoreSource, StackRevision};
use swarm_types::object::deployment::{DeployAction, PlannedObject};
use swarm_types::object::volume_restore::StackRestore;
use swarm_types::{IdSource, Refusal, RequestId, Timestamp};
use tonic::Status;

use super::deployment::{check_version, stack_version};
use super::outcome::was_applied;
use super::{Control, invalid, retry};
use crate::{errors, origin};

impl Control {
    pub(super) async fn start_stack_restore(
        &self,
        id: RequestId,
        request: v1::RestoreStackRequest,
    ) -> Result<v1::RestoreStackResponse, Status> {
        let wanted = self.restore_request(id, request.clone()).map_err(invalid)?;
        let policy = self.conflict_policy(false);
        let images = ImageReadings::new();
        let binds = ReplacedBinds::new();
        let mut has_images = false;
        for _ in 0..retry::MAX_ATTEMPTS {
            let view = self.view(false).await?.snapshot;
            if was_applied(&view, id)? {
                return Ok(v1::RestoreStackResponse::default());
            }
            check_version(&view, &request.stack, request.stack_version)?;
            let cx = self.context(&view, &policy, &images, &binds);
            let plan = admit_restore(cx, wanted.clone(), &mut IdSource::system())
                .map_err(|it| self.with_names(&errors::rejected(&it)))?;
            // Registries are slow, and frequent standby rounds would outdate every attempt meanwhile.
            if !has_images {
                self.require_images(&view, &plan.rollback).await?;
                has_images = true;
            }
            let response = response(&plan, stack_version(&view, &request.stack));
            if request.dry_run {
                return Ok(response);
            }
            match self.propose(id, plan.start.expect, plan.start.changes).await? {
                Ok(()) => return Ok(response),
                Err(ProposeError::Refused(Refusal::Stale { .. })) => {}
                Err(error) => return Err(self.core.with_hostnames(&errors::not_proposed(&error))),
            }
        }
        Err(Status::failed_precondition(
            "the stack keeps changing, and nothing was written: try again",
        ))
    }

    fn restore_request(
        &self,
        id: RequestId,
        request: v1::RestoreStackRequest,
    ) -> Result<StackRestoreRequest, DecodeError> {
        let sources = request.sources.into_iter().map(RestoreSource::try_from);
        let stack = StackRestore {
            name: request.stack,
            revision: request.revision.map(StackRevision::try_from).transpose()?,
            taken_at: request.taken_at_ns.map(Timestamp),
            is_before_release: request.is_before_release,
            progress_deadline: Duration::from_nanos(request.progress_deadline_ns),
            principal: self.principal.principal.clone(),
            caller: origin::caller(),
            stopped: Vec::new(),
        };
        Ok(StackRestoreRequest {
            id: id.created(),
            stack,
            sources: sources.collect::<Result<_, _>>()?,
            force: request.force,
        })
    }
}

fn response(plan: &StackRestorePlan, stack_version: u64) -> v1::RestoreStackResponse {
    let is_listed =
        |it: &&PlannedObject| it.action != DeployAction::Keep || !it.held_back.is_empty();
    let objects = plan.rollback.objects.iter().filter(is_listed).map(|it| PlannedObject {
        held_back: it.held_back.clone(),
        ..PlannedObject::new(&it.kind, &it.name, it.action)
    });
    v1::RestoreStackResponse {
        revision: plan.revision,
        objects: objects.map(|it| v1::PlannedObject::from(&it)).collect(),
        warnings: plan.start.warnings.clone(),
        kept_for_ns: plan.kept_for.map(|it| it.as_nanos().try_into().unwrap_or(u64::MAX)),
        stack_version,
    }
}
