//! openraft's client for each member.
//!
//! Only one append is in flight at a time. Two delays save calls and syncs under load: a new commit index
//! waits for the next entries, and a member that the quorum does not need gets its entries in batches.
//! Heartbeats use another client, so no append delays them.

use std::future::{Future, ready};
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use swarm_types::ClusterTime;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::message::{Append, appended, put_pre_vote, put_transfer, put_vote_request, vote_result};
use super::peers::Peers;
use super::transport::RpcError;
use super::{Request, Response};
use crate::fault::Fault;
use crate::leadership::lease::Lease;
use crate::leadership::{HeartbeatMode, Leadership};
use crate::log::Log;
use crate::records::{RecordError, vote};
use crate::snapshot::Snapshots;
use crate::state_machine::publisher::Publisher;
use crate::state_machine::{RaftSnapshot, SnapshotData};
use crate::types::{Member, MemberId, SnapshotMeta, Types, Vote};

/// Maximum time for a member to say how much it has of a snapshot.
const CHUNKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between two appends to a member outside the quorum. If the quorum loses a member, a
/// write may wait that long.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// How long a new commit index waits for entries. A follower applies the last entry later by this time.
const COMMIT_DELAY: Duration = Duration::from_millis(4);
/// The lowest link speed that append timeouts allow for, in bytes per second.
const MIN_RATE: f64 = 32_000.0;

/// Makes clients.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) log: Log,
    pub(crate) snapshots: Snapshots,
    pub(crate) publisher: Arc<Publisher>,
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
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> Client {
        Client { network: self.clone(), to, member: member.clone() }
    }
}

type Entries = AppendEntriesRequest<Types>;
type Failed = RPCError<Types>;
type Appended = Result<AppendResult<Types>, Failed>;
type Voted = Result<VoteResponse<Types>, Failed>;

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, append: Entries, _: RPCOption) -> Appended {
        self.append(append).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, Failed>>
    where
        S: Stream<Item = Entries> + OptionalSend + Unpin + 'static,
    {
        let this = &*self;
        let answers = stream::unfold(Some((appends.fuse(), None)), move |state| async move {
            let (mut appends, due) = state?;
            let append = match due {
                // A heartbeat is the first append of its stream.
                None => appends.next().await?,
                Some(due) => this.next_append(&mut appends, due).await?,
            };
            let sent_at = Instant::now();
            let last = append.entries.last().map(|it| it.log_id);
            let answer = this.append(append).await;
            let is_outside_quorum =
                last.is_some() && last <= this.network.log.committed() && !this.has_callers();
            let due = if is_outside_quorum { sent_at + BATCH_INTERVAL } else { sent_at };
            let state = matches!(answer, Ok(Ok(_))).then_some((appends, Some(due)));
            Some((answer, state))
        });
        ready(Ok(answers.boxed())).boxed()
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Voted {
        self.ask_for_vote(put_vote_request(&request)).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Voted {
        self.ask_for_vote(put_pre_vote(&request)).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, Failed> {
        self.call(put_transfer(&request), self.network.lease.get()).await.map(|_| Ok(()))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = tokio::select! {
            sent = self.send_snapshot(vote, snapshot.snapshot) => sent,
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

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(iter::repeat(self.network.heartbeat)))
    }
}

impl Client {
    /// Whether the member forwards proposals or reads. It answers them once it has applied the log.
    fn has_callers(&self) -> bool {
        self.network.peers.forwarded_within(self.to, self.network.heartbeat)
    }

    /// The append that follows an answer, not before `due`.
    async fn next_append(
        &self,
        appends: &mut (impl Stream<Item = Entries> + Unpin),
        due: Instant,
    ) -> Option<Entries> {
        if Instant::now() < due {
            sleep_until(due).await;
        }
        let append = appends.next().await?;
        if !append.entries.is_empty() || self.has_callers() {
            return Some(append);
        }
        // The next append has this commit index too, or a later one.
        Some(timeout(COMMIT_DELAY, appends.next()).await.ok().flatten().unwrap_or(append))
    }

    async fn append(&self, entries: Entries) -> Appended {
        if *self.network.heartbeats.borrow() == HeartbeatMode::Paused {
            return Err(failed(&RpcError::Unreachable("this leader has no quorum".into())));
        }
        let prev = entries.prev_log_id;
        let last = entries.last_log_id();
        let is_heartbeat = entries.entries.is_empty();
        let lease = self.network.lease.get();
        // A leader with a stalled disk sends no heartbeats, so that the followers elect a new leader.
        if is_heartbeat && self.network.log.is_stalled(lease) {
            return Err(failed(&RpcError::Unreachable("the disk of this leader hangs".into())));
        }
        // Entries may travel for longer than a lease, so they do not prove a quorum.
        let has_quorum = is_heartbeat && self.network.leadership.borrow().is_leader();
        let now = self.network.publisher.clock().known();
        let request = Request::from(Append { entries, has_quorum, lease, now });
        let time_limit = if is_heartbeat {
            // The next heartbeat waits for the end of this one. The lease outlasts two lost ones.
            lease / 3
        } else {
            lease + Duration::from_secs_f64(request.encoded_len() as f64 / MIN_RATE)
        };
        match self.call(request, time_limit).await? {
            Response::Append(answer) => appended(answer, prev, last).map_err(invalid),
            _ => Err(failed(&unexpected())),
        }
    }

    async fn ask_for_vote(&self, request: Request) -> Voted {
        match self.call(request, self.network.lease.get()).await? {
            Response::Vote(answer) => {
                if let Some(now) = answer.now_ns {
                    self.network.publisher.clock().learn(ClusterTime(now));
                }
                vote_result(answer).map_err(invalid)
            }
            _ => Err(failed(&unexpected())),
        }
    }

    async fn call(&self, request: Request, time_limit: Duration) -> Result<Response, Failed> {
        let answered = self.network.peers.call(self.to, &self.member, request, time_limit).await;
        answered.map_err(|error| failed(&error))
    }

    /// Sends the snapshot. Returns the member's vote.
    async fn send_snapshot(&self, leader: Vote, snapshot: SnapshotData) -> Result<Vote, RpcError> {
        let (meta, file) = snapshot;
        let _note = self.network.snapshots.note_sending(&meta);
        let skipped = self.received_chunks(&meta).await;
        let (parts, outgoing) = Peers::parts();
        let reading = self.network.snapshots.send(leader, meta, file, skipped, parts);
        let sending = self.network.peers.install(self.to, &self.member, outgoing);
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
        match self.network.peers.call(self.to, &self.member, request, CHUNKS_TIMEOUT).await {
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

fn invalid(error: RecordError) -> Failed {
    NetworkError::new(&error).into()
}
