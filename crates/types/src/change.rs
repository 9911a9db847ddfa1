//! Proposals: changes to the replicated state, and their preconditions.
//!
//! A [`Group`] is applied atomically. It carries its preconditions as [`Expect`]s, and a request id under
//! which it is applied at most once. One log [`Entry`] can hold many groups.
//!
//! Everything here is stored complete: ids are chosen, defaults filled in, specs validated.
//! Applying a change needs no clock, no randomness and no setting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::fault::{NodeFault, TaskFault};
use crate::object::alert::{Alert, Delivery, SentProblem};
use crate::object::certificate::Certificate;
use crate::object::cluster::{Cluster, ClusterBackupStatus};
use crate::object::deployment::{Deployment, DeploymentStatus};
use crate::object::folder::FolderTie;
use crate::object::job::JobStatus;
use crate::object::kind::ServiceKind;
use crate::object::network::Network;
use crate::object::node::{Node, NodeAttachment, NodeDescription, StopNotice};
use crate::object::page_session::PageSession;
use crate::object::pool::PoolReport;
use crate::object::revision::RevisionKind;
use crate::object::secret::{Config, Secret};
use crate::object::service::{Endpoint, PendingRemoval, RunState, Service, UpdateStatus};
use crate::object::storage::Storage;
use crate::object::task::{NetworkAttachment, TaskStatus};
use crate::object::user::User;
use crate::object::volume::{ReportedVolume, Volume, VolumeMount, VolumeScope};
use crate::object::volume_operation::{OperationProgress, VolumeActivity};
use crate::rehearsal::Rehearsal;
use crate::spec::Annotations;
use crate::spec::cluster::ClusterSpec;
use crate::spec::network::IpamConfig;
use crate::spec::node::{NodeRole, NodeSpec};
use crate::spec::secret::{ConfigSpec, SecretSpec};
use crate::spec::service::ServiceSpec;
use crate::spec::task::{GenericResource, TaskSpec};
use crate::{
    CertificateId, ClockOffset, ClusterTime, ConfigId, DeploymentId, NetworkId, NodeId, ObjectId,
    OperationId, Origin, Reason, RequestId, SecretId, ServiceId, SessionId, TaskId, TaskState,
    Timestamp, UserId, VolumeId,
};

/// One entry of the log.
///
/// The leader batches independent proposals into one entry, so that they share a disk sync. Each
/// group succeeds or fails on its own. The entry carries the time because replicas must not read
/// their own clocks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Level the changes are written at. A replica that does not know it stops.
    pub level: u32,
    /// The cluster's clock on the proposer. It never goes back, so it orders changes.
    pub at: ClusterTime,
    /// How far `at` is ahead of the proposer's wall clock, which users see and schedules follow. It can
    /// be negative from [`ELAPSED_TIME_LEVEL`].
    pub clock_ahead: ClockOffset,
    /// Applied in order, each on the result of those before it.
    pub groups: Vec<Arc<Group>>,
    /// State hash the proposer had after an earlier entry; a replica that differs halts.
    pub check: Option<HashCheck>,
}

/// The level this version writes and understands. Level 1 was never released. Tests use it to
/// simulate an older version.
pub const LEVEL: u32 = 3;

/// The first level at which the cluster's clock can be behind the wall clock. At a lower level, it has to follow
/// each step forward.
pub const ELAPSED_TIME_LEVEL: u32 = 3;

static KNOWN: AtomicU32 = AtomicU32::new(LEVEL);

/// The highest level that this process writes and understands: [`LEVEL`], unless a test has it act as
/// an older version.
#[must_use]
pub fn known_level() -> u32 {
    KNOWN.load(Ordering::Relaxed)
}

/// Makes this process act as a version that supports no higher level. For mixed-version tests.
pub fn act_as_level(level: u32) {
    KNOWN.store(level.clamp(1, LEVEL), Ordering::Relaxed);
}

/// A state hash at a point of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HashCheck {
    /// Index of the entry after which the hash was taken.
    pub index: u64,
    /// The hash of the whole state after that entry. It is equal on all correct replicas.
    pub hash: [u8; 32],
}

/// A transaction: changes that are applied together or not at all.
///
/// To read, modify and write an object safely, put the version that you read into
/// [`expect`](Self::expect). If the outcome of a proposal is unknown, propose the same group again:
/// the state remembers recent request ids, and answers with the first result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    /// At most one group with this id is applied. A refused group leaves the id unused.
    pub request: RequestId,
    /// Preconditions. If one fails, the group is refused and changes nothing. Empty for an
    /// unconditional write.
    pub expect: Vec<Expect>,
    /// Applied in order; each one sees the result of those before it.
    pub changes: Vec<Change>,
}

