//! Images and containers of one node, through containerd.
//!
//! A [`Runtime`] is a cheap handle on one containerd and one of its namespaces. Every call can be
//! repeated with the same arguments and continues where the earlier call stopped. Every request has a
//! deadline. While containerd restarts, calls fail with [`Error::Unavailable`] and containers keep
//! running.
//!
//! This crate knows no services or tasks. Its callers decide which containers run.
//!
//! - `archive`: checks the index of an image archive before containerd imports it.
//! - `registry`: downloads and uploads manifests and blobs.
//! - `image`, `content` and `lease`: store images in containerd, completely or not at all.
//! - `container`: creates, starts, stops and removes containers.
//! - `cgroup_lock`: shortens the wait of runc for the kernel's cgroup lock.
//! - `cdi`: finds GPUs and other devices, and adds them to containers.
//! - [`apparmor`]: loads the default profile of containers.
//! - `rootfs`: mounts the root file systems of containers.
//! - `logs`: the output of containers: a writer process for each, and readers.
//! - `attach`: the streams of a container's first process.
//! - `input`: the standard input of processes.
//! - `exec`: runs further commands in a container.
//! - [`sockets`]: the sockets of the node's APIs that containers mount.
//! - `volumes`: connects the volumes of `swarm-storage` with containers.
//! - `stats`: CPU, memory and I/O of a container.
//! - `memory`: the memory that containers leave to the host, and shortages of it.
//! - `pids`: the process ids that containers leave to the host and to each other.
//! - `disk_space`: the free space that all writers leave on the disk.
//! - `events`: the stream of the node's events.
//! - [`lease_watchdog`]: a process that kills tasks at the end of their leases.
//! - `trial`: runs a container once, to check the host.
//! - `purge`: removes everything.

pub mod apparmor;
mod archive;
mod attach;
mod blocking;
mod cdi;
mod cgroup_lock;
mod clients;
mod container;
mod content;
mod disk_space;
mod disks;
mod error;
mod events;
mod exec;
mod free_space;
mod image;
mod input;
mod lease;
pub mod lease_watchdog;
mod logs;
mod memory;
mod options;
mod permits;
mod pids;
mod purge;
mod reference;
mod registry;
mod resolve;
mod rootfs;
mod rpc;
mod runtime;
mod signal;
pub mod sockets;
mod stats;
mod trial;
mod volumes;

#[cfg(feature = "fuzzing")]
pub use archive::fuzz_archive;
pub use archive::{ArchiveLimits, BadArchive, Platform};
pub use attach::{Attached, ContainerInput};
pub use cdi::CdiDevices;
pub use container::{
    BindOptions, CgroupSettings, CgroupSupport, Change, ContainerConfig, ContainerSize,
    ContainerState, DeniedMount, DeniedSource, Device, DeviceValue, Earlier, Exit, File,
    FileArchive, FileChange, FileStat, FreezeTurn, GivesUp, HiddenFiles, IpcPeer, Log, Mount,
    Network, Owners, Privileges, Propagation, Resources, SeLinuxContext, Seccomp, SharedNetwork,
    Status, Tenure, TmpfsOptions, Ulimit, Unpacking,
};
pub use error::{DiskFull, Error};
pub use events::{Event, Events};
pub use exec::{
    Exec, ExecConfig, ExecControl, ExecEvent, ExecInput, Probe, ProbeEnd, Rights, Stdin, Terminal,
    TerminalSize,
};
pub use image::{
    BaseBlob, BaseContent, BaseImage, BlobSource, BlobStream, BuildLease, BuiltImage, Commit,
    Healthcheck, HeldImage, Image, ImageArchive, ImageConfig, Import, OmittedMember, Origin,
    Ownership, Phase, Progress, Pushed, Removed, Resolved, Spare, UnusedImage,
};
pub use logs::{
    Follow, InvalidPattern, JOURNAL, LOG_RETENTION, LOG_WRITER, LogGap, LogLine, LogOrigin,
    LogOwner, LogPattern, LogPosition, LogQuery, LogReader, LogStream, StoredLog, Streams,
};
pub use memory::{MIN_CONTAINER_MEMORY, MemoryReport, OomCounters, SpareMemory};
pub use options::Options;
pub use permits::{Permit, Permits};
pub use purge::{Purged, containerd_version};
pub use reference::full_name;
pub use registry::{Auth, BuilderRegistries, RegistryError};
pub use runtime::Runtime;
pub use signal::{Signal, UnknownSignal};
pub use stats::{BlockCounter, Counters, HostLoad, InterfaceCounters, Stats, Traffic};
pub use trial::{FirstProcess, TrialError};
