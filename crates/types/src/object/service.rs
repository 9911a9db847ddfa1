//! A service.

use ipnetwork::IpNetwork;

use super::Meta;
use super::job::JobStatus;
use super::volume_image::{ImageOrder, OrderedImage};
use crate::spec::service::{PortConfig, ServiceMode, ServiceSpec};
use crate::{ClusterTime, NetworkId, Origin, ServiceId, Timestamp};

/// A service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// Its id.
    pub id: ServiceId,
    /// Versions and times; `spec_version` is what tasks are compared with.
    pub meta: Meta,
    /// The wanted state.
    pub spec: ServiceSpec,
    /// The spec that a roll-back restores.
    pub previous: Option<PreviousSpec>,
    /// The last images that users gave it, newest first. An automatic rollback does not count.
    pub ordered_images: Vec<OrderedImage>,
    /// Allocated ports and addresses.
    pub endpoint: Endpoint,
    /// The running or last update.
    pub update_status: Option<UpdateStatus>,
    /// Only for jobs.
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
    /// A service as a user creates it.
    #[must_use]
    pub fn new(id: ServiceId, spec: ServiceSpec) -> Self {
        let (meta, endpoint) = (Meta::default(), Endpoint::default());
        let deployer = String::new();
        Self {
            id,
            meta,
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

/// A spec and its version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreviousSpec {
    /// The spec.
    pub spec: ServiceSpec,
    /// Its version.
    pub spec_version: u64,
}

/// Ports and addresses of a service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Endpoint {
    /// Published ports, none of them 0.
    pub ports: Vec<PortConfig>,
    /// Virtual addresses.
    pub virtual_ips: Vec<VirtualIp>,
}

/// A service's virtual address on a network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VirtualIp {
    /// The network.
    pub network: NetworkId,
    /// The address with the network's prefix length.
    pub address: IpNetwork,
}

/// Where an update stands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateStatus {
    /// Where it stands.
    pub state: UpdateState,
    /// When it began.
    pub started_at: Option<ClusterTime>,
    /// When it ended; see also [`Self::predates_spec`].
    pub completed_at: Option<ClusterTime>,
    /// Number of new tasks that had no node when the update or rollback completed.
    pub unplaced_tasks: u64,
    /// Why, for people.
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

/// Where an update stands.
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
