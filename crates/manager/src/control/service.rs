//! Services: create, update, remove, get, list.

use swarm_planner::{ConflictPolicy, Submission, TaskCounts, authorize_write, service_progress};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::{Change, RequestId, Service, ServiceId, TaskState};
use tonic::Status;

use super::{Control, credentials, invalid, object_id};

impl Control {
    pub(crate) async fn create(
        &self,
        request: RequestId,
        new: v1::CreateServiceRequest,
    ) -> Result<v1::CreateServiceResponse, Status> {
        let id = request.created();
        let mut policy = self.conflict_policy(new.allow_port_conflict);
        policy.allow_second_writer = new.allow_second_writer;
        policy.allow_downgrade = new.allow_downgrade;
        let spec = field::part(new.spec, "spec").map_err(invalid)?;
        let v1::UpdateServiceResponse { service, warnings, revision } =
            self.write_service(request, id, Submission::CreateService(id, spec), &policy).await?;
        Ok(v1::CreateServiceResponse { service, warnings, revision })
    }

    pub(super) async fn update(
        &self,
        request: RequestId,
        id: ServiceId,
        update: v1::UpdateServiceRequest,
    ) -> Result<v1::UpdateServiceResponse, Status> {
        let spec = field::part(update.spec, "spec").map_err(invalid)?;
        let submission = Submission::UpdateService(id, update.spec_version, spec);
        let mut policy = self.conflict_policy(update.allow_port_conflict);
        policy.allow_second_writer = update.allow_second_writer;
        policy.allow_downgrade = update.allow_downgrade;
        policy.allow_older_image = update.allow_older_image;
        self.write_service(request, id, submission, &policy).await
    }

    pub(super) async fn roll_back(
        &self,
        request: RequestId,
        id: ServiceId,
        rollback: v1::RollbackServiceRequest,
    ) -> Result<v1::UpdateServiceResponse, Status> {
        let submission = Submission::RollBackService(id, rollback.spec_version);
        let mut policy = self.conflict_policy(rollback.allow_port_conflict);
        policy.allow_second_writer = rollback.allow_second_writer;
        policy.allow_downgrade = rollback.allow_downgrade;
        self.write_service(request, id, submission, &policy).await
    }

    async fn write_service(
        &self,
        request: RequestId,
        id: ServiceId,
        submission: Submission,
        policy: &ConflictPolicy,
    ) -> Result<v1::UpdateServiceResponse, Status> {
        let warnings = self.submit(request, submission, policy).await?;
        let service = self.stored(&id)?;
        let revision = self.written_revision(&request, &id).unwrap_or_default();
        Ok(v1::UpdateServiceResponse { service, warnings, revision })
    }

    pub(super) async fn remove(
        &self,
        request: RequestId,
        id: ServiceId,
    ) -> Result<v1::RemoveServiceResponse, Status> {
        let before = self.core.raft.snapshot();
        let change = Change::RemoveService(id);
        self.change(request, Vec::new(), change.clone()).await?;
        // Under a used request id the call succeeds without a check, and must not name other stacks.
        let changes = [change];
        if authorize_write(&before, &self.principal, &changes).is_err() {
            return Ok(v1::RemoveServiceResponse::default());
        }
        // The present state may have the changes of other users too.
        let after = before.after(&changes).ok();
        let closed = after.iter().flat_map(|after| swarm_planner::closed_routes(&before, after));
        let warnings = closed.filter_map(|(_, warning)| warning.ok()).collect();
        Ok(v1::RemoveServiceResponse { warnings })
    }

    pub(super) async fn service(
        &self,
        request: v1::GetServiceRequest,
    ) -> Result<v1::GetServiceResponse, Status> {
        let id = object_id::<ServiceId>(&request.id)?;
        let view = self.view(request.stale).await?;
        let service = view.snapshot.service(&id).ok_or_else(|| not_found(&id))?;
        let progress = request.revision.map(|revision| {
            let networks_applied = self.networks_applied(&view.snapshot, service);
            service_progress(
                &view.snapshot,
                service,
                revision,
                networks_applied,
                self.core.raft.now(),
            )
        });
        let mut listed = self.listed(&view.snapshot, service);
        if progress.is_none() {
            listed.service = Some(credentials::without_in_revisions(service));
        }
        Ok(v1::GetServiceResponse {
            progress: progress.as_ref().map(Into::into),
            service: Some(listed),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn services(
        &self,
        request: v1::ListServicesRequest,
    ) -> Result<v1::ListServicesResponse, Status> {
        let view = self.view(request.stale).await?;
        let services = view.snapshot.services().map(|it| self.listed(&view.snapshot, it)).collect();
        Ok(v1::ListServicesResponse { services, applied_index: view.index(), age_ms: view.age_ms })
    }

    fn listed(&self, snapshot: &Snapshot, service: &Service) -> v1::ListedService {
        let TaskCounts { running, desired, outdated, is_completed, .. } =
            TaskCounts::of(snapshot, service);
        v1::ListedService {
            service: Some(credentials::without(service)),
            running,
            desired,
            outdated,
            is_completed,
            has_registry_auth: service.spec.has_login(),
            job: service.job.map(|job| {
                let tasks = snapshot.tasks_of_service(&service.id);
                let of_run: Vec<_> =
                    tasks.filter(|task| task.job_iteration == Some(job.iteration)).collect();
                let count = |state| of_run.iter().filter(|it| it.status.state == state).count();
                v1::JobProgress {
                    running: count(TaskState::Running) as u64,
                    completed: count(TaskState::Complete) as u64,
                }
            }),
        }
    }

    /// Whether every READY node has applied the addresses and ports of the service's tasks.
    pub(super) fn networks_applied(&self, snapshot: &Snapshot, service: &Service) -> bool {
        let iteration = service.job.map(|job| job.iteration);
        let connected = snapshot.tasks_of_service(&service.id).filter(|task| {
            let is_live =
                task.wanted() && task.job_iteration == iteration && !snapshot.is_lost(task);
            is_live && !task.networks.is_empty()
        });
        let newest = connected.map(|task| task.meta.version).max();
        newest.is_none_or(|it| it <= self.core.networks_everywhere())
    }

    /// The revision that a request wrote. The stored service may be much newer if the request is repeated.
    fn written_revision(&self, request: &RequestId, id: &ServiceId) -> Option<u64> {
        let snapshot = self.core.raft.snapshot();
        let revisions = &snapshot.service(id)?.revisions;
        let index = snapshot.request(request).and_then(|it| it.outcome.as_ref().ok().copied());
        let Some(index) = index else { return revisions.last().map(|it| it.number) };
        let first = revisions.iter().find(|it| it.index >= index)?;
        // If it was dropped, the number before the next stored one still shows which changes came later.
        Some(first.number.saturating_sub(u64::from(first.index > index)))
    }

    /// The service after a change.
    fn stored(&self, id: &ServiceId) -> Result<Option<v1::Service>, Status> {
        let snapshot = self.core.raft.snapshot();
        let service = snapshot.service(id).ok_or_else(|| {
            Status::aborted(format!("service {id} was changed, and removed right after that"))
        })?;
        Ok(Some(credentials::without(service)))
    }
}

fn not_found(id: &ServiceId) -> Status {
    Status::not_found(format!("service {id} not found"))
}