impl Group {
    /// The level of the cluster after this group, if it writes the cluster; 0 otherwise.
    #[must_use]
    pub fn cluster_level(&self) -> u32 {
        let levels = self.changes.iter().map(|change| match change {
            Change::CreateCluster(cluster) | Change::SetCluster(cluster) => cluster.level,
            _ => 0,
        });
        levels.max().unwrap_or(0)
    }

    /// Whether a user adds objects with it. A manager with a full disk refuses these groups. It
    /// still takes the tasks and reports that keep services running, which replace older ones.
    #[must_use]
    pub fn adds_objects(&self) -> bool {
        self.changes.iter().any(|change| {
            matches!(
                change,
                Change::CreateService(_)
                    | Change::CreateNetwork(_)
                    | Change::CreateSecret(_)
                    | Change::CreateConfig(_)
            )
        })
    }
}

/// A precondition of a [`Group`], for optimistic concurrency control.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expect {
    /// The object to check; the group need not write it. A version check on a missing object fails
    /// with [`Refusal::NotFound`].
    pub object: ObjectId,
    /// A version that differs fails with [`Refusal::Stale`].
    pub what: Expected,
}

/// What an [`Expect`] requires of its object. The versions are those of [`Meta`](crate::Meta).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expected {
    /// There is no such object.
    Absent,
    /// The object's version is unchanged.
    Version(u64),
    /// The object's spec has not been written since this version. User updates use this condition.
    SpecVersion(u64),
    /// No manager decision has written the object since this version. Plans use this condition.
    Decided(u64),
    /// The object is a service, and none of its tasks may have a process.
    Idle,
    /// The object is the cluster, and the group takes no stack further beyond its quota.
    WithinQuota,
    /// The object is a service. No service of another stack whose spec was written after this log index may
    /// write to the same storage.
    NoNewWriter(u64),
}

