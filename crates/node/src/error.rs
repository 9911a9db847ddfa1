//! Errors of a node, and their text. Each text says what to do.

use std::io;
use std::path::{Path, PathBuf};

use swarm_raft::{OpenError, StopReason};
use swarm_types::text::causes;
use tonic::Status;

use crate::host::log_writer;

/// Why a node does not start or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Another node runs in this network namespace.
    #[error(
        "{first}; only one node can run in a network namespace: stop that daemon, or use another \
         namespace"
    )]
    Taken {
        /// A description of the node that is already running.
        first: String,
    },
    /// containerd does not answer.
    #[error("containerd at {} does not answer; start it, or name its socket with --containerd", socket.display())]
    Containerd {
        /// Its socket.
        socket: PathBuf,
        /// The cause.
        source: swarm_runtime::Error,
    },
    /// The program that writes the output of containers is missing or damaged.
    #[error("cannot run the log writer {}: {cause}; {}", path.display(), log_writer::FIX)]
    LogWriter {
        /// Where it must be.
        path: PathBuf,
        /// Why it does not run.
        cause: io::Error,
    },
    /// A file or directory of the node cannot be used.
    #[error("{action} {}", path.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// `node.toml`, which names the node's cluster, is damaged.
    #[error("{} is damaged: {why}; restore it, or move {} away and join again as a new node", file.display(), dir.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The state directory.
        dir: PathBuf,
        /// The error in the file.
        why: String,
    },
    /// The managers' port cannot be opened.
    #[error("open the managers' port {address}; choose another with --listen-addr")]
    Listen {
        /// The address.
        address: std::net::SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The cluster has another manager with this identity.
    #[error("{why}; or remove {} if the other manager is gone permanently", file.display())]
    Refused {
        /// The message of the other managers.
        why: String,
        /// The marker file that keeps this manager from starting.
        file: PathBuf,
    },
    /// The node is part of a cluster already.
    #[error(
        "this node is already part of a cluster (`swarm info` shows which): first run \
         `swarm leave`, or on a manager `swarm leave --force`; a cluster's state is erased when \
         its last manager leaves"
    )]
    Member,
    /// A node outside of a cluster joins without a token.
    #[error(
        "a join token is needed: give --token; `swarm join-token worker` on a manager prints it"
    )]
    NoToken,
    /// A member joins without a token, although it can no longer renew its certificate by itself.
    #[error(
        "this node's certificate has expired, and its renewal needs a join token: give --token; \
         `swarm join-token worker` on a manager prints it"
    )]
    Expired,
    /// The cluster has removed this node.
    #[error(
        "this node was removed from its cluster: run `swarm leave --force`, and join as a new node; \
         its volumes stay on this host, but services use them again only after `swarm volume adopt`"
    )]
    Removed,
    /// A member joins again with an availability, which only the managers can change.
    #[error(
        "a node that has already joined keeps its availability: leave out --availability, and \
         change it with `swarm node update` on a manager"
    )]
    KeepsAvailability,
    /// The node is part of no cluster.
    #[error("this node is not part of a cluster")]
    NoMember,
    /// A manager leaves only when it is forced to.
    #[error(
        "you are attempting to leave the cluster on a node that is participating as a manager: run \
         `swarm node demote self` first, or use `--force` to ignore this message"
    )]
    ManagerStays,
    /// The same for a manager that may be the last one.
    #[error(
        "you are attempting to leave the cluster on a node that is participating as a manager; \
         removing the last manager erases all current state of the cluster: use `--force` to \
         ignore this message"
    )]
    LastManagerStays,
    /// A node with the data of these volumes leaves without `--force`.
    #[error(
        "this node has the only copy of these volumes: {0}; `--force` leaves the cluster and \
         deletes no data, but the volumes are then lost to the cluster, and their tasks wait"
    )]
    VolumesStay(String),
    /// A node that leaves without `--force` cannot read its volumes.
    #[error("cannot check for volumes that services need; `--force` leaves without this check")]
    VolumesUnknown(#[source] swarm_runtime::Error),
    /// An address cannot be that of a manager.
    #[error("invalid manager addresses: {why}; `swarm join-token worker` on a manager prints one")]
    Remote {
        /// The cause.
        why: String,
    },
    /// No manager accepts a connection.
    #[error(
        "join the cluster at {remotes}: {why}; check that this is the address of a manager, and that no \
         firewall closes the port"
    )]
    Unreached {
        /// The addresses.
        remotes: String,
        /// The last error.
        why: String,
    },
    /// The cluster does not admit the node.
    #[error("join the cluster at {remote}: {why}")]
    NotAdmitted {
        /// The manager that was contacted.
        remote: String,
        /// The manager's message, or why there was no answer.
        why: String,
        /// The status code of the refusal.
        code: tonic::Code,
    },
    /// The cluster may count the vote of the new manager, so the manager stays.
    #[error(
        "this node is not confirmed as a voting manager yet ({manager}: {why}); it keeps trying: \
         check `swarm node ls` on another manager, or give up with `swarm leave --force`"
    )]
    Undecided {
        /// The last manager that was contacted.
        manager: String,
        /// The manager's message, or why there was no answer.
        why: String,
    },
    /// The host has no address to advertise, or several.
    #[error("could not choose an IP address to advertise: {why}; pass one with --advertise-addr")]
    NoAddress {
        /// The cause.
        why: String,
    },
    /// The host does not have the address to advertise.
    #[error(
        "must specify a listening address: {ip}, the address to advertise, is not an address of \
         this host ({has}); pass one of those with --advertise-addr, or, if nodes do reach this \
         host at {ip} (for example through NAT), start the daemon with --listen-addr"
    )]
    Elsewhere {
        /// The address.
        ip: std::net::IpAddr,
        /// The addresses of this host.
        has: String,
    },
    /// The host cannot use the address for the traffic of containers.
    #[error("cannot use --data-path-addr {requested}: {why}")]
    DataPath {
        /// The address or interface.
        requested: String,
        /// The cause, and the addresses of this host.
        why: String,
    },
    /// The command needs a manager.
    #[error(
        "this node is not a manager: run this command on a manager; `swarm node ls` there lists \
         all managers"
    )]
    NoManager,
    /// `--force-new-cluster` would create a second cluster while the first still has a quorum.
    #[error(
        "a quorum of this cluster's managers answers: the cluster does not need recovery; to \
         remove managers, run `swarm node demote` and `swarm node rm`, which avoids splitting \
         the cluster"
    )]
    HasQuorum,
    /// The manager's keys are encrypted with the unlock key.
    #[error("this manager is locked: run `swarm unlock` first")]
    Locked,
    /// The manager is already unlocked.
    #[error("this node is not locked")]
    NotLocked,
    /// The manager's keys are encrypted with another unlock key.
    #[error(
        "swarm could not be unlocked: invalid key provided; a manager that was down while the \
         key was rotated needs the previous key"
    )]
    WrongKey,
    /// The newest state of the cluster is not known.
    #[error("read the state of the cluster")]
    Read(#[from] swarm_raft::ReadError),
    /// The backup cannot be restored.
    #[error("{0}")]
    Backup(String),
    /// The node is being stopped.
    #[error("the node is stopping; start it again, `swarm info` then shows its cluster")]
    Stopping,
    /// The node's certificate or its root cannot be made or used.
    #[error("certificates of the node: {0}")]
    Certificates(String),
    /// The replicated store does not open.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The networks of tasks cannot be made.
    #[error("the networks of tasks")]
    Net(#[from] swarm_net::NetError),
    /// The agent's store cannot be used.
    #[error(transparent)]
    Worker(#[from] swarm_agent::StoreError),
    /// The agent cannot write its store, or has panicked.
    #[error("the node's tasks: {why}")]
    Agent {
        /// The agent's error.
        why: String,
    },
    /// Objects in containerd could not be removed.
    #[error("remove the contents of containerd's namespace {namespace}; purge again")]
    Purge {
        /// The namespace.
        namespace: String,
        /// The cause.
        source: swarm_runtime::Error,
    },
    /// The task that owns the node's state ended.
    #[error(
        "the task that changes the state of the node failed, the log says why; start the daemon again"
    )]
    Lifecycle,
    /// The replicated store stopped.
    #[error(transparent)]
    Stopped(#[from] StopReason),
    /// The cluster does not show the node as ready in time.
    #[error(
        "the node is part of the cluster, but was not ready within {waited_s} s: {state}; it keeps trying, `swarm node ls` on a manager shows when it is"
    )]
    NotReady {
        /// Seconds waited.
        waited_s: u64,
        /// The last observed state.
        state: String,
    },
}

impl NodeError {
    /// Turns an I/O error about `path` into ours.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }

    pub(crate) fn certificates(error: impl std::fmt::Display) -> Self {
        Self::Certificates(error.to_string())
    }
}

/// Why a call was refused, or did not come through.
pub(crate) fn reason(status: &Status) -> String {
    // The innermost cause of an error on this side says more than that of the transport.
    causes(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}
