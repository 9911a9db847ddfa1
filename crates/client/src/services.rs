//! Services, tasks and nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::shared::TemplateReader;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{IdSource, Node, NodeId, RequestId, Service, ServiceId, Task};

use crate::resolve::pick;
use crate::retry::{call, read};
use crate::{Answer, Client, ClientError, Consistency};

/// A service with the number of its running tasks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceRow {
    /// The stored object, without registry credentials; see [`Self::has_registry_auth`].
    pub service: Service,
    /// Number of running tasks. Tasks with an order to stop do not count. For a job, completed
    /// tasks count too.
    pub running: u64,
    /// Desired number of tasks; for a job, of completions.
    pub desired: u64,
    /// Number of running tasks that have an earlier spec, by their image.
    pub outdated: BTreeMap<String, u64>,
    /// Whether the nodes get a login for the registry of its image.
    pub has_registry_auth: bool,
    /// The service is not a job, and has done its work, as a migration does.
    pub is_completed: bool,
    /// `None` if the service is not a job.
    pub job: Option<JobProgress>,
}

/// Tasks of the present run of a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JobProgress {
    /// Tasks that run.
    pub running: u64,
    /// Number of completed tasks.
    pub completed: u64,
}

impl ServiceRow {
    /// Number of tasks of a job that should run at the same time. The job may need more tasks in
    /// total.
    #[must_use]
    pub fn concurrent(&self) -> u64 {
        match (self.service.spec.mode, self.job) {
            _ if self.service.is_stopped() => 0,
            (ServiceMode::ReplicatedJob { max_concurrent, .. }, _) => max_concurrent,
            (_, Some(job)) => self.desired.saturating_sub(job.completed),
            (_, None) => self.desired,
        }
    }
}

/// The answer to creating, updating or rolling back a service. The change is committed, but its
/// tasks may not run yet: pass this to [`Client::wait_converged`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changed {
    /// The service with the new spec and versions, on which a further update can be based.
    pub service: Service,
    /// Warnings for the user. The change was made.
    pub warnings: Vec<String>,
    /// The revision that the change wrote.
    pub revision: u64,
}

impl Changed {
    /// Makes the wait cover the update that was already under way, so that it reports that update's failure.
    pub fn include_earlier_update(&mut self) {
        self.revision = self.service.current_revision().map_or(self.revision, |it| it.rollout);
    }
}

/// For a wait that begins with this version of the service.
impl From<Service> for Changed {
    fn from(service: Service) -> Self {
        let revision = service.current_revision().map_or(0, |it| it.number);
        Self { revision, service, warnings: Vec::new() }
    }
}

/// Selects tasks. An empty list selects all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskFilter {
    /// Only tasks of these services.
    pub services: Vec<ServiceId>,
    /// Only tasks on these nodes.
    pub nodes: Vec<NodeId>,
    /// Selects the attachment tasks of other programs' containers instead of all remaining tasks.
    pub attachments: bool,
}

