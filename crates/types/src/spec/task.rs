//! The template of a task.

use std::time::Duration;

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Driver;
use super::container::ContainerSpec;
use super::mount::MountKind;
use crate::{ConfigId, NetworkId, ObjectId, SecretId};

/// Settings of a task: its container, resources, placement and restart policy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskSpec {
    /// A container, except for the tasks that only attach another program's container to a network.
    pub runtime: TaskRuntime,
    /// The kernel enforces the limits, and the scheduler counts the reservations. The default has
    /// neither.
    pub resources: Resources,
    /// When a stopped task is replaced. By default always, after
    /// [`RESTART_DELAY`](crate::defaults::RESTART_DELAY).
    pub restart: RestartPolicy,
    /// Which nodes qualify, and how to spread over them. The default excludes no node.
    pub placement: Placement,
    /// Networks it is attached to, in order.
    pub networks: Vec<NetworkAttachmentConfig>,
    /// Log driver; `None` means the cluster's default.
    pub log_driver: Option<Driver>,
    /// Increment it to replace the tasks although nothing else has changed, as `service update
    /// --force` does. The value itself has no meaning.
    pub force_update: u64,
    /// Secrets and configs to ship besides those the container mounts.
    pub references: Vec<ResourceReference>,
}

/// The kind of thing a task runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TaskRuntime {
    /// A container.
    Container(Box<ContainerSpec>),
    /// A container made by someone else, attached to an attachable network.
    Attachment(ContainerRef),
    /// Something only a plug-in understands.
    Generic {
        /// Names the plug-in.
        kind: String,
        /// Passed to it as it is.
        payload: Vec<u8>,
    },
}

/// A container made by someone else.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ContainerRef {
    /// The container's id.
    pub id: String,
}

impl Default for TaskRuntime {
    fn default() -> Self {
        Self::Container(Box::default())
    }
}

impl TaskSpec {
    /// The sources of its named volumes, which may have placeholders.
    pub fn volume_sources(&self) -> impl Iterator<Item = &str> {
        let mounts = self.container().into_iter().flat_map(|it| &it.mounts);
        let volumes = mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty());
        volumes.map(|it| it.source.as_str())
    }

    /// How long its health check may fail after the start without counting, by the spec or else by the image.
    #[must_use]
    pub fn start_period(&self) -> Duration {
        let Some(container) = self.container() else { return Duration::ZERO };
        let of_image = container.image_metadata().map_or(Duration::ZERO, |it| it.start_period);
        match &container.healthcheck {
            Some(check) if !check.test.is_empty() && !check.is_enabled() => Duration::ZERO,
            Some(check) if !check.start_period.is_zero() => check.start_period,
            _ => of_image,
        }
    }

    /// How long a task may keep running after the order to stop: its shutdown delay and its grace period.
    #[must_use]
    pub fn stop_time(&self) -> Duration {
        let container = self.container();
        container.map_or(Duration::ZERO, |it| it.shutdown_delay.saturating_add(it.grace_period()))
    }

    /// The container to run, `None` for the other runtimes.
    #[must_use]
    pub fn container(&self) -> Option<&ContainerSpec> {
        match &self.runtime {
            TaskRuntime::Container(container) => Some(container),
            TaskRuntime::Attachment(_) | TaskRuntime::Generic { .. } => None,
        }
    }

    /// The secrets and configs that a task needs on its node, some perhaps twice.
    pub fn payloads(&self) -> impl Iterator<Item = ObjectId> {
        let container = self.container();
        let secrets = container.into_iter().flat_map(|it| &it.secrets);
        let configs = container.into_iter().flat_map(|it| &it.configs);
        let others = self.references.iter().map(|it| match it {
            ResourceReference::Secret(id) => ObjectId::Secret(*id),
            ResourceReference::Config(id) => ObjectId::Config(*id),
        });
        let secrets = secrets.map(|it| ObjectId::Secret(it.id));
        secrets.chain(configs.map(|it| ObjectId::Config(it.id))).chain(others)
    }
}

/// A secret or config a task needs without mounting it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResourceReference {
    /// A secret.
    Secret(SecretId),
    /// A config.
    Config(ConfigId),
}

/// Limits a task may not exceed and reservations the scheduler counts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Resources {
    /// Upper bounds the kernel enforces.
    pub limits: Limits,
    /// Resources that the scheduler reserves on the node.
    pub reservations: Reservations,
    /// Swap in bytes, beside the memory limit; -1 means unlimited, `None` as much as memory.
    pub swap_bytes: Option<i64>,
    /// 0-100; -1 or `None` means the kernel's default.
    pub memory_swappiness: Option<i64>,
}

impl Resources {
    /// Memory and swap together in bytes, as Docker counts them for a container; -1 means unlimited.
    #[must_use]
    pub fn memory_and_swap(&self) -> i64 {
        match (self.limits.memory_bytes, self.swap_bytes) {
            (0, _) => 0,
            (_, Some(-1)) => -1,
            (memory, swap) => memory.saturating_add(swap.unwrap_or(memory)),
        }
    }

