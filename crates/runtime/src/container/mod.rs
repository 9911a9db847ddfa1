//! The life of a container, with one file per step.
//!
//! - [`create`]: creates the root file system and the record.
//! - [`run`]: starts the process, sends signals, waits for its end and cleans up.
//! - [`restart`]: lets a container start once more, and pauses it.
//! - [`shared_namespaces`]: lets it share the process ids or shared memory of another container.
//! - [`claims`]: applies the rule of one writer to the [`storage`] of each start.
//! - [`shutdown`]: records that a shutdown of the host ends it.
//! - [`update`]: changes its limits.
//! - [`remove`]: removes the container.
//! - [`shim`]: ends shims without a container.
//! - [`files`]: reads and writes the files of a container.
//! - [`list`]: lists the containers with their states.
//! - [`prepare_mounts`]: prepares volumes and files on the host.
//! - [`fill`]: copies an image's files into an empty volume. [`subpath`] mounts a part of a volume.
//! - [`own_volume`]: gives its anonymous volume a name.
//! - [`activity`]: counts starts and freezes, for consistent copies of volumes.
//! - [`replaced_binds`]: finds bind mounts whose sources were replaced on the host.
//! - [`hidden_files`]: notices that a volume hides files that the image has changed, by their [`fingerprint`].
//! - [`denied_mounts`]: finds mounts that the container's user may not use.
//! - [`api_sockets`]: gives it sockets of its own for the node's APIs.
//! - [`spec`]: converts a [`ContainerConfig`] into the configuration for runc.
//! - [`top_layer`]: covers `/dev` and other files of the image.
//! - [`user`]: looks up users in the image.
//! - [`mount_points`]: removes the mount points that runc leaves.
//!
//! A container runs only once, unless [`restart`] allows another start. Its record is marked as started
//! before the process runs. So a container that lost its process, by a reboot or a killed shim, is never
//! restarted by accident. The exit status is also written to the record, before containerd forgets the
//! process.

mod activity;
mod added_env;
mod api_sockets;
mod claims;
mod config;
mod control;
mod counters;
mod create;
mod denied_mounts;
mod empty_folders;
mod files;
mod fill;
mod fingerprint;
mod hidden_files;
mod idle;
mod list;
mod mount_points;
mod mount_targets;
mod own_volume;
mod prepare_mounts;
mod remove;
mod replaced_binds;
mod restart;
mod run;
mod servers;
mod shared_namespaces;
mod shim;
mod shutdown;
mod size;
mod spec;
mod storage;
mod subpath;
mod top_layer;
mod update;
pub(crate) mod user;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::sockets::Binding;
pub use activity::FreezeTurn;
pub(crate) use claims::Claims;
pub use claims::GivesUp;
pub use config::{
    BindOptions, CgroupSettings, ContainerConfig, Device, DeviceValue, File, IpcPeer, Log, Mount,
    Network, Privileges, Propagation, Resources, SeLinuxContext, Seccomp, TmpfsOptions, Ulimit,
};
pub(crate) use counters::Activity;
pub(crate) use create::check_id;
pub use denied_mounts::{DeniedMount, DeniedSource};
pub use files::{Change, FileArchive, FileChange, FileStat, Unpacking};
pub use hidden_files::HiddenFiles;
pub use servers::{Earlier, Owners, Tenure};
pub use shared_namespaces::SharedNetwork;
pub use size::ContainerSize;
pub use spec::CgroupSupport;
pub(crate) use spec::{CAPABILITIES, merge_env};

/// How a container's first process ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Exit {
    /// Exit code; 128 + signal when a signal ended it.
    pub code: u32,
    /// When, on this host's clock.
    pub at: SystemTime,
}

/// The lifecycle state of a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// Made, not started yet.
    Created,
    /// Its process runs.
    Running {
        /// The process on this host.
        pid: u32,
    },
    /// Its processes are frozen.
    Paused {
        /// The first of them on this host.
        pid: u32,
    },
    /// Its process ended.
    Stopped(Exit),
    /// The container ran, but its exit status was lost with its shim, for example in a reboot.
    Lost,
}

/// A container as found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ContainerState {
    /// Its id.
    pub id: String,
    /// Human-readable name.
    pub name: String,
    /// Full name of its image, or its digest if the container was made by digest.
    pub image: String,
    /// Digest of the image that it was made of. The name may mean another image by now.
    pub image_id: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its lifecycle state.
    pub status: Status,
}

/// Our extension of a container's record. containerd's own labels are limited to 4096 bytes each.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct RecordExtension {
    name: String,
    #[serde(default)]
    stack: String,
    labels: BTreeMap<String, String>,
    stop_signal: String,
    #[serde(default)]
    tty: bool,
    #[serde(default)]
    volumes: Vec<StoredVolume>,
    /// The sources of its bind mounts, without those that Swarm adds.
    #[serde(default)]
    binds: Vec<PathBuf>,
    /// Files and folders that runc makes on the host.
    #[serde(default)]
    mount_points: Vec<PathBuf>,
    /// Its sockets of the node's APIs.
    #[serde(default)]
    sockets: Vec<Binding>,
    /// The container whose process ids it shares.
    #[serde(default)]
    pid_of: Option<String>,
    #[serde(default)]
    ipc: shared_namespaces::Ipc,
    #[serde(default)]
    writable: Vec<storage::WritableMount>,
    /// The TCP ports that its image exposes.
    #[serde(default)]
    exposed: Vec<u16>,
    /// `None` unless its IPC namespace is a file of [`claims`].
    #[serde(default)]
    ipc_peer: Option<IpcPeer>,
}

/// A volume that a container uses, running or not.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct StoredVolume {
    name: String,
    /// Empty means all of it.
    subpath: String,
    /// The path in the image that fills it while it is empty.
    #[serde(default)]
    filled_from: Option<String>,
}

/// Key of [`RecordExtension`] among a record's extensions.
const EXTENSION_KEY: &str = "io.swarm.container";
/// Label with the container's name, for users of `ctr`.
const NAME: &str = "io.swarm.name";
/// Label with the digest of the image. Its key makes containerd keep the image's content.
pub(crate) const IMAGE: &str = "containerd.io/gc.ref.content.image";
/// Label set before the process runs.
const STARTED: &str = "io.swarm.started";
/// Label with how the process ended, set before containerd forgets it.
const ENDED: &str = "io.swarm.ended";
/// Label set before a shutdown of the host stops the process.
const SHUTDOWN: &str = "io.swarm.shutdown";

/// Converts a time of containerd. A missing time becomes the epoch.
pub(crate) fn time(stamp: Option<prost_types::Timestamp>) -> SystemTime {
    let stamp = stamp.unwrap_or_default();
    let seconds = u64::try_from(stamp.seconds).unwrap_or(0);
    let nanos = u32::try_from(stamp.nanos).unwrap_or(0);
    UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_nanos(nanos.into())
}