impl Client {
    /// Creates a service.
    ///
    /// It returns once the managers have stored the spec, before any task runs. Use
    /// [`Self::wait_converged`] to wait for the tasks.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid or the name is in use.
    pub fn create_service<'a>(
        &'a self,
        spec: &'a ServiceSpec,
    ) -> BoxFuture<'a, Result<Changed, ClientError>> {
        self.create_service_like(spec, None)
    }

    /// As [`Self::create_service`], for a spec whose task is a copy from the service `like`.
    ///
    /// # Errors
    ///
    /// Also [`ClientError::Refused`] if that service has settings that this version does not know.
    pub fn create_service_like<'a>(
        &'a self,
        spec: &'a ServiceSpec,
        like: Option<ServiceId>,
    ) -> BoxFuture<'a, Result<Changed, ClientError>> {
        Box::pin(async move {
            let request = v1::CreateServiceRequest {
                request_id: request_id(),
                spec: Some(spec.into()),
                allow_port_conflict: self.allow_port_conflict,
                allow_downgrade: self.allow_downgrade,
                allow_second_writer: self.allow_second_writer,
                like: like.map(field::put_id),
            };
            let answer = call!(self.control().create_service(request))?;
            self.changed(answer.service, answer.warnings, answer.revision)
        })
    }

    /// Replaces the spec of a service, unless it has changed since `service` was read.
    ///
    /// `spec` is the whole new spec, not a patch. The check uses `service.meta.spec_version`, so
    /// task reports and the managers' own progress don't make it fail. The rolling update continues
    /// after the call returns.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid or has changed.
    pub fn update_service<'a>(
        &'a self,
        service: &'a Service,
        spec: &'a ServiceSpec,
    ) -> BoxFuture<'a, Result<Changed, ClientError>> {
        Box::pin(async move {
            let request = v1::UpdateServiceRequest {
                request_id: request_id(),
                id: field::put_id(service.id),
                spec_version: service.meta.spec_version,
                spec: Some(spec.into()),
                allow_port_conflict: self.allow_port_conflict,
                allow_downgrade: self.allow_downgrade,
                allow_second_writer: self.allow_second_writer,
                allow_older_image: self.allow_older_image,
            };
            let answer = call!(self.control().update_service(request))?;
            self.changed(answer.service, answer.warnings, answer.revision)
        })
    }

    /// Returns to the spec before the last update, unless the spec has changed since `service` was
    /// read. The rollback settings of the service apply.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if there is no previous spec, or if the spec has changed.
    pub fn rollback_service<'a>(
        &'a self,
        service: &'a Service,
    ) -> BoxFuture<'a, Result<Changed, ClientError>> {
        Box::pin(async move {
            let request = v1::RollbackServiceRequest {
                request_id: request_id(),
                id: field::put_id(service.id),
                spec_version: service.meta.spec_version,
                allow_port_conflict: self.allow_port_conflict,
                allow_downgrade: self.allow_downgrade,
                allow_second_writer: self.allow_second_writer,
            };
            let answer = call!(self.control().rollback_service(request))?;
            self.changed(answer.service, answer.warnings, answer.revision)
        })
    }

    /// Removes a service, and returns warnings. Its tasks stop after that.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the service does not exist.
    pub fn remove_service(&self, id: ServiceId) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::RemoveServiceRequest { request_id: request_id(), id: field::put_id(id) };
            Ok(call!(self.control().remove_service(request))?.warnings)
        })
    }

    /// All services by id.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn services(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<ServiceRow>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListServicesRequest { stale: consistency == Consistency::Stale };
            let answer = read!(self.control().list_services(request))?;
            let value: Result<Vec<_>, _> =
                answer.services.into_iter().map(|it| self.row(it)).collect();
            Ok(self::answer(value?, answer.applied_index, answer.age_ms))
        })
    }

    /// Finds a service by id, name or unique start of an id.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::services`].
    pub fn service<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Service>, ClientError>> {
        Box::pin(async move {
            let rows = self.services(consistency).await?;
            let id = |row: &ServiceRow| row.service.id;
            let found = pick(
                "service",
                wanted,
                &rows.value,
                |row| row.service.id.as_str(),
                |row| row.service.spec.annotations.name.as_str(),
            )
            .map(id)?;
            let service = rows.value.into_iter().find(|row| row.service.id == found);
            let missing = || ClientError::not_found("service", wanted, std::iter::empty::<&str>());
            let value = service.map(|row| row.service).ok_or_else(missing)?;
            Ok(Answer { value, applied_index: rows.applied_index, age: rows.age })
        })
    }

    /// As [`Self::service`], with all its revisions.
    ///
    /// # Errors
    ///
    /// As [`Self::service`].
    pub fn service_with_revisions<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Service>, ClientError>> {
        Box::pin(async move {
            let id = field::put_id(self.service(wanted, consistency).await?.value.id);
            let stale = consistency == Consistency::Stale;
            let request = v1::GetServiceRequest { id, stale, revision: None };
            let found = read!(self.control().get_service(request))?;
            let row = self.row(found.service.unwrap_or_default())?;
            Ok(answer(row.service, found.applied_index, found.age_ms))
        })
    }

    /// Tasks with their history, ordered by service and slot, the newest of a slot first.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn tasks<'a>(
        &'a self,
        filter: &'a TaskFilter,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Vec<Task>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListTasksRequest {
                services: filter.services.iter().map(|id| field::put_id(*id)).collect(),
                nodes: filter.nodes.iter().map(|id| field::put_id(*id)).collect(),
                stale: consistency == Consistency::Stale,
                attachments: filter.attachments,
            };
            let answer = read!(self.control().list_tasks(request))?;
            let value = read_tasks(answer.templates, answer.tasks);
            let value = value.map_err(|error| self.unreadable(error))?;
            Ok(self::answer(value, answer.applied_index, answer.age_ms))
        })
    }

    /// Whether a task of the job's present run has not ended.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader.
    pub async fn is_job_running(&self, job: &Service) -> Result<bool, ClientError> {
        let filter = TaskFilter { services: vec![job.id], ..TaskFilter::default() };
        let tasks = self.tasks(&filter, Consistency::Linearizable).await?.value;
        let iteration = job.job.map(|job| job.iteration);
        let is_on = |task: &Task| task.wanted() && !task.status.state.is_terminal();
        Ok(tasks.iter().any(|task| task.job_iteration == iteration && is_on(task)))
    }

    /// All nodes by id.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn nodes(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<Node>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListNodesRequest { stale: consistency == Consistency::Stale };
            let answer = read!(self.control().list_nodes(request))?;
            let nodes: Result<Vec<Node>, _> =
                answer.nodes.into_iter().map(Node::try_from).collect();
            let value = nodes.map_err(|error| self.unreadable(error))?;
            Ok(self::answer(value, answer.applied_index, answer.age_ms))
        })
    }

    fn row(&self, listed: v1::ListedService) -> Result<ServiceRow, ClientError> {
        let service = field::part(listed.service, "service");
        let service = service.map_err(|error| self.unreadable(error))?;
        Ok(ServiceRow {
            service,
            running: listed.running,
            desired: listed.desired,
            outdated: listed.outdated,
            is_completed: listed.is_completed,
            has_registry_auth: listed.has_registry_auth,
            job: listed.job.map(|it| JobProgress { running: it.running, completed: it.completed }),
        })
    }

    fn changed(
        &self,
        service: Option<v1::Service>,
        warnings: Vec<String>,
        revision: u64,
    ) -> Result<Changed, ClientError> {
        let service = field::part(service, "service").map_err(|error| self.unreadable(error))?;
        Ok(Changed { service, warnings, revision })
    }
}

pub(crate) fn request_id() -> Vec<u8> {
    field::put_id(IdSource::system().draw::<RequestId>())
}

fn read_tasks(
    templates: Vec<v1::Template>,
    tasks: Vec<v1::Task>,
) -> Result<Vec<Task>, DecodeError> {
    let templates = TemplateReader::new(templates)?;
    tasks.into_iter().map(|task| templates.task(task)).collect()
}

pub(crate) fn answer<T>(value: T, applied_index: u64, age_ms: Option<u64>) -> Answer<T> {
    Answer { value, applied_index, age: age_ms.map(Duration::from_millis) }
}
