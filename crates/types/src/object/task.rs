//! A task: one run of a service's template on one node. It never moves; what replaces it is
//! another task in the same slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use ipnetwork::IpNetwork;
use sha2::{Digest, Sha256};

use super::Meta;
use super::volume::{TaskVolume, is_volume_option};
use crate::compose_labels;
use crate::fault::{TaskFault, TaskWarning};
use crate::image_metadata::ImageMetadata;
use crate::labels::LabelFields;
use crate::readiness::ReadinessStatus;
use crate::route::Scheme;
use crate::spec::Annotations;
use crate::spec::mount::VolumeOptions;
use crate::spec::service::{EndpointSpec, PortConfig, ServiceSpec};
use crate::spec::task::{GenericResource, TaskRuntime, TaskSpec};
use crate::verdict::{PastFailure, TaskVerdict};
use crate::{
    ClusterTime, NetworkId, NodeId, Reason, Service, ServiceId, TaskId, TaskState, Timestamp,
};

/// One attempt to run a service's container on one node; the unit of scheduling.
///
/// A task is assigned once and never moves. After a failure, an update or the loss of its node, the
/// planner creates another task in the same [`slot`](Self::slot).
///
/// Managers write [`desired`](Self::desired). They also write [`status`](Self::status) up to
/// [`TaskState::Assigned`]; from then on the task's node reports it. Both states only increase, so
/// a late or repeated report cannot undo a newer one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Task {
    /// Its id; also the id of its container.
    pub id: TaskId,
    /// Status reports raise `version` but not `decided_version`, so they don't invalidate a plan.
    pub meta: Meta,
    /// Its template, shared by all tasks of the same service and spec version.
    pub template: Arc<Template>,
    /// The replica that this task fills, counted from 1. A replacement keeps the slot. It is 0 for
    /// global services, where the node identifies the replica, and for network attachments.
    pub slot: u64,
    /// Its node once chosen; set from the start for global services.
    pub node: Option<NodeId>,
    /// State that the managers want; never decreases.
    pub desired: TaskState,
    /// Why they want that; `None` while the task has its first desired state.
    pub desired_reason: Option<Reason>,
    /// When they last ordered it to be prepared, to start or to stop. Reports don't move this time.
    pub desired_since: ClusterTime,
    /// Observed state; never decreases.
    pub status: TaskStatus,
    /// Whether its rollout worked. It is written once, and raises none of the versions in `meta`.
    pub verdict: TaskVerdict,
    /// The latest failures of the same spec in the slot before this task, oldest first.
    pub earlier_failures: Vec<PastFailure>,
    /// The previous task in the slot; `None` if the slot was empty. That task may have been removed
    /// since.
    pub replaces: Option<TaskId>,
    /// The earliest time at which the planner may raise the desired state from READY to RUNNING; 0 means at
    /// once.
    pub start_after: ClusterTime,
    /// When its present process was first reported RUNNING, on the proposer's clock; 0 while it never was. An
    /// update uses the run time to decide whether the task's end counts as a failure of the new spec.
    pub ran_at: ClusterTime,
    /// Attempts at the same spec in the slot before this task, also those whose tasks are gone; 0 if
    /// the restart policy does not limit them.
    pub earlier_attempts: u64,
    /// When the latest of them started, oldest first; only if the policy has a window.
    pub earlier_starts: Vec<ClusterTime>,
    /// The task replaces a working task in order to rebalance onto a node with fewer tasks.
    pub is_move: bool,
    /// The task runs on the successor of its tied node, which must not create a missing host folder.
    pub needs_folders: bool,
    /// A [deployer](Service::deployer) had chosen what the service runs when the task was assigned.
    pub has_deployer: bool,
    /// The task in whose namespaces a sidecar runs; `None` before its assignment.
    pub primary: Option<TaskId>,
    /// When both stop, this sidecar gets its stop signal after its primary has exited. Otherwise the primary
    /// waits for the sidecar.
    pub outlives_primary: bool,
    /// The task's addresses, one entry per network. The allocator writes them when the task becomes
    /// [`TaskState::Pending`]; empty before.
    pub networks: Vec<NetworkAttachment>,
    /// The user-defined resources, such as GPUs, that the scheduler reserved on the node; empty
    /// before the assignment.
    pub generic: Vec<GenericResource>,
    /// Its volumes that managers track; empty before its assignment.
    pub volumes: Vec<TaskVolume>,
    /// The host name that belongs to its data; empty if it writes no unshared data, and before its
    /// assignment. See [`Self::default_hostname`].
    pub data_hostname: String,
    /// The run of the job that this task belongs to; `None` if the service is not a job.
    pub job_iteration: Option<u64>,
}

