//! Replaces a leader whose process has ended as soon as its lease is over.
//!
//! A silent leader may only be slow, so followers wait for the whole election timeout. A leader that
//! refuses connections has probably ended. That is no proof, because a firewall refuses them too.
//! So it never shortens the lease, only the wait after it.
//!
//! The follower first asks all voters whether they would vote for it (pre-vote). It raises its term
//! only if a quorum would, so a single follower behind a firewall deposes no leader.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use openraft::ServerState;
use openraft::error::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::sleep;

use super::granted_lease::GrantedLease;
use crate::raft::{Inner, Raft};
use crate::rpc::Response;
use crate::rpc::message::{put_pre_vote, vote_result};
use crate::rpc::transport::RpcError;
use crate::types::{MemberId, Vote};

/// The result of a pre-vote.
enum PreVote {
    /// The leader is gone, and a quorum would vote for this member.
    Won,
    /// The leader answers, and still leads.
    LeaderLives,
    /// The leader is silent, or too few members would vote now.
    Undecided,
}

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
    /// The answer that this member would give to a candidate now. Changes nothing.
    pub(crate) async fn pre_vote(
        &self,
        request: &VoteRequest<MemberId>,
    ) -> Result<VoteResponse<MemberId>, Fatal<MemberId>> {
        let state = self.0.raft.with_raft_state(|now| {
            (*now.vote_ref(), now.vote_last_modified(), now.server_state == ServerState::Leader)
        });
        let (vote, renewed_at, leads) = state.await?;
        // openraft has a lease of its own, which is the shortest one of this member.
        let is_recent = renewed_at.is_some_and(|at| at.elapsed() <= self.0.lease.shortest());
        let has_leader = leads || self.0.granted_lease.is_valid() || vote.committed && is_recent;
        let last = self.0.log.last();
        let is_newer = request.vote.leader_id.term > vote.leader_id.term;
        Ok(VoteResponse::new(vote, last, !has_leader && is_newer && request.last_log_id >= last))
    }

    /// Repeats the pre-vote until this member starts an election, hears the leader, or sees the
    /// next term. The usual election starts that term at the latest.
    pub(crate) async fn campaign_early(&self) -> Result<(), Fatal<MemberId>> {
        let (me, granted_lease) = (self.0.member, &self.0.granted_lease);
        let followed = self.present_vote();
        let leader = followed.leader_id.node_id;
        // An election came first, as in a transfer of the leadership.
        if !followed.committed || leader == me {
            return Ok(());
        }
        // Of two candidates in one term, openraft prefers the higher id. So that one goes first.
        let rank = self.membership().voter_ids().filter(|id| *id > me && *id != leader).count();
        sleep(self.0.heartbeat / 4 * u32::try_from(rank).unwrap_or(0)).await;
        let candidate = Vote::new(followed.leader_id.term + 1, me);
        while self.present_vote() == followed
            && self.votes()
            && !granted_lease.is_valid()
            && !granted_lease.is_paused()
        {
            let request = VoteRequest::new(candidate, self.0.log.last());
            match self.ask_voters(&request, leader).await {
                PreVote::Won if self.start_election(&request).await? => break,
                PreVote::LeaderLives => break,
                PreVote::Won | PreVote::Undecided => sleep(self.0.heartbeat / 8).await,
            }
        }
        Ok(())
    }

    fn present_vote(&self) -> Vote {
        self.0.raft.metrics().borrow().vote
    }

    async fn ask_voters(&self, request: &VoteRequest<MemberId>, leader: MemberId) -> PreVote {
        let membership = self.membership();
        let others = membership.voter_ids().filter(|id| *id != self.0.member);
        let others: Vec<_> =
            others.filter_map(|id| Some((id, membership.get_node(&id)?))).collect();
        let mut calls = Vec::new();
        for other in &others {
            calls.push(self.0.peers.call(*other, put_pre_vote(request), self.0.heartbeat));
        }
        let answers = join_all(calls).await;
        let (mut granted, mut is_gone) = (BTreeSet::from([self.0.member]), false);
        for ((id, _), answer) in others.into_iter().zip(answers) {
            match answer {
                Err(RpcError::Unreachable(_)) => is_gone |= id == leader,
                Ok(Response::Vote(answer)) => {
                    let Ok(answer) = vote_result(answer) else { continue };
                    // A leader that has restarted answers with a vote that is not committed.
                    if id == leader && answer.vote.committed {
                        return PreVote::LeaderLives;
                    }
                    is_gone |= id == leader;
                    granted.extend(answer.vote_granted.then_some(id));
                }
                Ok(_) | Err(RpcError::NoReply(_) | RpcError::Rejected(_)) => {}
            }
        }
        let is_quorum =
            |voters: &BTreeSet<MemberId>| voters.intersection(&granted).count() > voters.len() / 2;
        let has_won = is_gone && membership.get_joint_config().iter().all(is_quorum);
        if has_won { PreVote::Won } else { PreVote::Undecided }
    }

    /// Starts an election if this member may vote for itself. No append can renew the lease between
    /// the check and the vote.
    async fn start_election(
        &self,
        request: &VoteRequest<MemberId>,
    ) -> Result<bool, Fatal<MemberId>> {
        let Some(_stopped) = self.0.granted_lease.stop_answering() else { return Ok(false) };
        let may_vote = self.pre_vote(request).await?.vote_granted;
        if may_vote {
            tracing::info!("starting an election: the leader has ended, and its lease is over");
            self.0.raft.trigger().elect().await?;
        }
        Ok(may_vote)
    }
}
