//! The handle of the replicated store.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::raft::VoteResponse;
use openraft::rt::WatchReceiver as _;
use swarm_disk::FreeSpace;
use swarm_state::Snapshot;
use swarm_types::{ClockReading, ClusterTime, NodeId};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::StopReason;
use crate::fault::Fault;
use crate::leadership::granted_lease::GrantedLease;
use crate::leadership::lease::Lease;
use crate::leadership::{Leadership, TransferState};
use crate::log::Log;
use crate::proposals::queue::ProposalQueue;
use crate::reads::shared::{LeaderContact, PendingRead};
use crate::rpc::peers::Peers;
use crate::snapshot::{Compactor, Snapshots};
use crate::state_machine::OpenRaft;
use crate::state_machine::publisher::{Publisher, Watch};
use crate::types::{Member, MemberId, Members, Types, Vote};

/// Maximum duration of a shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The replicated store of this node; cheap to clone.
///
/// Runs until [`Raft::shutdown`], until the last handle is dropped, or until it fails: see
/// [`Raft::stopped`]. It never recovers from a failure: the process must end.
///
/// - Get a handle from [`Raft::bootstrap`] for a new cluster, [`Raft::join`] for a new member, or
///   [`Raft::open`] after a restart. Each spawns tasks on the current Tokio runtime.
/// - Write with [`Raft::propose`]. A follower forwards the proposal to the leader.
/// - Read with [`Raft::read`], which is linearizable and needs a quorum, or with
///   [`Raft::snapshot`], which is local and may be outdated.
/// - Follow changes with [`Raft::watch`].
#[derive(Clone)]
pub struct Raft(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) raft: OpenRaft,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) queue: Arc<ProposalQueue>,
    pub(crate) reads: mpsc::Sender<PendingRead>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) members: watch::Receiver<Members>,
    pub(crate) log: Log,
    pub(crate) snapshots: Snapshots,
    pub(crate) fault: Fault,
    pub(crate) member: MemberId,
    pub(crate) node: NodeId,
    /// Random for each start of the store.
    pub(crate) incarnation: u64,
    pub(crate) peers: Peers,
    pub(crate) transfer: watch::Sender<TransferState>,
    pub(crate) heartbeat: Duration,
    pub(crate) lease: Lease,
    pub(crate) granted_lease: Arc<GrantedLease>,
    /// Held during a change of the membership or a transfer of the leadership.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    pub(crate) waiting_changes: Semaphore,
    /// Whether the store can be reopened: its bootstrap has finished, or it has joined a cluster.
    pub(crate) complete: Arc<AtomicBool>,
    pub(crate) leader_contact: LeaderContact,
    pub(crate) compactor: Compactor,
    /// Dropping the set stops the tasks.
    pub(crate) tasks: Mutex<JoinSet<()>>,
}

/// This member's view of the Raft group, for status output and metrics. On a member that is cut
/// off, it can be arbitrarily old.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Info {
    /// This member's raft id.
    pub member: MemberId,
    /// The members by raft id, from the last membership in the log.
    pub members: Members,
    /// The members that vote.
    pub voters: Vec<MemberId>,
    /// Whether this member leads.
    pub leadership: Leadership,
    /// The newest election term that this member has seen.
    pub term: u64,
    /// Index of the last entry in the log.
    pub last: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last entry in the current snapshot; `None` without one.
    pub snapshot: Option<u64>,
    /// Size of all entries in the log, in bytes.
    pub log_bytes: u64,
    /// Grows with every forced new cluster.
    pub epoch: u64,
    /// This member and those that answered it within the lease. Only a leader calls all members.
    pub reachable: BTreeSet<MemberId>,
}

impl Info {
    /// The nodes of the members that vote.
    #[must_use]
    pub fn voter_nodes(&self) -> Vec<NodeId> {
        let node = |voter: &MemberId| self.members.get(voter).map(|member| member.node);
        self.voters.iter().filter_map(node).collect()
    }
}

impl Raft {
    /// Stops the store permanently, because it is a copy of another member's or an old image.
    /// [`Raft::stopped`] then returns `why`.
    pub fn give_way(&self, why: String) {
        self.0.fault.raise(StopReason::Copy(why));
    }

