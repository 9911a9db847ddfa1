//! A deployment: one release of a stack, which completes as a whole or is rolled back as a whole.
//!
//! The managers write a deployment together with the specs of its services. After that, only the
//! planner changes it, and only its [`DeploymentStatus`]. See `docs/decisions/0007-deployments.md`.

use std::fmt;
use std::time::Duration;

use super::Meta;
use crate::fault::{Fault, RolloutFault};
use crate::provenance::{Commit, Provenance};
use crate::route::requests::RequestWatch;
use crate::spec::Annotations;
use crate::spec::service::{FailureAction, ServiceSpec};
use crate::{
    ClusterTime, DeploymentId, ObjectId, Principal, Service, ServiceKind, TaskId, Timestamp,
};

/// One release of a stack: the specs before and after it, and the progress of its rollout.
///
/// A stack has no object of its own. It consists of the objects that carry its
/// [`NAMESPACE_LABEL`](crate::spec::NAMESPACE_LABEL), and of its deployments. The specs can contain
/// registry credentials, so clients get a [`DeploymentView`] instead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deployment {
    /// Unique in the cluster. Users refer to a deployment by stack and
    /// [`revision`](Self::revision).
    pub id: DeploymentId,
    /// Versions and times. `spec_version` is the index of the entry that wrote its services.
    pub meta: Meta,
    /// The name is that of the stack. There are no labels.
    pub annotations: Annotations,
    /// Its number within the stack, counted from 1.
    pub revision: u64,
    /// The principal that ordered it.
    pub principal: Principal,
    /// The user and host of the request, for people.
    pub caller: String,
    /// Its commit and message. A rollback has those of its target.
    pub provenance: Provenance,
    /// The stack has no earlier state that a rollback could restore.
    pub is_first: bool,
    /// The stack has history, so a restore may return to these specs even if they have failed.
    pub retains_all_specs: bool,
    /// Its migrations run even if a volume with history gets no restore point.
    pub waives_restore_point: bool,
    /// Whether `swarm stack rollback` ordered it.
    pub is_rollback: bool,
    /// The revision to which a rollback returns; 0 for a state that no deployment recorded.
    pub target_revision: u64,
    /// How long it may make no progress before it fails.
    pub progress_deadline: Duration,
    /// Every service of the stack, and each one that the deployment removes. Sorted by name.
    pub services: Vec<DeployedService>,
    /// Secrets and configs whose names were moved to other versions, by this deployment or by an unfinished
    /// one before it.
    pub versions: Vec<VersionChange>,
    /// The only field that changes after creation. The planner writes it while the deployment [is
    /// active](DeploymentState::is_active).
    pub status: DeploymentStatus,
}

impl Deployment {
    /// Name of the stack.
    #[must_use]
    pub fn stack(&self) -> &str {
        &self.annotations.name
    }

    /// The source of the fork that it has deployed, as its specs record it; empty for an ordinary stack.
    #[must_use]
    pub fn fork_source(&self) -> &str {
        let mut specs = self.services.iter().flat_map(|it| it.spec.iter().chain(&it.before));
        let fork = specs.find_map(|spec| spec.annotations.fields.fork.as_ref());
        fork.map_or("", |fork| &fork.source)
    }

    /// The service of that name, and its status.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<(&DeployedService, &ServiceStatus)> {
        self.entries().find(|(service, _)| service.name == name)
    }

    /// Each service with its status.
    pub fn entries(&self) -> impl Iterator<Item = (&DeployedService, &ServiceStatus)> {
        self.services.iter().zip(&self.status.services)
    }

    /// The specs that a rollback may write again. Their networks, secrets, configs and images must stay.
    pub fn retained_specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        let state = self.status.state;
        let keeps_after = self.retains_all_specs
            || matches!(state, DeploymentState::Running | DeploymentState::Completed);
        let keeps_before =
            !state.is_settled() || self.retains_all_specs && state != DeploymentState::Completed;
        self.services.iter().flat_map(move |service| {
            let after = if keeps_after { service.spec.as_ref() } else { None };
            let before = if keeps_before { service.before.as_ref() } else { None };
            after.into_iter().chain(before)
        })
    }
}

