//! The parts of a node that run in every state, in a cluster or not: the connection to containerd,
//! the networks of the host, and the tasks that answer calls.
//!
//! [`crate::parts`] has the parts that belong to a cluster.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use swarm_agent::{ContainerOptions, Containers, NetworkOptions, Networks};
use swarm_audit::AuditLog;
use swarm_manager::UserConnection;
use swarm_net::NetOnDemand;
use swarm_node_services::{BuildHost, Builders, Membership};
use swarm_runtime::Runtime;
use swarm_runtime::sockets::{self, Protocol, Sockets};
use swarm_supervisor::{Outcome, Part, keep_blocking_thread, spawn_until};
use swarm_types::container_api::{DOCKER_SOCKETS, SWARM_SOCKETS};
use swarm_types::spec_warnings::ENGINE_VOLUMES;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::host::log_writer;
use crate::node_config::NodeConfig;
use crate::options::{ENGINE_SOCKET, MEMORY_LIMIT, PIDS_LIMIT};
use crate::state_dir::{AUDIT, BUILD, LOGS, SPOOL, StateDir, VOLUMES};
use crate::{NodeError, Options};

/// The parts that run in every state.
#[derive(Debug)]
pub(crate) struct Daemon {
    pub(crate) options: Options,
    pub(crate) dir: StateDir,
    pub(crate) audit: AuditLog,
    pub(crate) runtime: Runtime,
    /// The sockets of the APIs that outlive the daemon.
    pub(crate) sockets: Sockets,
    pub(crate) net: NetOnDemand,
    /// Connects containers to the host's networks.
    pub(crate) networks: Networks,
    /// The containers that belong to no task.
    pub(crate) containers: Containers,
    /// Why the port for other nodes is closed, while the node is in a cluster.
    pub(crate) peer_port_error: watch::Sender<Option<String>>,
    /// Why the port of the web page is closed, while the node runs a manager.
    pub(crate) page_port_error: watch::Sender<Option<String>>,
    /// Takes the connections of users from this node's manager to the API.
    pub(crate) users: mpsc::Sender<UserConnection>,
    pub(crate) tracker: TaskTracker,
    /// Cancelled when the daemon stops.
    pub(crate) stopping: CancellationToken,
}

impl Daemon {
    pub(crate) async fn start(
        options: Options,
        users: mpsc::Sender<UserConnection>,
    ) -> Result<Self, NodeError> {
        log_writer::check().await?;
        let sockets = Sockets::resume(&options.run_dir, &program()?);
        let runtime = connect(&options, Some(sockets.clone())).await?;
        // Containers use the network at once, so it needs the port of `node.toml` from the beginning.
        let mut net = options.net();
        if let Some(config) = NodeConfig::load(&options.state_dir)? {
            net.manager_port = config.listened(&options).port();
            net.is_isolated = config.is_drill;
        }
        let net = NetOnDemand::new(net);
        let unread = || NodeError::io("read", &options.state_dir);
        let networks = Networks::open(NetworkOptions {
            net: net.clone(),
            program: program()?,
            state_dir: options.state_dir.clone(),
            run_dir: options.run_dir.clone(),
        });
        let networks = networks.map_err(unread())?;
        let dir = StateDir::new(&options.state_dir);
        let containers = Containers::open(ContainerOptions {
            runtime: runtime.clone(),
            networks: networks.clone(),
            state_dir: options.state_dir.clone(),
            run_dir: options.run_dir.clone(),
            agent_dir: dir.worker(),
        });
        let containers = containers.map_err(unread())?;
        let audit = AuditLog::open(options.state_dir.join(AUDIT)).map_err(unread())?;
        let tracker = TaskTracker::new();
        let stopping = CancellationToken::new();
        spawn_until(&tracker, &stopping, "thread reserve", keep_blocking_thread);
        spawn_until(&tracker, &stopping, "memory monitor", {
            let runtime = runtime.clone();
            let reserve = options.memory_reserve;
            let record = options.run_dir.join(MEMORY_LIMIT);
            move || runtime.watch_memory(reserve, record.clone())
        });
        spawn_until(&tracker, &stopping, "process id reserve", {
            let runtime = runtime.clone();
            let record = options.run_dir.join(PIDS_LIMIT);
            move || runtime.watch_pids(record.clone())
        });
        spawn_until(&tracker, &stopping, "pool upkeep", {
            let runtime = runtime.clone();
            move || runtime.storage().watch_pool()
        });
        Ok(Self {
            dir,
            audit,
            networks,
            containers,
            options,
            runtime,
            sockets,
            net,
            peer_port_error: watch::Sender::new(None),
            page_port_error: watch::Sender::new(None),
            users,
            tracker,
            stopping,
        })
    }

