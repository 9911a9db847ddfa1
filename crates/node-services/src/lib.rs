//! The services for users of the containers on this host: images, builds, volumes, files, logs, commands in
//! containers, stats, events, and attachments of other programs.
//!
//! They run as long as the daemon, in a cluster or not. All of them use the [`LocalNode`]. Its part in
//! a cluster changes while they run: [`Membership`]. Managers also pass on calls for the tasks of
//! other nodes ([`tasks`]). [`peers`] serves direct calls of other nodes.

#![warn(missing_docs)]

mod attachments;
mod builds;
mod cluster_images;
mod events;
mod files;
mod host_access;
mod host_check;
mod images;
mod membership;
mod peers;
mod tasks;
mod versions;
mod volume_history;
mod volumes;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::Stream;
use swarm_agent::Containers;
use swarm_audit::AuditLog;
use swarm_crypto::tls::Connection;
use swarm_proto::v1::attachments_server::AttachmentsServer;
use swarm_proto::v1::containers_server::ContainersServer;
use swarm_proto::v1::events_server::EventsServer;
use swarm_proto::v1::files_server::FilesServer;
use swarm_proto::v1::images_server::ImagesServer;
use swarm_proto::v1::tasks_server::TasksServer;
use swarm_proto::v1::volumes_server::VolumesServer;
use swarm_runtime::Runtime;
use swarm_supervisor::{Outcome, spawn_until};
use swarm_types::spec::node::NodeRole;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

use crate::attachments::ContainerAttachments;
pub use crate::builds::{BuildHost, BuildSettings, Builders};
use crate::events::Events;
use crate::files::Files;
pub use crate::host_check::HostCheck;
use crate::images::Store;
pub use crate::membership::{Member, Membership};
use crate::tasks::permits::Permits;
pub use crate::tasks::usage::UsageSeries;
use crate::tasks::{Callers, Tasks, stored_logs};
use crate::volumes::Volumes;

/// Maximum size of a request; an archive comes in smaller pieces.
const MAX_REQUEST: usize = 16 << 20;

/// The node whose containers are served. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// Where containers and images are.
    pub runtime: Runtime,
    /// The containers that belong to no task.
    pub containers: Containers,
    /// Builds images.
    pub builders: Builders,
    /// The node's current cluster membership.
    pub membership: watch::Receiver<Membership>,
    /// Looks for faults of the host.
    pub host_check: HostCheck,
    /// Owns the tasks that answer calls.
    pub tracker: TaskTracker,
    /// Ends all calls.
    pub stopping: CancellationToken,
    /// CPU and memory of this node's tasks over the last week.
    pub usage: UsageSeries,
    /// The audit log, which the services only read.
    pub audit: AuditLog,
}

impl LocalNode {
    /// Records CPU and memory of this node's tasks in `dir`, until the daemon stops.
    pub fn record_usage(&self, dir: PathBuf) {
        self.keep("usage recorder", move |node| tasks::usage::record(node, dir.clone()));
    }

    /// Keeps the logs of removed tasks within their limits, until the daemon stops.
    pub fn maintain_logs(&self) {
        self.keep("log cleanup", |node| async move { stored_logs::sweep(&node).await });
        self.keep("crash log keeper", |node| async move { stored_logs::mark_crashes(&node).await });
    }

    /// Updates the builders' image, stops idle builders and limits their caches, until the daemon stops.
    pub fn maintain_builders(&self) {
        self.keep("builder update", |node| async move { node.builders.pull_new_image().await });
        self.keep("builder cleanup", |node| async move {
            node.builders.maintain(|| node.stacks()).await;
        });
    }

    /// Supervises a background task until the daemon stops.
    fn keep<W>(&self, part: &'static str, start: impl Fn(Self) -> W + Send + 'static)
    where
        W: Future<Output: Outcome> + Send + 'static,
    {
        let node = self.clone();
        spawn_until(&self.tracker, &self.stopping, part, move || start(node.clone()));
    }

    /// The stacks for which deployers can build here; `None` while the node cannot tell.
    fn stacks(&self) -> Option<BTreeSet<String>> {
        let state = match &*self.membership.borrow() {
            Membership::Member(it) if it.role == NodeRole::Manager => {
                it.manager.as_ref()?.raft().snapshot()
            }
            Membership::Member(_) | Membership::None => return Some(BTreeSet::new()),
            Membership::Changing | Membership::Stopped => return None,
        };
        let stacks = state.services().map(|it| it.spec.annotations.stack().to_owned());
        state.cluster().map(|_| stacks.collect())
    }

    /// Adds the services for users of the node's socket.
    #[must_use]
    pub fn add_services(&self, to: Routes) -> Routes {
        let readers = Permits::new(tasks::MAX_CONCURRENT_READERS, "readers");
        let images = ImagesServer::new(Store(self.clone())).max_decoding_message_size(MAX_REQUEST);
        to.add_service(images)
            .add_service(ContainersServer::new(self.container_service()))
            .add_service(TasksServer::new(Tasks::new(self.clone(), Callers::Users)))
            .add_service(VolumesServer::new(Volumes(self.clone())))
            .add_service(EventsServer::new(Events(self.clone(), readers)))
            .add_service(FilesServer::new(Files::new(self.clone(), Callers::Users)))
            .add_service(AttachmentsServer::new(ContainerAttachments(self.clone())))
    }

    /// Serves the connections by which managers call this node, until their sender is dropped.
    pub fn serve_managers(&self, connections: mpsc::Receiver<DuplexStream>) {
        tasks::serve(self, connections);
    }

    /// Serves calls of other nodes on these peer connections, until the stream ends. The listener
    /// that accepted the connections closes them when it shuts down.
    ///
    /// # Errors
    ///
    /// The server has failed.
    pub async fn serve_peers(
        self,
        connections: impl Stream<Item = Connection> + Send,
    ) -> Result<(), tonic::transport::Error> {
        peers::serve(self, connections).await
    }
}

/// Nanoseconds since the epoch.
fn nanos(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}
