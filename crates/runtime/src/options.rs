//! How to reach containerd, and the handle that does.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use containerd_client::services::v1::{CreateNamespaceRequest, Namespace};
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, broadcast, watch};

use crate::Error;
use crate::archive::ArchiveLimits;
use crate::attach::Clients;
use crate::error::Tolerate;
use crate::image::Shared;
use crate::locks::Locks;
use crate::registry::Settings;
use crate::rpc::{Link, QUICK, rpc};
use crate::sockets::{Protocol, Sockets};
use crate::volumes::activity::Activity;

/// Number of starts that a receiver of [`Runtime::started`] may fall behind.
const STARTS_BACKLOG: usize = 256;

/// The blocking pool has 512 threads, and starts and removals need some of them.
const MAX_WALKS: usize = 16;

/// Where containerd is and what of it is ours.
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
    /// Root of runc's state; `None` means containerd's default.
    pub runc_root: Option<PathBuf>,
    /// Output of each container is kept in `<log_dir>/<id>`; made on first use.
    pub log_dir: PathBuf,
    /// Program that containerd starts as `<log_writer> log-writer DIR`; calls
    /// [`crate::write_logs`].
    pub log_writer: PathBuf,
    /// Directory for the FIFOs of further commands in containers: `<exec_dir>/<id>/<exec id>`.
    /// Created on first use.
    pub exec_dir: PathBuf,
    /// Named volumes: `<volume_dir>/<name>/_data`; made on first use.
    pub volume_dir: PathBuf,
    /// Host paths that replace the sources of bind mounts. The keys are the original sources.
    pub bind_aliases: BTreeMap<PathBuf, PathBuf>,
    /// Sources of bind mounts for which a container gets a socket of its own from `sockets`.
    pub api_sources: BTreeMap<PathBuf, Protocol>,
    /// `None` if this process serves no API.
    pub sockets: Option<Sockets>,
    /// Sockets that control this host, or directories of such sockets. Containers with limited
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
    /// Bounds on image archives.
    pub limits: ArchiveLimits,
    /// Bytes that images, archives, logs and volumes leave free on their disks.
    pub disk_reserve: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            socket: "/run/containerd/containerd.sock".into(),
            namespace: "swarm".into(),
            snapshotter: "overlayfs".into(),
            cgroup_parent: "/swarm".into(),
            runc_root: None,
            log_dir: "/var/lib/swarm/logs".into(),
            log_writer: "/usr/bin/swarm".into(),
            exec_dir: "/run/swarm/exec".into(),
            volume_dir: "/var/lib/swarm/volumes".into(),
            bind_aliases: BTreeMap::new(),
            api_sources: BTreeMap::new(),
            sockets: None,
            control_sockets: Vec::new(),
            init: "/usr/bin/tini-static".into(),
            spool_dir: std::env::temp_dir(),
            registries_dir: "/etc/swarm/registries.d".into(),
            docker_certs_dir: "/etc/docker/certs.d".into(),
            limits: ArchiveLimits::default(),
            disk_reserve: swarm_disk::RESERVE,
        }
    }
}

impl Options {
    pub(crate) fn registries(&self) -> Settings<'_> {
        Settings { own: &self.registries_dir, docker: &self.docker_certs_dir }
    }
}

/// A cheap handle on one containerd.
#[derive(Clone, Debug)]
pub struct Runtime {
    pub(crate) link: Link,
    pub(crate) options: Arc<Options>,
    /// A permit per container that is being started.
    pub(crate) starts: Arc<Semaphore>,
    /// A permit per thread that walks the files of a container or of volumes for a caller.
    pub(crate) walks: Arc<Semaphore>,
    /// Receives the id of each container whose process has started.
    pub(crate) started: broadcast::Sender<String>,
    /// Containers that are started or removed, by id.
    pub(crate) lives: Arc<Locks<()>>,
    pub(crate) images: Shared,
    pub(crate) clients: Clients,
    /// Volumes that change, or that a container is made with, by name.
    pub(crate) volumes: Arc<Locks<()>>,
    pub(crate) volume_changes: watch::Sender<()>,
    pub(crate) activity: Arc<Mutex<Activity>>,
    pub(crate) events: crate::Events,
    version: Arc<str>,
}

impl Runtime {
    /// Connects and makes the namespace when it is not there yet.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] while containerd is not up.
    pub fn connect(options: Options) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let runtime = Self::open(options).await?;
            let name = runtime.options.namespace.clone();
            let namespace = Some(Namespace { name, ..Namespace::default() });
            let request = CreateNamespaceRequest { namespace };
            let mut namespaces = runtime.link.namespaces();
            rpc("create namespace", QUICK, namespaces.create(request)).await.or_present()?;
            runtime.end_left_execs();
            crate::apparmor::load().await;
            runtime.resize_ballasts(swarm_disk::Ballast::fill).await;
            Ok(runtime)
        })
    }

    /// Like [`Runtime::connect`], but does not create or end anything. For checks and for a purge.
    ///
    /// # Errors
    ///
    /// As [`Runtime::connect`].
    pub fn open(options: Options) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let link = Link::new(&options.socket, &options.namespace)?;
            let version = rpc("version", QUICK, link.version().version(())).await?.version;
            let images = Shared::new(&link, &options).await?;
            let starts = Arc::new(Semaphore::new(starts_at_once()));
            Ok(Self {
                link,
                options: Arc::new(options),
                starts,
                walks: Arc::new(Semaphore::new(MAX_WALKS)),
                started: broadcast::Sender::new(STARTS_BACKLOG),
                lives: Arc::default(),
                images,
                clients: Clients::default(),
                volumes: Arc::default(),
                volume_changes: watch::Sender::default(),
                activity: Arc::default(),
                events: crate::Events::default(),
                version: version.into(),
            })
        })
    }

    /// containerd's version when this handle was made.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }
}

/// Each start is work for a processor; thousands at once would all miss their deadlines.
fn starts_at_once() -> usize {
    2 * std::thread::available_parallelism().map_or(4, usize::from).max(4)
}
