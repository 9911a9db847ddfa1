//! Converts openraft's requests and answers from and to the messages of `proto/raft.proto`.

use std::time::Duration;

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use swarm_proto::v1;
use swarm_proto::v1::append_result::Result as Appended;
use swarm_types::ClusterTime;

use super::{Request, Response};
use crate::records::{RecordError, entry, log_id, put_entry, put_log_id, put_vote, required, vote};
use crate::types::{LogId, Types};

/// Entries of a leader; none in a heartbeat.
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) entries: AppendEntriesRequest<Types>,
    /// Whether a quorum answered the leader within its lease; only set in heartbeats.
    pub(crate) has_quorum: bool,
    /// The follower votes for no other member within this time.
    pub(crate) lease: Duration,
    /// The cluster's clock on the leader.
    pub(crate) now: Option<ClusterTime>,
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl From<Append> for Request {
    fn from(Append { entries: append, has_quorum, lease, now }: Append) -> Self {
        Self::AppendEntries(v1::AppendEntries {
            vote: Some(put_vote(append.vote)),
            prev: append.prev_log_id.map(put_log_id),
            commit: append.leader_commit.map(put_log_id),
            entries: append.entries.iter().map(|entry| put_entry(entry, &[])).collect(),
            has_quorum,
            lease_ms: millis(lease),
            now_ns: now.map(|now| now.0),
        })
    }
}

impl TryFrom<v1::AppendEntries> for Append {
    type Error = RecordError;

    fn try_from(message: v1::AppendEntries) -> Result<Self, RecordError> {
        let entries = AppendEntriesRequest {
            vote: vote(required(message.vote, "vote")?),
            prev_log_id: message.prev.map(log_id),
            leader_commit: message.commit.map(log_id),
            entries: message.entries.into_iter().map(entry).collect::<Result<_, _>>()?,
        };
        let lease = Duration::from_millis(message.lease_ms);
        Ok(Self {
            entries,
            has_quorum: message.has_quorum,
            lease,
            now: message.now_ns.map(ClusterTime),
        })
    }
}

pub(crate) fn put_appended(answer: AppendResult<Types>) -> Response {
    let result = match answer {
        Ok(_) => Appended::Success(()),
        Err(AppendError::Conflict { hint, .. }) => {
            let hint = hint.into_iter().flat_map(|hint| hint.log_ids).map(put_log_id).collect();
            Appended::Conflict(v1::LogConflict { hint })
        }
        Err(AppendError::HigherVote(vote)) => Appended::HigherVote(put_vote(vote)),
    };
    Response::Append(v1::AppendResult { result: Some(result) })
}

/// The answer to an append of the entries after `prev` up to `last`.
pub(crate) fn appended(
    message: v1::AppendResult,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<Types>, RecordError> {
    Ok(match required(message.result, "result")? {
        Appended::Success(()) => Ok(last),
        Appended::Conflict(v1::LogConflict { hint }) => Err(AppendError::Conflict {
            log_id: required(prev, "conflicting entry")?,
            hint: Some(ConflictHint::new(hint.into_iter().map(log_id).collect())),
        }),
        Appended::HigherVote(higher) => Err(AppendError::HigherVote(vote(higher))),
    })
}

pub(crate) fn put_transfer(request: &TransferLeaderRequest<Types>) -> Request {
    Request::TransferLeader(v1::TransferLeader {
        leader: Some(put_vote(*request.from_leader())),
        transferee: *request.to_node_id(),
        last: request.last_log_id().copied().map(put_log_id),
    })
}

pub(crate) fn transfer(
    message: v1::TransferLeader,
) -> Result<TransferLeaderRequest<Types>, RecordError> {
    let leader = vote(required(message.leader, "leader")?);
    Ok(TransferLeaderRequest::new(leader, message.transferee, message.last.map(log_id)))
}

fn put_candidacy(request: &VoteRequest<Types>) -> v1::RequestVote {
    v1::RequestVote {
        vote: Some(put_vote(request.vote)),
        last: request.last_log_id.map(put_log_id),
        transfer_from: request.leadership_transfer_from.map(put_vote),
    }
}

pub(crate) fn put_vote_request(request: &VoteRequest<Types>) -> Request {
    Request::RequestVote(put_candidacy(request))
}

pub(crate) fn put_pre_vote(request: &VoteRequest<Types>) -> Request {
    Request::PreVote(put_candidacy(request))
}

pub(crate) fn vote_request(message: v1::RequestVote) -> Result<VoteRequest<Types>, RecordError> {
    Ok(VoteRequest {
        vote: vote(required(message.vote, "vote")?),
        last_log_id: message.last.map(log_id),
        leadership_transfer_from: message.transfer_from.map(vote),
    })
}

pub(crate) fn put_vote_result(answer: &VoteResponse<Types>, now: Option<ClusterTime>) -> Response {
    let vote = Some(put_vote(answer.vote));
    let last = answer.last_log_id.map(put_log_id);
    Response::Vote(v1::VoteResult {
        vote,
        last,
        granted: answer.vote_granted,
        now_ns: now.map(|now| now.0),
    })
}

pub(crate) fn vote_result(message: v1::VoteResult) -> Result<VoteResponse<Types>, RecordError> {
    let vote = vote(required(message.vote, "vote")?);
    Ok(VoteResponse::new(vote, message.last.map(log_id), message.granted))
}