/// One write to the replicated state. Changes are proposed in a [`Group`].
///
/// Each variant names its writer: a user, the planner, the leader or a node. The `Create*` variants
/// carry whole objects, whose `meta` is ignored and set when the change is applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Says where the other changes of the group come from, for the history. Changes no object.
    Origin(Box<Origin>),
    /// Refuses this group and all later ones with its request id. Changes no object.
    Abort(Box<AbortReason>),

    /// Creates the cluster; refused if it already exists.
    CreateCluster(Box<Cluster>),
    /// A user changes the cluster's settings.
    UpdateCluster(Box<ClusterSpec>),
    /// A manager replaces the system-owned fields of the cluster: CA, keys, tokens, epoch, level. Its `spec`
    /// and `id` must equal the stored ones.
    SetCluster(Box<Cluster>),
    /// The leader records the result of a job on the cluster's backup repository.
    SetBackupStatus(Box<ClusterBackupStatus>),

    /// A node joins.
    CreateNode(Box<Node>),
    /// A user changes a node.
    UpdateNode(NodeId, NodeSpec),
    /// A user removes a node: its tasks are orphaned, and its certificate is refused until `refuse_until`.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// When its certificate has expired for certain.
        refuse_until: Timestamp,
    },
    /// A node opens a session: it is ready, and older sessions of it are superseded.
    OpenSession(Box<OpenSession>),
    /// The node's session has timed out at the leader. A newer session takes precedence.
    NodeDown {
        /// The node.
        node: NodeId,
        /// The session that went silent; `None` for a node that never opened one.
        session: Option<SessionId>,
        /// Why.
        fault: NodeFault,
    },
    /// A node announces its stop. A newer session takes precedence.
    StopNode {
        /// The node.
        node: NodeId,
        /// The session that it announced this in.
        session: SessionId,
        /// Whether only the daemon stops, or the whole host.
        notice: StopNotice,
    },
    /// The cluster certifies another role.
    SetNodeRole(NodeId, NodeRole),
    /// The manager on the node takes a key of its own, with that fingerprint.
    SetManagerKey(NodeId, Vec<u8>),
    /// The allocator gives the node its addresses, one for each network it takes part in.
    SetNodeAddresses(NodeId, Vec<NodeAttachment>),

    /// A user creates a service.
    CreateService(Box<Service>),
    /// A user changes a service. The difference between the specs decides the kind of the new revision.
    UpdateService(ServiceId, Box<ServiceSpec>),
    /// Changes a service for a reason that the specs don't show, such as the rollback of its stack.
    ReviseService(ServiceId, Box<ServiceSpec>, RevisionKind),
    /// Restores the [rollback target](Service::rollback_target) as a new revision with this status.
    RollbackService(ServiceId, Box<UpdateStatus>),
    /// A user removes a service; the planner ends its tasks.
    RemoveService(ServiceId),
    /// A user removes the stack of a service that others depend on; the planner removes the service later.
    DeferRemoval(ServiceId, Box<PendingRemoval>),
    /// A user stops or starts a service, or the planner finds that its dependencies are ready. Starting a
    /// service that is not stopped changes nothing.
    SetRunState(ServiceId, RunState),
    /// Records that a user has requested the service's current image again.
    OrderImage(ServiceId),
    /// The planner says where an update stands.
    SetUpdateStatus(ServiceId, Box<UpdateStatus>),
    /// The planner records the result of a run, starts a scheduled run, or decides that one does not start.
    SetJobStatus(ServiceId, JobStatus),
    /// The planner records the kind that the first run of an undecided service has shown.
    DecideKind(ServiceId, ServiceKind),
    /// The planner adds to the storage that a service [holds](Service::holds). A removed service is ignored.
    HoldStorage(ServiceId, Vec<Storage>),
    /// The planner removes from that storage. A removed service is ignored.
    ReleaseStorage(ServiceId, Vec<Storage>),
    /// A rotation gives a service this version of a secret or config. It starts no run of a job, and
    /// resumes no paused update.
    UseVersion(ServiceId, ObjectId),
    /// The allocator found ports and addresses.
    SetEndpoint(ServiceId, Box<Endpoint>),

    /// The planner fills a slot.
    CreateTask(Box<CreateTask>),
    /// The scheduler chose a node (or confirmed it): the task becomes ASSIGNED.
    AssignTask(Box<AssignTask>),
    /// The allocator is done: the task becomes PENDING.
    SetTaskPending(TaskId, Vec<NetworkAttachment>),
    /// Time has brought these tasks their [verdicts](crate::verdict). The state works them out and writes them.
    JudgeTasks(Vec<TaskId>),
    /// The planner says why a task still waits; `None` for a wait that is part of a normal start.
    ExplainTask(TaskId, Option<TaskFault>),
    /// The planner raises the desired state of a task. Lowering it is refused.
    SetDesired {
        /// The task.
        task: TaskId,
        /// The new desired state.
        desired: TaskState,
        /// Why.
        reason: Reason,
    },
    /// A manager ends a task that no agent will report: SHUTDOWN when it was never assigned,
    /// ORPHANED when its node is gone permanently.
    EndTask {
        /// The task.
        task: TaskId,
        /// SHUTDOWN or ORPHANED.
        state: TaskState,
        /// Why, for people.
        message: String,
    },
    /// The reaper drops a task that has ended.
    RemoveTask(TaskId),
    /// An agent reports. Ignored when it says nothing new, refused from a superseded session.
    ObserveTask(Box<ObserveTask>),

    /// A user creates a network.
    CreateNetwork(Box<Network>),
    /// The allocator found subnets and identifiers.
    SetNetwork {
        /// The network.
        network: NetworkId,
        /// Its subnets.
        ipam: Vec<IpamConfig>,
        /// Its VXLAN network identifiers.
        vnis: Vec<u32>,
        /// Options that were worked out, such as the MTU.
        driver_options: BTreeMap<String, String>,
    },
    /// A user removes a network; refused while anything uses it.
    RemoveNetwork(NetworkId),
    /// A deploy names a network of its own stack as external, so the network outlives the stack.
    SetNetworkLabels(NetworkId, Annotations),

    /// A user creates a secret.
    CreateSecret(Box<Secret>),
    /// A user changes a secret; only its labels may differ.
    UpdateSecret(SecretId, Box<SecretSpec>),
    /// Replaces name and labels of a secret, because its name passes to another version of it.
    /// References by the old name stay valid while the label
    /// [`VERSION_OF_LABEL`](crate::spec::VERSION_OF_LABEL) has it.
    RenameSecret(SecretId, Annotations),
    /// A user removes a secret; refused while a service refers to it.
    RemoveSecret(SecretId),
    /// A user creates a config.
    CreateConfig(Box<Config>),
    /// A user changes a config; only its labels may differ.
    UpdateConfig(ConfigId, Box<ConfigSpec>),
    /// As [`Change::RenameSecret`], for a config.
    RenameConfig(ConfigId, Annotations),
    /// A user removes a config; refused while a service refers to it.
    RemoveConfig(ConfigId),

    /// A task mounts a volume that the managers do not track yet.
    CreateVolume(Box<Volume>),
    /// A user changes the scope of a volume. Its tasks keep running.
    SetVolumeScope {
        /// The volume.
        volume: VolumeId,
        /// The new scope.
        scope: VolumeScope,
        /// For the scope `single`, the node whose copy becomes the current one; `None` if unknown.
        node: Option<NodeId>,
    },
    /// A user makes a node's copy the current one; refused while a task should run on the old copy.
    AdoptVolume {
        /// The volume.
        volume: VolumeId,
        /// The node.
        node: NodeId,
        /// Name of the copy on that node.
        name: String,
    },
    /// A user lets a volume start empty; refused as [`Change::AdoptVolume`] is.
    ResetVolume(VolumeId),
    /// The managers forget a volume; refused while a task should run on it.
    RemoveVolume(VolumeId),
    /// Replaces the tie of a service to its host folders. A tie without folders removes it.
    SetFolderTie(Box<FolderTie>),
    /// A node lists all of its named volumes, sorted by name. Refused from a superseded session.
    ReportVolumes {
        /// The node.
        node: NodeId,
        /// Its session.
        session: SessionId,
        /// The volumes.
        volumes: Vec<ReportedVolume>,
        /// Its pool; `None` while it has none.
        pool: Option<Box<PoolReport>>,
    },
    /// An assigned task gets the volumes that its image declares.
    AddTaskVolumes(TaskId, Vec<VolumeMount>),
    /// A user or a deploy replaces the labels of a volume.
    SetVolumeLabels(VolumeId, Annotations),
    /// Records what a deploy or a mount declares. [`Change::SetVolumeLabels`] puts the labels into force.
    DeclareVolume {
        /// The volume.
        volume: VolumeId,
        /// Its stack. Another one than before adopts it.
        stack: String,
        /// See [`Volume::declared`].
        labels: std::collections::BTreeMap<String, String>,
    },
    /// An operation on a volume starts, enters its next phase, or ends.
    SetVolumeActivity(VolumeId, Box<VolumeActivity>),
    /// A node reports how far an operation has come. Ignored if the operation has ended.
    ReportVolumeProgress(VolumeId, OperationId, OperationProgress),

    /// A user deploys a stack. The same group writes its services.
    CreateDeployment(Box<Deployment>),
    /// Updates the status of a deployment; refused once the deployment has ended.
    SetDeploymentStatus(DeploymentId, Box<DeploymentStatus>),
    /// The managers forget a deployment.
    RemoveDeployment(DeploymentId),
    /// A rehearsal starts or enters its next phase; refused while another one is active.
    SetRehearsal(Box<Rehearsal>),

    /// The leader creates or replaces the certificate of a host name.
    SetCertificate(Box<Certificate>),
    /// The leader forgets a certificate that no route needs.
    RemoveCertificate(CertificateId),

    /// An admin creates a user.
    CreateUser(Box<User>),
    /// An admin changes a user, or a user registers a key.
    SetUser(Box<User>),
    /// An admin removes a user.
    RemoveUser(UserId),

    /// An admin creates an alert.
    CreateAlert(Box<Alert>),
    /// An admin removes the alert with that id.
    RemoveAlert(RequestId),
    /// The delivery result of an alert has changed.
    SetAlertDelivery(RequestId, Delivery),
    /// The receiver of an alert has got a message.
    SetSentProblems(RequestId, Vec<SentProblem>),

    /// A user asks for a login link of the web page, or a browser begins its session.
    AddPageSession(Box<PageSession>),
    /// Ends the session or link with this hash of its token; refused if there is none.
    RemovePageSession(Vec<u8>),
}

