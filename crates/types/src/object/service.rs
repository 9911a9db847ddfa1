//! A service.

use ipnetwork::IpNetwork;

use super::Meta;
use super::job::JobStatus;
use super::kind::ServiceKind;
use super::revision::Revision;
use super::storage::Storage;
use crate::fault::RolloutFault;
use crate::spec::service::{PortConfig, ServiceMode, ServiceSpec};
use crate::{ClusterTime, NetworkId, Origin, ServiceId, Timestamp};

/// A workload that the cluster keeps running, or runs to completion if it is a job.
///
/// Users write [`spec`](Self::spec), and the managers derive the other fields. A service does not
/// list its tasks: each [`Task`](crate::Task) refers to its service, and outlives a removed service
/// until its node has stopped it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// Stays the same across updates and rollbacks. A service that is removed and created again
    /// under the same name is a different service.
    pub id: ServiceId,
    /// Tasks record the `spec_version` they were created from. A rollback usually restores the earlier
    /// `spec_version` with the earlier spec, so this version can decrease.
    pub meta: Meta,
    /// The desired state, validated and with its defaults filled in.
    pub spec: ServiceSpec,
    /// Whether its tasks are meant to exit.
    pub kind: ServiceKind,
    /// Another service waits for its completion, which makes it a migration. Its kind is then
    /// [`ServiceKind::OneShot`], whatever its own spec declares.
    pub is_awaited: bool,
    /// The last changes of the spec, oldest first. The last revision has [`spec`](Self::spec).
    pub revisions: Vec<Revision>,
    /// The published ports and virtual IPs, written by the allocator. It can lag behind
    /// `spec.endpoint`: an update keeps the ports that the new spec still asks for, and the
    /// allocator adds the others in a later log entry.
    pub endpoint: Endpoint,
    /// The current run and the schedule of a job; `None` for replicated and global services.
    pub job: Option<JobStatus>,
    /// The last deployer that chose what its containers run; empty if only admins did. An admin's update
    /// does not clear it, because the deployer's image and command may stay.
    pub deployer: String,
    /// The services whose routes or published ports it took over when a deployment created it and removed
    /// them. Their tasks get its requests until it is ready.
    pub predecessors: Vec<ServiceId>,
    /// The unshared storage to which its tasks may write, also those of an earlier spec; sorted. The planner
    /// adds storage before the first task gets it, and removes it when the service has left it.
    pub holds: Vec<Storage>,
    /// Set while the service outlasts the removal of its stack. Nothing clears it.
    pub removal: Option<PendingRemoval>,
    /// Whether a user has stopped it with its stack.
    pub run_state: RunState,
    /// When a user last started it after a stop; 0 if it was never stopped.
    pub started_at: ClusterTime,
}

/// Whether the managers run a service's tasks. It is not part of the spec, so no update or rollback
/// changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RunState {
    /// The service has the tasks that its spec asks for.
    #[default]
    Started,
    /// It gets no new task, and its tasks stop after those of the services that depend on it.
    Stopped,
    /// A user has started it. It gets no task until its dependencies are ready.
    Starting,
}

/// The removal of a service that waits for the services which depend on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingRemoval {
    /// The services that must be gone first, with their tasks.
    pub after: Vec<ServiceId>,
    /// When the service is removed in any case.
    pub deadline: ClusterTime,
    /// The command that has removed the stack, for the history.
    pub origin: Origin,
}

impl Service {
    /// The schedule from which to show the next run; `None` while the job is stopped, and in a fork.
    #[must_use]
    pub fn active_schedule(&self) -> Option<crate::schedule::Schedule> {
        if self.is_stopped() || self.spec.annotations.fields.fork.is_some() {
            return None;
        }
        self.spec.schedule()
    }

    /// A service for [`Change::CreateService`](crate::Change::CreateService), with nothing
    /// allocated yet. `spec` should come from [`validate()`](crate::validate()).
    #[must_use]
    pub fn new(id: ServiceId, spec: ServiceSpec) -> Self {
        let meta = Meta::default();
        let endpoint = Endpoint::default();
        let deployer = String::new();
        Self {
            id,
            meta,
            kind: ServiceKind::declared_by(&spec),
            is_awaited: false,
            spec,
            revisions: Vec::new(),
            endpoint,
            job: None,
            deployer,
            predecessors: Vec::new(),
            holds: Vec::new(),
            removal: None,
            run_state: RunState::Started,
            started_at: ClusterTime::default(),
        }
    }

