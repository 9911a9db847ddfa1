//! Starts and cancels operations on volumes, and changes their labels. The planner decides.

use swarm_planner::{
    OperationRequest, VolumeDecision, as_proposed, cancel_operation, departures, start_operation,
    update_labels,
};
use swarm_proto::{RefusalCode, field, v1};
use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::history::RestoreSource;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{ClusterTime, IdSource, OperationId, Refusal, RequestId, Volume, VolumeId};
use tonic::Status;

use super::outcome::was_applied;
use super::{Control, invalid, retry};
use crate::errors;

impl Control {
    pub(super) async fn start_operation(
        &self,
        request: RequestId,
        start: v1::StartVolumeOperationRequest,
    ) -> Result<v1::StartVolumeOperationResponse, Status> {
        use OperationKind::{Check, Cleanup, Convert, Standby};
        let v1::StartVolumeOperationRequest {
            volume,
            stack,
            snapshot,
            new_volume,
            copy,
            force,
            with_group,
            ..
        } = start;
        let kind = field::word(start.kind, "kind").map_err(invalid)?;
        if matches!(kind, Check | Cleanup | Convert | Standby) {
            return Err(invalid(format!("only the leader starts a {}", kind.as_str())));
        }
        let node = start.node.map(|id| field::id(&id, "node")).transpose().map_err(invalid)?;
        let id = if volume.is_empty() { point_id(request) } else { request.created() };
        let wanted = OperationRequest {
            id,
            kind,
            volume,
            stack,
            node,
            source: start.source.map(RestoreSource::try_from).transpose().map_err(invalid)?,
            snapshot,
            new_volume,
            copy,
            force,
            with_group,
            by_deployer: !self.principal.is_admin(),
        };
        if start.dry_run {
            return self.check_operation(&wanted).await;
        }
        let decide = |snapshot: &Snapshot, now| {
            // A repeated request finds its operation.
            let is_repeated = snapshot.volumes().any(|volume| {
                volume.operations().any(|it| it.id == id)
                    || volume.activity.outcome(kind).is_some_and(|it| it.id == id)
            });
            if is_repeated {
                return Ok(VolumeDecision::default());
            }
            start_operation(snapshot, &wanted, &mut IdSource::system(), now)
                .map_err(|refusal| Status::failed_precondition(refusal.to_string()))
        };
        let warnings = self.decide(request, decide).await?;
        Ok(v1::StartVolumeOperationResponse {
            operation: field::put_id(id),
            warnings,
            volumes: Vec::new(),
        })
    }

    async fn check_operation(
        &self,
        wanted: &OperationRequest,
    ) -> Result<v1::StartVolumeOperationResponse, Status> {
        let view = self.view(false).await?.snapshot;
        let decision =
            start_operation(&view, wanted, &mut IdSource::system(), self.core.raft.now())
                .map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        let after = view.after(&decision.changes);
        let after = after.map_err(|it| Status::failed_precondition(it.to_string()))?;
        let taking_part = after.volumes().filter(|volume| {
            view.volume(&volume.id).is_some() && volume.operations().any(|it| it.id == wanted.id)
        });
        Ok(v1::StartVolumeOperationResponse {
            operation: field::put_id(wanted.id),
            warnings: decision.warnings,
            volumes: taking_part.map(|it| it.name().to_owned()).collect(),
        })
    }

    pub(super) async fn cancel_operation(
        &self,
        request: RequestId,
        id: VolumeId,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        let decide = |view: &Snapshot, now| {
            cancel_operation(view, found(view, id)?, now)
                .map_err(|refusal| Status::failed_precondition(refusal.to_string()))
        };
        Ok(v1::ChangeVolumeResponse { warnings: self.decide(request, decide).await? })
    }

    pub(super) async fn update_labels(
        &self,
        request: RequestId,
        id: VolumeId,
        update: v1::UpdateVolumeLabelsRequest,
    ) -> Result<v1::ChangeVolumeResponse, Status> {
        let decide = |view: &Snapshot, _| {
            let mut decision =
                update_labels(view, found(view, id)?, &update.set, &update.remove)
                    .map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
            // The proposal reports a change that the state refuses.
            let after = view.after(&as_proposed(&self.principal, &decision.changes));
            let leaving = after.map(|after| departures(view, &after)).unwrap_or_default();
            if !leaving.is_empty() && !update.may_leave_pool {
                let refusal = Status::failed_precondition(leaving.join("; "));
                return Err(RefusalCode::Unconfirmed.on(refusal));
            }
            decision.warnings.extend(leaving);
            Ok(decision)
        };
        Ok(v1::ChangeVolumeResponse { warnings: self.decide(request, decide).await? })
    }

    /// Commits a decision, and returns its warnings. A decision on an outdated version is made again.
    async fn decide(
        &self,
        request: RequestId,
        decide: impl Fn(&Snapshot, ClusterTime) -> Result<VolumeDecision, Status>,
    ) -> Result<Vec<String>, Status> {
        for _ in 0..retry::MAX_ATTEMPTS {
            let snapshot = self.view(false).await?.snapshot;
            if was_applied(&snapshot, request)? {
                return Ok(Vec::new());
            }
            let VolumeDecision { expect, changes, warnings } =
                decide(&snapshot, self.core.raft.now())?;
            match self.propose(request, expect, changes).await? {
                Ok(()) => return Ok(warnings),
                Err(ProposeError::Refused(Refusal::Stale { .. })) => {}
                Err(error) => return Err(self.core.with_hostnames(&errors::not_proposed(&error))),
            }
        }
        Err(Status::failed_precondition("the volume keeps changing: try again"))
    }
}

/// The snapshots of a whole stack get the operation's id, so a client must not be able to choose one that
/// earlier snapshots have.
fn point_id(request: RequestId) -> OperationId {
    let key = std::array::from_fn(|index| request.bytes().get(index).copied().unwrap_or_default());
    IdSource::keyed(key).draw()
}

fn found(snapshot: &Snapshot, id: VolumeId) -> Result<&Volume, Status> {
    let missing = || Status::failed_precondition(format!("volume {id} not found"));
    snapshot.volume(&id).map(AsRef::as_ref).ok_or_else(missing)
}