    /// The inverse of [`Self::memory_and_swap`], for the present memory limit. 0 means the default.
    pub fn set_memory_and_swap(&mut self, bytes: i64) {
        let memory = self.limits.memory_bytes;
        self.swap_bytes = match bytes {
            ..0 => Some(-1),
            0 => None,
            bytes => Some(bytes.saturating_sub(memory)).filter(|swap| *swap != memory),
        };
    }
}

/// Upper bounds; 0 means none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    /// CPU time in billionths of a CPU: 500,000,000 is half a CPU.
    pub nano_cpus: i64,
    /// Memory in bytes, without swap; see [`Resources::swap_bytes`].
    pub memory_bytes: i64,
    /// Number of processes and threads.
    pub pids: i64,
}

/// Capacity that the scheduler sets aside on the task's node; 0 means none. It compares
/// reservations with the node's total capacity, not with actual usage.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reservations {
    /// Billionths of a CPU.
    pub nano_cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Amounts of user-defined resources.
    pub generic: Vec<GenericResource>,
}

/// A user-defined resource such as a GPU.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum GenericResource {
    /// One named unit.
    Named {
        /// The resource's kind.
        kind: String,
        /// The unit's name.
        value: String,
    },
    /// A number of equal units.
    Discrete {
        /// The resource's kind.
        kind: String,
        /// How many.
        value: i64,
    },
}

impl GenericResource {
    /// The resource's kind.
    #[must_use]
    pub fn kind(&self) -> &str {
        match self {
            Self::Named { kind, .. } | Self::Discrete { kind, .. } => kind,
        }
    }
}

/// Reaction to the end of a task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestartPolicy {
    /// When an ended task is replaced.
    pub condition: RestartCondition,
    /// Pause before the replacement starts.
    pub delay: Duration,
    /// Replacements of tasks that ended by themselves, per slot and within `window`; 0 means unlimited.
    pub max_attempts: u64,
    /// Window in which attempts count; zero means all of them.
    pub window: Duration,
    /// With the condition `None`: replaces a task whose node is down or drained, or has interrupted it.
    /// This repeats no job and no interrupted migration.
    pub replace_lost: bool,
}

/// When an ended task is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RestartCondition {
    /// Never.
    None,
    /// Only after a failure.
    OnFailure,
    /// Always.
    #[default]
    Any,
}

impl RestartCondition {
    /// Whether a process that exited by itself is restarted.
    #[must_use]
    pub const fn follows(self, has_succeeded: bool) -> bool {
        match self {
            Self::None => false,
            Self::OnFailure => !has_succeeded,
            Self::Any => true,
        }
    }
}

/// Where a task may run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    /// Expressions that must all hold, such as `node.role==worker`.
    pub constraints: Vec<String>,
    /// Soft preferences, most important first.
    pub preferences: Vec<PlacementPreference>,
    /// At most that many tasks of the service per node; 0 means unlimited.
    pub max_replicas: u64,
    /// Platforms the image supports; empty means any.
    pub platforms: Vec<Platform>,
}

impl Placement {
    /// Whether a constraint chooses nodes by more than their platform.
    #[must_use]
    pub fn chooses_nodes(&self) -> bool {
        self.constraints.iter().any(|it| !it.starts_with("node.platform."))
    }
}

/// A soft preference.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PlacementPreference {
    /// Spread evenly over the values of a label, such as `node.labels.rack`.
    Spread {
        /// The label.
        descriptor: String,
    },
}

/// Operating system and processor; an empty field matches all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Platform {
    /// As `uname -m` or as OCI says it.
    pub architecture: String,
    /// Such as `linux`.
    pub os: String,
}

/// A request to attach to a network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NetworkAttachmentConfig {
    /// Which network.
    pub target: NetworkTarget,
    /// Further names of the task on that network.
    pub aliases: Vec<String>,
    /// One of each IP version at most. See [`super::service::ServiceSpec::has_one_task`] for their owner.
    pub addresses: Vec<String>,
    /// Options for the network's driver.
    pub driver_options: BTreeMap<String, String>,
}

impl TaskSpec {
    /// Whether it asks for an address on any network.
    #[must_use]
    pub fn has_fixed_address(&self) -> bool {
        self.networks.iter().any(|it| !it.addresses.is_empty())
    }

    /// The addresses that it asks for, each with its network.
    pub fn fixed_addresses(&self) -> impl Iterator<Item = (NetworkId, IpAddr)> {
        self.networks.iter().flat_map(|network| {
            network.addresses.iter().filter_map(|text| match network.target {
                NetworkTarget::Network(id) => Some((id, text.parse().ok()?)),
                NetworkTarget::Host | NetworkTarget::None => None,
            })
        })
    }
}

impl NetworkAttachmentConfig {
    /// The address of an IP version that it asks for.
    #[must_use]
    pub fn address(&self, version: fn(&IpAddr) -> bool) -> Option<IpAddr> {
        self.addresses.iter().filter_map(|it| it.parse().ok()).find(version)
    }
}

/// A network as a task names it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum NetworkTarget {
    /// The host's own network namespace.
    #[default]
    Host,
    /// Loopback only.
    None,
    /// A network of the cluster.
    Network(NetworkId),
}
