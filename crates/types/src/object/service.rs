//! A service.

use ipnetwork::IpNetwork;

use super::Meta;
use super::job::JobStatus;
use super::kind::ServiceKind;
use super::volume_image::{ImageOrder, OrderedImage};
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
    /// Tasks record the `spec_version` they were created from. A rollback restores the earlier
    /// `spec_version` with the earlier spec, so this version can decrease.
    pub meta: Meta,
    /// The desired state, validated and with its defaults filled in.
    pub spec: ServiceSpec,
    /// Whether its tasks are meant to exit.
    pub kind: ServiceKind,
    /// Another service waits for its completion, which makes it a migration. Its kind is then
    /// [`ServiceKind::OneShot`], whatever its own spec declares.
    pub is_awaited: bool,
    /// The spec that a rollback restores; `None` until the first update. A rollback swaps it with
    /// [`spec`](Self::spec), so a second rollback undoes the first.
    pub previous: Option<PreviousSpec>,
    /// The last images that users gave it, newest first. An automatic rollback does not count.
    pub ordered_images: Vec<OrderedImage>,
    /// The published ports and virtual IPs, written by the allocator. It can lag behind
    /// `spec.endpoint`: an update keeps the ports that the new spec still asks for, and the
    /// allocator adds the others in a later log entry.
    pub endpoint: Endpoint,
    /// The progress of the current or last rolling update; `None` if there was none.
    /// [`Change::UpdateService`](crate::Change::UpdateService) clears it, and the planner sets it
    /// again.
    pub update_status: Option<UpdateStatus>,
    /// The current run and the schedule of a job; `None` for replicated and global services.
    pub job: Option<JobStatus>,
    /// The last deployer that chose what its containers run; empty if only admins did. An admin's update
    /// does not clear it, because the deployer's image and command may stay.
    pub deployer: String,
    /// Set while the service outlasts the removal of its stack. Nothing clears it.
    pub removal: Option<PendingRemoval>,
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
            previous: None,
            ordered_images: Vec::new(),
            endpoint,
            update_status: None,
            job: None,
            deployer,
            removal: None,
        }
    }

    /// When a user last gave the service that image.
    #[must_use]
    pub fn order_of(&self, image: &str) -> ImageOrder {
        let ordered = self.ordered_images.iter().find(|it| it.image == image);
        ordered.map(|it| it.order).unwrap_or_default()
    }

    /// True while an update or a rollback is under way.
    #[must_use]
    pub fn is_updating(&self) -> bool {
        let state = self.update_status.as_ref().map(|status| status.state);
        matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
    }

    /// True while an update or a rollback is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.update_status.as_ref().is_some_and(|status| status.state.is_paused())
    }

    /// Whether a release waits until its tasks have completed. A one-shot that only its first run has
    /// identified doesn't hold up a release: it also counts as healthy while it runs.
    #[must_use]
    pub fn blocks_release(&self) -> bool {
        self.kind == ServiceKind::OneShot && (self.is_awaited || self.spec.mode.is_job())
    }

    /// True for a job that an update does not run: it has a schedule, or had one since its last run.
    #[must_use]
    pub fn waits_for_schedule(&self) -> bool {
        self.job.is_some_and(|job| job.scheduled_until != Timestamp::default())
    }

    /// Number of tasks that the present run of a replicated job has to complete; 0 for other services.
    #[must_use]
    pub fn completions(&self) -> u64 {
        let ServiceMode::ReplicatedJob { total_completions, .. } = self.spec.mode else { return 0 };
        let of_run = self.job.map(|job| job.completions).filter(|count| *count > 0);
        of_run.unwrap_or(total_completions)
    }
}

/// The target of a rollback.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreviousSpec {
    /// The spec that the last update or rollback replaced.
    pub spec: ServiceSpec,
    /// The service's [`Meta::spec_version`] while it had that spec. A rollback restores it, so the
    /// remaining tasks of that spec are up to date again.
    pub spec_version: u64,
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
    /// When it ended; see also [`Self::predates_spec`].
    pub completed_at: Option<ClusterTime>,
    /// Number of new tasks that had no node when the update or rollback completed.
    pub unplaced_tasks: u64,
    /// Human-readable reason for the state. Don't parse it.
    pub message: String,
}

impl UpdateStatus {
    /// The status between the two changes of an update that keeps the target of a rollback. The first change
    /// swaps the present and the previous spec, and the second one replaces the present spec.
    #[must_use]
    pub const fn swapped() -> Self {
        Self {
            state: UpdateState::RollbackStarted,
            started_at: None,
            completed_at: None,
            unplaced_tasks: 0,
            message: String::new(),
        }
    }

    /// The status after a later change that replaces no task. A completed update keeps its state, which
    /// decides the target of a rollback, and loses `completed_at`.
    #[must_use]
    pub fn carried_over(self) -> Self {
        let completed_at = self.completed_at.filter(|_| self.state != UpdateState::Completed);
        Self { completed_at, ..self }
    }

    /// Whether the update completed before the last change of the spec, and so is not its result.
    #[must_use]
    pub const fn predates_spec(&self) -> bool {
        matches!(self.state, UpdateState::Completed) && self.completed_at.is_none()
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
