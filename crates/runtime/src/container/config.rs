//! The configuration of a container, independent of containerd's and runc's types.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use swarm_types::cdi::DeviceRequest;
use swarm_types::spec::Driver;
pub use swarm_types::spec::container::{Device, SeLinuxContext, Ulimit};
pub use swarm_types::spec::mount::{BindOptions, Propagation, TmpfsOptions};

use crate::Signal;
use crate::sockets::ApiAccess;

/// Configuration of a container. An empty field means the image's value.
///
/// The caller has expanded all templates and resolved all names. Only users and groups are looked
/// up later, because the image defines them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ContainerConfig {
    /// Its id: at most 76 letters, digits, `_`, `.` and `-`.
    pub id: String,
    /// Human-readable name.
    pub name: String,
    /// Image: a short or full name, or the digest of its manifest.
    pub image: String,
    /// Replaces the image's entry point, and its command with it, when not empty.
    pub command: Vec<String>,
    /// Runs `args`, or else the image's command, without an entry point. `command` has no effect then.
    pub drops_entrypoint: bool,
    /// Replaces the image's command when not empty.
    pub args: Vec<String>,
    /// `KEY=VALUE`, or `KEY` alone to remove the image's.
    pub env: Vec<String>,
    /// Working directory; made when it is not there.
    pub dir: String,
    /// `USER[:GROUP]`, names or numbers.
    pub user: String,
    /// Supplementary groups, names or numbers.
    pub groups: Vec<String>,
    /// Host name in a UTS namespace of its own; `None` shares the host's.
    pub hostname: Option<String>,
    /// Labels, reported by [`crate::Runtime::containers`].
    pub labels: BTreeMap<String, String>,
    /// Signal that asks it to stop; `None` means the image's, else SIGTERM.
    pub stop_signal: Option<Signal>,
    /// Its network.
    pub network: Network,
    /// Upper bounds.
    pub resources: Resources,
    /// Weights and further limits.
    pub cgroup: CgroupSettings,
    /// Whether set-uid programs may raise privileges.
    pub privileges: Privileges,
    /// On top of Docker's default set: `CAP_NAME`, `NAME` or `ALL`.
    pub capability_add: Vec<String>,
    /// Taken from Docker's default set, as [`ContainerConfig::capability_add`].
    pub capability_drop: Vec<String>,
    /// Which system calls it may make.
    pub seccomp: Seccomp,
    /// Name of its `AppArmor` profile, which must be loaded. Empty means the default, if the host has it.
    pub apparmor_profile: String,
    /// Its `SELinux` label; `None` leaves it to the host.
    pub selinux: Option<SeLinuxContext>,
    /// Gives the container all capabilities and host devices, and disables its confinement.
    pub privileged: bool,
    /// With `privileged`: it gets only the devices of an ordinary container.
    pub without_host_devices: bool,
    /// Devices of the host that it may use.
    pub devices: Vec<Device>,
    /// GPUs and other CDI devices that it gets.
    pub device_requests: Vec<DeviceRequest>,
    /// The physical devices that may answer these requests, as `VENDOR/CLASS=NAME`; `None` means all.
    pub assigned_devices: Option<Vec<String>>,
    /// Volumes of its mounts that must exist. The others are created if they are missing.
    pub required_volumes: Vec<String>,
    /// Shares the host's process ids.
    pub host_pid: bool,
    /// Joins the PID namespace of the given container, which must be running at each start.
    pub pid_of: Option<String>,
    /// Whether it gets a cgroup namespace. `None` means only with cgroup v2, as in Docker.
    pub own_cgroup_namespace: Option<bool>,
    /// Further rules of the device cgroup, such as `c 188:* rwm`.
    pub device_rules: Vec<String>,
    /// Paths that it cannot read; `None` means Docker's list.
    pub masked_paths: Option<Vec<String>>,
    /// Paths that it cannot write; `None` means Docker's list.
    pub read_only_paths: Option<Vec<String>>,
    /// The shim of containerd that runs it, such as `io.containerd.runsc.v1`; `None` means that of runc.
    pub shim: Option<String>,
    /// Annotations of its OCI specification, for the runtime.
    pub annotations: BTreeMap<String, String>,
    /// Shares the host's shared memory, semaphores and message queues.
    pub host_ipc: bool,
    /// Lets other containers join its IPC namespace.
    pub shareable_ipc: bool,
    /// Joins the IPC namespace of the given container, which must allow that and be running at each start.
    pub ipc_of: Option<String>,
    /// Lets it share an IPC namespace with other writers of its storage, so that PostgreSQL notices a second
    /// server. The three fields above, an IPC sysctl and a `shim` each turn that off.
    pub ipc_peer: Option<IpcPeer>,
    /// The targets of the mounts that the user has declared shared. The rule of one writer ignores them.
    pub shared_targets: Vec<String>,
    /// Runs [`crate::Options::init`] as process 1. It reaps the orphaned processes of the command.
    pub init: bool,
    /// The stack whose share of the node's pools it uses; empty without one.
    pub stack: String,
    /// Allocates a terminal.
    pub tty: bool,
    /// Opens standard input, which [`crate::Runtime::input`] writes to. Without it, reads return the end of
    /// the file.
    pub open_stdin: bool,
    /// Mounts the root file system read-only.
    pub read_only: bool,
    /// Its rights at the sockets of the node's APIs that it mounts. With limited rights, mounts that lead
    /// to other sockets of the node are refused.
    pub api_access: ApiAccess,
    /// Mounts; each path at most once.
    pub mounts: Vec<Mount>,
    /// Files of the host that appear in it.
    pub files: Vec<File>,
    /// Kernel parameters of its own namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Resource limits of its processes; they override the host's.
    pub ulimits: Vec<Ulimit>,
    /// Where its output goes.
    pub log: Log,
    /// With an origin, the log outlives the container.
    pub log_origin: Option<crate::LogOrigin>,
    /// Log driver whose server gets the output too, with its options. Needs [`Log::Files`].
    pub log_server: Option<Driver>,
}

