//! Services: create, update, remove, get, list.

use swarm_planner::{
    VolumeReview, check_scheduled_job, review_sidecars, review_volumes, service_progress,
    update_service,
};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::convergence::WaitCursor;
use swarm_types::labels::drop_times_of_labels;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode, ServiceSpec, UpdateOrder};
use swarm_types::spec_warnings::{changed_volumes, spec_warnings};
use swarm_types::unsupported::unsupported;
use swarm_types::update::may_update;
use swarm_types::validate::{Validated, validate};
use swarm_types::{
    Change, Expect, Expected, IdSource, ObjectId, RequestId, Service, ServiceId, TaskState,
};
use tonic::Status;

use super::task_counts::{self, TaskCounts};
use super::{Control, credentials, disconnect, host_conflicts, invalid, object_id, placeholders};

impl Control {
    pub(crate) async fn create(
        &self,
        request: RequestId,
        new: v1::CreateServiceRequest,
    ) -> Result<v1::CreateServiceResponse, Status> {
        let spec = self.accepted(field::part(new.spec, "spec").map_err(invalid)?)?;
        let id: ServiceId = request.created();
        let snapshot = self.core.raft.snapshot();
        if !new.allow_port_conflict && snapshot.request(&request).is_none() {
            host_conflicts::check_ports(&snapshot, &spec, None)?;
        }

        let expect = vec![Expect { object: ObjectId::Service(id), what: Expected::Absent }];
        let mut warnings = warnings(&snapshot, None, &spec);
        let volumes = reviewed(&snapshot, &request, id, &spec)?;
        warnings.extend(volumes.warnings);
        let mut changes =
            vec![Change::CreateService(Box::new(Service::new(id, spec.into_inner())))];
        changes.extend(volumes.changes);
        self.change_all(request, expect, changes).await?;

        Ok(v1::CreateServiceResponse {
            service: self.stored(&id)?,
            warnings,
            cursor: self.cursor(&request),
        })
    }

    pub(super) async fn update(
        &self,
        request: RequestId,
        id: ServiceId,
        update: v1::UpdateServiceRequest,
    ) -> Result<v1::UpdateServiceResponse, Status> {
        let spec: ServiceSpec = field::part(update.spec, "spec").map_err(invalid)?;
        let snapshot = self.spec_seen(&request, &id, update.spec_version).await?;
        let spec = match snapshot.service(&id) {
            Some(stored) => {
                let mut spec = spec;
                spec.keep_credentials(&stored.spec);
                drop_times_of_labels(&stored.spec, &mut spec);
                self.accepted(spec)?
            }
            None => self.accepted(spec)?,
        };
        // A repeated request gets the first answer, even if the service has changed since.
        if snapshot.request(&request).is_none() {
            let stored = snapshot.service(&id).ok_or_else(|| not_found(&id))?;
            may_update(&stored.spec, &spec)
                .map_err(|error| Status::unimplemented(error.to_string()))?;
            check_scheduled_job(&snapshot, &stored.spec, &spec).map_err(invalid)?;
            if !update.allow_port_conflict {
                host_conflicts::check_ports(&snapshot, &spec, Some(&stored.spec))?;
            }
        }

        let what = Expected::SpecVersion(update.spec_version);
        let expect = vec![Expect { object: ObjectId::Service(id), what }];
        let spec = spec.into_inner();
        let mut warnings = warnings(&snapshot, snapshot.service(&id).map(|it| &it.spec), &spec);
        let volumes = reviewed(&snapshot, &request, id, &spec)?;
        warnings.extend(volumes.warnings);
        let mut changes = match snapshot.service(&id) {
            Some(stored) => update_service(&snapshot, stored, spec),
            None => vec![Change::UpdateService(id, Box::new(spec))],
        };
        changes.extend(volumes.changes);
        self.change_all(request, expect, changes).await?;

        Ok(v1::UpdateServiceResponse {
            service: self.stored(&id)?,
            warnings,
            cursor: self.cursor(&request),
        })
    }

    /// A state that is at least as new as the one on which the caller based the update. This
    /// replica may lag behind.
    async fn spec_seen(
        &self,
        request: &RequestId,
        id: &ServiceId,
        version: u64,
    ) -> Result<Snapshot, Status> {
        let snapshot = self.core.raft.snapshot();
        let seen = snapshot.service(id).is_some_and(|it| it.meta.spec_version == version);
        if seen || snapshot.request(request).is_some() {
            return Ok(snapshot);
        }
        Ok(self.view(false).await?.snapshot)
    }

