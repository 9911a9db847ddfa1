//! Services. Users write the spec, and the planner writes the rest of the object.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_types::object::job::{Gaps, JobStatus};
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::object::service::{Endpoint, PendingRemoval, RunState, UpdateStatus};
use swarm_types::object::storage::Storage;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceMode, ServiceSpec};
use swarm_types::{Config, ObjectId, Refusal, Secret, Service, ServiceId};

use super::revision::{continue_rollout, rollback_target_mut};
use super::{Txn, Writer, invalid};
use crate::claims::Claim;
use crate::kind::service_references;

impl Txn {
    pub(super) fn create_service(&mut self, service: &Service) -> Result<(), Refusal> {
        self.need_no_leftover(service.id)?;
        self.need_referenced(&service.spec)?;
        self.need_same_fork(None, &service.spec.annotations)?;
        self.need_endpoint(&service.endpoint)?;
        let job = service.spec.mode.is_job().then(|| {
            if service.spec.is_scheduled() {
                self.new_schedule(JobStatus::default())
            } else if service.spec.is_check() {
                JobStatus::default()
            } else {
                self.new_run(0, JobStatus::default())
            }
        });
        let deployer = self.deployer.as_ref().unwrap_or(&service.deployer).clone();
        let mut service =
            Service { revisions: Vec::new(), holds: Vec::new(), job, deployer, ..service.clone() };
        let first = self.next_revision(&service, &service.spec, RevisionKind::Release);
        service.revisions.push(first);
        self.create(service)
    }

    /// Tasks remain for a while after their service was removed. If a service with the same id is
    /// created before they are gone, it would take them for its own, although their slots and
    /// versions mean something else.
    fn need_no_leftover(&self, id: ServiceId) -> Result<(), Refusal> {
        match self.tables.in_slots(id, 0, u64::MAX).next() {
            Some(_) => Err(Refusal::Exists(ObjectId::Service(id))),
            None => Ok(()),
        }
    }

    pub(super) fn update_service(
        &mut self,
        id: ServiceId,
        spec: &ServiceSpec,
    ) -> Result<(), Refusal> {
        let kind = RevisionKind::of_update(self.need::<Service>(id)?, spec);
        self.revise_service(id, spec, kind)
    }

