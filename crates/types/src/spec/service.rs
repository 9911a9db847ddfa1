//! A service: a task template, how many, how updates roll, and what is published.

use std::borrow::Cow;
use std::net::IpAddr;
use std::time::Duration;

use super::Annotations;
use super::mount::MountKind;
use super::task::{TaskRuntime, TaskSpec};
use crate::Sensitive;
use crate::defaults::UPDATE_MONITOR;
use crate::image::ImageRef;
use crate::schedule::Schedule;

/// The desired state of a service; the counterpart of `ServiceSpec` in Docker's API.
///
/// The default is one replica without an image. [`validate()`](crate::validate()) checks a spec and
/// fills in what was left out. An update replaces the whole spec, and
/// [`Template::difference`](crate::Template::difference) decides whether running tasks must be
/// replaced.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServiceSpec {
    /// The name must be a DNS label of at most 63 characters; validation generates one if it is
    /// empty. The labels belong to the service, not to its containers.
    pub annotations: Annotations,
    /// The template for the service's tasks. Changing it normally starts a rolling update.
    pub task: TaskSpec,
    /// Replicated, global or a job, with the number of tasks. Scaling does not replace the tasks
    /// that remain.
    pub mode: ServiceMode,
    /// How a change of the task template rolls out; `None` for jobs.
    pub update: Option<UpdateConfig>,
    /// How a roll-back rolls out; `None` means the defaults. Jobs have none.
    pub rollback: Option<UpdateConfig>,
    /// How clients reach the service.
    pub endpoint: EndpointSpec,
    /// Services that must reach a condition before the first tasks of this service start.
    pub depends_on: Vec<Dependency>,
}

impl ServiceSpec {
    /// True for a job that has a schedule.
    #[must_use]
    pub fn is_scheduled(&self) -> bool {
        self.mode.is_job() && self.annotations.fields.schedule.is_some()
    }

    /// True for a job that runs only at the end of a [rehearsal](crate::rehearsal).
    #[must_use]
    pub fn is_check(&self) -> bool {
        self.mode.is_job() && self.annotations.fields.is_rehearsal_check
    }

    /// The times of its runs; `None` without a schedule.
    #[must_use]
    pub fn schedule(&self) -> Option<Schedule> {
        self.annotations.fields.schedule.as_ref()?.times()
    }

    /// Whether its tasks wait until the service of that name has completed.
    #[must_use]
    pub fn awaits_completion_of(&self, name: &str) -> bool {
        self.depends_on.iter().any(|it| {
            it.condition == DependencyCondition::Completed && it.service.eq_ignore_ascii_case(name)
        })
    }

    /// Whether its restart policy replaces a task that exits with 0.
    #[must_use]
    pub fn restarts_after_success(&self) -> bool {
        self.task.restart.condition.follows(true)
    }

    /// The image of its tasks; empty if they are not containers.
    #[must_use]
    pub fn image(&self) -> &str {
        self.task.container().map_or("", |container| &container.image)
    }

    /// Whether it has credentials for the registry of its image.
    #[must_use]
    pub fn has_login(&self) -> bool {
        self.task.container().is_some_and(|it| !it.pull.registry_auth.expose().is_empty())
    }

    /// Takes over the registry credentials of `present`, unless this spec has its own, or its image is
    /// outside of the `scope`.
    pub fn keep_credentials(&mut self, present: &Self, scope: LoginScope) {
        let source = |spec: &Self| {
            spec.image().parse().ok().map(|it: ImageRef| match scope {
                LoginScope::Registry => it.domain().to_owned(),
                LoginScope::Repository => it.repository(),
            })
        };
        if !self.has_login()
            && source(self).is_some_and(|new| Some(new) == source(present))
            && let TaskRuntime::Container(new) = &mut self.task.runtime
            && let Some(old) = present.task.container()
        {
            new.pull.clone_from(&old.pull);
        }
    }

    /// An earlier spec with the registry login of `present`, because its own may have expired. It keeps its own
    /// if `present` has none, or has an image from another repository.
    #[must_use]
    pub fn with_current_login(self, present: &Self) -> Self {
        let mut renewed = self.clone();
        if let TaskRuntime::Container(container) = &mut renewed.task.runtime {
            container.pull.registry_auth = Sensitive::default();
        }
        renewed.keep_credentials(present, LoginScope::Repository);
        if renewed.has_login() { renewed } else { self }
    }

