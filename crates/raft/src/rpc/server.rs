//! Answers the requests of other managers.
//!
//! Only managers may call, and each message must name this member and this epoch: a store that was
//! deleted and made again has another raft id. Requests that read or change the state come from
//! members only. openraft's own requests may also come from a manager that this replica does not
//! know yet.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use swarm_crypto::tls::peer;
use swarm_disk::FreeSpace;
use swarm_proto::v1::raft_server::{self, RaftServer};
use swarm_proto::v1::{self, RaftRequest, RaftResponse, SnapshotPart};
use swarm_types::spec::node::NodeRole;
use swarm_types::{Group, NodeId};
use tokio::sync::{Mutex, Semaphore};
use tonic::{Status, Streaming};

use super::append_stream::MAX_LIFETIME;
use super::error::refusal;
use super::message::{Append, put_appended, put_vote_result, transfer, vote_request};
use super::transport::MESSAGE_BYTES;
use super::{Request, Response};
use crate::error::MembershipError;
use crate::membership::{Change, RETRY_AFTER};
use crate::proposals::queue::Lane;
use crate::raft::Raft;
use crate::records::{RecordError, member, put_log_id, required};
use crate::time;
use crate::types::{Member, Types, Vote};

/// Maximum time for a request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of requests that wait for openraft; a healthy member has one or two. openraft
/// queues thousands while it waits for the disk. Members send their entries again after each
/// timeout, so a disk that hangs would fill the memory.
const WAITING_REQUESTS: usize = 64;

/// The service for the managers' port; mount it in a server.
pub type Service = RaftServer<RaftService>;

/// Answers other managers.
#[derive(Clone, Debug)]
pub struct RaftService {
    pub(super) raft: Raft,
    /// Held while a snapshot arrives: only one at a time.
    pub(super) receiving: Arc<Mutex<()>>,
    waiting: Arc<Semaphore>,
}

impl Raft {
    /// Answers other managers; to be mounted on the managers' port.
    #[must_use]
    pub fn service(&self) -> Service {
        let server = RaftServer::new(RaftService::new(self.clone()));
        server.max_decoding_message_size(MESSAGE_BYTES).max_encoding_message_size(MESSAGE_BYTES)
    }
}

impl RaftService {
    pub(crate) fn new(raft: Raft) -> Self {
        Self {
            raft,
            receiving: Arc::default(),
            waiting: Arc::new(Semaphore::new(WAITING_REQUESTS)),
        }
    }

    /// Answers a request of the manager on node `caller`.
    pub(crate) async fn answer(
        &self,
        caller: NodeId,
        message: RaftRequest,
    ) -> Result<RaftResponse, Status> {
        self.check_receiver(message.epoch, message.to)?;
        self.raft.peers().note_contact(message.from);
        let response = match required(message.request, "request").map_err(malformed)? {
            Request::AppendEntries(append) => {
                self.append(append.try_into().map_err(malformed)?).await?
            }
            Request::RequestVote(request) => self.vote(request).await?,
            Request::PreVote(request) => self.pre_vote(request).await?,
            Request::Status(()) => Response::Status(self.raft.status()),
            Request::ReceivedChunks(id) => {
                Response::ReceivedChunks(self.raft.snapshots().received_chunks(&id))
            }
            Request::Ready(()) if self.raft.is_complete() => Response::Done(()),
            Request::Ready(()) => done(Err(MembershipError::Busy { retry_after: RETRY_AFTER })),
            Request::MovedTo(addr) => {
                let moved = Member { node: caller, addr };
                let deadline = time::now() + TIMEOUT;
                done(self.raft.follow_address(message.from, moved, deadline).await)
            }
            request => {
                self.check_member(caller)?;
                if matches!(request, Request::Propose(_) | Request::ReadIndex(_)) {
                    self.raft.peers().note_forwarded(message.from);
                }
                self.serve_member(request).await?
            }
        };
        Ok(self.raft.peers().response(message.from, response))
    }

