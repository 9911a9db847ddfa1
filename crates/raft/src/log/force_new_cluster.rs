//! Makes a cluster of one member from the store of a lost cluster, before raft starts.
//!
//! One write of the manifest decides: it has the next epoch, a new raft id, and the only member.
//! After a crash, the next start finishes the change from the beginning. A repetition is harmless:
//! it adds the same membership again, in a later term.
//!
//! The change itself is an entry in a later term, with this member as the only voter. It commits
//! all entries before it.
//!
//! The stored commit index lags behind the real one, so stopping there would drop acknowledged changes.
//! The new epoch keeps the stores of former managers from mixing with this one.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use prost::Message;

use super::manifest::{Anchor, ManifestFile};
use super::opened::Opened;
use super::sled_store::Fact;
use crate::error::OpenError;
use crate::records::{put_log_id, put_vote};
use crate::types::{LeaderId, LogEntry, LogId, Member, MemberId, Membership, Vote};

/// Maximum length of an address, which must fit into a cell of the manifest.
const ADDR: usize = 512;

/// Records that `alone` is the only member of a new cluster.
pub(super) fn decide(
    manifest: &mut ManifestFile,
    member: MemberId,
    alone: Member,
) -> Result<(), OpenError> {
    if alone.addr.len() > ADDR {
        return Err(OpenError::Settings(format!("an address may have at most {ADDR} bytes")));
    }
    manifest.update(|manifest| {
        manifest.member = member;
        manifest.epoch += 1;
        manifest.alone = Some(alone);
    })?;
    Ok(())
}

/// Finishes an interrupted change.
pub(super) fn finish(opened: Opened) -> Result<Opened, OpenError> {
    let Opened { tree, mut manifest, wal, mut state } = opened;
    let Some(alone) = manifest.get().alone.clone() else {
        return Ok(Opened { tree, manifest, wal, state });
    };
    let member = manifest.get().member;
    let voted = state.vote.map_or(0, |vote| vote.leader_id.term);
    let term = 1 + state.last.map_or(0, |last| last.leader_id.term).max(voted);
    let index = state.last.map_or(0, |last| last.index + 1);
    let vote = Vote::new_committed(term, member);
    let id = LogId::new(LeaderId { term, node_id: member }, index);
    let only = Membership::from(BTreeMap::from([(member, alone)]));
    let entry = LogEntry { log_id: id, payload: EntryPayload::Membership(only) };

    let mut puts = Vec::new();
    let tail = manifest.get().last.and_then(|last| last.tag).unwrap_or_default();
    let (tag, size) = tree.put_entry(&mut puts, &entry, &tail);
    tree.put_fact(&mut puts, Fact::Vote, &put_vote(vote).encode_to_vec());
    tree.put(puts)?;
    manifest.update(|manifest| {
        manifest.vote = Some(vote);
        manifest.last = Some(Anchor { id, tag: Some(tag) });
    })?;
    // After the manifest, because a committed entry must never be missing.
    let mut puts = Vec::new();
    tree.put_fact(&mut puts, Fact::Committed, &put_log_id(id).encode_to_vec());
    tree.put(puts)?;
    manifest.update(|manifest| manifest.alone = None)?;

    state.push(entry);
    state.durable(size);
    state.vote = Some(vote);
    state.committed = Some(id);
    tracing::warn!(
        epoch = manifest.get().epoch,
        "this member is a cluster of its own from here on"
    );
    Ok(Opened { tree, manifest, wal, state })
}