impl Change {
    /// The task that the change affects, if it affects exactly one.
    #[must_use]
    pub fn task(&self) -> Option<TaskId> {
        match self {
            Self::CreateTask(new) => Some(new.id),
            Self::AssignTask(assign) => Some(assign.task),
            Self::ObserveTask(observed) => Some(observed.task),
            Self::SetTaskPending(task, _)
            | Self::ExplainTask(task, _)
            | Self::SetDesired { task, .. }
            | Self::EndTask { task, .. }
            | Self::RemoveTask(task) => Some(*task),
            _ => None,
        }
    }
}

/// Part of [`Change::OpenSession`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenSession {
    /// The node.
    pub node: NodeId,
    /// The session, chosen by the manager that carries it.
    pub session: SessionId,
    /// That manager.
    pub manager: NodeId,
    /// The machine's boot id.
    pub boot_id: String,
    /// The node's description.
    pub description: Box<NodeDescription>,
    /// The address the manager sees.
    pub addr: String,
}

/// Part of [`Change::CreateTask`]. The template is looked up, not carried.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTask {
    /// Drawn by the planner. The change is refused if a task has this id.
    pub id: TaskId,
    /// Its template.
    pub template: NewTemplate,
    /// Its slot; 0 for global services, where the node identifies the slot.
    pub slot: u64,
    /// Preset for global services and attachments.
    pub node: Option<NodeId>,
    /// READY, RUNNING or COMPLETE.
    pub desired: TaskState,
    /// The newest task that the planner saw in the slot. The change is refused if the slot has a newer one.
    pub replaces: Option<TaskId>,
    /// The earliest time at which the desired state may be raised from READY.
    pub start_after: ClusterTime,
    /// As in [`Task::job_iteration`](crate::Task::job_iteration).
    pub job_iteration: Option<u64>,
    /// As in [`Task::earlier_attempts`](crate::Task::earlier_attempts).
    pub earlier_attempts: u64,
    /// As in [`Task::earlier_starts`](crate::Task::earlier_starts).
    pub earlier_starts: Vec<ClusterTime>,
    /// As in [`Task::is_move`](crate::Task::is_move).
    pub is_move: bool,
}