    /// The order of updates for a spec that names none. A routed service starts the new task first, so
    /// that it loses no request, unless both tasks would write the same files, or need the same port or address.
    #[must_use]
    pub fn default_update_order(&self) -> UpdateOrder {
        let mut mounts = self.task.container().into_iter().flat_map(|it| &it.mounts);
        let writes = mounts.any(|it| !it.read_only && it.kind != MountKind::Tmpfs);
        let has_host_port = self.endpoint.ports.iter().any(|it| it.mode == PublishMode::Host);
        if self.is_routed() && !writes && !has_host_port && !self.has_task_address() {
            UpdateOrder::StartFirst
        } else {
            UpdateOrder::StopFirst
        }
    }

    /// Whether at most one task runs at a time. A fixed address belongs to that task, as in Compose. With
    /// several tasks, a fixed address is the virtual address of the service.
    #[must_use]
    pub const fn has_one_task(&self) -> bool {
        matches!(
            self.mode,
            ServiceMode::Replicated { replicas: 0 | 1 }
                | ServiceMode::ReplicatedJob { max_concurrent: 0 | 1, .. }
        )
    }

    /// Whether its only task has a fixed address.
    #[must_use]
    pub fn has_task_address(&self) -> bool {
        self.has_one_task() && self.task.has_fixed_address()
    }

    /// The spec that its tasks get. That spec has only the fixed addresses that belong to the task.
    #[must_use]
    pub fn task_spec(&self) -> Cow<'_, TaskSpec> {
        let mut task = Cow::Borrowed(&self.task);
        if !self.has_one_task() && task.has_fixed_address() {
            task.to_mut().networks.iter_mut().for_each(|it| it.addresses.clear());
        }
        task
    }

    /// The longest time of a run; `None` without a limit.
    #[must_use]
    pub fn job_timeout(&self) -> Option<Duration> {
        self.annotations.fields.job_timeout
    }

    /// Takes over the number of replicas of `present`, an earlier spec of the service.
    pub fn keep_scale(&mut self, present: &Self) {
        if let (
            ServiceMode::Replicated { replicas },
            ServiceMode::Replicated { replicas: current_replicas },
        ) = (&mut self.mode, present.mode)
        {
            *replicas = current_replicas;
        }
    }
}

/// The images for which a service keeps its registry login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginScope {
    /// All images of the same registry.
    Registry,
    /// Other tags and digests of the same repository.
    Repository,
}

/// A service that another one waits for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Dependency {
    /// Name of the service that is waited for.
    pub service: String,
    /// The condition that it must reach.
    pub condition: DependencyCondition,
    /// A release that replaces its tasks also replaces those of the dependent service. So does a failover
    /// or a restore of its volume.
    pub restart: bool,
}

/// The condition that a service must reach before its dependents start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DependencyCondition {
    /// Its tasks run.
    #[default]
    Started,
    /// Its tasks run and are healthy.
    Healthy,
    /// Its tasks have ended with exit code 0.
    Completed,
}

impl DependencyCondition {
    /// Its name in a compose file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "service_started",
            Self::Healthy => "service_healthy",
            Self::Completed => "service_completed_successfully",
        }
    }
}

/// How many tasks a service has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServiceMode {
    /// That many slots, numbered from 1.
    Replicated {
        /// Wanted number of slots.
        replicas: u64,
    },
    /// One task on every fitting node.
    Global,
    /// Runs until that many tasks have completed.
    ReplicatedJob {
        /// At most that many at once.
        max_concurrent: u64,
        /// Completions wanted.
        total_completions: u64,
    },
    /// One completed task on every fitting node.
    GlobalJob,
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

impl ServiceMode {
    /// True if the service or job has one task on each node.
    #[must_use]
    pub const fn is_global(&self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    /// True for the modes whose tasks are meant to end.
    #[must_use]
    pub const fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    /// The name in options, filters and compose files.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Replicated { .. } => "replicated",
            Self::Global => "global",
            Self::ReplicatedJob { .. } => "replicated-job",
            Self::GlobalJob => "global-job",
        }
    }
}

/// How an update or a roll-back proceeds.
///
/// By default, one task is updated at a time, stop-first, and the first failure pauses the update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateConfig {
    /// Tasks updated at a time; 0 means all at once.
    pub parallelism: u64,
    /// Delay between tasks.
    pub delay: Duration,
    /// Reaction to too many failed tasks.
    pub failure_action: FailureAction,
    /// How long a new task is watched after it runs.
    pub monitor: Duration,
    /// The user has set `monitor` to its default value. Docker's API cannot say so, because its clients
    /// send that value unasked.
    pub names_default_monitor: bool,
    /// Share of failed tasks that is tolerated (Docker's `max_failure_ratio`), in millionths (1,000,000 = all).
    pub max_failure_millionths: u32,
    /// Whether the old task stops before the new one starts.
    pub order: UpdateOrder,
}