    async fn append(&self, append: Append) -> Result<Response, Status> {
        let Append { entries, has_quorum, lease, now } = append;
        check_elected(&entries.vote)?;
        self.check_free_space(&entries)?;
        // Grant the lease before syncing the entries: the leader counts its lease from when it sent them.
        if entries.vote >= self.raft.present_vote() {
            self.raft.note_leader(tokio::time::Instant::now(), lease, has_quorum);
            if let Some(now) = now {
                self.raft.0.publisher.clock().follow(now);
            }
        }
        let raft = self.raft.openraft().clone();
        let answer = self.ask(async move { raft.append_entries(entries).await }).await?;
        Ok(put_appended(answer))
    }

    async fn vote(&self, request: v1::RequestVote) -> Result<Response, Status> {
        let request = vote_request(request).map_err(malformed)?;
        if request.vote.is_committed() {
            return Err(Status::invalid_argument("a leader must not ask for votes"));
        }
        let is_transfer = request.leadership_transfer_from == Some(self.raft.present_vote());
        if self.raft.granted_lease().is_valid() && !is_transfer {
            return Ok(self.vote_response(&self.raft.refused_vote()));
        }
        let raft = self.raft.openraft().clone();
        Ok(self.vote_response(&self.ask(async move { raft.vote(request).await }).await?))
    }

    async fn pre_vote(&self, request: v1::RequestVote) -> Result<Response, Status> {
        let request = vote_request(request).map_err(malformed)?;
        if self.raft.granted_lease().is_valid() || self.raft.leadership().borrow().is_leader() {
            return Ok(self.vote_response(&self.raft.refused_vote()));
        }
        let raft = self.raft.openraft().clone();
        Ok(self.vote_response(&self.ask(async move { raft.pre_vote(request).await }).await?))
    }

    fn vote_response(&self, answer: &VoteResponse<Types>) -> Response {
        put_vote_result(answer, self.raft.0.publisher.clock().known())
    }

    /// Refuses entries if the disk has no room for them: a failed write would stop this member. It
    /// still gets heartbeats, and the other members commit without it.
    fn check_free_space(&self, append: &AppendEntriesRequest<Types>) -> Result<(), Status> {
        if append.entries.is_empty() || *self.raft.free_space().borrow() != FreeSpace::None {
            return Ok(());
        }
        Err(Status::resource_exhausted("the disk of this manager is full"))
    }

    /// Waits for an answer of openraft. The request keeps its place until then, even if the caller
    /// is gone.
    async fn ask<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, RaftError<Types>>> + Send + 'static,
    ) -> Result<T, Status> {
        let permit = self.waiting.clone().try_acquire_owned();
        let permit = permit
            .map_err(|_| Status::resource_exhausted("raft does not answer; its disk may hang"))?;
        let answered = self.raft.spawn(async move {
            let _permit = permit;
            request.await
        });
        let answered = answered.await.map_err(|_| Status::unavailable("raft was shut down"))?;
        answered.map_err(|error| stopped(&error))
    }

    async fn serve_member(&self, request: Request) -> Result<Response, Status> {
        let by = |ms| time::now() + Duration::from_millis(ms).min(TIMEOUT);
        Ok(match request {
            Request::Propose(v1::Propose { is_status, group, timeout_ms }) => {
                let lane = if is_status { Lane::Status } else { Lane::Control };
                let group = required(group, "group").map_err(malformed)?;
                let group = Group::try_from(group).map_err(|error| malformed(error.into()))?;
                let proposed =
                    self.raft.propose_here(lane, Arc::new(group), by(timeout_ms), None).await;
                let outcome = match proposed {
                    Ok(swarm_state::Accepted { version, replayed }) => {
                        v1::propose_result::Outcome::Accepted(v1::Accepted { version, replayed })
                    }
                    Err(error) => v1::propose_result::Outcome::Error(v1::RaftError {
                        error: Some(error.into()),
                    }),
                };
                // Read after the proposal, so that the state at this index contains its outcome.
                let applied = self.raft.snapshot().applied();
                Response::Propose(v1::ProposeResult { outcome: Some(outcome), applied })
            }
            Request::ReadIndex(v1::ReadIndex { timeout_ms }) => {
                match self.raft.read_index(by(timeout_ms)).await {
                    Ok(last) => {
                        let last = last.map(put_log_id);
                        Response::ReadIndex(v1::ReadIndexResult { last })
                    }
                    Err(error) => done(Err(error.into())),
                }
            }
            Request::ChangeMembership(change) => {
                let deadline = by(change.timeout_ms);
                let change = Change::try_from(change).map_err(malformed)?;
                done(self.raft.change_here(change, deadline).await)
            }
            Request::Probe(record) => {
                let (id, member) = member(record).map_err(malformed)?;
                done(self.raft.probe(id, &member, time::now() + TIMEOUT).await.map(drop))
            }
            Request::TransferLeader(request) => {
                let request = transfer(request).map_err(malformed)?;
                let handled = self.raft.openraft().handle_transfer_leader(request).await;
                let accepted = handled.map_err(|error| stopped(&error))?;
                accepted.map_err(|error| Status::failed_precondition(error.to_string()))?;
                Response::Done(())
            }
            _ => return Err(Status::internal("not a request of a member")),
        })
    }

    pub(super) fn check_receiver(&self, epoch: u64, to: u64) -> Result<(), Status> {
        let own = self.raft.peers().epoch();
        let me = self.raft.peers().me();
        if epoch != own {
            let text = format!("this manager is in epoch {own}, not {epoch}");
            return Err(Status::failed_precondition(text));
        }
        if to != me {
            return Err(Status::failed_precondition(format!("raft member {to} is not here")));
        }
        Ok(())
    }

    fn check_member(&self, caller: NodeId) -> Result<(), Status> {
        let known = self.raft.info().members.values().any(|member| member.node == caller);
        known.ok_or_else(|| {
            Status::permission_denied(format!("node {caller} is not a manager of this cluster"))
        })
    }
}

