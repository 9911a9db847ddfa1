//! openraft's client for each member.
//!
//! After a failure, openraft waits one heartbeat before it calls the member again. A member that the
//! quorum does not need gets its entries in batches, which saves it calls and syncs.
//!
//! A new leader does not know which entries the others have. openraft would search for the end of
//! each log by halves, and send half a log with each guess. So this client asks the member first,
//! without entries, and then sends only the missing ones.

use std::collections::BTreeSet;
use std::future::Future;
use std::iter;
use std::time::Duration;

use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, Snapshot};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::commit_notice::CommitNotices;
use super::inflight::Inflight;
use super::message::{Append, appended, put_vote_request, vote_result};
use super::peers::Peers;
use super::transport::RpcError;
use super::{Request, Response};
use crate::fault::Fault;
use crate::leadership::lease::Lease;
use crate::leadership::{HeartbeatMode, Leadership};
use crate::log::Log;
use crate::records::{RecordError, vote};
use crate::snapshot::Snapshots;
use crate::types::{LogEntry, LogId, Member, MemberId, SnapshotMeta, Types, Vote};

/// Maximum time for a member to say how much it has of a snapshot.
const CHUNKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between two appends to a member outside the quorum. If the quorum loses a member, a
/// write may wait that long.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Makes clients.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) log: Log,
    pub(crate) snapshots: Snapshots,
    pub(crate) heartbeat: Duration,
    pub(crate) lease: Lease,
    pub(crate) fault: Fault,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) heartbeats: watch::Receiver<HeartbeatMode>,
}

/// The client for one member.
pub(crate) struct Client {
    network: Network,
    to: MemberId,
    member: Member,
    inflight: Inflight,
    notices: CommitNotices,
    /// The last entry of the member, once it is known. Entries after it are sent without a
    /// question.
    end: Option<LogId>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> Client {
        let (inflight, notices) = (Inflight::default(), CommitNotices::default());
        Client { network: self.clone(), to, member: member.clone(), inflight, notices, end: None }
    }
}

type Entries = AppendEntriesRequest<Types>;
type Appended = AppendEntriesResponse<MemberId>;
type Failed = RPCError<MemberId, Member, RaftError<MemberId>>;

