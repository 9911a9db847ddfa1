//! Client library: talks to a node through its socket, or to a manager through its port.
//!
//! Answers are decoded into the types of `swarm-types`. Every call has a deadline. A change carries
//! a request id, and is repeated with the same id when its outcome is unknown or the manager is
//! busy. Managers apply each request id once.
//!
//! [`Client::service`] and similar methods find an object by name or id, and
//! [`Client::wait_converged`] waits until a service has converged.
//!
//! Start reading at [`Client`]; [`ClientError`] says which failures are worth a retry.
//!
//! # Example
//!
//! Scale a service, and wait for its tasks. A node's socket is in `/run/swarm` by default. This
//! example uses a path where no daemon listens, to show the error that a caller gets then.
//!
//! ```
//! use std::path::Path;
//!
//! use swarm_client::{Client, ClientError, Consistency};
//! use swarm_types::convergence::ConvergenceState;
//! use swarm_types::spec::service::ServiceMode;
//!
//! async fn scale(client: &Client, name: &str, replicas: u64) -> Result<bool, ClientError> {
//!     let service = client.service(name, Consistency::Linearizable).await?.value;
//!     let mut spec = service.spec.clone();
//!     spec.mode = ServiceMode::Replicated { replicas };
//!     // Refused if someone else has updated the service since it was read.
//!     let changed = client.update_service(&service, &spec).await?;
//!     let progress = client.wait_converged(&changed, |_| {}).await?;
//!     Ok(progress.state == ConvergenceState::Converged)
//! }
//!
//! #[tokio::main]
//! async fn main() {
//!     // This cannot fail: the first call connects.
//!     let client = Client::unix(Path::new("/no/such/swarm.sock"));
//!
//!     let error = scale(&client, "web", 3).await.unwrap_err();
//!
//!     assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
//!     assert!(error.may_pass());
//! }
//! ```

mod access_log;
mod alerts;
mod attachments;
mod audit_log;
mod backup;
mod builds;
mod changelog;
mod check_node;
mod cluster;
mod cluster_volumes;
mod container_lookup;
mod containers;
pub mod deployment_report;
mod error;
mod files;
#[cfg(test)]
mod fixture;
mod images;
mod last_output;
mod local;
mod local_events;
mod local_tasks;
mod merged_logs;
mod metrics;
mod networks;
mod nodes;
mod payload;
mod pin;
mod problems;
mod recovery_file;
mod remote;
mod resolve;
mod retry;
mod routes;
mod services;
mod stacks;
mod stored_logs;
mod tar;
mod task_lookup;
mod tasks;
pub mod timeline;
mod transport;
mod ui;
mod usage;
mod users;
mod volume_data;
mod volume_history;
mod volume_operations;
mod volumes;
mod wait;
mod watch;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use swarm_proto::v1::control_client::ControlClient;
use swarm_types::{IdSource, RequestId};
use tokio::net::UnixStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};

use crate::transport::Transport;

