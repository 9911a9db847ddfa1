//! Services.

use swarm_types::object::job::{Gap, JobStatus, RunOutcome, RunResult};
use swarm_types::object::service::{
    Endpoint, PendingRemoval, PreviousSpec, UpdateState, UpdateStatus, VirtualIp,
};
use swarm_types::spec::service::{
    Dependency, DependencyCondition, EndpointMode, EndpointSpec, FailureAction, PortConfig,
    Protocol, PublishMode, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::{Service, ServiceKind};

use crate::codec::{mirror, words};
use crate::v1::service_mode as wire;
use crate::{DecodeError, v1};

words! {
    FailureAction { Pause, Continue, Rollback }
    ServiceKind { Undecided, Server, OneShot, Periodic }
    UpdateOrder { StopFirst, StartFirst }
    EndpointMode { Vip, DnsRr }
    Protocol { Tcp, Udp, Sctp }
    PublishMode { Ingress, Host }
    DependencyCondition { Started, Healthy, Completed }
    RunOutcome { Succeeded, Failed, TimedOut, Replaced, Interrupted }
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
mirror!(Dependency { service: same, condition: word });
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

mirror!(Service {
    id: id,
    meta: need,
    spec: need,
    previous: maybe,
    ordered_images: list,
    endpoint: need,
    update_status: maybe,
    job: maybe,
    deployer: same,
    removal: maybe,
    kind: word,
    is_awaited: same,
});
mirror!(PendingRemoval { after: ids, origin: filled } as { deadline_ns = deadline: time });
mirror!(PreviousSpec { spec: need, spec_version: same });
mirror!(Endpoint { ports: list, virtual_ips: list });
mirror!(VirtualIp { network: id, address: addr });
mirror!(UpdateStatus { state: word, unplaced_tasks: same, message: same }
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
    clock_ahead_ns = clock_ahead: span,
    last_execution_ns = last_execution: time,
    scheduled_until_ns = scheduled_until: time,
    last_missed_ns = last_missed: time,
});
mirror!(RunResult { iteration: same, outcome: word, failures: same }
    as { ended_at_ns = ended_at: time, succeeded_at_ns = succeeded_at: time });
mirror!(Gap {} as { after_ns = after: time, until_ns = until: time });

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