impl UpdateConfig {
    /// These settings with a monitor period that the user has chosen.
    #[must_use]
    pub fn with_monitor(self, monitor: Duration) -> Self {
        Self { monitor, names_default_monitor: monitor == UPDATE_MONITOR, ..self }
    }

    /// True if the user has chosen the monitor period.
    #[must_use]
    pub fn has_explicit_monitor(&self) -> bool {
        self.names_default_monitor || self.monitor != UPDATE_MONITOR
    }
}

/// Reaction of an update to too many failed tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FailureAction {
    /// Stop here and leave the rest as it is.
    #[default]
    Pause,
    /// Go on regardless.
    Continue,
    /// Return to the previous spec.
    Rollback,
}

/// Order of stop and start in one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum UpdateOrder {
    /// Stop the old task, then start the new one.
    #[default]
    StopFirst,
    /// Start the new task, stop the old one when it runs.
    StartFirst,
}

/// How clients inside and outside reach a service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EndpointSpec {
    /// Virtual address or DNS round robin.
    pub mode: EndpointMode,
    /// The ports to publish outside the cluster. [`Service::endpoint`](crate::Service::endpoint)
    /// has the allocated numbers.
    pub ports: Vec<PortConfig>,
}

/// How a service's name resolves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EndpointMode {
    /// One virtual address for the service.
    #[default]
    Vip,
    /// The addresses of its tasks.
    DnsRr,
}

/// A published port.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PortConfig {
    /// Optional name.
    pub name: String,
    /// Transport protocol.
    pub protocol: Protocol,
    /// Port inside the container, 1-65535.
    pub target: u16,
    /// Port outside; 0 means one is chosen.
    pub published: u16,
    /// On every node, or on the task's node only.
    pub mode: PublishMode,
    /// With the mode `Host`: the only address of the node that has the port; `None` for all.
    pub host_ip: Option<IpAddr>,
}

/// Transport protocol of a port.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// The word the API shows.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// Where a port is published.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum PublishMode {
    /// On every node, through the routing mesh.
    #[default]
    Ingress,
    /// On the node that runs the task.
    Host,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sensitive;
    use crate::spec::mount::Mount;

    #[test]
    fn routed_service_starts_first_unless_its_tasks_would_share_files() {
        for (label, kind, read_only, expected) in [
            ("swarm.https", MountKind::Tmpfs, false, UpdateOrder::StartFirst),
            ("swarm.https", MountKind::Bind, true, UpdateOrder::StartFirst),
            ("swarm.https", MountKind::Bind, false, UpdateOrder::StopFirst),
            ("swarm.https", MountKind::Volume, false, UpdateOrder::StopFirst),
            ("other", MountKind::Tmpfs, false, UpdateOrder::StopFirst),
        ] {
            let mut spec = ServiceSpec::default();
            spec.annotations.labels.insert(label.to_owned(), "a.example".to_owned());
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                container.mounts = vec![Mount { kind, read_only, ..Mount::default() }];
            }
            crate::labels::derive(&mut spec);
            assert_eq!(spec.default_update_order(), expected, "{label} {kind:?} {read_only}");
        }
    }

    #[test]
    fn a_login_stays_with_its_registry() {
        let spec = |image: &str, auth: &str| {
            let mut spec = ServiceSpec::default();
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                image.clone_into(&mut container.image);
                container.pull.registry_auth = Sensitive::new(auth.into());
            }
            spec
        };
        let stored = spec("r.example/web:1", "login");
        for (image, auth, expected) in [
            ("r.example/web:2", "", "login"),
            ("r.example/other/web:1", "", "login"),
            ("r.example/web:2", "new", "new"),
            ("other.example/web:1", "", ""),
            ("r.example:5000/web:1", "", ""),
            ("web:1", "", ""),
        ] {
            let mut update = spec(image, auth);
            update.keep_credentials(&stored, LoginScope::Registry);
            let auth = &update.task.container().unwrap().pull.registry_auth;
            assert_eq!(auth.expose(), expected.as_bytes(), "{image}");
        }
    }
}
