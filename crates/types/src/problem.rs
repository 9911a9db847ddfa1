//! Something that is wrong in the cluster. `swarm_planner::problems` lists all problems; `swarm doctor`,
//! the page, metrics and alerts only show that list.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use crate::advice::Advice;
use crate::fault::Fault;
use crate::{NodeId, Timestamp};

/// Something that does not work, or may not work later.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// Unique in a list, and the same while the problem lasts, also when its kind or text changes.
    pub key: String,
    /// What is wrong. It also determines the [`Subject`].
    pub kind: ProblemKind,
    /// How urgent it is.
    pub severity: Severity,
    /// Name of the service, stack, volume, host or node; `cluster` for the whole cluster.
    pub object: String,
    /// The object's id, if the object is a node.
    pub node: Option<NodeId>,
    /// The object's stack; empty without one.
    pub stack: String,
    /// When it began, by the wall clock; `None` if the state does not show that.
    pub since: Option<Timestamp>,
    /// One line for people, which names the object.
    pub text: String,
    /// The remedies, least destructive first. An effect has none if fixing its cause is enough.
    pub advice: Advice,
    /// Key of the problem that causes this one, such as a node that is down. That problem has no cause.
    pub cause: Option<String>,
    /// The reported fault that `text` quotes, with its causes; `None` if `kind` says it all. `text` must
    /// not quote the output of any other fault, because redaction wouldn't find it.
    pub fault: Option<Fault>,
}

impl Problem {
    /// Attaches the fault behind this problem. Its advice, if it has any, replaces the problem's. A
    /// [note](Fault::note) is skipped, because it has no code.
    #[must_use]
    pub fn with_fault(mut self, fault: impl Into<Fault>) -> Self {
        let fault = fault.into();
        if let Some(advice) = fault.first_advice() {
            self.advice.clone_from(advice);
        }
        Self { fault: fault.chain().find(|it| !it.code.is_empty()).cloned(), ..self }
    }

    /// Whether the problem with that key can't be listed while this one lasts: a node that is down reports nothing.
    #[must_use]
    pub fn hides(&self, key: &str) -> bool {
        self.kind == ProblemKind::NodeDown
            && key.strip_prefix(&self.key).is_some_and(|rest| rest.starts_with('/'))
    }
}

/// A root cause with its effects. `swarm doctor` and the page show it as one item, and it orders an alert's text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Incident<'a> {
    /// The problem to fix.
    pub root: &'a Problem,
    /// The problems that it causes.
    pub effects: Vec<&'a Problem>,
}

impl<'a> Incident<'a> {
    /// Groups problems by cause, the most urgent incident first. A problem whose cause isn't among them
    /// is a root.
    #[must_use]
    pub fn group(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<Self> {
        let problems = Vec::from_iter(problems);
        let keys: BTreeSet<&str> = problems.iter().map(|it| it.key.as_str()).collect();
        let mut roots = Vec::new();
        let mut effects = BTreeMap::<&str, Vec<&Problem>>::new();
        for problem in problems {
            match problem.cause.as_deref().filter(|cause| keys.contains(cause)) {
                Some(cause) => effects.entry(cause).or_default().push(problem),
                None => roots.push(problem),
            }
        }
        let incident = |root: &'a Problem| Self {
            root,
            effects: effects.remove(root.key.as_str()).unwrap_or_default(),
        };
        let mut all: Vec<Self> = roots.into_iter().map(incident).collect();
        all.sort_by_key(Self::severity);
        all
    }

    /// The root cause, and then its effects.
    pub fn problems(&self) -> impl Iterator<Item = &'a Problem> {
        iter::once(self.root).chain(self.effects.iter().copied())
    }

    /// The severity of its most urgent problem.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.problems().map(|it| it.severity).fold(Severity::Warning, Ord::min)
    }
}

/// How urgent a problem is. The most urgent comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// Something does not work.
    Fault,
    /// Something may not work later.
    Warning,
}

impl Severity {
    /// The word in output and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fault => "fault",
            Self::Warning => "warning",
        }
    }
}

/// The type of object that has a problem.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// The whole cluster.
    Cluster,
    /// A node.
    Node,
    /// A service or job.
    Service,
    /// A stack.
    Stack,
    /// A volume.
    Volume,
    /// The host name of a route or of the page.
    Host,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $word:literal $subject:ident,)*) => {
        /// What is wrong.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum ProblemKind {
            $($(#[$doc])* $kind,)*
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The word in output and metrics.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $word,)*
                }
            }

            /// The type of [`Problem::object`].
            #[must_use]
            pub const fn subject(self) -> Subject {
                match self {
                    $(Self::$kind => Subject::$subject,)*
                }
            }
        }
    };
}

