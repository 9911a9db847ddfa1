//! Services.

use std::sync::Arc;

use swarm_types::object::job::{Gap, JobStatus, RunOutcome, RunResult};
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::object::service::{
    Endpoint, PendingRemoval, RunState, UpdateState, UpdateStatus, VirtualIp,
};
use swarm_types::spec::service::{
    Dependency, DependencyCondition, EndpointMode, EndpointSpec, FailureAction, PortConfig,
    Protocol, PublishMode, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::{Service, ServiceKind};

use crate::codec::{id, ids, list, maybe, mirror, need, offset, time, word, words};
use crate::v1::service_mode as wire;
use crate::{DecodeError, v1};

words! {
    FailureAction { Pause, Continue, Rollback }
    ServiceKind { Undecided, Server, OneShot, Periodic }
    UpdateOrder { StopFirst, StartFirst }
    RunState { Started, Stopped, Starting }
    EndpointMode { Vip, DnsRr }
    Protocol { Tcp, Udp, Sctp }
    PublishMode { Ingress, Host }
    DependencyCondition { Started, Healthy, Completed }
    RunOutcome { Succeeded, Failed, TimedOut, Replaced, Interrupted }
    RevisionKind { Release, Adjustment, Restart, Revival, Rotation, Rollback, RollForward }
    UpdateState {
        Updating, Paused, Completed, RollbackStarted, RollbackPaused, RollbackCompleted
    }
}

mirror!(ServiceSpec {
    annotations: need,
    task: need,
    mode: need,
    update: maybe,
    rollback: maybe,
    endpoint: need,
    depends_on: list,
});
mirror!(Dependency { service: same, condition: word, restart: same });
mirror!(UpdateConfig {
    parallelism: same,
    failure_action: word,
    max_failure_millionths: same,
    order: word,
    names_default_monitor: same,
} as { delay_ns = delay: span, monitor_ns = monitor: span });
mirror!(EndpointSpec { mode: word, ports: list });
mirror!(PortConfig {
    name: same,
    protocol: word,
    target: small,
    published: small,
    mode: word,
    host_ip: maybe_addr,
});

mirror!(PendingRemoval { after: ids, origin: filled } as { deadline_ns = deadline: time });
mirror!(Endpoint { ports: list, virtual_ips: list });
mirror!(VirtualIp { network: id, address: addr });
mirror!(UpdateStatus { state: word, cause: maybe_fault, obstacle: maybe_fault, warnings: same }
    as { started_at_ns = started_at: maybe_time, completed_at_ns = completed_at: maybe_time });
mirror!(JobStatus {
    iteration: same,
    queued: same,
    skipped: same,
    missed: same,
    completions: same,
    last_run: maybe,
    gaps: gaps,
} as {
    last_execution_ns = last_execution: time,
    scheduled_until_ns = scheduled_until: time,
    last_missed_ns = last_missed: time,
} pair { clock_ahead_ns, clock_behind_ns = clock_ahead: offset });
mirror!(RunResult { iteration: same, outcome: word, failures: same }
    as { ended_at_ns = ended_at: time, succeeded_at_ns = succeeded_at: time });
mirror!(Gap {} as { after_ns = after: time, until_ns = until: time });

impl From<&Service> for v1::Service {
    fn from(it: &Service) -> Self {
        let revisions = it.revisions.iter().map(|revision| encode_revision(revision, &it.spec));
        Self {
            id: id::enc(&it.id),
            meta: need::enc(&it.meta),
            spec: need::enc(&it.spec),
            kind: word::enc(&it.kind),
            is_awaited: it.is_awaited,
            revisions: revisions.collect(),
            endpoint: need::enc(&it.endpoint),
            job: maybe::enc(&it.job),
            deployer: it.deployer.clone(),
            predecessors: ids::enc(&it.predecessors),
            holds: list::enc(&it.holds),
            removal: maybe::enc(&it.removal),
            run_state: word::enc(&it.run_state),
            started_at_ns: time::enc(&it.started_at),
        }
    }
}

impl TryFrom<v1::Service> for Service {
    type Error = DecodeError;
    fn try_from(it: v1::Service) -> Result<Self, DecodeError> {
        let id = id::dec(it.id, "id")?;
        let meta = need::dec(it.meta, "meta")?;
        let spec: ServiceSpec = need::dec(it.spec, "spec")?;
        let revisions = it.revisions.into_iter().enumerate().map(|(position, revision)| {
            decode_revision(revision, &spec).map_err(|it| it.within_list("revisions", position))
        });
        let revisions = revisions.collect::<Result<_, _>>()?;
        Ok(Self {
            id,
            meta,
            spec,
            kind: word::dec(it.kind, "kind")?,
            is_awaited: it.is_awaited,
            revisions,
            endpoint: need::dec(it.endpoint, "endpoint")?,
            job: maybe::dec(it.job, "job")?,
            deployer: it.deployer,
            predecessors: ids::dec(it.predecessors, "predecessors")?,
            holds: list::dec(it.holds, "holds")?,
            removal: maybe::dec(it.removal, "removal")?,
            run_state: word::dec(it.run_state, "run_state")?,
            started_at: time::dec(it.started_at_ns, "started_at_ns")?,
        })
    }
}

/// Leaves out a spec that equals the service's `current` one.
fn encode_revision(it: &Revision, current: &ServiceSpec) -> v1::Revision {
    v1::Revision {
        number: it.number,
        kind: word::enc(&it.kind),
        spec: Some(&*it.spec).filter(|spec| *spec != current).map(Into::into),
        spec_version: it.spec_version,
        scales: it.scales,
        author: it.author.clone(),
        index: it.index,
        created_at_ns: time::enc(&it.created_at),
        image_order: need::enc(&it.image_order),
        restored: it.restored,
        rollback_target: it.rollback_target,
        rollout: it.rollout,
        has_completed: it.has_completed,
        service_kind: word::enc(&it.service_kind),
        update: maybe::enc(&it.update),
    }
}

fn decode_revision(it: v1::Revision, current: &ServiceSpec) -> Result<Revision, DecodeError> {
    let spec: Option<ServiceSpec> = maybe::dec(it.spec, "spec")?;
    Ok(Revision {
        number: it.number,
        kind: word::dec(it.kind, "kind")?,
        spec: Arc::new(spec.unwrap_or_else(|| current.clone())),
        spec_version: it.spec_version,
        scales: it.scales,
        author: it.author,
        index: it.index,
        created_at: time::dec(it.created_at_ns, "created_at_ns")?,
        image_order: need::dec(it.image_order, "image_order")?,
        restored: it.restored,
        rollback_target: it.rollback_target,
        rollout: it.rollout,
        has_completed: it.has_completed,
        service_kind: word::dec(it.service_kind, "service_kind")?,
        update: maybe::dec(it.update, "update")?,
    })
}

impl From<&ServiceMode> for v1::ServiceMode {
    fn from(it: &ServiceMode) -> Self {
        let mode = match *it {
            ServiceMode::Replicated { replicas } => {
                wire::Mode::Replicated(wire::Replicated { replicas })
            }
            ServiceMode::Global => wire::Mode::Global(wire::Global {}),
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                wire::Mode::ReplicatedJob(wire::ReplicatedJob { max_concurrent, total_completions })
            }
            ServiceMode::GlobalJob => wire::Mode::GlobalJob(wire::GlobalJob {}),
        };
        Self { mode: Some(mode) }
    }
}

impl TryFrom<v1::ServiceMode> for ServiceMode {
    type Error = DecodeError;
    fn try_from(it: v1::ServiceMode) -> Result<Self, DecodeError> {
        Ok(match it.mode.ok_or_else(|| DecodeError::missing("mode"))? {
            wire::Mode::Replicated(it) => Self::Replicated { replicas: it.replicas },
            wire::Mode::Global(_) => Self::Global,
            wire::Mode::ReplicatedJob(it) => Self::ReplicatedJob {
                max_concurrent: it.max_concurrent,
                total_completions: it.total_completions,
            },
            wire::Mode::GlobalJob(_) => Self::GlobalJob,
        })
    }
}
