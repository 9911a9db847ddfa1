//! Settings of a node.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use ipnetwork::Ipv4Network;
use swarm_net::Balancer;
use swarm_node_services::BuildSettings;
use swarm_types::defaults::PEER_PORT;

/// Default port of the web page.
pub(crate) const PAGE_PORT: u16 = 2378;
/// Name of the node's own socket in the run directory.
pub(crate) const SOCKET: &str = "swarm.sock";
/// File in the run directory with the memory limit that the daemon has set.
pub(crate) const MEMORY_LIMIT: &str = "memory-limit";
/// File in the run directory with the process limit that the daemon has set.
pub(crate) const PIDS_LIMIT: &str = "pids-limit";
/// Where clients and most stack files look for a Docker Engine.
pub(crate) const ENGINE_SOCKET: &str = "/var/run/docker.sock";
/// Default path of the socket of Docker's API.
pub const DOCKER_SOCKET: &str = "/run/swarm/docker.sock";
/// Where packages install a Docker Engine.
const ENGINE_PROGRAMS: [&str; 4] =
    ["/usr/bin/dockerd", "/usr/sbin/dockerd", "/usr/local/bin/dockerd", "/snap/docker/current"];
/// Bridge that connects tasks to networks outside of the cluster.
const BRIDGE: &str = "swarm0";

/// Settings of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// Directory for the state of the node, such as `node.toml`, `raft/`, `certificates/` and `logs/`.
    pub state_dir: PathBuf,
    /// Mount point of a btrfs disk for the pool; with `None`, the pool is in the state directory.
    pub pool_dir: Option<PathBuf>,
    /// Free bytes that programs in the pool should see; `None` chooses them by the sizes of pool and disk.
    pub pool_free_space: Option<u64>,
    /// Directory for the node's socket.
    pub run_dir: PathBuf,
    /// containerd's socket.
    pub containerd: PathBuf,
    /// containerd's namespace that holds the node's containers.
    pub containerd_namespace: String,
    /// Default listen address of a manager. `init` and `join` can override it.
    pub listen_addr: SocketAddr,
    /// Where a manager serves the web page.
    pub page_addr: PageAddr,
    /// Parent of the containers' cgroups.
    pub cgroup_parent: String,
    /// Bytes of memory that all containers together leave to the host; `None` chooses them by its size.
    pub memory_reserve: Option<u64>,
    /// Number of containers that start at the same time; `None` chooses it by the number of CPUs.
    pub max_concurrent_starts: Option<NonZeroU16>,
    /// Bytes of all logs of removed tasks; 0 keeps none.
    pub log_retention_bytes: u64,
    /// Folders with the CDI files that describe GPUs and other devices.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Preferred subnet of the gateway bridge. The first start chooses it, or another subnet if a
    /// route of the host is in the way. Later starts keep the choice.
    pub gateway_subnet: Ipv4Network,
    /// Load balancer of the routing mesh. `None` keeps the balancer that has been in use since boot.
    pub mesh: Option<Balancer>,
    /// Socket of Docker's API; `None` for no socket.
    pub docker_socket: Option<PathBuf>,
    /// Permissions of containers without a service, as `docker run` starts them.
    pub containers: ContainerPolicy,
    /// The image, cache and idle time of builders.
    pub builds: BuildSettings,
    /// Labels of the host, which the node reports to its cluster.
    pub labels: BTreeMap<String, String>,
    /// Version of the program, which the node reports to its clients and its cluster.
    pub version: String,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            state_dir: "/var/lib/swarm".into(),
            run_dir: "/run/swarm".into(),
            containerd: "/run/containerd/containerd.sock".into(),
            containerd_namespace: "swarm".into(),
            listen_addr: SocketAddr::from(([0, 0, 0, 0], PEER_PORT)),
            page_addr: PageAddr::Default,
            cgroup_parent: "/swarm".into(),
            memory_reserve: None,
            max_concurrent_starts: None,
            log_retention_bytes: swarm_runtime::Options::default().log_retention_bytes,
            pool_dir: None,
            pool_free_space: None,
            cdi_spec_dirs: swarm_types::cdi::SPEC_DIRS.map(PathBuf::from).into(),
            gateway_subnet: default_gateway_subnet(),
            mesh: None,
            docker_socket: Some(DOCKER_SOCKET.into()),
            containers: ContainerPolicy::default(),
            builds: BuildSettings::default(),
            labels: BTreeMap::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}

/// Many files name 172.17.0.1 as the host. An installed Docker Engine keeps that subnet, also while it
/// is stopped.
fn default_gateway_subnet() -> Ipv4Network {
    let has_engine = ENGINE_PROGRAMS.iter().any(|path| Path::new(path).exists());
    let address = Ipv4Addr::new(172, if has_engine { 29 } else { 17 }, 0, 0);
    Ipv4Network::new(address, 16).unwrap_or(address.into())
}

impl Options {
    /// Settings of the host's networks.
    pub(crate) fn net(&self) -> swarm_net::Options {
        swarm_net::Options {
            run_dir: self.run_dir.clone(),
            state_dir: self.state_dir.clone(),
            bridge: BRIDGE.to_owned(),
            subnet: self.gateway_subnet,
            manager_port: self.listen_addr.port(),
            is_isolated: false,
            mesh: self.mesh,
        }
    }
}

impl Options {
    /// Path of the node's own socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.run_dir.join(SOCKET)
    }
}

/// Where a manager serves the web page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PageAddr {
    /// Port 2378, on the IP address on which the manager listens.
    Default,
    /// This address.
    At(SocketAddr),
    /// Nowhere.
    Off,
}

/// Whether a node runs containers without a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ContainerPolicy {
    /// Admins get all that `docker run` can ask for.
    #[default]
    Full,
    /// They can be neither created nor started, the node builds no images, and no command gets all capabilities.
    Off,
}
