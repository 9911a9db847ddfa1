//! Errors of this crate: one variant for each reaction of the caller.
//!
//! A disk error is final: the store stops with a [`StopReason`] and never retries.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_types::{NodeId, Refusal};

/// The remedy for a damaged store.
const REJOIN: &str = "do not repair it by hand: where other managers hold the cluster, move the \
                      folder `raft` in the state directory away, with autolock its \
                      `certificates/raft.key` too, and start again as a new member; only without \
                      any, restore the whole state directory from a backup";

/// Why the store does not open. The attempt changed no data.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// There is no store. If the node had one before, it must join as a new member.
    #[error("there is no raft store in {}", dir.display())]
    Absent {
        /// Its directory.
        dir: PathBuf,
    },
    /// There is another store.
    #[error("there is a raft store in {} already", dir.display())]
    Exists {
        /// Its directory.
        dir: PathBuf,
    },
    /// The bootstrap of the cluster never finished.
    #[error("the cluster in {} was never fully initialized", dir.display())]
    Unfinished {
        /// Its directory.
        dir: PathBuf,
    },
    /// An acknowledged entry is missing or damaged.
    #[error("{} is damaged: {why}; {REJOIN}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The damage.
        why: String,
    },
    /// A newer version wrote the store.
    #[error(
        "{} has format {found}, this version reads up to {known}; install the newer version again",
        file.display()
    )]
    Newer {
        /// The file.
        file: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format known here.
        known: u32,
    },
    /// A newer version wrote an entry of the store.
    #[error("{}: {why}; install the newer version again", file.display())]
    NewerEntry {
        /// The file.
        file: PathBuf,
        /// The unknown part.
        why: String,
    },
    /// A file operation failed.
    #[error("{action} {}", file.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file.
        file: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// Contradictory settings.
    #[error("raft settings: {0}")]
    Settings(String),
    /// The first group was refused.
    #[error("found the cluster")]
    Refused(#[source] Refusal),
    /// The store stopped during the start.
    #[error(transparent)]
    Stopped(#[from] StopReason),
    /// The start took too long.
    #[error("the raft store in {} was not ready within {waited:?}", dir.display())]
    Slow {
        /// Its directory.
        dir: PathBuf,
        /// The timeout.
        waited: Duration,
    },
}

impl OpenError {
    pub(crate) fn damaged(file: &Path, why: impl ToString) -> Self {
        Self::Damaged { file: file.into(), why: why.to_string() }
    }

    /// Converts an I/O error of an operation on `file`.
    pub(crate) fn io(action: &'static str, file: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, file: file.into(), source }
    }
}

/// Why the store stopped. It must be opened again, which checks it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StopReason {
    /// The disk failed. After a failed write it is unknown which data is durable.
    #[error("{action} {}: {source}", file.display())]
    Disk {
        /// The operation.
        action: &'static str,
        /// The file.
        file: PathBuf,
        /// The error.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The state machine cannot apply an entry: this version is too old, or the replica differs.
    #[error("the replicated state stopped: {0}")]
    State(#[source] swarm_state::Halt),
    /// A bug.
    #[error("internal error in the store ({part}): {message}")]
    Panicked {
        /// The part of this crate.
        part: &'static str,
        /// Its message.
        message: String,
    },
    /// openraft stopped.
    #[error("raft stopped: {0}")]
    Raft(String),
    /// The cluster has another member with the same raft id.
    #[error("{0}")]
    Copy(String),
    /// [`crate::Raft::shutdown`] was called.
    #[error("raft was shut down")]
    ShutDown,
}

impl StopReason {
    /// Converts an error of an operation on `file`.
    pub(crate) fn disk<E>(action: &'static str, file: &Path) -> impl FnOnce(E) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        move |source| Self::Disk { action, file: file.into(), source: Arc::new(source) }
    }
}

/// Why a proposal was not applied.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This member did not write the group. Retry when there is a leader.
    #[error("{}", not_leader(leader.as_ref()))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The queue is full; nothing was written.
    #[error("too many changes wait; try again in {} ms", retry_after.as_millis())]
    Busy {
        /// Retry after this time.
        retry_after: Duration,
    },
    /// The group does not fit in an entry; nothing was written. Split it.
    #[error("a group of {size} bytes is more than the {limit} an entry may have")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The largest allowed size in bytes.
        limit: usize,
    },
    /// The disk of the leader is full; nothing was written.
    #[error(
        "the disk of node {node}, which leads the managers, is full: nothing can be added until \
         space is free; remove tasks, images, logs or other files there"
    )]
    DiskFull {
        /// The leader's node.
        node: NodeId,
    },
    /// The change may still happen. Retry with the same request id only.
    #[error("no answer within {} ms: the change may or may not be applied", waited.as_millis())]
    Unknown {
        /// The time that was waited.
        waited: Duration,
    },
    /// The state refused the group. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The store has stopped. The change may still happen.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