pub use access_log::{AccessLog, AccessLogEntry, AccessLogRequest, AccessLogResponse};
pub use attachments::{AttachedLink, Attachment, NewAttachment};
pub use audit_log::{AuditEntry, AuditLog};
pub use backup::{Backup, Restoring};
pub use builds::{BuildStep, BuilderConnection, RunningBuild};
pub use changelog::ChangelogEntry;
pub use check_node::NodeCheck;
pub use cluster::ClusterSettings;
pub use cluster_volumes::{
    ClusterVolume, LeavingPool, Writers, copy_role, is_stale_copy, pool_of, pool_use, volume_state,
};
pub use container_lookup::pick_container;
pub use containers::{
    Attaching, ContainerChange, ContainerEnd, ContainerOutput, ContainerSender, Written,
};
pub use error::{ClientError, RemoteError};
pub use images::{Image, ImageRemoval, RemovedImage};
pub use local::{
    Founded, Info, JoinToken, Joined, Joining, Leaving, LocalState, NewCluster, Versions,
};
pub use local_events::LocalEvents;
pub use local_tasks::LocalTask;
pub use merged_logs::{MergedLogs, WholeLines};
pub use metrics::{NodeMetrics, RaftMetrics};
pub use networks::CreatedNetwork;
pub use nodes::{Managers, Moves, NodeVerdict, Removal, Standing, TaskMove, Verdict};
pub use payload::{PayloadApi, RotationEffect};
pub use pin::{InvalidResolveImage, ResolveImage, ResolvedImage};
pub use recovery_file::RecoveryFile;
pub use remote::{InvalidSshHost, SshHost, UserContext, UserProof};
pub use services::{Changed, JobProgress, ServiceRow, TaskFilter};
pub use stacks::{
    DeployOutcome, ImageLookup, RehearsalOptions, RehearsalProgress, RestoreOutcome, RestoreStack,
    SpecChange, StackChange, StackError, StackRemoval, StackStep, WriteMode, stack_state,
};
pub use stored_logs::{LogAddresses, LogFilter, StoredLog, StoredLogs};
pub use swarm_proto::RefusalCode;
pub use swarm_proto::v1::ClusterBackupView;
/// The parts of a [`NodeCheck`].
pub use swarm_proto::v1::check_node_response as node_check;
pub use swarm_proto::v1::import_volume_request::TopFolder;
pub use swarm_proto::v1::import_volume_response::Outcome as Imported;
pub use swarm_proto::v1::listed_volume::State as VolumeState;
pub use swarm_proto::v1::wait_request::Condition as WaitCondition;
pub use swarm_types::object::volume::CopyRole;
pub use swarm_types::timeline::VolumeSnapshot;
pub use tar::{MAX_FRAME_BYTES, Tar};
pub use task_lookup::{Prefer, ServiceOrTask, with_data_hostname};
pub use tasks::{
    Exec, ExecCommand, ExecInput, ExecOutput, ExecSender, LogPart, LogQuery, Logs, Often,
    StatsSample, StatsStream, TaskStats, TerminalSize,
};
pub use transport::Handler;
pub use ui::PageLink;
pub use usage::{Usage, UsagePoint, UsageRange, UsageSubject};
pub use users::{NewUser, SavedUser};
pub use volume_history::HistoryOf;
pub use volume_operations::{EndedOperation, PlannedOperation, StartedOperation, VolumeOperation};
pub use volumes::{LocalVolume, Missing, PrunedVolumes, Sizes};
pub use watch::{Events, ObjectEvent};

/// How long a call may take.
const CALL_DEADLINE: Duration = Duration::from_secs(30);
/// A list has the objects of all stacks, so with any limit one stack could block `ls` and `rm` for all.
const MAX_ANSWER: usize = usize::MAX;

/// Required freshness of an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// The state after the request was sent. This needs a leader and a quorum.
    Linearizable,
    /// The state of the asked manager, which may be outdated.
    Stale,
}

/// The result of a read, with the position in the log that it reflects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer<T> {
    /// The objects that were asked for.
    pub value: T,
    /// Index of the last log entry that the answering manager had applied. Of two answers from a
    /// cluster, the one with the higher index is newer.
    pub applied_index: u64,
    /// Time since the manager last had contact with the leader; `None` for linearizable answers.
    pub age: Option<Duration>,
}

/// A connection to a cluster. It is opened at the first call, and again after it broke.
///
/// Clones are cheap and share the connection. Use [`Client::unix`] on a node, and
/// [`Client::remote`] for a manager's port.
///
/// An ordinary call times out after 30 s. It makes up to five attempts if the connection breaks or
/// the manager is busy, and waits up to 60 s for an election. After [`ClientError::Interrupted`] or
/// a timeout, the change may have been applied. Calling the method again uses a new request id, so
/// read the state first.
#[derive(Clone, Debug)]
pub struct Client {
    channel: Transport,
    /// For the calls with tars, and for the short reads of each Docker command.
    direct: Transport,
    /// Name of the server in errors.
    target: String,
    /// Publish ports even if processes of nodes listen on them.
    allow_port_conflict: bool,
    /// A second writer on a volume gets only a warning.
    allow_second_writer: bool,
    /// A service update counts as an explicit request for its image.
    allow_older_image: bool,
    /// An older image of a database may start on files that a newer one has changed.
    allow_downgrade: bool,
    /// The command that all changes are part of, for the changelog.
    command: Option<AsciiMetadataValue>,
    /// Whether the node is on another host.
    is_remote: bool,
    /// That host as the user named it, if it is known.
    remote_host: Option<String>,
    /// For a user's context, `HOST:PORT` of the latest connection.
    dialed: Option<tokio::sync::watch::Receiver<Option<String>>>,
    /// The name of the user's context that leads to the node.
    context: Option<String>,
}