/// A service in a deployment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeployedService {
    /// The service's name in the cluster, which is the key for [`Deployment::service`].
    pub name: String,
    /// What the deployment does with it.
    pub action: DeployAction,
    /// Its spec in this deployment; `None` if the deployment removes it.
    pub spec: Option<ServiceSpec>,
    /// The spec that an automatic rollback restores; `None` for a new service, and with
    /// [`DeployAction::Keep`]. After an unfinished deployment, this is the spec before that one.
    pub before: Option<ServiceSpec>,
    /// The files name no number of replicas.
    pub keeps_scale: bool,
    /// What the deployment does if this service fails.
    pub failure_action: FailureAction,
    /// Its [`Service::kind`] when the deployment began. A rollback needs it after the service was removed.
    pub kind: ServiceKind,
    /// Its [`Service::deployer`] before the deployment, for a rollback that creates it again.
    pub deployer: String,
    /// The files define it, so it may write to the same data as their other services.
    pub is_declared: bool,
}

impl DeployedService {
    /// Whether it is a one-shot in this deployment. `present` is the service, whose first run may have decided
    /// that since.
    #[must_use]
    pub fn is_one_shot(&self, present: Option<&Service>) -> bool {
        if self.kind == ServiceKind::Undecided
            && let Some(present) = present
        {
            return present.kind == ServiceKind::OneShot;
        }
        self.kind == ServiceKind::OneShot
    }
}

/// What a deployment does with an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeployAction {
    /// The object is unchanged. Such a service neither delays nor fails the deployment.
    Keep,
    /// The service has its spec from an unfinished deployment or update, or is a sidecar whose primary
    /// gets new tasks. This deployment waits for it.
    Await,
    /// The object is new.
    Create,
    /// The object changes.
    Update,
    /// The object is removed.
    Remove,
}

/// What a deploy or a rollback does with an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedObject {
    /// `network`, `secret`, `config`, `volume` or `service`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// What happens to it.
    pub action: DeployAction,
    /// Whether the plan orders a run of this job or migration.
    pub runs_job: bool,
    /// Whether the plan starts this stopped service.
    pub starts: bool,
    /// The spec of a service after the plan. Clients get it only in a dry run, without credentials.
    pub spec: Option<ServiceSpec>,
    /// The tasks of a service that the plan replaces. Clients get them only in a dry run.
    pub replaced_tasks: Vec<TaskId>,
    /// The sources of bind mounts that were replaced on their nodes, so that the tasks have to restart.
    pub replaced_binds: Vec<String>,
    /// The keys of a volume's labels that the plan sets, changes or removes.
    pub changed_labels: Vec<String>,
    /// Why a database does not get the requested spec, and what to do; empty for any other object.
    pub held_back: String,
}

impl PlannedObject {
    /// An object without a spec and without tasks.
    #[must_use]
    pub fn new(kind: &str, name: &str, action: DeployAction) -> Self {
        let kind = kind.to_owned();
        let name = name.to_owned();
        Self {
            kind,
            name,
            action,
            runs_job: false,
            starts: false,
            spec: None,
            replaced_tasks: Vec::new(),
            replaced_binds: Vec::new(),
            changed_labels: Vec::new(),
            held_back: String::new(),
        }
    }
}

/// What a deploy or a rollback does to a volume or a host folder.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DataEffect {
    /// What happens.
    pub kind: DataEffectKind,
    /// The service that mounts the data, or has mounted it.
    pub service: String,
    /// The data, for people: `volume NAME`, or a path.
    pub data: String,
}

impl DataEffect {
    /// Whether a deploy with this effect needs the user's consent, also without a terminal.
    #[must_use]
    pub const fn is_loss(&self) -> bool {
        matches!(
            self.kind,
            DataEffectKind::LeftBehind
                | DataEffectKind::Unprotected
                | DataEffectKind::Taken
                | DataEffectKind::Emptied
        )
    }
}

/// Kind of a [`DataEffect`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DataEffectKind {
    /// A task that writes to the data is stopped. Volumes that are shared or on each node do not count.
    Interrupted,
    /// The service gets a volume that no node has, or no longer mounts its data at a path.
    StartsEmpty,
    /// The service no longer finds the data.
    LeftBehind,
    /// A volume loses its backup schedule, its standby copy or a similar option, which
    /// [`DataEffect::data`] names too.
    Unprotected,
    /// A volume without a stack joins this one. [`DataEffect::data`] also names the users who gain access.
    Adopted,
    /// The same for a volume of another stack, which [`DataEffect::data`] names too.
    Taken,
    /// A database starts on its host folder, whose files a user has deleted.
    Emptied,
}

/// The name of a secret or config passed from one version to another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionChange {
    /// The name.
    pub name: String,
    /// The version that had it.
    pub before: ObjectId,
    /// The version that got it.
    pub after: ObjectId,
}