fn done(result: Result<(), MembershipError>) -> Response {
    match result {
        Ok(()) => Response::Done(()),
        Err(error) => refusal(error),
    }
}

/// openraft assumes that entries and snapshots come only from an elected leader.
pub(super) fn check_elected(vote: &Vote) -> Result<(), Status> {
    if vote.is_committed() {
        return Ok(());
    }
    Err(Status::invalid_argument("only an elected leader sends this"))
}

pub(super) fn malformed(error: RecordError) -> Status {
    tracing::warn!(%error, "a manager sent a message that this version cannot read");
    Status::invalid_argument(error.to_string())
}

pub(super) fn stopped(error: &impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

/// The manager that sent a request.
fn caller<T>(request: &tonic::Request<T>) -> Result<NodeId, Status> {
    let certificate = peer(request.extensions()).and_then(|peer| peer.certificate);
    let identity = certificate.map(|certificate| certificate.identity);
    let manager = identity.filter(|identity| identity.role == NodeRole::Manager);
    let manager = manager.map(|identity| identity.node);
    manager.ok_or_else(|| Status::permission_denied("only managers may call raft members"))
}

impl raft_server::Raft for RaftService {
    async fn call(
        &self,
        request: tonic::Request<RaftRequest>,
    ) -> Result<tonic::Response<RaftResponse>, Status> {
        let caller = caller(&request)?;
        self.answer(caller, request.into_inner()).await.map(tonic::Response::new)
    }

    type ReplicateStream = BoxStream<'static, Result<RaftResponse, Status>>;

    async fn replicate(
        &self,
        request: tonic::Request<Streaming<RaftRequest>>,
    ) -> Result<tonic::Response<Self::ReplicateStream>, Status> {
        let caller = caller(&request)?;
        let end = tokio::time::sleep(MAX_LIFETIME);
        let service = self.clone();
        let mut requests = request.into_inner();
        // The first request may take longer to arrive, as in a unary call.
        let first = requests.message().await?;
        let first = [Ok(first.ok_or_else(|| Status::invalid_argument("the stream is empty"))?)];
        let answers = stream::iter(first).chain(requests.take_until(end)).then(move |request| {
            let service = service.clone();
            async move { service.answer(caller, request?).await }
        });
        Ok(tonic::Response::new(answers.boxed()))
    }

    async fn install(
        &self,
        request: tonic::Request<Streaming<SnapshotPart>>,
    ) -> Result<tonic::Response<RaftResponse>, Status> {
        caller(&request)?;
        self.receive(request.into_inner()).await.map(tonic::Response::new)
    }
}