/// A value of [`Task::data_hostname`]. `known_as` is the name by which the data knows the service, and
/// `replica` is the slot, or the node's host name for a global service.
///
/// The result looks like Docker's default, but no container's id begins with `d`. Programs store it in their
/// data, so this function must never change.
#[must_use]
pub fn data_hostname(known_as: &str, replica: &str) -> String {
    let hash = Sha256::digest(format!("{known_as}\0{replica}"));
    let number = hash.iter().take(6).fold(0, |number, byte| number << 8 | u64::from(*byte));
    format!("d{:011x}", number >> 4)
}

/// Common part of all tasks of one service and spec version.
///
/// It is a copy of the service's spec at that version and never changes, so a task keeps its
/// settings after the service is updated or removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template {
    /// The service; `None` for containers that no service has.
    pub service: Option<ServiceId>,
    /// Version of the service's spec; 0 without a service.
    pub spec_version: u64,
    /// The service's name and labels.
    pub service_annotations: Annotations,
    /// The ports as the spec requested them. A port that the allocator chooses is 0 here.
    pub endpoint: EndpointSpec,
    /// True when the service runs a task on every node.
    pub global: bool,
    /// The container and its settings.
    pub spec: TaskSpec,
}

/// How the template of a task differs from the present spec of its service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpecDiff {
    /// No difference that affects a running task.
    Nothing,
    /// Only in its placement: the task stays if its node still qualifies.
    Placement,
    /// The task has to be replaced.
    More,
}

impl Template {
    /// The template of a service's tasks at a version of its spec.
    #[must_use]
    pub fn of(service: ServiceId, spec_version: u64, spec: &ServiceSpec) -> Self {
        Self {
            service: Some(service),
            spec_version,
            service_annotations: spec.annotations.clone(),
            endpoint: spec.endpoint.clone(),
            global: spec.mode.is_global(),
            spec: spec.task_spec().into_owned(),
        }
    }

    /// Compares the template with the present spec of its service. How the image is pulled does not
    /// count, and neither do the options of volumes.
    #[must_use]
    pub fn difference(&self, service: &Service) -> SpecDiff {
        if self.spec_version == service.meta.spec_version {
            return SpecDiff::Nothing;
        }
        let wanted = &*service.spec.task_spec();
        let found = &self.spec;
        if self.endpoint != service.spec.endpoint
            || self.keeps_unhealthy() != service.spec.keeps_unhealthy()
            || self.service_annotations.fields.readiness
                != service.spec.annotations.fields.readiness
            || route_target(&self.service_annotations) != route_target(&service.spec.annotations)
        {
            return SpecDiff::More;
        }
        if wanted == found {
            return SpecDiff::Nothing;
        }
        let mut wanted = without_volume_options(wanted);
        let found = &without_volume_options(found);
        if let (TaskRuntime::Container(container), Some(found)) =
            (&mut wanted.runtime, found.container())
        {
            container.pull = found.pull.clone();
        }
        if wanted == *found {
            return SpecDiff::Nothing;
        }
        wanted.placement = found.placement.clone();
        if wanted == *found { SpecDiff::Placement } else { SpecDiff::More }
    }
}

/// Port and scheme in the labels of the routes; `None` without routes. A node probes both before a task
/// serves, so a change needs another task.
fn route_target(service: &Annotations) -> Option<(Option<u16>, Option<Scheme>)> {
    service.fields.routes.first().map(|route| (route.port, route.scheme))
}

fn without_volume_options(spec: &TaskSpec) -> TaskSpec {
    let mut spec = spec.clone();
    if let TaskRuntime::Container(container) = &mut spec.runtime {
        for mount in &mut container.mounts {
            if let Some(volume) = &mut mount.volume {
                // A named volume outlives the task, so a new task wouldn't apply any label.
                let is_named = !mount.source.is_empty();
                volume.labels.retain(|key, _| !is_named && !is_volume_option(key));
                *volume.fields = LabelFields::default();
            }
            mount.volume.take_if(|it| *it == VolumeOptions::default());
        }
    }
    spec
}

impl Service {
    /// Whether tasks of the spec `old` can stay when the service gets the spec `new`.
    #[must_use]
    pub fn runs_alike(&self, old: &ServiceSpec, new: &ServiceSpec) -> bool {
        let new = Self { spec: new.clone(), ..self.clone() };
        // No spec has this version, so that the specs are compared.
        Template::of(self.id, 0, old).difference(&new) == SpecDiff::Nothing
    }
}

impl Task {
    /// The service it belongs to.
    #[must_use]
    pub fn service(&self) -> Option<ServiceId> {
        self.template.service
    }

    /// Version of the service's spec it was made from.
    #[must_use]
    pub fn spec_version(&self) -> u64 {
        self.template.spec_version
    }

    /// The container and its settings.
    #[must_use]
    pub fn spec(&self) -> &TaskSpec {
        &self.template.spec
    }