/// How far a deployment has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeploymentStatus {
    /// Final once it is no longer [active](DeploymentState::is_active).
    pub state: DeploymentState,
    /// One for each of [`Deployment::services`], in the same order.
    pub services: Vec<ServiceStatus>,
    /// Highest number of ready tasks and services so far. A rollback counts again from 0.
    pub progress: u64,
    /// When that number last grew, on the cluster's clock; 0 before the planner's first look.
    pub progressed_at: ClusterTime,
    /// Why it did not complete. Further entries say what the rollback could not undo.
    pub failures: Vec<DeploymentFailure>,
}

/// State of a deployment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeploymentState {
    /// Its services roll out.
    Running,
    /// All of its services are healthy, and its jobs have completed.
    Completed,
    /// It has failed, and its services return to their earlier specs.
    RollingBack,
    /// It has failed, and its services are healthy with their earlier specs.
    RolledBack,
    /// It has failed, and some services keep their new image because it may have changed their data. The
    /// other services are healthy with their earlier specs.
    NotRolledBack,
    /// It has failed and stays in place, or its rollback has failed too.
    Failed,
    /// A later deployment or a change by hand replaced it before it ended.
    Superseded,
}

impl DeploymentState {
    /// All states.
    pub const ALL: [Self; 7] = [
        Self::Running,
        Self::Completed,
        Self::RollingBack,
        Self::RolledBack,
        Self::NotRolledBack,
        Self::Failed,
        Self::Superseded,
    ];

    /// True while the planner drives the deployment.
    #[must_use]
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::RollingBack)
    }

    /// True if the deployment or its rollback ran to the end.
    #[must_use]
    pub const fn is_settled(self) -> bool {
        matches!(self, Self::Completed | Self::RolledBack | Self::NotRolledBack)
    }

    /// The name in lists and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Completed => "completed",
            Self::RollingBack => "rolling back",
            Self::RolledBack => "rolled back",
            Self::NotRolledBack => "not rolled back",
            Self::Failed => "failed",
            Self::Superseded => "superseded",
        }
    }
}

/// What is known about the new tasks of a deployment, before and after it completes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReleaseStage {
    /// Some don't run or fail a check, or no load balancer or route leads to them yet.
    Pending,
    /// All of them run, but some have no check that could show that they work.
    Started,
    /// All of them have passed a health check, a readiness check or a port probe.
    Serving,
}

/// How far a service of a deployment has come.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServiceStatus {
    /// Its state.
    pub state: RolloutState,
    /// When its last draining task has ended, or must end. The progress deadline counts from then.
    pub drained_at: ClusterTime,
    /// A job has started, and a rollback cannot undo its work.
    pub is_irreversible: bool,
    /// A restore has taken the data back to before the job's run, so the next deploy runs it again.
    pub is_undone: bool,
    /// `None` unless the deployment watches its requests.
    pub watch: Option<RequestWatch>,
    /// When the leader saw that the job had completed. A standby round of the stack's volumes follows.
    pub completed_at: Option<ClusterTime>,
    /// The volumes whose standby copies still lacked the work of the job when the deployment completed.
    pub lagging_volumes: Vec<String>,
}

/// State of a service in a deployment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RolloutState {
    /// The deployment does not wait for the service.
    #[default]
    Unchanged,
    /// Its tasks start, or have not run for the monitor period.
    InProgress,
    /// All of its tasks have the new spec, and run or have completed.
    Healthy,
    /// The service has failed.
    Failed,
    /// It returns to its earlier spec.
    RollingBack,
    /// It is healthy with its earlier spec, or was removed again.
    RolledBack,
    /// A rollback left the new spec in place, because the service may have rewritten its volume.
    Retained,
    /// A rollback left this job in place. It starts no further task.
    Cancelled,
}

/// Why a deployment did not complete.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeploymentFailure {
    /// What happened.
    pub fault: RolloutFault,
    /// The service that caused it; empty if none did.
    pub service: String,
    /// A failed task, whose output may show the cause.
    pub task: Option<TaskId>,
    /// Whether it stopped the rollback, or a part of it.
    pub is_of_rollback: bool,
    /// The conflicts that the rollback after it has ignored.
    pub warnings: Vec<String>,
}

impl DeploymentFailure {
    /// A failure of the deployment itself, without a task.
    #[must_use]
    pub fn new(service: &str, fault: RolloutFault) -> Self {
        let is_of_rollback = fault.prevents_rollback();
        let service = service.to_owned();
        Self { fault, service, task: None, is_of_rollback, warnings: Vec::new() }
    }
}