    /// The state with the entries that this member has applied; may be older than the leader's.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.0.publisher.snapshot()
    }

    /// The present time by the clock that stamps the entries. It is never before a time in the
    /// state, so delays since a time in the state are measured with it.
    #[must_use]
    pub fn now(&self) -> ClusterTime {
        self.clock().now
    }

    /// As [`Self::now`], and how far that time is ahead of this host's wall clock. The two differ once a
    /// wall clock has been set.
    #[must_use]
    pub fn clock(&self) -> ClockReading {
        self.0.publisher.clock().read(&self.snapshot())
    }

    /// The state with the entries that this member has applied, and all later changes.
    ///
    /// The first batch directly follows the snapshot, so no change is missed or seen twice. A
    /// watcher that lags by more than [`Limits::watch_backlog`](crate::Limits::watch_backlog)
    /// entries gets an error and must start again.
    #[must_use]
    pub fn watch(&self) -> (Snapshot, Watch) {
        self.0.publisher.watch()
    }

    /// Whether this member leads, now and after each change. The value can be outdated as soon as
    /// it is read, so use [`Raft::propose_as`] for writes that depend on it.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// The voters and learners of the Raft group, now and after each membership change.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Members> {
        self.0.members.clone()
    }

    /// `Some` once the store has stopped, with the reason. The process should then end.
    #[must_use]
    pub fn stopped(&self) -> watch::Receiver<Option<StopReason>> {
        self.0.fault.watch()
    }

    /// Begins with 1 and grows with every forced new cluster. The epoch in the replicated state
    /// follows it.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.0.peers.epoch()
    }

    /// The state of raft. Needs no quorum.
    #[must_use]
    pub fn info(&self) -> Info {
        // A proposal gets its answer before openraft updates its metrics.
        let published = self.snapshot().applied();
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let snapshot = self.0.snapshots.get().and_then(|(meta, _)| meta.last_log_id);
        Info {
            member: self.0.member,
            members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            voters: membership.voter_ids().collect(),
            leadership: *self.0.leadership.borrow(),
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or(0).max(published),
            applied: metrics.last_applied.map_or(0, |applied| applied.index).max(published),
            snapshot: snapshot.map(|last| last.index),
            log_bytes: self.0.log.bytes(),
            epoch: self.0.peers.epoch(),
            reachable: self.0.peers.reachable(self.0.lease.get()),
        }
    }

    /// Whether the disk of this store has room.
    #[must_use]
    pub fn free_space(&self) -> watch::Receiver<FreeSpace> {
        self.0.log.free_space()
    }

    /// The metrics of this store, for Prometheus.
    #[must_use]
    pub fn gather(&self) -> Vec<prometheus::proto::MetricFamily> {
        self.0.log.metrics().gather()
    }

    /// Time without a leader after which the managers elect another: the cluster's setting, or
    /// longer if this host needs it, or after needless elections.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.0.lease.timeout()
    }

    /// Whether the store can be opened again: its bootstrap has finished, or the store knows that it belongs
    /// to a member. No member asks an incomplete store for its vote.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.0.complete.load(Ordering::Relaxed)
    }

    /// Shared with the task that completes the store.
    pub(crate) fn completion(&self) -> Arc<AtomicBool> {
        self.0.complete.clone()
    }

    pub(crate) fn openraft(&self) -> &OpenRaft {
        &self.0.raft
    }

    pub(crate) fn granted_lease(&self) -> &GrantedLease {
        &self.0.granted_lease
    }

    /// Refuses a vote, because this member has a leader.
    pub(crate) fn refused_vote(&self) -> VoteResponse<Types> {
        VoteResponse::new(self.present_vote(), self.0.log.last(), false)
    }

    /// The last vote that this member has synced.
    pub(crate) fn present_vote(&self) -> Vote {
        self.0.raft.metrics().borrow_watched().vote
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.0.peers
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.0.snapshots
    }

    /// Spawns a task that is cancelled when the store stops. The receiver then returns an error.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        let mut tasks = self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            // The caller may have given up.
            let _ = done.send(work.await);
        });
        result
    }

    /// Stops the store and closes its files. They can be opened again when this returns, unless the
    /// disk does not answer for 30 s.
    pub async fn shutdown(&self) {
        self.0.fault.shut_down();
        let mut tasks = {
            let mut tasks = self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *tasks)
        };
        tasks.shutdown().await;
        let closed = async {
            if self.0.raft.shutdown().await.is_err() {
                tracing::warn!("raft ended with a panic");
            }
            self.0.snapshots.close().await;
            self.0.log.close().await;
        };
        if timeout(SHUTDOWN_TIMEOUT, closed).await.is_err() {
            tracing::warn!("the disk does not answer: the files are left open");
        }
    }
}

impl Inner {
    pub(crate) fn stopped_by(&self, error: &impl ToString) -> StopReason {
        self.fault.reason().unwrap_or_else(|| StopReason::Raft(error.to_string()))
    }

    /// The leader, if it is another member and has not timed out.
    pub(crate) fn leader(&self) -> Option<(MemberId, Member)> {
        if *self.granted_lease.timed_out().borrow() {
            return None;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != self.member)?;
        let member = metrics.membership_config.membership().get_node(&leader)?;
        Some((leader, member.clone()))
    }
}

impl std::fmt::Debug for Raft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raft").field("member", &self.0.member).finish_non_exhaustive()
    }
}