    pub(crate) fn builders(&self, membership: watch::Receiver<Membership>) -> Builders {
        Builders::new(BuildHost {
            settings: self.options.builds.clone(),
            runtime: self.runtime.clone(),
            containers: self.containers.clone(),
            membership,
            net: self.net.clone(),
            state_dir: self.options.state_dir.join(BUILD),
            run_dir: self.options.run_dir.join(BUILD),
            tracker: self.tracker.clone(),
            stopping: self.stopping.clone(),
        })
    }

    /// Supervises a background task until the daemon stops.
    pub(crate) fn keep<W>(&self, part: impl Into<Part>, start: impl FnMut() -> W + Send + 'static)
    where
        W: Future<Output: Outcome> + Send + 'static,
    {
        spawn_until(&self.tracker, &self.stopping, part, start);
    }

    /// Drops the work, and fails, when the daemon stops.
    pub(crate) async fn unless_stopping<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, NodeError> {
        self.stopping.run_until_cancelled(work).await.ok_or(NodeError::Stopping)
    }
}

/// Connects to containerd.
pub(crate) async fn connect(
    options: &Options,
    sockets: Option<Sockets>,
) -> Result<Runtime, NodeError> {
    let options = swarm_runtime::Options { sockets, ..runtime_options(options)? };
    fs::create_dir_all(&options.spool_dir).map_err(NodeError::io("make", &options.spool_dir))?;
    clear(&options.spool_dir);
    // A container can bind this directory before the first volume exists.
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&options.volume_dir)
        .map_err(NodeError::io("make", &options.volume_dir))?;
    let socket = options.socket.clone();
    let connected = Runtime::connect(options).await;
    connected.map_err(|source| NodeError::Containerd { socket, source })
}

/// Removes image archives that a killed daemon left behind, because they could fill the disk.
fn clear(spool: &Path) {
    for left in fs::read_dir(spool).into_iter().flatten().flatten() {
        if let Err(error) = fs::remove_dir_all(left.path()) {
            tracing::warn!(path = %left.path().display(), %error, "not removed");
        }
    }
}

/// The path of this program, which also runs as resolver and as socket holder.
pub(crate) fn program() -> Result<PathBuf, NodeError> {
    std::env::current_exe().map_err(NodeError::io("find", Path::new("/proc/self/exe")))
}

pub(crate) fn runtime_options(options: &Options) -> Result<swarm_runtime::Options, NodeError> {
    let volume_dir = options.state_dir.join(VOLUMES);
    // Portainer's agent shows the files of volumes from there.
    let engine_volumes =
        options.docker_socket.as_ref().map(|_| (ENGINE_VOLUMES.into(), volume_dir.clone()));
    Ok(swarm_runtime::Options {
        socket: options.containerd.clone(),
        namespace: options.containerd_namespace.clone(),
        cgroup_parent: options.cgroup_parent.clone(),
        max_concurrent_starts: options.max_concurrent_starts,
        cdi_dirs: options.cdi_spec_dirs.clone(),
        spool_dir: options.state_dir.join(SPOOL),
        log_dir: options.state_dir.join(LOGS),
        log_retention_bytes: options.log_retention_bytes,
        bind_aliases: engine_volumes.into_iter().collect(),
        api_sources: api_sources(options),
        control_sockets: control_sockets(options),
        volume_dir,
        pool_dir: options.pool_dir.clone(),
        pool_free_space: options.pool_free_space,
        log_writer: log_writer::path()?,
        exec_dir: options.run_dir.join("exec"),
        ..swarm_runtime::Options::default()
    })
}

/// Sources of bind mounts for which a container gets a socket of its own. A tool in a container, such as
/// Traefik, must talk to the node that runs it, even if a Docker Engine has the usual path.
fn api_sources(options: &Options) -> BTreeMap<PathBuf, Protocol> {
    let grpc = SWARM_SOCKETS.map(PathBuf::from).into_iter().chain([options.socket()]);
    let mut sources: BTreeMap<_, _> = grpc.map(|path| (path, Protocol::Grpc)).collect();
    if let Some(own) = &options.docker_socket {
        let paths = DOCKER_SOCKETS.map(PathBuf::from).into_iter().chain([own.clone()]);
        sources.extend(paths.map(|path| (path, Protocol::Docker)));
    }
    sources
}

/// Sockets, keys and records through which a container would control this host. Volumes and logs are not among them.
fn control_sockets(options: &Options) -> Vec<PathBuf> {
    let held = [sockets::DIR, sockets::HOLDER, BUILD].map(|name| options.run_dir.join(name));
    let own = [options.socket(), options.containerd.clone(), ENGINE_SOCKET.into()];
    let state = crate::state_dir::OF_CLUSTER.into_iter().chain(["containers", BUILD]);
    let state = state.map(|name| options.state_dir.join(name));
    own.into_iter().chain(held).chain(state).chain(options.docker_socket.clone()).collect()
}