/// One sentence that names the service.
impl fmt::Display for DeploymentFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { fault, service, .. } = self;
        if fault.prevents_rollback() {
            // The fault's advice is about one service, but the whole stack has to go back.
            write!(f, "{fault}")?;
        } else {
            match service.as_str() {
                "" => {}
                _ if self.is_of_rollback => {
                    write!(f, "the rollback of service {service} failed: ")?
                }
                _ => write!(f, "service {service}: ")?,
            }
            f.write_str(&fault.to_fault().with_advice())?;
        }
        self.warnings.iter().try_for_each(|it| write!(f, "; warning: {it}"))
    }
}

/// A deployment as users see it. It has no specs, and so no credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeploymentView {
    /// As in [`Deployment`].
    pub id: DeploymentId,
    /// Name of the stack.
    pub stack: String,
    /// As [`Deployment::fork_source`].
    pub fork_source: String,
    /// As in [`Deployment`].
    pub revision: u64,
    /// As in [`Deployment`].
    pub caller: String,
    /// As in [`Deployment`].
    pub provenance: Provenance,
    /// The commits from which the images of its services were built, sorted.
    pub build_commits: Vec<Commit>,
    /// As in [`Deployment`].
    pub is_first: bool,
    /// As in [`Deployment`].
    pub is_rollback: bool,
    /// As in [`Deployment`].
    pub target_revision: u64,
    /// For a failed release that is still in place: the revision to which a rollback returns.
    pub undo_revision: Option<u64>,
    /// For a failed release: the revision whose restore point has the data from before it, and from before
    /// the failed releases that directly precede it.
    pub data_undo_revision: Option<u64>,
    /// Index of the log entry that wrote its specs.
    pub index: u64,
    /// When it began.
    pub created_at: Timestamp,
    /// Its state.
    pub state: DeploymentState,
    /// As in [`DeploymentStatus`].
    pub failures: Vec<DeploymentFailure>,
    /// The services that it changes or waits for.
    pub services: Vec<ServiceView>,
    /// Services of the stack that were created, changed or removed since, by name. Scaling, forced
    /// restarts and rotations do not count. Empty unless the deployment has completed.
    pub drifted_services: Vec<String>,
    /// It has failed after it may have damaged data, and `swarm stack rollback --data` can undo that.
    pub offers_data_rollback: bool,
    /// Services of the stack that are stopped now, by name. Empty unless the deployment is the newest.
    pub stopped_services: Vec<String>,
    /// The images that a rollback to it needs, and that neither a node nor a registry has. Only the list of a
    /// stack's deployments has them.
    pub lost_images: Vec<String>,
}

/// The arguments of a printed `swarm stack rollback`. With its revision, the command still means the same
/// after another deploy.
#[must_use]
pub fn rollback_arguments(stack: &str, revision: Option<u64>) -> String {
    match revision {
        Some(revision) => format!("--revision {revision} {stack}"),
        None => stack.to_owned(),
    }
}

/// A service of a [`DeploymentView`]. The numbers of tasks are those of the present time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceView {
    /// Its name.
    pub name: String,
    /// What the deployment does with it.
    pub action: DeployAction,
    /// Its state.
    pub state: RolloutState,
    /// As in [`ServiceStatus`].
    pub is_irreversible: bool,
    /// Whether it is a [`ServiceKind::OneShot`].
    pub is_job: bool,
    /// Whether its spec declares [`ServiceKind::Periodic`]: a scheduled job or a check, which no deployment runs.
    pub is_periodic: bool,
    /// Its image before the deployment; empty for a new service.
    pub old_image: String,
    /// Its image in the deployment; empty for a removed service.
    pub new_image: String,
    /// The commit from which `old_image` was built.
    pub old_commit: Option<Commit>,
    /// The commit from which `new_image` was built.
    pub new_commit: Option<Commit>,
    /// Number of slots with a running task of any spec.
    pub serving: u64,
    /// Number of slots whose task has the present spec, and runs or has completed.
    pub ready: u64,
    /// Number of slots.
    pub desired: u64,
    /// Why the service is not done, as a fault or a [note](Fault::note); `None` if unknown. After the
    /// deployment has completed, why the service lacks tasks now.
    pub waits_for: Option<Fault>,
    /// The warning of a new task, or about its requests; empty without one.
    pub warning: String,
}
