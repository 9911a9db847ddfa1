//! How to reach containerd, and where the runtime keeps its files.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use crate::archive::ArchiveLimits;
use crate::free_space::FreeSpace;
use crate::registry::Settings;
use crate::sockets::{Protocol, Sockets};
use swarm_storage::volumes::SpaceHolders;

/// How to reach containerd, and which namespace and directories this node uses.
#[derive(Clone, Debug)]
pub struct Options {
    /// containerd's socket.
    pub socket: PathBuf,
    /// Namespace in containerd; everything in it is ours.
    pub namespace: String,
    /// Snapshotter that holds the root file systems.
    pub snapshotter: String,
    /// Parent of every container's cgroup, absolute within each hierarchy.
    pub cgroup_parent: String,
    /// Number of containers that start at the same time; `None` means two for each CPU, at least 8.
    pub max_concurrent_starts: Option<NonZeroU16>,
    /// Root of runc's state; `None` means containerd's default.
    pub runc_root: Option<PathBuf>,
    /// Output of each container is kept in `<log_dir>/<id>`; made on first use.
    pub log_dir: PathBuf,
    /// Bytes of all logs of removed containers; 0 keeps none.
    pub log_retention_bytes: u64,
    /// Path of the program [`crate::LOG_WRITER`], which is started for each container.
    pub log_writer: PathBuf,
    /// Directory for the FIFOs of further commands in containers: `<exec_dir>/<id>/<exec id>`.
    /// The directory `shm` beside it has the `/dev/shm` of containers that others may join, and `writers`
    /// has the storage and the IPC namespace of each container that writes data.
    /// Created on first use.
    pub exec_dir: PathBuf,
    /// Named volumes: `<volume_dir>/<name>/_data`; made on first use.
    pub volume_dir: PathBuf,
    /// Mount point of a btrfs disk for the pool. With `None`, the pool is on the disk of `volume_dir`.
    pub pool_dir: Option<PathBuf>,
    /// Free bytes that programs in the pool should see; `None` chooses them by the sizes of pool and disk.
    pub pool_free_space: Option<u64>,
    /// Host paths that replace the sources of bind mounts. The keys are the original sources.
    pub bind_aliases: BTreeMap<PathBuf, PathBuf>,
    /// Sources of bind mounts for which a container gets a socket of its own from `sockets`.
    pub api_sources: BTreeMap<PathBuf, Protocol>,
    /// `None` if this process serves no API.
    pub sockets: Option<Sockets>,
    /// Sockets that control this host, or directories of such sockets or of keys. Containers with limited
    /// [`crate::ContainerConfig::api_access`] never get them.
    pub control_sockets: Vec<PathBuf>,
    /// Static program that runs as process 1 of containers that ask for an init.
    pub init: PathBuf,
    /// Existing directory for image archives while they are checked. Needs as much room as an
    /// unpacked archive.
    pub spool_dir: PathBuf,
    /// Settings of registries: a directory per `HOST[:PORT]` with `hosts.toml` and `ca.crt`.
    /// Neither it nor any of them needs to exist.
    pub registries_dir: PathBuf,
    /// Docker's certificates of registries: a directory per `HOST[:PORT]`.
    pub docker_certs_dir: PathBuf,
    /// Folders with CDI files. A device in a later folder replaces one in an earlier folder.
    pub cdi_dirs: Vec<PathBuf>,
    /// Bounds on image archives.
    pub limits: ArchiveLimits,
    /// Bytes that images, archives, logs and volumes leave free on their disks.
    pub disk_reserve: u64,
    /// Where [`swarm_storage::volumes::Volumes::watch_pool`] records what holds a short disk, for the errors about it.
    pub space_holders: SpaceHolders,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            socket: "/run/containerd/containerd.sock".into(),
            namespace: "swarm".into(),
            snapshotter: "overlayfs".into(),
            cgroup_parent: "/swarm".into(),
            max_concurrent_starts: None,
            runc_root: None,
            log_dir: "/var/lib/swarm/logs".into(),
            log_retention_bytes: 1 << 30,
            log_writer: "/usr/bin/swarm-log-writer".into(),
            exec_dir: "/run/swarm/exec".into(),
            volume_dir: "/var/lib/swarm/volumes".into(),
            pool_dir: None,
            pool_free_space: None,
            bind_aliases: BTreeMap::new(),
            api_sources: BTreeMap::new(),
            sockets: None,
            control_sockets: Vec::new(),
            init: "/usr/bin/tini-static".into(),
            spool_dir: std::env::temp_dir(),
            registries_dir: "/etc/swarm/registries.d".into(),
            docker_certs_dir: "/etc/docker/certs.d".into(),
            cdi_dirs: swarm_types::cdi::SPEC_DIRS.map(PathBuf::from).into(),
            limits: ArchiveLimits::default(),
            disk_reserve: swarm_disk::RESERVE,
            space_holders: SpaceHolders::default(),
        }
    }
}

impl Options {
    /// The reserve on the disk with `dir`.
    pub(crate) fn free_space(&self, dir: &Path) -> FreeSpace {
        FreeSpace { holders: self.space_holders.clone(), ..FreeSpace::of(dir, self.disk_reserve) }
    }

    pub(crate) fn registries(&self) -> Settings<'_> {
        Settings { own: &self.registries_dir, docker: &self.docker_certs_dir }
    }
}
