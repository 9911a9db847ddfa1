//! Converts openraft's requests and answers from and to the messages of `proto/raft.proto`.

use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use swarm_proto::v1;
use swarm_proto::v1::append_result::Result as Appended;

use super::{Request, Response};
use crate::records::{RecordError, entry, log_id, put_entry, put_log_id, put_vote, required, vote};
use crate::types::{MemberId, Types};

/// Entries of a leader; none in a heartbeat.
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) entries: AppendEntriesRequest<Types>,
    /// Whether a quorum answered the leader within its lease.
    pub(crate) has_quorum: bool,
    /// The follower votes for no other member within this time.
    pub(crate) lease: Duration,
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl From<Append> for Request {
    fn from(Append { entries: append, has_quorum, lease }: Append) -> Self {
        Self::AppendEntries(v1::AppendEntries {
            vote: Some(put_vote(append.vote)),
            prev: append.prev_log_id.map(put_log_id),
            commit: append.leader_commit.map(put_log_id),
            entries: append.entries.iter().map(|entry| put_entry(entry, &[])).collect(),
            has_quorum,
            lease_ms: millis(lease),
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
        Ok(Self { entries, has_quorum: message.has_quorum, lease })
    }
}

pub(crate) fn put_appended(answer: &AppendEntriesResponse<MemberId>) -> Response {
    let result = match answer {
        AppendEntriesResponse::Success => Appended::Success(()),
        AppendEntriesResponse::PartialSuccess(last) => {
            Appended::Partial(v1::Position { last: last.map(put_log_id) })
        }
        AppendEntriesResponse::Conflict => Appended::Conflict(()),
        AppendEntriesResponse::HigherVote(vote) => Appended::HigherVote(put_vote(*vote)),
    };
    Response::Append(v1::AppendResult { result: Some(result) })
}

pub(crate) fn appended(
    message: v1::AppendResult,
) -> Result<AppendEntriesResponse<MemberId>, RecordError> {
    Ok(match required(message.result, "result")? {
        Appended::Success(()) => AppendEntriesResponse::Success,
        Appended::Partial(position) => {
            AppendEntriesResponse::PartialSuccess(position.last.map(log_id))
        }
        Appended::Conflict(()) => AppendEntriesResponse::Conflict,
        Appended::HigherVote(higher) => AppendEntriesResponse::HigherVote(vote(higher)),
    })
}

fn put_candidacy(request: &VoteRequest<MemberId>) -> v1::RequestVote {
    v1::RequestVote {
        vote: Some(put_vote(request.vote)),
        last: request.last_log_id.map(put_log_id),
    }
}

pub(crate) fn put_vote_request(request: &VoteRequest<MemberId>) -> Request {
    Request::RequestVote(put_candidacy(request))
}

pub(crate) fn put_pre_vote(request: &VoteRequest<MemberId>) -> Request {
    Request::PreVote(put_candidacy(request))
}

pub(crate) fn vote_request(message: v1::RequestVote) -> Result<VoteRequest<MemberId>, RecordError> {
    Ok(VoteRequest::new(vote(required(message.vote, "vote")?), message.last.map(log_id)))
}

pub(crate) fn put_vote_result(answer: &VoteResponse<MemberId>) -> Response {
    let (vote, last) = (Some(put_vote(answer.vote)), answer.last_log_id.map(put_log_id));
    Response::Vote(v1::VoteResult { vote, last, granted: answer.vote_granted })
}

pub(crate) fn vote_result(message: v1::VoteResult) -> Result<VoteResponse<MemberId>, RecordError> {
    let vote = vote(required(message.vote, "vote")?);
    Ok(VoteResponse::new(vote, message.last.map(log_id), message.granted))
}