    /// Identifies its slot within the service: by number, or by node for a global service.
    #[must_use]
    pub fn slot_key(&self) -> (u64, Option<NodeId>) {
        let node = if self.template.global { self.node } else { None };
        (self.slot, node)
    }

    /// True while the managers want it to run, to be ready to, or to run until it completes.
    #[must_use]
    pub fn wanted(&self) -> bool {
        self.desired <= TaskState::Complete
    }

    /// True unless the task has to be replaced for the present spec of its service. Only managers
    /// can tell whether its node still qualifies.
    #[must_use]
    pub fn is_up_to_date(&self, service: &Service) -> bool {
        self.template.difference(service) != SpecDiff::More
            || self.has_finished_before_rotation(service)
    }

    /// True if the task was assigned with the volume of that name.
    #[must_use]
    pub fn mounts_volume(&self, name: &str) -> bool {
        self.volumes.iter().any(|volume| volume.mount.name == name)
    }

    /// True when the task ended without being told to.
    #[must_use]
    pub fn ended_by_itself(&self) -> bool {
        use TaskState::{Complete, Failed, Rejected};
        matches!(self.status.state, Complete | Failed | Rejected)
    }

    /// True when the task has ended because of its node, without an order of the managers.
    #[must_use]
    pub fn was_interrupted(&self) -> bool {
        self.status.interruption.is_some() && self.status.state.is_terminal()
    }

    /// True when the task ended by itself, and its command did not succeed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self.status.state, TaskState::Failed | TaskState::Rejected)
    }

    /// True while its container may be running: the task is assigned, and not known to have ended.
    #[must_use]
    pub fn may_run(&self) -> bool {
        self.status.state >= TaskState::Assigned && !self.status.state.is_terminal()
    }

    /// True while its process may run, or may start without a further decision of the managers. This
    /// includes a stopped task until its node reports the end: the report of its start may be late.
    #[must_use]
    pub fn may_have_process(&self) -> bool {
        self.may_run() && self.desired > TaskState::Ready
    }

    /// True if its process has started, or may start without a further decision of the managers.
    #[must_use]
    pub fn may_have_started(&self) -> bool {
        use TaskState::{Complete, Failed, Ready, Rejected, Running, Starting};
        let had_process = self.status.container.as_ref().is_some_and(|it| it.exit_code.is_some());
        match self.status.state {
            Starting | Running | Complete | Failed => true,
            Rejected => false,
            _ if self.may_run() => self.wanted() && self.desired > Ready,
            _ if self.status.interruption == Some(Interruption::Lost) => true,
            _ => had_process || self.has_run(),
        }
    }

    /// `SERVICE.SLOT.ID`, or `SERVICE.NODE.ID` for global services; also the container's name. The
    /// container's id for an attachment, and its own name for a container of no service.
    #[must_use]
    pub fn name(&self) -> String {
        if let TaskRuntime::Attachment(container) = &self.spec().runtime {
            return container.id.clone();
        }
        let service = &self.template.service_annotations.name;
        if self.template.service.is_none() {
            return service.clone();
        }
        match self.node {
            Some(node) if self.template.global => format!("{service}.{node}.{}", self.id),
            _ => format!("{service}.{}.{}", self.slot, self.id),
        }
    }

    /// The host name of its container, unless the spec has one or shares a network.
    #[must_use]
    pub fn default_hostname(&self) -> String {
        if self.data_hostname.is_empty() { self.id.short_hex() } else { self.data_hostname.clone() }
    }

    /// The `container_name` of its service. All tasks of the service have the same one.
    #[must_use]
    pub fn container_name(&self) -> Option<&str> {
        self.service().and(self.spec().container()?.container_name())
    }

    /// The name of its container in Docker's API. A task that has ended gives up its
    /// [`Self::container_name`], so that lists do not repeat the name.
    #[must_use]
    pub fn docker_name(&self) -> String {
        if self.status.state.is_terminal() {
            return self.name();
        }
        self.container_name().map_or_else(|| self.name(), str::to_owned)
    }

    /// The digest of the image that its container was made from, once there is a container.
    #[must_use]
    pub fn image_id(&self) -> Option<&str> {
        self.status.container.as_ref().map(|it| it.image_id.as_str()).filter(|it| !it.is_empty())
    }

    /// The labels of its container: those of the spec, and those that Docker adds for a service.
    #[must_use]
    pub fn container_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.spec().container().map(|it| it.labels.clone()).unwrap_or_default();
        let Some(service) = self.service() else { return labels };
        for (key, value) in [
            ("node.id", self.node.map(|id| id.to_string()).unwrap_or_default()),
            ("service.id", service.to_string()),
            ("service.name", self.template.service_annotations.name.clone()),
            ("task", String::new()),
            ("task.id", self.id.to_string()),
            ("task.name", self.name()),
        ] {
            labels.insert(format!("com.docker.swarm.{key}"), value);
        }
        if labels.contains_key(compose_labels::SERVICE) {
            let number = self.slot.max(1).to_string();
            labels.insert(compose_labels::CONTAINER_NUMBER.to_owned(), number);
        }
        labels
    }
}

