//! openraft's types for this crate.

use std::collections::BTreeMap;
use std::fmt;

use openraft::TokioRuntime;
use swarm_state::Accepted;
use swarm_types::{NodeId, Refusal};

use crate::encoded_entry::EncodedEntry;
use crate::snapshot::SnapshotFile;

openraft::declare_raft_types!(
    /// One raft group: the managers of one cluster.
    pub(crate) Types:
        D = EncodedEntry,
        R = Reply,
        NodeId = MemberId,
        Node = Member,
        Entry = openraft::Entry<Types>,
        SnapshotData = SnapshotFile,
        Responder = openraft::impls::OneshotResponder<Types>,
        AsyncRuntime = TokioRuntime,
);

/// The raft id of a member: random, and never used again after its store is deleted.
pub type MemberId = u64;

/// A member of the raft group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Member {
    /// The node of the member.
    pub node: NodeId,
    /// Its address for other members, `host:port`.
    pub addr: String,
}

impl Default for Member {
    fn default() -> Self {
        Self { node: NodeId::MIN, addr: String::new() }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.node, self.addr)
    }
}

/// The results of an entry, one for each of its groups.
#[derive(Debug, Default)]
pub(crate) struct Reply {
    pub(crate) results: Vec<Result<Accepted, Refusal>>,
}

pub(crate) type LogEntry = openraft::Entry<Types>;
pub(crate) type LogId = openraft::LogId<MemberId>;
pub(crate) type LeaderId = openraft::CommittedLeaderId<MemberId>;
pub(crate) type Vote = openraft::Vote<MemberId>;
/// The members by raft id, from the last membership in the log.
pub type Members = BTreeMap<MemberId, Member>;
pub(crate) type Membership = openraft::Membership<MemberId, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<MemberId, Member>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<MemberId, Member>;
pub(crate) type StorageError = openraft::StorageError<MemberId>;
pub(crate) type StorageIoError = openraft::StorageIOError<MemberId>;
pub(crate) type LogFlushed = openraft::storage::LogFlushed<Types>;
