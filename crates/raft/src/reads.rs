//! Linearizable reads: they see every acknowledged write.
//!
//! The leader asks a quorum whether it still leads (`ReadIndex`); any other member asks the leader, and waits
//! until it has applied the same entry. All waiting reads share one request. A read that arrives while a
//! request is in flight waits for the next one.

pub(crate) mod shared;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::ReadPolicy;
use openraft::rt::WatchReceiver as _;
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::NodeId;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use self::shared::{LeaderContact, PendingRead};
use crate::error::ReadError;
use crate::fault::Fault;
use crate::leadership::Leadership;
use crate::raft::Raft;
use crate::records::log_id;
use crate::rpc::message::millis;
use crate::rpc::peers::Peers;
use crate::rpc::{Request, Response};
use crate::state_machine::OpenRaft;
use crate::state_machine::publisher::Publisher;
use crate::types::{LogId, Member, MemberId};

/// Time after which a read fails for lack of a leader. It is below the callers' 3 s, so they get the reason.
const READ_TIMEOUT: Duration = Duration::from_millis(2800);
/// The final part of the read timeout, reserved for a status request to all members.
const STATUS_TIMEOUT: Duration = Duration::from_millis(700);
/// Timeout of one request to the leader. The leader may have changed by the next attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(600);
/// Pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(20);
/// Time after which a full queue of reads has been answered.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The state of this replica, however old it is.
#[derive(Clone, Debug)]
pub struct Stale {
    /// The entries that this member has applied. It can lack writes that the leader has
    /// acknowledged.
    pub snapshot: Snapshot,
    /// Index of the last entry in it.
    pub index: u64,
    /// Time since the last contact with a leader that had a quorum; `None` if there was none since
    /// the start.
    pub age: Option<Duration>,
}

/// Answers all waiting reads at once.
pub(crate) struct ReadIndexBatcher {
    pub(crate) raft: OpenRaft,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) fault: Fault,
    pub(crate) reads: mpsc::Receiver<PendingRead>,
    pub(crate) peers: Peers,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) leader_contact: LeaderContact,
}

/// Which member can confirm a read.
enum Leader {
    This,
    Other(MemberId, Member),
    Unknown,
}

impl ReadIndexBatcher {
    /// Runs until the owner drops it.
    pub(crate) async fn run(mut self) {
        while let Some(first) = self.reads.recv().await {
            let mut reads = self.waiting();
            reads.push(first);
            if !matches!(self.leader(), Leader::This) {
                reads = self.refuse_index_reads(reads);
                if reads.is_empty() {
                    continue;
                }
            }
            let result = self.confirm(Instant::now() + READ_TIMEOUT).await;
            if let Err(ReadError::NoQuorum { .. }) = &result {
                // Fail the queued reads too: another attempt would give the same answer 2.8 s later.
                reads.append(&mut self.waiting());
            }
            let state = result.clone().map(|_| self.publisher.snapshot());
            for read in reads {
                // The caller may have given up.
                match read {
                    PendingRead::State(answer) => drop(answer.send(state.clone())),
                    PendingRead::Index(answer) => drop(answer.send(result.clone())),
                }
            }
        }
    }

    fn waiting(&mut self) -> Vec<PendingRead> {
        std::iter::from_fn(|| self.reads.try_recv().ok()).collect()
    }

    /// Refuses the reads of other members, because this member does not lead. Returns the rest.
    fn refuse_index_reads(&self, reads: Vec<PendingRead>) -> Vec<PendingRead> {
        let leader = match self.leader() {
            Leader::Other(_, member) => Some(member.node),
            Leader::This | Leader::Unknown => None,
        };
        let mut remaining = Vec::with_capacity(reads.len());
        for read in reads {
            match read {
                PendingRead::Index(answer) => {
                    drop(answer.send(Err(ReadError::NotLeader { leader })));
                }
                read @ PendingRead::State(_) => remaining.push(read),
            }
        }
        remaining
    }