/// The facts that decide which writers of the same storage may share an IPC namespace.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IpcPeer {
    /// Two stacks never share one. Empty for a container outside of any stack, which may join each.
    pub stack: String,
    /// A deployer chose what it runs, so it never shares one with a container that has host access.
    pub has_deployer: bool,
    /// It has a setting that only admins may write.
    pub has_host_access: bool,
}

/// The network a container lives in.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Network {
    /// The host's network. The container also gets the host's `/etc/hosts` and `/etc/resolv.conf`,
    /// read-only, unless [`ContainerConfig::files`] replaces them.
    #[default]
    Host,
    /// An existing network namespace, given by the path of its file.
    Netns(PathBuf),
}

/// Whether a process may gain privileges through set-uid programs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Privileges {
    /// It may, within the container's capabilities.
    #[default]
    MayGrow,
    /// It may not.
    NoNew,
}

/// Which system calls a container may make.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Seccomp {
    /// Docker's default profile, for the capabilities of the container.
    #[default]
    Default,
    /// All.
    Unconfined,
    /// A profile in Docker's JSON form.
    Custom(Vec<u8>),
}

/// Upper bounds the kernel enforces; 0 means none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Resources {
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Bytes of memory and swap together, as Docker's `--memory-swap`: -1 means any amount of
    /// swap; `None` or 0 mean as much swap as memory. Needs a bound on memory.
    pub swap_bytes: Option<i64>,
    /// 0 to 100: how eagerly the kernel swaps; `None` leaves it to the host.
    pub swappiness: Option<u64>,
    /// Processes and threads.
    pub pids: u64,
    /// -1000 to 1000. The OOM killer prefers processes with higher values.
    pub oom_score_adj: i64,
}

/// Settings of the cgroup beside [`Resources`]. 0 and empty fields mean the kernel's default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CgroupSettings {
    /// Weight among the containers that compete for a CPU.
    pub cpu_shares: u64,
    /// Microseconds of CPU time in each period; -1 means unlimited. [`Resources::nano_cpus`] wins.
    pub cpu_quota_us: i64,
    /// Length of that period in microseconds.
    pub cpu_period_us: u64,
    /// The CPUs that it may use, such as `0-3,7`.
    pub cpuset_cpus: String,
    /// The memory nodes that it may use.
    pub cpuset_mems: String,
    /// Bytes of memory that the kernel reclaims last.
    pub memory_reservation_bytes: i64,
    /// Its processes wait for memory, instead of being killed.
    pub oom_kill_disable: bool,
    /// Weight among the containers that compete for a disk, 10 to 1000.
    pub io_weight: u16,
    /// That weight for single disks.
    pub device_io_weights: Vec<DeviceValue>,
    /// Bytes read per second.
    pub read_bytes_per_s: Vec<DeviceValue>,
    /// Bytes written per second.
    pub write_bytes_per_s: Vec<DeviceValue>,
    /// Reads per second.
    pub reads_per_s: Vec<DeviceValue>,
    /// Writes per second.
    pub writes_per_s: Vec<DeviceValue>,
}

/// A weight or limit for one block device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceValue {
    /// The device on the host.
    pub path: PathBuf,
    /// The weight or limit.
    pub value: u64,
}

/// A mount at `target`, an absolute path in the container. Symbolic links in the image are resolved
/// within its root file system, and missing directories are created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Mount {
    /// A file or directory of the host.
    Bind {
        /// Absolute path on the host.
        source: PathBuf,
        /// Path in the container.
        target: String,
        /// Forbids writing.
        read_only: bool,
        /// Mount propagation, and whether a missing source is created.
        options: BindOptions,
    },
    /// A named volume, made on first use.
    Volume {
        /// Name of the volume. Empty for an anonymous volume, which is removed together with the
        /// container.
        name: String,
        /// Path in the container.
        target: String,
        /// Forbids writing.
        read_only: bool,
        /// Leaves an empty volume empty. By default it gets the image's files at this path.
        no_copy: bool,
        /// Path within the volume, which must be there; empty means all of it.
        subpath: String,
        /// Its driver, `local` or empty, when it is made.
        driver: String,
        /// Its labels when it is made.
        labels: BTreeMap<String, String>,
        /// Options of the driver when it is made: `type`, `device` and `o`.
        options: BTreeMap<String, String>,
    },
    /// Memory.
    Tmpfs {
        /// Path in the container.
        target: String,
        /// Forbids writing.
        read_only: bool,
        /// Its size, mode and what else it is mounted with.
        options: TmpfsOptions,
    },
}

/// A file of the host that appears at `target`. The usual three of a container, `/etc/hosts`,
/// `/etc/resolv.conf` and `/etc/hostname`, may be written by the container, as in Docker; any
/// other is read-only. A [`Mount`] of the same target wins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct File {
    /// Absolute path on the host.
    pub source: PathBuf,
    /// Absolute path in the container.
    pub target: String,
}

/// Destination of a container's output.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Log {
    /// It is dropped.
    #[default]
    None,
    /// It is kept in files of the container, the oldest of which are dropped.
    Files {
        /// Bytes per file; 0 means unlimited.
        max_bytes: u64,
        /// Files kept, at least 1.
        max_files: u32,
    },
}
