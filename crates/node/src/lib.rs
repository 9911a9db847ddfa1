//! A node: the part of `swarm daemon` behind the command line.
//!
//! Parts that run in every state start with the daemon: the connection to containerd and the host's
//! networks ([`daemon`]), the services for images and containers (`swarm-node-services`), and the sockets
//! ([`api`]). Parts that belong to a state, such as agent and manager, are in [`parts`].
//!
//! [`state`] lists the states, and derives them from the files on the disk. [`lifecycle`] changes the
//! state: it has every sequence of steps from `init` to `leave`. Containers keep running when the
//! daemon stops.

mod advertise;
mod api;
mod backup;
mod command;
mod daemon;
mod data_path;
mod drill;
mod error;
mod event;
mod force_new_cluster;
mod host;
mod identity;
mod join;
mod leave;
mod lifecycle;
mod manager;
mod new_cluster;
mod node_config;
mod options;
mod parts;
mod peer_port;
mod rejoin;
mod renewal;
mod role_change;
mod shutdown;
mod state;
mod state_dir;
mod view;

use std::sync::Arc;
use std::time::Duration;

use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use tokio::task::JoinHandle;

pub use crate::error::NodeError;
pub use crate::host::check::{Finding, check};
pub use crate::host::purge::{Purge, purge};
pub use crate::host::stop_tasks::{HOST_STOPS, stop_tasks};
pub use crate::host::trial::trials;
pub use crate::options::{ContainerPolicy, DOCKER_SOCKET, Options, PageAddr};
use api::socket;
use command::Handle;
use daemon::Daemon;
use host::instance_lock::InstanceLock;
use lifecycle::Lifecycle;
pub use swarm_node_services::BuildSettings;
pub use swarm_types::StopNotice;

/// How long a change of the state, and then agent, manager and store, may take to stop. Each of them has
/// deadlines of its own.
const STOP_DEADLINE: Duration = Duration::from_secs(70);

/// A running node. Stop it with [`Node::stop`].
#[derive(Debug)]
pub struct Node {
    daemon: Arc<Daemon>,
    lifecycle: Handle,
    /// The task that owns the state.
    owner: JoinHandle<()>,
    // Released when the node is dropped.
    _only: InstanceLock,
}

impl Node {
    /// Starts the node in the state in which it was stopped.
    ///
    /// # Errors
    ///
    /// When another node runs in this network namespace, when containerd does not answer, or when a
    /// file in the state directory is damaged. The error says what to do.
    pub async fn start(options: Options) -> Result<Self, NodeError> {
        let only = InstanceLock::claim()?;
        // A core dump of a manager would have the authority's key and all secrets.
        if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
            tracing::warn!(%error, "core dumps of this daemon may hold secrets");
        }
        let (accepted, users) = tokio::sync::mpsc::channel(api::users::BACKLOG);
        let daemon = Arc::new(Daemon::start(options, accepted).await?);
        let (lifecycle, containers, owner) = Lifecycle::resume(daemon.clone()).await?;
        api::serve(&daemon, &lifecycle, &containers, users).await?;
        Ok(Self { daemon, lifecycle, owner, _only: only })
    }

    /// Waits until the node fails, and returns the reason.
    pub async fn failed(&self) -> Arc<NodeError> {
        self.lifecycle.failed().await
    }

    /// Stops the node but not its containers, and waits at most 75 s. Work that takes longer is
    /// logged and ends with the process, which is as safe as a crash. `notice` tells the managers
    /// whether only the daemon stops or the whole host.
    pub async fn stop(self, notice: StopNotice) {
        self.daemon.stopping.cancel();
        let stopped = async {
            self.lifecycle.stop(notice).await;
            // An error means that the task has panicked, which is in the log.
            let _ = self.owner.await;
        };
        shutdown::within(STOP_DEADLINE, "the node's part of the cluster", stopped).await;
        shutdown::all(&self.daemon.tracker).await;
        socket::remove(&self.daemon.options);
    }
}
