//! State of a cluster's nodes.

use std::fmt;
use std::path::PathBuf;

use crate::enter_node::Part;
use crate::paths::ClusterPaths;
use crate::process::Process;
use crate::record::{Member, Record, Role};

/// State of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    /// Its daemon runs.
    Running,
    /// Its processes are stopped by a signal. `start` continues them.
    Paused,
    /// Its daemon does not run.
    Down,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Down => "down",
        })
    }
}

/// One node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// The name, such as m1 or w1. It is also the host name.
    pub name: String,
    /// Its initial role.
    pub role: Role,
    /// Its state.
    pub state: NodeState,
    /// Its address, which the host can reach.
    pub address: std::net::Ipv4Addr,
    /// Nodes from which `partition` has cut it off. ` (in)` or ` (out)` follows if only incoming or
    /// only outgoing packets are lost.
    pub cut_off_from: Vec<String>,
    /// The daemon's socket.
    pub socket: PathBuf,
    /// The socket of the daemon's Docker API.
    pub docker_socket: PathBuf,
    /// File that its network namespace is mounted on.
    pub netns: PathBuf,
    /// The daemon's process; `None` while it does not run.
    pub pid: Option<u32>,
    /// containerd's process; `None` while it does not run.
    pub containerd_pid: Option<u32>,
    /// containerd's socket.
    pub containerd: PathBuf,
}

pub(crate) fn of(cluster: &ClusterPaths, record: &Record, node: Member) -> NodeStatus {
    let name = node.name();
    let paths = cluster.node(&name);
    let daemon = Process::find(&Part::Daemon.pid_file(&paths));
    let containerd = Process::find(&Part::Containerd.pid_file(&paths));
    let state = match &daemon {
        Some(process) if process.is_stopped() => NodeState::Paused,
        Some(_) => NodeState::Running,
        None => NodeState::Down,
    };
    NodeStatus {
        role: node.role,
        state,
        address: record.address(node),
        cut_off_from: record.cut_off(&name),
        socket: paths.socket(),
        docker_socket: paths.docker_socket(),
        netns: paths.netns(),
        pid: daemon.map(|process| process.pid()),
        containerd_pid: containerd.map(|process| process.pid()),
        containerd: paths.containerd_socket(),
        name,
    }
}