impl RaftNetwork<Types> for Client {
    async fn append_entries(
        &mut self,
        append: Entries,
        option: RPCOption,
    ) -> Result<Appended, Failed> {
        // Requests that are on their way are not cancelled: on a slow line none would ever arrive.
        if *self.network.heartbeats.borrow() == HeartbeatMode::Paused {
            return Err(failed(&RpcError::Unreachable("this leader has no quorum".into())));
        }
        let synced = self.network.log.synced(append.leader_commit).await;
        synced.map_err(|reason| failed(&RpcError::Unreachable(reason.to_string())))?;
        if self.notices.replace_by(&append, self.network.heartbeat) && !self.has_callers() {
            self.delay_notice(append);
            // A success would extend the lease of this leader without an answer of the member.
            return Err(failed(&RpcError::NoReply("the commit index is sent later".into())));
        }
        let prev = append.prev_log_id;
        if append.entries.is_empty() {
            return self.has(prev, &append, &option).await;
        }
        if self.inflight.covers(&append) {
            return self.late_answer(&append, &option).await;
        }
        // `take`: after a failure below, the next append asks the member again.
        if self.end.take().is_none_or(|end| Some(end) != prev) {
            match self.find_end(&append, &option).await? {
                Appended::PartialSuccess(has) if has == prev => {}
                Appended::PartialSuccess(has) => {
                    // A member that has all of these entries may have more.
                    let last = append.entries.last().map(|entry| entry.log_id);
                    self.end = has.filter(|_| has != last);
                    return Ok(Appended::PartialSuccess(has));
                }
                response => return Ok(response),
            }
        }
        let next_batch = Instant::now() + BATCH_INTERVAL;
        self.send_entries(append);
        let answer = self.answer().await?;
        // openraft sends the next entries as soon as it has this answer.
        if self.is_outside_quorum() && Instant::now() < next_batch {
            sleep_until(next_batch).await;
        }
        Ok(answer)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<MemberId>,
        option: RPCOption,
    ) -> Result<VoteResponse<MemberId>, Failed> {
        match self.call(put_vote_request(&request), &option).await? {
            Response::Vote(answer) => vote_result(answer).map_err(|error| failed(&invalid(&error))),
            _ => Err(failed(&unexpected())),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<Types, Fatal<MemberId>>> {
        let sent = tokio::select! {
            sent = self.send_snapshot(vote, snapshot) => sent,
            closed = cancel => return Err(closed.into()),
        };
        match sent {
            Ok(vote) => Ok(SnapshotResponse::new(vote)),
            // `Unreachable` makes openraft wait before it sends the missing part again.
            Err(error) => {
                tracing::warn!(member = %self.member, %error, "sending a snapshot failed");
                Err(Unreachable::new(&error).into())
            }
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(iter::repeat(self.network.heartbeat))
    }
}

impl Client {
    /// Whether the member forwards proposals or reads. It answers them once it has applied the log.
    fn has_callers(&self) -> bool {
        self.network.peers.forwarded_within(self.to, self.network.heartbeat)
    }

    /// Whether the last entries were committed without this member, and no caller waits for it.
    fn is_outside_quorum(&self) -> bool {
        self.end.is_some() && self.end <= self.network.log.committed() && !self.has_callers()
    }

    /// Waits for entries that are still on their way when openraft sends them again. Their answer
    /// does not prove that the member hears its leader now, so a heartbeat asks that first.
    /// openraft gives up after a heartbeat interval; this returns earlier.
    async fn late_answer(
        &mut self,
        append: &Entries,
        option: &RPCOption,
    ) -> Result<Appended, Failed> {
        let until = Instant::now() + self.network.heartbeat * 2 / 3;
        let prev = append.prev_log_id;
        let responded = self.has(prev, append, option).await?;
        if responded != Appended::PartialSuccess(prev) {
            return Ok(responded);
        }
        self.inflight.note_response();
        match timeout_at(until, self.answer()).await {
            Ok(Ok(answer @ Appended::PartialSuccess(_))) => Ok(answer),
            // openraft requires that a success names an entry.
            _ if prev.is_none() => Err(failed(&RpcError::NoReply("no entry has arrived".into()))),
            // The next append sends the entries again if they did not arrive.
            _ => Ok(responded),
        }
    }

    /// Asks which of these entries the member has. Partial success names the last of them, or the
    /// one before them all.
    async fn find_end(&self, append: &Entries, option: &RPCOption) -> Result<Appended, Failed> {
        let inherited = |entry: &&LogEntry| entry.log_id.leader_id != append.vote.leader_id;
        // A member that was up to date lacks only the entries of this leader's term.
        let ends = [append.entries.last(), append.entries.iter().rfind(inherited)];
        let ends = ends.into_iter().flatten().map(|entry| Some(entry.log_id));
        let places: BTreeSet<Option<LogId>> = ends.chain([append.prev_log_id]).collect();
        // In parallel, because openraft's timeout is that of a single answer.
        let asked = places.into_iter().rev().map(|place| self.has(place, append, option));
        let mut answers: FuturesOrdered<_> = asked.collect();
        while let Some(answered) = answers.next().await {
            if !matches!(answered, Ok(Appended::Conflict)) {
                return answered;
            }
        }
        Ok(Appended::Conflict)
    }

    fn delay_notice(&mut self, entries: Entries) {
        let (has_quorum, lease) = (self.has_quorum(), self.network.lease.get());
        let (network, to, member) = (&self.network, self.to, &self.member);
        self.notices.delay(Append { entries, has_quorum, lease }.into(), || {
            let (peers, member) = (network.peers.clone(), member.clone());
            let time_limit = network.heartbeat;
            move |notice: Request| {
                let (peers, member) = (peers.clone(), member.clone());
                // The next heartbeat repeats the index of a notice that is lost.
                async move { drop(peers.call((to, &member), notice, time_limit).await) }.boxed()
            }
        });
    }

    fn send_entries(&mut self, append: Entries) {
        let (peers, to, member) = (self.network.peers.clone(), self.to, self.member.clone());
        let lease = self.network.lease.get();
        let time_limit = self.inflight.timeout(lease);
        // An older message does not prove that the leader still has its quorum.
        let has_quorum = self.has_quorum() && time_limit <= lease;
        self.inflight.send(append, move |entries| async move {
            peers
                .call((to, &member), Append { entries, has_quorum, lease }.into(), time_limit)
                .await
        });
    }

    /// Waits for the answer to the entries on their way. Cancel safe.
    async fn answer(&mut self) -> Result<Appended, Failed> {
        let (last, answer) = self.inflight.answer().await.map_err(|error| failed(&error))?;
        let answer = read_append_result(answer, last).map_err(|error| failed(&error))?;
        if answer == Appended::PartialSuccess(last) {
            self.end = last;
        }
        Ok(answer)
    }

    /// Sends a heartbeat that asks whether the member has this entry.
    async fn has(
        &self,
        entry: Option<LogId>,
        append: &Entries,
        option: &RPCOption,
    ) -> Result<Appended, Failed> {
        let (vote, leader_commit) = (append.vote, append.leader_commit);
        let entries = Entries { vote, prev_log_id: entry, entries: Vec::new(), leader_commit };
        let (has_quorum, lease) = (self.has_quorum(), self.network.lease.get());
        let answer = self.call(Append { entries, has_quorum, lease }.into(), option).await?;
        read_append_result(answer, entry).map_err(|error| failed(&error))
    }

    async fn call(&self, request: Request, option: &RPCOption) -> Result<Response, Failed> {
        let member = (self.to, &self.member);
        let answered = self.network.peers.call(member, request, option.hard_ttl()).await;
        answered.map_err(|error| failed(&error))
    }

    fn has_quorum(&self) -> bool {
        self.network.leadership.borrow().is_leader()
    }

    /// Sends the snapshot. Returns the member's vote.
    async fn send_snapshot(
        &self,
        leader: Vote,
        snapshot: Snapshot<Types>,
    ) -> Result<Vote, RpcError> {
        let Snapshot { meta, snapshot } = snapshot;
        let _note = self.network.snapshots.note_sending(&meta);
        let skipped = self.received_chunks(&meta).await;
        let (parts, outgoing) = Peers::parts();
        let reading = self.network.snapshots.send(leader, meta, *snapshot, skipped, parts);
        let sending = self.network.peers.install((self.to, &self.member), outgoing);
        let (read, sent) = tokio::join!(reading, sending);
        if let Err(reason) = read {
            // The disk is damaged if the current snapshot cannot be read.
            self.network.fault.raise(reason);
        }
        match sent? {
            Response::Installed(theirs) => Ok(vote(theirs)),
            _ => Err(unexpected()),
        }
    }

    /// How many chunks of the snapshot the member has from an interrupted transfer.
    async fn received_chunks(&self, meta: &SnapshotMeta) -> u32 {
        let request = Request::ReceivedChunks(meta.snapshot_id.clone());
        match self.network.peers.call((self.to, &self.member), request, CHUNKS_TIMEOUT).await {
            Ok(Response::ReceivedChunks(chunks)) => chunks,
            _ => 0,
        }
    }
}

fn failed(error: &RpcError) -> Failed {
    match error {
        RpcError::Unreachable(_) | RpcError::Rejected(_) => Unreachable::new(error).into(),
        RpcError::NoReply(_) => NetworkError::new(error).into(),
    }
}

/// The member sent the answer to another kind of request.
pub(crate) fn unexpected() -> RpcError {
    RpcError::Rejected("the answer is to another request".into())
}

fn invalid(error: &RecordError) -> RpcError {
    RpcError::NoReply(error.to_string())
}

/// The answer to an append whose last entry was `last`. openraft may have asked for more entries.
fn read_append_result(answer: Response, last: Option<LogId>) -> Result<Appended, RpcError> {
    let Response::Append(answer) = answer else { return Err(unexpected()) };
    match appended(answer).map_err(|error| invalid(&error))? {
        Appended::Success => Ok(Appended::PartialSuccess(last)),
        answer => Ok(answer),
    }
}