kinds! {
    /// No manager leads.
    NoQuorum "no_quorum" Cluster,
    /// The cluster loses its quorum if one more manager fails.
    QuorumAtRisk "quorum_at_risk" Cluster,
    /// A node is down or disconnected.
    NodeDown "node_down" Node,
    /// A node is back, and services that needed it still fail.
    Recovering "recovering" Node,
    /// The leader does not reach the manager of a node that is up.
    ManagerUnreachable "manager_unreachable" Node,
    /// A node reports a problem on its host, or does not apply network changes.
    Host "host" Node,
    /// A disk of a node is full, or nearly full.
    Disk "disk" Node,
    /// A node stays short of memory, or the kernel has killed a process of a plain container.
    Memory "memory" Node,
    /// A plain container on a node fails again and again.
    ContainerCrashLoop "container_crash_loop" Node,
    /// A published port passes the closed firewall of a node.
    ExposedPort "exposed_port" Node,
    /// A node has not renewed its certificate.
    NodeCertificate "node_certificate" Node,
    /// The root certificate of the nodes expires.
    RootCertificate "root_certificate" Cluster,
    /// The cluster's clock is ahead of the wall clock. Only managers of level 2 report it.
    Clock "clock" Cluster,
    /// The cluster is a drill.
    Drill "drill" Cluster,
    /// A drill does not start a service.
    SkippedInDrill "skipped_in_drill" Service,
    /// A backup of the cluster has failed, is overdue or is paused.
    ClusterBackup "cluster_backup" Cluster,
    /// The key of the cluster's backups exists only in the cluster.
    BackupKey "backup_key" Cluster,
    /// The tasks that mount a volume cannot use it.
    VolumeUnavailable "volume_unavailable" Volume,
    /// A backup of a volume has failed, is overdue, or has frozen its tasks for long.
    Backup "backup" Volume,
    /// The verification of a stack's backups has failed, could not run, or is overdue.
    BackupVerification "backup_verification" Stack,
    /// A volume gets no snapshots, or its history is shorter than its label says.
    History "history" Volume,
    /// A standby copy has failed or is overdue, or an automatic failover could not use it.
    Standby "standby" Volume,
    /// A volume could not leave its node's pool, or its log is not where it should be.
    Conversion "conversion" Volume,
    /// A volume has failed over by itself, and its last writes are only in the old copy.
    Failover "failover" Volume,
    /// A volume without a stack has no schedule for backups.
    NoBackup "no_backup" Volume,
    /// A stack has volumes without a backup schedule, or writes to places that no backup can contain.
    NotSaved "not_saved" Stack,
    /// A node has a copy of a volume that no task uses.
    StaleCopy "stale_copy" Volume,
    /// A volume exists on a node, and no service mounts it.
    UnusedVolume "unused_volume" Volume,
    /// The data of a service has several writers, and is not declared shared.
    SecondWriter "second_writer" Service,
    /// A service has fewer running tasks than it should.
    ShortOfTasks "short_of_tasks" Service,
    /// The tasks of a service fail again and again.
    CrashLoop "crash_loop" Service,
    /// Tasks keep running while their health check fails.
    Unhealthy "unhealthy" Service,
    /// Tasks run, and none passes the readiness check.
    NotReady "not_ready" Service,
    /// The kernel has killed a process of a task that still runs.
    OomKill "oom_kill" Service,
    /// Failures have paused an update or a rollback.
    UpdatePaused "update_paused" Service,
    /// So many members of a service are unavailable that no other one may be interrupted.
    DisruptionBudget "disruption_budget" Service,
    /// The newest deployment of a stack has failed.
    DeploymentFailed "deployment_failed" Stack,
    /// The last run of a job has failed.
    JobFailed "job_failed" Service,
    /// A run of a job does not start or does not end.
    JobOverdue "job_overdue" Service,
    /// The proxy does not know to which port of a service its route leads.
    Route "route" Service,
    /// Most requests to a route get a 5xx answer.
    RouteFailing "route_failing" Service,
    /// A host name has no valid certificate, or its certificate is not renewed.
    Certificate "certificate" Host,
}
