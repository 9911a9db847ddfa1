//! Converts openraft's types from and to the messages of `proto/raft.proto`, which are sent and
//! stored.
//!
//! `swarm-proto` encodes the groups of an entry. A stored message that cannot be read is damage; it
//! never becomes a default value.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use prost::Message;
use swarm_proto::v1::log_entry::Payload;
use swarm_proto::{DecodeError, Why, field, v1};

use crate::encoded_entry::EncodedEntry;
use crate::types::{
    LeaderId, LogEntry, LogId, Member, MemberId, Membership, SnapshotMeta, StoredMembership, Vote,
};

/// Why a message cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("a record cannot be decoded: {0}")]
    Damaged(String),
    /// A newer version wrote it.
    #[error("a record is from a newer version: {0}")]
    Newer(String),
}

impl RecordError {
    pub(crate) fn new(why: impl ToString) -> Self {
        Self::Damaged(why.to_string())
    }
}

impl From<DecodeError> for RecordError {
    fn from(error: DecodeError) -> Self {
        match error.why {
            Why::UnknownLevel { .. } | Why::UnknownFields => Self::Newer(error.to_string()),
            _ => Self::new(error),
        }
    }
}

impl From<prost::DecodeError> for RecordError {
    fn from(error: prost::DecodeError) -> Self {
        Self::new(error)
    }
}

/// A part that every valid message has.
pub(crate) fn required<T>(part: Option<T>, name: &str) -> Result<T, RecordError> {
    part.ok_or_else(|| RecordError::new(format!("it has no {name}, or one of an unknown kind")))
}

pub(crate) fn put_log_id(id: LogId) -> v1::LogId {
    v1::LogId { term: id.leader_id.term, member: id.leader_id.node_id, index: id.index }
}

pub(crate) fn log_id(record: v1::LogId) -> LogId {
    LogId::new(LeaderId { term: record.term, node_id: record.member }, record.index)
}

pub(crate) fn put_vote(vote: Vote) -> v1::Vote {
    let leader = vote.leader_id;
    v1::Vote { term: leader.term, member: leader.node_id, committed: vote.committed }
}

pub(crate) fn vote(record: v1::Vote) -> Vote {
    Vote { committed: record.committed, ..Vote::new(record.term, record.member) }
}

pub(crate) fn put_member(id: MemberId, member: &Member) -> v1::RaftMember {
    v1::RaftMember { id, node: field::put_id(member.node), addr: member.addr.clone() }
}

pub(crate) fn member(record: v1::RaftMember) -> Result<(MemberId, Member), RecordError> {
    let node = field::id(&record.node, "node")?;
    Ok((record.id, Member { node, addr: record.addr }))
}

fn put_membership(membership: &Membership) -> v1::RaftMembership {
    let voters = |set: &BTreeSet<u64>| v1::Voters { members: set.iter().copied().collect() };
    v1::RaftMembership {
        configs: membership.get_joint_config().iter().map(voters).collect(),
        members: membership.nodes().map(|(id, member)| put_member(*id, member)).collect(),
    }
}

fn membership(record: v1::RaftMembership) -> Result<Membership, RecordError> {
    let members = record.members.into_iter().map(member);
    let members = members.collect::<Result<BTreeMap<MemberId, Member>, RecordError>>()?;
    let configs: Vec<BTreeSet<u64>> =
        record.configs.into_iter().map(|voters| voters.members.into_iter().collect()).collect();
    Membership::new(configs, members).map_err(|_| RecordError::new("a voter is not a member"))
}

/// Authenticates an entry and all entries before it. Made from the tags of the entry's chunks.
pub(crate) type Tag = [u8; 16];

/// `after` is the tag of the entry before, or empty in a message.
pub(crate) fn put_entry(entry: &LogEntry, after: &[u8]) -> v1::LogEntry {
    let payload = match &entry.payload {
        EntryPayload::Blank => Payload::Blank(()),
        EntryPayload::Normal(groups) => Payload::Groups(groups.bytes().to_vec()),
        EntryPayload::Membership(membership) => Payload::Membership(put_membership(membership)),
    };
    v1::LogEntry { id: Some(put_log_id(entry.log_id)), after: after.into(), payload: Some(payload) }
}

pub(crate) fn entry(record: v1::LogEntry) -> Result<LogEntry, RecordError> {
    let payload = match required(record.payload, "payload")? {
        Payload::Blank(()) => EntryPayload::Blank,
        Payload::Groups(groups) => EntryPayload::Normal(EncodedEntry::decode(groups)?),
        Payload::Membership(record) => EntryPayload::Membership(membership(record)?),
    };
    Ok(LogEntry { log_id: log_id(required(record.id, "id")?), payload })
}

/// Reads a stored entry and the tag of its predecessor.
pub(crate) fn stored_entry(bytes: &[u8]) -> Result<(LogEntry, Tag), RecordError> {
    let mut record = v1::LogEntry::decode(bytes)?;
    if let Some(Payload::Groups(groups)) = &mut record.payload {
        *groups = swarm_proto::migration::entry(std::mem::take(groups));
    }
    let after = std::mem::take(&mut record.after);
    let after = after.try_into().map_err(|_| RecordError::new("an entry has no valid tag"))?;
    Ok((entry(record)?, after))
}

/// Random id of a snapshot.
pub(crate) type SnapshotId = [u8; 16];

pub(crate) fn put_snapshot(meta: &SnapshotMeta) -> v1::SnapshotDescription {
    v1::SnapshotDescription {
        id: meta.snapshot_id.clone(),
        last: meta.last_log_id.map(put_log_id),
        membership: Some(put_membership(meta.last_membership.membership())),
        membership_at: meta.last_membership.log_id().map(put_log_id),
    }
}

pub(crate) fn snapshot(record: v1::SnapshotDescription) -> Result<SnapshotMeta, RecordError> {
    let members = membership(required(record.membership, "membership")?)?;
    Ok(SnapshotMeta {
        last_log_id: record.last.map(log_id),
        last_membership: StoredMembership::new(record.membership_at.map(log_id), members),
        snapshot_id: record.id,
    })
}

/// Two hexadecimal digits per byte.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads a [`SnapshotId`] from its text form.
pub(crate) fn snapshot_id(text: &str) -> Result<SnapshotId, RecordError> {
    let wrong = || RecordError::new("a snapshot id must have 32 hexadecimal digits");
    if text.len() != 32 || !text.is_ascii() {
        return Err(wrong());
    }
    let mut id = SnapshotId::default();
    for (at, byte) in id.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * at..2 * at + 2], 16).map_err(|_| wrong())?;
    }
    Ok(id)
}