/// Template of a new task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewTemplate {
    /// The spec the service has, or had before the last update, at that version.
    Service {
        /// The service.
        service: ServiceId,
        /// Version of its spec.
        spec_version: u64,
    },
    /// An unmanaged container that joins a network.
    Attachment(Box<TaskSpec>),
}

/// Part of [`Change::AssignTask`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AssignTask {
    /// Must be unassigned and still [wanted](crate::Task::wanted).
    pub task: TaskId,
    /// Must exist. If the task was created for a node, it must be that one.
    pub node: NodeId,
    /// As in [`Task::primary`](crate::Task::primary).
    pub primary: Option<TaskId>,
    /// As in [`Task::outlives_primary`](crate::Task::outlives_primary).
    pub outlives_primary: bool,
    /// User-defined resources taken from the node.
    pub generic: Vec<GenericResource>,
    /// Its volumes. Those with the scope `single` are bound to the node, or must be there already.
    pub volumes: Vec<VolumeMount>,
    /// How it came about, for people.
    pub message: String,
}

/// Part of [`Change::ObserveTask`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObserveTask {
    /// Must have been assigned already.
    pub task: TaskId,
    /// The reporting node; must be the task's.
    pub node: NodeId,
    /// Its session; must be the node's present one.
    pub session: SessionId,
    /// The new status. `applied_at` is ignored; `apply` sets it.
    pub status: TaskStatus,
}

/// Why a group was refused. None of its changes were applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// An object has changed since the proposer read it. Read again, then decide again.
    #[error(
        "{object} is at version {found}, the change expects {expected}: update out of sequence"
    )]
    Stale {
        /// The object.
        object: ObjectId,
        /// The version that the proposer saw.
        expected: u64,
        /// The stored version.
        found: u64,
    },
    /// There is no such object.
    #[error("{0} not found")]
    NotFound(ObjectId),
    /// There is such an object already.
    #[error("{0} already exists")]
    Exists(ObjectId),
    /// Another object of the kind has that name.
    #[error("{} {name} already exists", name_conflict(kind))]
    NameTaken {
        /// Kind of the objects.
        kind: String,
        /// The name.
        name: String,
    },
    /// Something still refers to the object.
    #[error("{object} is in use by {user}")]
    InUse {
        /// The object.
        object: ObjectId,
        /// The object that refers to it, for people.
        user: String,
        /// True if that object is a task, so that the refusal ends with it.
        by_task: bool,
    },
    /// The report comes from a session that a newer one replaced.
    #[error("session {0} was superseded")]
    Superseded(SessionId),
    /// Another object holds the port or address; the text names both. Decide again when an
    /// object has released one.
    #[error("{0}")]
    Taken(String),
    /// The change breaks a rule of the state; the text says which, and what to do.
    #[error("{0}")]
    Invalid(String),
    /// Applying it failed in a way that should not happen; reported, not retried.
    #[error("internal error while applying the change: {0}")]
    Panicked(String),
    /// A [`Change::Abort`] has ended the request.
    #[error("{}", .0.message)]
    Aborted(Box<AbortReason>),
}

/// Docker's words before a name that is taken. They differ by the kind of object.
fn name_conflict(kind: &str) -> &str {
    match kind {
        "service" => "name conflicts with an existing object: service",
        "network" => "network with name",
        other => other,
    }
}

/// The error that a manager has given for a request. Every retry gets it too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AbortReason {
    /// The gRPC status code.
    pub status_code: i32,
    /// The cause that clients react to, such as `out-of-sequence`; empty if there is none.
    pub refusal_code: String,
    /// For people.
    pub message: String,
}