impl Client {
    /// A client for the Unix socket of a node's daemon.
    ///
    /// The first call connects, so a missing daemon shows up there as [`ClientError::Unreachable`],
    /// and missing permissions as [`ClientError::Forbidden`].
    ///
    /// # Panics
    ///
    /// Outside of a Tokio runtime.
    #[must_use]
    pub fn unix(socket: &Path) -> Self {
        let path: PathBuf = socket.to_owned();
        let target = format!("the daemon at {}", socket.display());
        Self::over(move || UnixStream::connect(path.clone()), target)
    }

    /// A client that gets its connections to a node from `connect`. Errors call the node `target`.
    #[must_use]
    pub fn over<F>(connect: impl Fn() -> F + Send + 'static, target: String) -> Self
    where
        F: Future<Output = io::Result<UnixStream>> + Send + 'static,
    {
        let connector = tower::service_fn(move |_| {
            let connected = connect();
            async move { connected.await.map(TokioIo::new) }
        });
        // This authority is only used as a header. The connection uses the socket.
        let channel = Endpoint::from_static("http://swarm.sock")
            .max_frame_size(MAX_FRAME_BYTES)
            .connect_with_connector_lazy(connector);
        Self::on(channel, target)
    }

    fn on(channel: Channel, target: String) -> Self {
        Self {
            direct: Transport::Connection(channel.clone()),
            channel: Transport::Connection(channel),
            target,
            allow_port_conflict: false,
            allow_second_writer: false,
            allow_older_image: false,
            allow_downgrade: false,
            command: None,
            is_remote: false,
            remote_host: None,
            dialed: None,
            context: None,
        }
    }

    /// The same client, but its tars and its most frequent reads go to `handler` instead of through the
    /// socket. That saves two copies of each byte, and the setup of an HTTP/2 connection.
    #[must_use]
    pub fn with_handler(self, handler: Handler) -> Self {
        Self { direct: Transport::Direct(handler), ..self }
    }

    /// A client for a manager, over a channel from `swarm-crypto`.
    #[must_use]
    pub fn remote(channel: Channel, address: &str) -> Self {
        let target = format!("the manager at {address}");
        Self { is_remote: true, ..Self::on(channel, target) }
    }

    /// The same client, which knows the name of its context.
    #[must_use]
    pub fn in_context(self, context: Option<String>) -> Self {
        Self { context, ..self }
    }

    /// The name of the stored context that leads to the node.
    #[must_use]
    pub fn context(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// How the user has chosen the cluster, such as `context prod`; `None` for the socket of this host.
    #[must_use]
    pub fn chosen_by(&self) -> Option<String> {
        let context = self.context.as_ref().map(|name| format!("context {name}"));
        context.or_else(|| self.remote_host.as_ref().map(|host| format!("through {host}")))
    }

    /// Whether the node is on another host, and so does not see the files of this process.
    #[must_use]
    pub const fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// The same client, but it publishes ports even if processes of nodes listen on them. These
    /// processes lose their clients.
    #[must_use]
    pub fn allowing_port_conflicts(&self, allow: bool) -> Self {
        Self { allow_port_conflict: allow, ..self.clone() }
    }

    /// The same client, but its changes of a service get only a warning for a second writer on a volume.
    #[must_use]
    pub fn allowing_second_writers(&self) -> Self {
        Self { allow_second_writer: true, ..self.clone() }
    }

    /// The same client, but its update of a service starts the image even on files that a newer image has
    /// changed. A database also needs [`Self::allowing_downgrades`].
    #[must_use]
    pub fn allowing_older_image(&self, allow: bool) -> Self {
        Self { allow_older_image: allow, ..self.clone() }
    }

    /// The same client, but its changes may start an older image of a database on files that a newer one has
    /// changed.
    #[must_use]
    pub fn allowing_downgrades(&self, allow: bool) -> Self {
        Self { allow_downgrade: allow, ..self.clone() }
    }

    /// The same connection, whose changes the changelog shows as one run of `command`.
    #[must_use]
    pub fn for_command(&self, command: &str) -> Self {
        let run: RequestId = IdSource::system().draw();
        let command = AsciiMetadataValue::try_from(format!("{run} {command}")).ok();
        Self { command, ..self.clone() }
    }

    fn control(&self) -> ControlClient<Transport> {
        ControlClient::new(self.channel.clone()).max_decoding_message_size(MAX_ANSWER)
    }
}