    pub(super) async fn roll_back(
        &self,
        request: RequestId,
        id: ServiceId,
        spec_version: u64,
    ) -> Result<v1::UpdateServiceResponse, Status> {
        let what = Expected::SpecVersion(spec_version);
        let expect = vec![Expect { object: ObjectId::Service(id), what }];
        let status = UpdateStatus {
            state: UpdateState::RollbackStarted,
            started_at: Some(self.core.raft.now()),
            completed_at: None,
            unplaced_tasks: 0,
            message: "manually requested rollback".to_owned(),
        };
        self.change(request, expect, Change::RollbackService(id, Box::new(status))).await?;

        let (service, cursor) = (self.stored(&id)?, self.cursor(&request));
        Ok(v1::UpdateServiceResponse { service, warnings: Vec::new(), cursor })
    }

    pub(super) async fn remove(
        &self,
        request: RequestId,
        id: ServiceId,
    ) -> Result<v1::RemoveServiceResponse, Status> {
        self.change(request, Vec::new(), Change::RemoveService(id)).await?;
        Ok(v1::RemoveServiceResponse {})
    }

    pub(super) async fn service(
        &self,
        request: v1::GetServiceRequest,
    ) -> Result<v1::GetServiceResponse, Status> {
        let id = object_id::<ServiceId>(&request.id)?;
        let view = self.view(request.stale).await?;
        let service = view.snapshot.service(&id).ok_or_else(|| not_found(&id))?;
        let mut cursor = request.cursor.map(WaitCursor::try_from).transpose().map_err(invalid)?;
        let progress = cursor.as_mut().map(|cursor| {
            let networks_applied = self.networks_applied(&view.snapshot, service);
            service_progress(
                &view.snapshot,
                service,
                cursor,
                networks_applied,
                self.core.raft.now(),
            )
        });
        Ok(v1::GetServiceResponse {
            progress: progress.as_ref().map(Into::into),
            cursor: cursor.as_ref().map(Into::into),
            service: Some(self.listed(&view.snapshot, service)),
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
        let TaskCounts { running, desired, outdated, .. } = TaskCounts::of(snapshot, service);
        v1::ListedService {
            service: Some(credentials::without(service.into())),
            running,
            desired,
            outdated,
            has_registry_auth: credentials::are_stored(&service.spec),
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
        let connected =
            task_counts::wanted(snapshot, service).filter(|task| !task.networks.is_empty());
        let newest = connected.map(|task| task.meta.version).max();
        newest.is_none_or(|it| it <= self.core.networks_everywhere())
    }

    /// The complete, valid spec to store. Fails if it has unsupported options.
    pub(super) fn accepted(&self, spec: ServiceSpec) -> Result<Validated<ServiceSpec>, Status> {
        let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?;
        placeholders::checked(&spec)?;
        self.check_ports(&spec)?;
        if let Some(cluster) = self.core.raft.snapshot().cluster() {
            disconnect::check(&spec, cluster.spec.heartbeat_period)?;
        }
        let missing: Vec<String> = unsupported(&spec).iter().map(ToString::to_string).collect();
        if missing.is_empty() { Ok(spec) } else { Err(Status::unimplemented(missing.join("; "))) }
    }

    /// Rejects published ports that nodes use among each other, because the service would receive
    /// their packets.
    fn check_ports(&self, spec: &ServiceSpec) -> Result<(), Status> {
        let snapshot = self.core.raft.snapshot();
        let data_path = snapshot
            .cluster()
            .map(|cluster| [cluster.data_path_port, cluster.encrypted_data_path_port()]);
        let of_nodes = |port| data_path.is_some_and(|ports| ports.contains(&port));
        let managers = self.core.managers();
        let of_managers = |port: u16| {
            let mut ports = managers.iter().filter_map(|(_, addr)| addr.rsplit_once(':'));
            ports.any(|(_, number)| number.parse() == Ok(port))
        };
        for port in &spec.endpoint.ports {
            let (number, protocol) = (port.published, port.protocol);
            let purpose = match protocol {
                Protocol::Tcp if of_managers(number) => "is the port of the managers",
                Protocol::Udp if of_nodes(number) => "carries the traffic between nodes",
                _ => continue,
            };
            let protocol = protocol.as_str();
            return Err(Status::invalid_argument(format!(
                "port {number}/{protocol} {purpose}: publish another one"
            )));
        }
        Ok(())
    }

    /// The start of the wait for a change. The stored service may be much newer if the request is repeated.
    fn cursor(&self, request: &RequestId) -> Option<v1::WaitCursor> {
        let snapshot = self.core.raft.snapshot();
        let done = snapshot.request(request)?;
        let (index, changed_at) = (*done.outcome.as_ref().ok()?, done.at);
        Some((&WaitCursor { index, changed_at, ..WaitCursor::default() }).into())
    }

    /// The service after a change.
    fn stored(&self, id: &ServiceId) -> Result<Option<v1::Service>, Status> {
        let snapshot = self.core.raft.snapshot();
        let service = snapshot.service(id).ok_or_else(|| {
            Status::aborted(format!("service {id} was changed, and removed right after that"))
        })?;
        Ok(Some(credentials::without(service.as_ref().into())))
    }
}

/// Checks the volumes and sidecars of a spec. A repeated request gets the first answer, so
/// it is not checked.
fn reviewed(
    snapshot: &Snapshot,
    request: &RequestId,
    id: ServiceId,
    spec: &ServiceSpec,
) -> Result<VolumeReview, Status> {
    if snapshot.request(request).is_some() {
        return Ok(VolumeReview::default());
    }
    let old = snapshot.service(&id).map(|it| &it.spec);
    super::route::check_issuers(snapshot, &[spec])?;
    let warnings = review_sidecars(snapshot, old, spec).map_err(invalid)?;
    let mut review = review_volumes(snapshot, id, old, spec).map_err(invalid)?;
    review.warnings.extend(warnings);
    Ok(review)
}

/// The warnings about a spec, except those about its volumes. `stored` is the present spec; `None` for a
/// new service.
pub(super) fn warnings(
    snapshot: &Snapshot,
    stored: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Vec<String> {
    let known = stored.map(spec_warnings).unwrap_or_default();
    let mut warnings =
        stored.map_or_else(|| host_conflicts::firewalls(snapshot, spec), |_| Vec::new());
    warnings.extend(shared_ports(spec));
    warnings.extend(host_conflicts::proxy_ports(snapshot, spec));
    warnings.extend(spec_warnings(spec).into_iter().filter(|it| !known.contains(it)));
    warnings.extend(stored.into_iter().flat_map(|stored| changed_volumes(stored, spec)));
    warnings
}

/// Warns if tasks need the same port on a node, because then only one of them can run there.
fn shared_ports(spec: &ServiceSpec) -> Vec<String> {
    let starts_first = spec.update.as_ref().is_some_and(|it| it.order == UpdateOrder::StartFirst);
    let is_fixed = |port: &&PortConfig| port.mode == PublishMode::Host && port.published != 0;
    let port = spec.endpoint.ports.iter().find(is_fixed).filter(|_| starts_first);
    let warning = port.map(|port| {
        format!(
            "port {}/{} can have one task per node: where no other node takes the new task, the old one \
             stops first, despite the order start-first",
            port.published,
            port.protocol.as_str()
        )
    });
    warning.into_iter().collect()
}

fn not_found(id: &ServiceId) -> Status {
    Status::not_found(format!("service {id} not found"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::spec::service::UpdateConfig;
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    #[test]
    fn start_first_warns_of_a_port_that_one_task_per_node_can_have() {
        let mut spec = ServiceSpec::default();
        spec.endpoint.ports = vec![PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published: 8080,
            mode: PublishMode::Host,
            host_ip: None,
        }];
        for (order, warnings) in [(UpdateOrder::StopFirst, 0), (UpdateOrder::StartFirst, 1)] {
            spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
            assert_eq!(shared_ports(&spec).len(), warnings);
        }
    }

    #[test]
    fn label_sets_stop_after_disconnect_until_it_is_removed() {
        let valid =
            |spec: ServiceSpec| validate(spec, &mut IdSource::system()).unwrap().into_inner();
        let seconds =
            |spec: &ServiceSpec| spec.task.container().unwrap().stop_after_disconnect.as_secs();
        let mut spec = ServiceSpec::default();
        spec.annotations.labels.insert("swarm.stop-after-disconnect".to_owned(), "20s".to_owned());
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            "db:1".clone_into(&mut container.image);
        }

        let stored = valid(spec);
        let mut update = stored.clone();
        update.annotations.labels.clear();
        drop_times_of_labels(&stored, &mut update);

        assert_eq!([seconds(&stored), seconds(&valid(update))], [20, 0]);
        assert!(disconnect::check(&stored, Duration::from_secs(7)).is_err());
    }
}