    pub(super) fn revise_service(
        &mut self,
        id: ServiceId,
        spec: &ServiceSpec,
        kind: RevisionKind,
    ) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        self.need_new_version(old)?;
        self.need_referenced(spec)?;
        self.need_same_fork(Some(&old.spec.annotations), &spec.annotations)?;
        let mut service = Service {
            endpoint: retained_endpoint(old, spec),
            job: self.next_run(old, spec),
            deployer: self.deployer_after(old, spec),
            ..(**old).clone()
        };
        let mut revision = self.next_revision(old, spec, kind);
        if kind == RevisionKind::Adjustment {
            continue_rollout(old, &mut revision);
        }
        if let Some(target) = self.inherited_target(old, &revision) {
            revision.rollback_target = Some(target.number);
            // A rollback of a release that left the number of tasks alone keeps the new number.
            let keeps_scale = kind == RevisionKind::Adjustment
                && revision.scales
                && target.spec.mode == old.spec.mode;
            if keeps_scale && let Some(target) = rollback_target_mut(&mut service) {
                Arc::make_mut(&mut target.spec).mode = spec.mode;
            }
        }
        self.append_revision(service, revision, Writer::User)
    }

    /// A `status` that is not that of a rollback undoes a rollback which a node has refused.
    pub(super) fn rollback_service(
        &mut self,
        id: ServiceId,
        status: &UpdateStatus,
    ) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        let Some(target) = old.rollback_target() else {
            return invalid(format!("service {id} does not have a previous spec"));
        };
        self.need_referenced(&target.spec)?;
        self.need_same_fork(Some(&old.spec.annotations), &target.spec.annotations)?;
        let kind = if status.state.is_rollback() {
            RevisionKind::Rollback
        } else {
            RevisionKind::RollForward
        };
        let mut spec = ServiceSpec::clone(&target.spec);
        // The login of an update that has not completed may be the reason for its rollback.
        if old.current_revision().is_some_and(|it| it.has_completed) {
            spec = spec.with_current_login(&old.spec);
        }
        let mut revision = Revision {
            restored: Some(target.number),
            update: Some(status.clone()),
            ..self.next_revision(old, &spec, kind)
        };
        if spec == *target.spec {
            revision.spec_version = target.spec_version;
        } else {
            self.need_new_version(old)?;
        }
        let service = Service {
            endpoint: retained_endpoint(old, &spec),
            job: self.same_run(old, &spec),
            ..(**old).clone()
        };
        self.append_revision(service, revision, Writer::Planner)
    }

    /// An update runs a job again if it changes the tasks or their number. A job with a schedule runs only when
    /// due, or when `force_update` changes; the end of its schedule starts no run either.
    fn next_run(&self, old: &Service, spec: &ServiceSpec) -> Option<JobStatus> {
        let iteration = old.job.map_or(0, |job| job.iteration.saturating_add(1));
        // Only a rehearsal orders the run of a check.
        if spec.is_check() {
            return Some(JobStatus { iteration, ..JobStatus::default() });
        }
        // A former check has never run.
        let becomes_job = old.spec.is_check() && !spec.is_scheduled();
        let is_forced = spec.task.force_update != old.spec.task.force_update || becomes_job;
        let is_same_work = || {
            total_completions(&old.spec) == total_completions(spec)
                && old.runs_alike(&old.spec, spec)
        };
        let waits =
            spec.is_scheduled() || !is_forced && (old.spec.is_scheduled() || is_same_work());
        if waits && let Some(same) = self.same_run(old, spec) {
            return Some(if is_forced { self.new_run(iteration, same) } else { same });
        }
        let last_run = old.job.and_then(|job| job.last_run);
        let unscheduled = JobStatus { last_run, ..JobStatus::default() };
        spec.mode.is_job().then(|| self.new_run(iteration, unscheduled))
    }

    /// The status of a job that gets `spec` without an order to run.
    pub(super) fn same_run(&self, old: &Service, spec: &ServiceSpec) -> Option<JobStatus> {
        let job = JobStatus { completions: old.completions(), ..old.job? };
        let is_same = spec.annotations.fields.schedule == old.spec.annotations.fields.schedule;
        Some(if is_same { job } else { self.new_schedule(job) })
    }

    fn new_run(&self, iteration: u64, job: JobStatus) -> JobStatus {
        let clock_ahead = self.clock_ahead();
        JobStatus { iteration, last_execution: self.at, clock_ahead, completions: 0, ..job }
    }

    fn new_schedule(&self, job: JobStatus) -> JobStatus {
        JobStatus {
            scheduled_until: self.wall,
            gaps: Gaps::before(self.wall),
            queued: false,
            ..job
        }
    }

    /// Refuses a status that predates a run started by a user.
    pub(super) fn set_job_status(
        &mut self,
        id: ServiceId,
        status: JobStatus,
    ) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        if old.job.is_none_or(|job| job.iteration > status.iteration) {
            return invalid(format!("service {id} has no such run"));
        }
        let service = Service { job: Some(status), ..(**old).clone() };
        self.update(service, Writer::Planner)
    }

    /// Its tasks stay: the planner ends them.
    pub(super) fn remove_service(&mut self, id: ServiceId) -> Result<(), Refusal> {
        self.need::<Service>(id)?;
        self.remove::<Service>(id)
    }

    pub(super) fn defer_removal(
        &mut self,
        id: ServiceId,
        removal: &PendingRemoval,
    ) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        let service = Service { removal: Some(removal.clone()), ..(**old).clone() };
        self.update(service, Writer::Planner)
    }

    pub(super) fn set_run_state(&mut self, id: ServiceId, state: RunState) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        let mut service = Service { run_state: state, ..(**old).clone() };
        match (old.run_state, state) {
            (RunState::Started | RunState::Starting, RunState::Stopped) => {}
            (RunState::Stopped, RunState::Starting) => service.started_at = self.at,
            // The runs that were due meanwhile neither start late nor count as missed.
            (RunState::Starting, RunState::Started) if old.spec.is_scheduled() => {
                service.job = old.job.map(|job| self.new_schedule(job));
            }
            (RunState::Starting, RunState::Started) => {}
            _ => return Ok(()),
        }
        self.update(service, Writer::Planner)
    }

    pub(super) fn set_update_status(
        &mut self,
        id: ServiceId,
        status: &UpdateStatus,
    ) -> Result<(), Refusal> {
        let mut service = Service::clone(self.need::<Service>(id)?);
        if let Some(current) = service.revisions.last_mut() {
            current.has_completed |= status.state.is_completed();
            current.update = Some(status.clone());
        }
        self.update(service, Writer::Planner)
    }

    /// The write is no decision about the service, so the other groups of the same plan still apply.
    pub(super) fn edit_holds(
        &mut self,
        id: ServiceId,
        edit: impl FnOnce(&mut BTreeSet<Storage>),
    ) -> Result<(), Refusal> {
        let Some(old) = self.tables.services.get(&id) else { return Ok(()) };
        let mut holds = BTreeSet::from_iter(old.holds.iter().cloned());
        edit(&mut holds);
        let holds = Vec::from_iter(holds);
        if holds == old.holds {
            return Ok(());
        }
        let service = Service { holds, ..(**old).clone() };
        self.update(service, Writer::Report)
    }

    pub(super) fn set_endpoint(
        &mut self,
        id: ServiceId,
        endpoint: &Endpoint,
    ) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        self.need_endpoint(endpoint)?;
        let service = Service { endpoint: endpoint.clone(), ..(**old).clone() };
        self.update(service, Writer::Planner)
    }

    /// Checks that the objects a spec refers to exist, under the name that the user saw.
    fn need_referenced(&self, spec: &ServiceSpec) -> Result<(), Refusal> {
        self.need_all(&service_references(spec))?;
        if let Some(container) = spec.task.container() {
            for reference in &container.secrets {
                let secret = self.need::<Secret>(reference.id)?;
                let object = ObjectId::Secret(reference.id);
                need_name(object, &secret.spec.annotations, &reference.name)?;
            }
            for reference in &container.configs {
                let config = self.need::<Config>(reference.id)?;
                let object = ObjectId::Config(reference.id);
                need_name(object, &config.spec.annotations, &reference.name)?;
            }
        }
        let mut ports = spec.endpoint.ports.iter();
        if ports.any(|port| port.mode == PublishMode::Ingress) {
            self.need_ingress()?;
        }
        Ok(())
    }

    fn need_endpoint(&self, endpoint: &Endpoint) -> Result<(), Refusal> {
        let networks: Vec<_> =
            endpoint.virtual_ips.iter().map(|it| ObjectId::Network(it.network)).collect();
        self.need_all(&networks)?;
        if endpoint.ports.iter().any(|port| port.published == 0) {
            return invalid("an endpoint has a published port 0: ports must be allocated");
        }
        if endpoint.ports.iter().any(|port| port.mode == PublishMode::Ingress) {
            self.need_ingress()?;
        }
        Ok(())
    }

    fn need_ingress(&self) -> Result<(), Refusal> {
        if self.tables.claims.get(&Claim::Ingress).is_some() {
            return Ok(());
        }
        invalid("service needs ingress network, but no ingress network is present")
    }
}

/// The endpoint without the ports that the new spec gives up, so that another service can get them at
/// once. The planner works out the rest.
fn retained_endpoint(old: &Service, spec: &ServiceSpec) -> Endpoint {
    let mut endpoint = old.endpoint.clone();
    let is_retained = |held: &PortConfig| {
        spec.endpoint.ports.iter().any(|wanted| {
            let is_same = wanted.published == held.published;
            let is_chosen = wanted.published == 0 && wanted.target == held.target;
            wanted.protocol == held.protocol && (is_same || is_chosen)
        })
    };
    endpoint.ports.retain(is_retained);
    endpoint
}

const fn total_completions(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        ServiceMode::ReplicatedJob { total_completions, .. } => Some(total_completions),
        _ => None,
    }
}

/// An older version may still be referenced by its former name.
fn need_name(object: ObjectId, stored: &Annotations, named: &str) -> Result<(), Refusal> {
    if stored.name == named || stored.had_name(named) {
        return Ok(());
    }
    invalid(format!("the reference says {named:?}, but {object} is named {:?}", stored.name))
}
