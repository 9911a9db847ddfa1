//! Replaces a leader whose process has ended as soon as its lease is over.
//!
//! A silent leader may only be slow, so followers wait for the whole election timeout. A leader that
//! refuses connections has probably ended. That is not proof, because a firewall refuses them too.
//! So it never shortens the lease, only the wait after it.
//!
//! The follower first asks all voters whether they would vote for it (pre-vote). It raises its term
//! only if a quorum would, so a single follower behind a firewall deposes no leader.

use std::sync::{Arc, Weak};

use openraft::errors::Fatal;
use openraft::raft::VoteRequest;
use tokio::time::sleep;

use super::granted_lease::GrantedLease;
use crate::raft::{Inner, Raft};
use crate::rpc::Response;
use crate::rpc::message::put_pre_vote;
use crate::rpc::transport::RpcError;
use crate::types::{Types, Vote};

/// Runs until the store is dropped.
pub(crate) async fn replace_ended_leaders(raft: Weak<Inner>, granted_lease: Arc<GrantedLease>) {
    loop {
        granted_lease.expired().await;
        let Some(raft) = raft.upgrade().map(Raft) else { return };
        if raft.campaign_early().await.is_err() {
            return;
        }
    }
}

impl Raft {
    /// Starts pre-votes while the leader refuses connections. Stops at a heartbeat, a new term, or the
    /// election timeout.
    pub(crate) async fn campaign_early(&self) -> Result<(), Fatal<Types>> {
        let me = self.0.member;
        let followed = self.present_vote();
        // No leader is known, so an election has already started.
        let Some((leader, member)) = self.0.leader() else { return Ok(()) };
        // Of two candidates in one term, openraft prefers the higher id. So that one goes first.
        let rank = self.membership().voter_ids().filter(|id| *id > me && *id != leader).count();
        sleep(self.0.heartbeat / 4 * u32::try_from(rank).unwrap_or(0)).await;
        // No member grants this pre-vote, but the refusal has the member's own vote.
        let probe = put_pre_vote(&VoteRequest::new(Vote::new(0, me), None));
        while self.0.leader().is_some() {
            let answer = self.0.peers.call(leader, &member, probe.clone(), self.0.heartbeat).await;
            let has_ended = match answer {
                Ok(Response::Vote(it)) if it.vote.is_some_and(|vote| vote.committed) => break,
                // A leader that has restarted answers with a vote that is not committed.
                Ok(_) | Err(RpcError::Unreachable(_)) => true,
                Err(RpcError::NoReply(_) | RpcError::Rejected(_)) => false,
            };
            // The metrics show a new vote only after its sync.
            let vote = self.0.raft.with_raft_state(|now| *now.vote_ref()).await?;
            if vote != followed || self.0.granted_lease.is_valid() {
                break;
            }
            if has_ended {
                self.0.raft.trigger().elect(true).await?;
            }
            sleep(self.0.heartbeat / 8).await;
        }
        Ok(())
    }
}