/// Why a read has no answer. It can be repeated.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// Another member leads.
    #[error("{}", not_leader(leader.as_ref()))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// A quorum answers, and is electing a leader.
    #[error("an election is under way: the managers answer, and none of them leads yet")]
    Election,
    /// Too few members answered.
    #[error("no quorum: no answer from the managers on {}", list(missing))]
    NoQuorum {
        /// The members that answered, and this one.
        reachable: Vec<NodeId>,
        /// The members that did not answer.
        missing: Vec<NodeId>,
        /// Time since the last message from any missing member, or since the start of this member.
        silence: Duration,
    },
    /// There was no answer by the deadline.
    #[error("no quorum answered within {} ms", waited.as_millis())]
    Late {
        /// The time that was waited.
        waited: Duration,
    },
    /// Too many reads wait.
    #[error("too many reads wait; try again in {} ms", retry_after.as_millis())]
    Busy {
        /// Retry after this time.
        retry_after: Duration,
    },
    /// The store has stopped.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

/// Why the membership did not change. Every change can be repeated.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// This member does not lead. Nothing was changed.
    #[error("{}", not_leader(leader.as_ref()))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The change would leave no quorum of managers that answer. Nothing was changed.
    #[error(
        "the change needs {needed} managers that answer; there are {}: {}; bring managers back \
         first",
        reachable.len(),
        list(reachable)
    )]
    Quorum {
        /// The managers that answer.
        reachable: Vec<NodeId>,
        /// How many of them the new membership needs.
        needed: usize,
    },
    /// The member does not answer at its address. Nothing was changed.
    #[error("the manager of node {node} is unreachable at {addr}: {why}")]
    Unreachable {
        /// Its node.
        node: NodeId,
        /// Its address, `host:port`.
        addr: String,
        /// The error.
        why: String,
    },
    /// The new member did not get the whole log in time. It does not vote.
    #[error("node {node} did not catch up with the leader in time")]
    Behind {
        /// Its node.
        node: NodeId,
    },
    /// The node has no member that can lead.
    #[error("node {node} is not a manager: promote it first with `swarm node promote {node}`")]
    NotVoter {
        /// The node.
        node: NodeId,
    },
    /// The member was removed. Its raft id cannot be used again.
    #[error("the manager of node {node} was removed meanwhile: it comes back with an empty store")]
    Removed {
        /// Its node.
        node: NodeId,
    },
    /// The member has newer entries than this leader, which was probably restored from a backup.
    /// They may be committed.
    #[error(
        "the manager of node {node} holds newer data than the current leader, which seems to be from \
         an older backup: run `swarm init --force-new-cluster` on the one whose data is to be kept; \
         if that is not the leader, stop the leader first"
    )]
    Ahead {
        /// Its node.
        node: NodeId,
    },
    /// The cluster has another member with this raft id.
    #[error(
        "the manager of node {node} that the cluster knows is at {addr}, and the caller is \
         a copy of it, or was put back to an older image: stop the daemon of one of them, remove \
         its state directory and join it anew"
    )]
    Copy {
        /// Their node.
        node: NodeId,
        /// Address of the member that the cluster knows, `host:port`.
        addr: String,
    },
    /// The change would remove the last manager.
    #[error("this is the last manager; removing it would end the cluster")]
    LastManager,
    /// Too many changes wait. Nothing was changed.
    #[error("other managers are being added or removed; try again in {} ms", retry_after.as_millis())]
    Busy {
        /// Retry after this time.
        retry_after: Duration,
    },
    /// The change may still happen. It can be repeated.
    #[error("no answer within {} ms: the change may or may not be applied", waited.as_millis())]
    Unknown {
        /// The time that was waited.
        waited: Duration,
    },
    /// The store has stopped.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

fn not_leader(leader: Option<&NodeId>) -> String {
    match leader {
        Some(leader) => format!("not the leader; node {leader} is"),
        None => {
            "the cluster has no leader: an election is under way, or too few managers are online; \
             `swarm info` shows which answer"
                .to_owned()
        }
    }
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}