/// Observed state of a task.
///
/// The node reports the whole status each time. The state keeps a report only if it
/// [supersedes](Self::supersedes) the stored one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskStatus {
    /// The furthest state that the task has reached. A report can skip states.
    pub state: TaskState,
    /// When, on the observer's clock.
    pub at: Timestamp,
    /// Last event, for people.
    pub message: String,
    /// Why the task failed or cannot proceed. Before the assignment, the planner records here what the task
    /// is waiting for.
    pub fault: Option<TaskFault>,
    /// Its container, once there is one.
    pub container: Option<ContainerStatus>,
    /// Host-mode ports as they were bound.
    pub ports: Vec<PortConfig>,
    /// When it entered the replicated state, on the proposer's clock.
    pub applied_at: ClusterTime,
    /// True while its node stops it after a failure. It must not be sent new connections.
    pub stopping: bool,
    /// True while its health check fails and its node lets it run, see [`crate::health`]. `fault` has the
    /// output of the check. A task that has never passed its check is still STARTING.
    pub unhealthy: bool,
    /// The result of its readiness check. A change leaves `applied_at` and `revision` as they are.
    pub readiness: ReadinessStatus,
    /// Number of reports that did not change the state: the start of the process, changes of health,
    /// and errors that the node retries.
    pub revision: u64,
    /// Problems that did not stop the task.
    pub warnings: Vec<TaskWarning>,
    /// Why its node ends it without an order. Such a task ends in the state SHUTDOWN.
    pub interruption: Option<Interruption>,
    /// The newest [`Task::lease_index`] that its node enforces.
    pub lease_index: u64,
    /// How often its node has restarted the process while no manager answered. `message` says why.
    pub restarts: u32,
    /// The process has exited, and its node cleans up before it reports the task's end.
    pub has_exited: bool,
}

/// A reason for the end of a task that neither its program nor the managers have caused.
/// The exit code can't tell: a program may exit with 0 at a shutdown, and a power cut is no crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interruption {
    /// The host shut down.
    Shutdown,
    /// No manager answered within [`Task::lease`].
    Lease,
    /// The process is gone without an exit code, as after a power cut.
    Lost,
}

impl TaskStatus {
    /// The message of its fault, for display; empty without a fault.
    #[must_use]
    pub fn error(&self) -> String {
        self.fault.as_ref().map(TaskFault::message).unwrap_or_default()
    }

    /// As [`Self::error`], for the Docker API.
    #[must_use]
    pub fn docker_error(&self) -> String {
        self.fault.as_ref().map(TaskFault::docker_message).unwrap_or_default()
    }

    /// Order of the statuses of one task: a later report never goes back.
    #[must_use]
    pub const fn progress(&self) -> (TaskState, bool, u64, u64) {
        (self.state, self.stopping, self.readiness.transitions, self.revision)
    }

    /// True if a node's report of this status replaces `known`. A terminal status is final.
    #[must_use]
    pub fn supersedes(&self, known: &Self) -> bool {
        self.progress() > known.progress() && !known.state.is_terminal()
    }

    /// True if the task runs, and passes its health check if it has one.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.state == TaskState::Running && !self.stopping && !self.unhealthy && !self.has_exited
    }

    /// True if the process has ended, and waits for a restart in place. Only its own node shows that.
    #[must_use]
    pub fn is_restarting(&self) -> bool {
        self.has_process() && self.container.as_ref().is_some_and(|it| it.exit_code.is_some())
    }

    /// True if the process of the task runs, healthy or not.
    #[must_use]
    pub fn has_process(&self) -> bool {
        let has_pid = self.container.as_ref().is_some_and(|it| it.pid > 0);
        self.state == TaskState::Running || self.state == TaskState::Starting && has_pid
    }
}

/// A task's container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ContainerStatus {
    /// The container's id.
    pub id: String,
    /// Process id of its first process; 0 before the start.
    pub pid: u32,
    /// How it ended; `None` while it has not.
    pub exit_code: Option<i32>,
    /// True when the kernel killed one of its processes for lack of memory.
    pub out_of_memory: bool,
    /// Digest of the image that it was made from; empty if unknown.
    pub image_id: String,
    /// What that image declares; `None` until the node has prepared the task.
    pub image: Option<ImageMetadata>,
}

/// A task's addresses on a network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetworkAttachment {
    /// The network on which the addresses are reserved.
    pub network: NetworkId,
    /// One address per family.
    pub addresses: Vec<IpNetwork>,
    /// Further names on that network.
    pub aliases: Vec<String>,
}