    fn leader(&self) -> Leader {
        match *self.leadership.borrow() {
            Leadership::Leader { .. } => return Leader::This,
            Leadership::NoQuorum | Leadership::Follower { leader: None } => return Leader::Unknown,
            Leadership::Follower { leader: Some(_) } => {}
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
        let membership = metrics.membership_config.membership();
        leader
            .and_then(|leader| Some(Leader::Other(leader, membership.get_node(&leader)?.clone())))
            .unwrap_or(Leader::Unknown)
    }

    /// Waits until this replica has applied every entry that was acknowledged before the call.
    /// Returns the last of them.
    async fn confirm(&self, deadline: Instant) -> Result<Option<LogId>, ReadError> {
        let began = Instant::now();
        let index = tokio::select! {
            index = self.index(deadline - STATUS_TIMEOUT) => index,
            reason = self.fault.raised() => return Err(reason.into()),
        };
        let Some(index) = index else {
            return Err(why_no_leader(&self.raft, &self.peers).await);
        };
        let mut metrics = self.raft.metrics();
        let applied = metrics.wait_until(|now| now.last_applied >= index);
        match timeout_at(deadline, applied).await {
            Ok(Ok(_)) => {
                self.leader_contact.note();
                Ok(index)
            }
            Ok(Err(_)) => Err(self.fault.stopped().into()),
            Err(_) => Err(ReadError::Late { waited: began.elapsed() }),
        }
    }

    /// The last committed entry, from the leader; `None` at the deadline.
    async fn index(&self, deadline: Instant) -> Option<Option<LogId>> {
        loop {
            let left = deadline.saturating_duration_since(Instant::now()).min(ATTEMPT_TIMEOUT);
            if left.is_zero() {
                return None;
            }
            let found = match self.leader() {
                Leader::This => {
                    let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
                    let confirmed = timeout_at(deadline, confirmed).await.ok()?;
                    confirmed.ok().map(|it| Some(*it.read_log_id().log_id()))
                }
                Leader::Other(id, member) => {
                    let request = Request::ReadIndex(v1::ReadIndex { timeout_ms: millis(left) });
                    match self.peers.call(id, &member, request, left).await {
                        Ok(Response::ReadIndex(answer)) => Some(answer.last.map(log_id)),
                        _ => None,
                    }
                }
                Leader::Unknown => None,
            };
            if found.is_some() {
                return found;
            }
            sleep_until((Instant::now() + PAUSE).min(deadline)).await;
        }
    }
}

impl Raft {
    /// The state with everything that was acknowledged by any member before the call. Returns by
    /// `deadline` and within 3 s.
    ///
    /// # Errors
    ///
    /// [`ReadError`].
    pub async fn read(&self, deadline: std::time::Instant) -> Result<Snapshot, ReadError> {
        self.queue_read(deadline, PendingRead::State).await
    }

    /// The entry up to which a reader must have applied the log. Only the leader knows it.
    pub(crate) async fn read_index(
        &self,
        deadline: std::time::Instant,
    ) -> Result<Option<LogId>, ReadError> {
        self.queue_read(deadline, PendingRead::Index).await
    }

    async fn queue_read<T>(
        &self,
        deadline: std::time::Instant,
        read: impl FnOnce(oneshot::Sender<Result<T, ReadError>>) -> PendingRead,
    ) -> Result<T, ReadError> {
        if let Some(reason) = self.0.fault.reason() {
            return Err(reason.into());
        }
        let began = Instant::now();
        let (answer, result) = oneshot::channel();
        self.0.reads.try_send(read(answer)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Busy { retry_after: RETRY_AFTER },
            mpsc::error::TrySendError::Closed(_) => self.0.fault.stopped().into(),
        })?;
        match timeout_at(deadline.into(), result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(self.0.fault.stopped().into()),
            Err(_) => Err(ReadError::Late { waited: began.elapsed() }),
        }
    }

    /// The local state of this replica, and its maximum age. Contacts no other member.
    #[must_use]
    pub fn stale(&self) -> Stale {
        let snapshot = self.snapshot();
        let leads = self.0.leadership.borrow().is_leader();
        let age = if leads { Some(Duration::ZERO) } else { self.0.leader_contact.age() };
        Stale { index: snapshot.applied(), snapshot, age }
    }

    /// Grants the leader that sent an append its lease.
    pub(crate) fn note_leader(&self, received_at: Instant, lease: Duration, has_quorum: bool) {
        self.0.granted_lease.grant(received_at, lease);
        self.0.lease.inherit(lease);
        if has_quorum {
            self.0.leader_contact.note();
        }
    }

    /// The nodes of the members that answer within 700 ms, and this one.
    pub async fn roll_call(&self) -> Vec<NodeId> {
        answering(&self.0.raft, &self.0.peers).await.into_iter().map(|(_, node)| node).collect()
    }
}

/// Why there is no leader: too few members answer, or they are electing one.
async fn why_no_leader(raft: &OpenRaft, peers: &Peers) -> ReadError {
    let answering = answering(raft, peers).await;
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let answers = |id: &&MemberId| answering.iter().any(|(it, _)| it == *id);
    let configs = metrics.membership_config.membership().get_joint_config();
    if configs.iter().all(|voters| voters.iter().filter(answers).count() > voters.len() / 2) {
        return ReadError::Election;
    }
    let members = metrics.membership_config.membership().nodes();
    let missing: Vec<_> = members.filter(|(id, _)| !answers(id)).collect();
    ReadError::NoQuorum {
        reachable: answering.iter().map(|(_, node)| *node).collect(),
        missing: missing.iter().map(|(_, member)| member.node).collect(),
        silence: missing.iter().map(|(id, _)| peers.silence(**id)).min().unwrap_or_default(),
    }
}

async fn answering(raft: &OpenRaft, peers: &Peers) -> Vec<(MemberId, NodeId)> {
    let membership = raft.metrics().borrow_watched().membership_config.membership().clone();
    let members: Vec<_> = membership.nodes().collect();
    let asked = members.into_iter().map(async |(id, member)| {
        let is_this = *id == peers.me();
        let call = peers.call(*id, member, Request::Status(()), STATUS_TIMEOUT);
        (is_this || call.await.is_ok()).then_some((*id, member.node))
    });
    join_all(asked).await.into_iter().flatten().collect()
}