    /// True from `swarm stack stop` until a user starts the service again.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.run_state == RunState::Stopped
    }

    /// Whether it is down on purpose: stopped, or scaled to 0.
    #[must_use]
    pub fn is_turned_off(&self) -> bool {
        self.is_stopped() || self.spec.mode == ServiceMode::Replicated { replicas: 0 }
    }

    /// True for the job of `swarm run --like` or `swarm debug`, which lasts as long as its client.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        self.spec.task.container().is_some_and(|it| it.attached)
    }

    /// True while an update or a rollback is under way.
    #[must_use]
    pub fn is_updating(&self) -> bool {
        matches!(self.update_state(), Some(UpdateState::Updating | UpdateState::RollbackStarted))
    }

    /// True while an update or a rollback is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.update_state().is_some_and(UpdateState::is_paused)
    }

    /// True while a rollback is running or paused.
    #[must_use]
    pub fn is_rolling_back(&self) -> bool {
        let state = self.update_status().map(|status| status.state);
        matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused))
    }

    /// Whether a release waits until its tasks have completed. A one-shot that only its first run has
    /// identified doesn't hold up a release: it also counts as healthy while it runs.
    #[must_use]
    pub fn blocks_release(&self) -> bool {
        self.kind == ServiceKind::OneShot && (self.is_awaited || self.spec.mode.is_job())
    }

    /// True for a job that an update does not run: it has a schedule, had one since its last run, or is a
    /// rehearsal's check.
    #[must_use]
    pub fn waits_for_schedule(&self) -> bool {
        self.spec.is_check()
            || self.job.is_some_and(|job| job.scheduled_until != Timestamp::default())
    }

    /// Number of tasks that the present run of a replicated job has to complete; 0 for other services.
    #[must_use]
    pub fn completions(&self) -> u64 {
        let ServiceMode::ReplicatedJob { total_completions, .. } = self.spec.mode else { return 0 };
        let of_run = self.job.map(|job| job.completions).filter(|count| *count > 0);
        of_run.unwrap_or(total_completions)
    }
}

/// What the allocator has reserved for a service. The request is in
/// [`EndpointSpec`](crate::spec::service::EndpointSpec).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Endpoint {
    /// Published ports, none of them 0.
    pub ports: Vec<PortConfig>,
    /// The addresses that balance connections over the service's tasks.
    pub virtual_ips: Vec<VirtualIp>,
}

/// A service's virtual address on a network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VirtualIp {
    /// The network on which the address is reserved. No task, node or other service can hold it
    /// there.
    pub network: NetworkId,
    /// The address with the network's prefix length.
    pub address: IpNetwork,
}

/// The progress of a service's rolling update or rollback. It is replicated, so a new leader
/// continues where the old one stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateStatus {
    /// The direction of the rollout, and whether it is running, paused or finished.
    pub state: UpdateState,
    /// When it began.
    pub started_at: Option<ClusterTime>,
    /// When it ended.
    pub completed_at: Option<ClusterTime>,
    /// Why it paused or rolled back; `None` if nothing has failed, as in a manual rollback.
    pub cause: Option<RolloutFault>,
    /// What it waits for, what it left undone, or why the failed update was not rolled back.
    pub obstacle: Option<RolloutFault>,
    /// The conflicts that an automatic rollback has ignored.
    pub warnings: Vec<String>,
}

impl UpdateStatus {
    /// The status of an update or a rollback that begins at `now`.
    #[must_use]
    pub const fn new(state: UpdateState, now: ClusterTime) -> Self {
        Self {
            state,
            started_at: Some(now),
            completed_at: None,
            cause: None,
            obstacle: None,
            warnings: Vec::new(),
        }
    }

    /// Whether it completed although some new tasks had no node.
    #[must_use]
    pub const fn has_unplaced_tasks(&self) -> bool {
        matches!(self.obstacle, Some(RolloutFault::TasksUnplaced { .. }))
    }

    /// Docker's `UpdateStatus.Message`.
    #[must_use]
    pub fn message(&self) -> String {
        match self.state {
            UpdateState::RollbackCompleted => self.describe("rollback completed", None),
            _ => self.outcome(),
        }
    }

    /// As [`Self::message`], but a completed rollback still names its cause.
    #[must_use]
    pub fn outcome(&self) -> String {
        let state = match self.state {
            UpdateState::Updating => "update in progress",
            UpdateState::Paused => "update paused",
            UpdateState::Completed => "update completed",
            UpdateState::RollbackPaused => "rollback paused",
            _ if self.cause.is_some() => "update rolled back",
            UpdateState::RollbackStarted => "manually requested rollback",
            UpdateState::RollbackCompleted => "rollback completed",
        };
        self.describe(state, self.cause.as_ref())
    }

    fn describe(&self, state: &str, cause: Option<&RolloutFault>) -> String {
        let faults = cause.into_iter().chain(&self.obstacle).map(RolloutFault::clause);
        let warnings = self.warnings.iter().map(|it| format!("; warning: {it}"));
        [state.to_owned()].into_iter().chain(faults).chain(warnings).collect()
    }
}

/// The phase of a rolling update. [`FailureAction`](crate::spec::service::FailureAction) decides
/// whether failed tasks pause it or roll it back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpdateState {
    /// Under way.
    Updating,
    /// Stopped by failures.
    Paused,
    /// Done.
    Completed,
    /// Rolling back.
    RollbackStarted,
    /// Rolling back, stopped by failures.
    RollbackPaused,
    /// Rolled back.
    RollbackCompleted,
}

impl UpdateState {
    /// True for an update or a rollback that failures stopped.
    #[must_use]
    pub const fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }

    /// True for a rollback in any phase.
    #[must_use]
    pub const fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }

    /// True for an update or a rollback that has reached all slots.
    #[must_use]
    pub const fn is_completed(self) -> bool {
        matches!(self, Self::Completed | Self::RollbackCompleted)
    }

    /// The name in events and in Docker's API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        }
    }
}
