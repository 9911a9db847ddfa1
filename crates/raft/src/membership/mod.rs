//! Adds and removes members.
//!
//! The leader makes one change at a time, and only if the members that answer are a quorum before
//! and after it: a change that cannot be committed would block the log. Every change may be
//! repeated.
//!
//! A raft id stands for the votes that a member gave. A node with another id has lost them, so its
//! old member is removed before the new one is added. A voter that was removed cannot return under
//! its id: it may have started elections since, and its higher term would depose the leader.

mod address;
mod change;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::rt::WatchReceiver as _;
use openraft::{ChangeMembers, ServerState};
use swarm_disk::FreeSpace;
use swarm_proto::v1;
use swarm_types::{NodeId, known_level};
use tokio::time::{sleep, timeout_at};

use self::change::finish_change;
pub(crate) use self::change::{Change, finish_interrupted_changes};
use crate::error::MembershipError;
use crate::leadership::Leadership;
use crate::raft::Raft;
use crate::rpc::transport::RpcError;
use crate::rpc::{Request, Response};
use crate::time;
use crate::types::{Member, MemberId, Membership, Metrics, Types};

/// Maximum number of changes that wait for the membership lock.
pub(crate) const WAITING_CHANGES: usize = 16;
/// Suggested retry delay when too many changes are waiting.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Pause before the leader is asked again.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum time for a member to answer at its address.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A new member becomes a voter when it lacks at most this many entries. It gets them within a
/// heartbeat.
const MAX_MISSING: u64 = 64;

impl Raft {
    /// Makes the member a voter if it answers at its address. It gets the whole log first, and an
    /// earlier member of the same node is removed. Asks the leader if this member does not lead.
    ///
    /// # Errors
    ///
    /// [`MembershipError::Removed`] if the member's store cannot be used again,
    /// [`MembershipError::Copy`] if the store is a copy of another member's, or
    /// [`MembershipError`].
    pub async fn add(
        &self,
        id: MemberId,
        member: Member,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.change(Change::Add(id, member), deadline).await
    }

    /// Removes the members of that node. A leader transfers its leadership first. `Ok` if the node
    /// has no member.
    ///
    /// # Errors
    ///
    /// [`MembershipError`].
    pub async fn remove(&self, node: NodeId, deadline: Instant) -> Result<(), MembershipError> {
        self.change(Change::Remove(node), deadline).await
    }

    /// Makes the change, here or at the leader. Retries until there is a leader.
    pub(crate) async fn change(
        &self,
        change: Change,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        loop {
            let tried = match self.0.leader() {
                Some((id, member)) => self.change_there(id, &member, &change, deadline).await,
                None => self.change_here(change.clone(), deadline).await,
            };
            let last = time::now() + PAUSE >= deadline;
            match tried {
                Err(MembershipError::NotLeader { .. }) if !last => sleep(PAUSE).await,
                tried => return tried,
            }
        }
    }

    async fn change_there(
        &self,
        id: MemberId,
        member: &Member,
        change: &Change,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let began = time::now();
        let within = deadline.saturating_duration_since(began);
        match self.0.peers.call(id, member, change.request(within), within).await {
            Ok(Response::Done(())) => Ok(()),
            Ok(Response::Error(error)) => Err(error.into()),
            Err(RpcError::Unreachable(_) | RpcError::Rejected(_)) => {
                Err(MembershipError::NotLeader { leader: None })
            }
            Ok(_) | Err(RpcError::NoReply(_)) => {
                Err(MembershipError::Unknown { waited: time::now() - began })
            }
        }
    }

    /// Makes the change if this member leads.
    pub(crate) async fn change_here(
        &self,
        change: Change,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let began = time::now();
        let busy = || MembershipError::Busy { retry_after: RETRY_AFTER };
        let _place = self.0.waiting_changes.try_acquire().map_err(|_| busy())?;
        let lock = timeout_at(deadline.into(), self.0.membership_lock.lock()).await;
        let _lock = lock.map_err(|_| busy())?;
        let made = async {
            self.require_leadership()?;
            if self.membership().get_joint_config().len() > 1 {
                self.commit_change(finish_change(), deadline).await?;
            }
            match change {
                Change::Add(id, member) => self.add_here(id, member, deadline).await,
                Change::Remove(node) => self.remove_here(node, deadline).await,
                Change::UpdateAddress(node, addr) => {
                    self.update_address_here(node, addr, deadline).await
                }
                Change::TransferLeadership(node) => self.transfer_to_node(node, deadline).await,
            }
        };
        tokio::select! {
            made = timeout_at(deadline.into(), made) => match made {
                Ok(made) => made,
                Err(_) => Err(MembershipError::Unknown { waited: time::now() - began }),
            },
            reason = self.0.fault.raised() => Err(reason.into()),
        }
    }

    fn require_leadership(&self) -> Result<(), MembershipError> {
        match *self.0.leadership.borrow() {
            Leadership::Leader { .. } => Ok(()),
            other => Err(MembershipError::NotLeader { leader: other.other_leader() }),
        }
    }

    pub(crate) fn membership(&self) -> Membership {
        self.0.raft.metrics().borrow_watched().membership_config.membership().clone()
    }

    async fn add_here(
        &self,
        id: MemberId,
        member: Member,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let membership = self.membership();
        let known = membership.get_node(&id);
        if known == Some(&member) && membership.voter_ids().any(|voter| voter == id) {
            return Ok(());
        }
        // Read before the probe, whose answer must not be older.
        let acknowledged = matched(&self.0.raft.metrics().borrow_watched(), id);
        let status = self.probe(id, &member, deadline).await?;
        let level = self.snapshot().level();
        if status.level.max(1) < level {
            let why =
                format!("its version is too old for this cluster of level {level}: upgrade it");
            return Err(MembershipError::Unreachable { node: member.node, addr: member.addr, why });
        }
        match known {
            Some(known) if known.addr != member.addr => {
                self.refuse_copy(id, known, &status, acknowledged, deadline).await?;
            }
            None if status.votes => {
                self.refuse_removed(id, member.node, status.applied, deadline).await?;
            }
            _ => {}
        }
        let lost = membership.nodes().filter(|(old, it)| it.node == member.node && **old != id);
        let lost: Vec<MemberId> = lost.map(|(old, _)| *old).collect();
        for old in lost {
            self.remove_member(old, deadline).await?;
        }
        let node = member.node;
        let set = BTreeMap::from([(id, member.clone())]);
        self.commit_change(ChangeMembers::SetNodes(set), deadline).await?;
        if !self.has_caught_up(id, deadline).await || !self.is_ready(id, &member, deadline).await {
            // Best effort: a learner that does not answer does no harm.
            let gone = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            let removed = self.commit_change(gone, time::now() + 4 * self.0.heartbeat).await;
            tracing::info!(%node, removed = removed.is_ok(), "a new member did not catch up");
            return Err(MembershipError::Behind { node });
        }
        let mut voters: BTreeSet<MemberId> = self.membership().voter_ids().collect();
        voters.insert(id);
        self.require_quorum(&voters, deadline).await?;
        self.commit_change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), deadline).await
    }

    /// Refuses a voter that is not a member any more. Its node will delete the store, so this
    /// leader first makes sure that it still leads.
    async fn refuse_removed(
        &self,
        id: MemberId,
        node: NodeId,
        applied: u64,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let began = time::now();
        self.read_index(deadline).await?;
        // An uncommitted removal may be lost with this leader, and the member would count again.
        let mut metrics = self.0.raft.metrics();
        let committed =
            metrics.wait_until(|now| now.last_applied >= *now.membership_config.log_id());
        match timeout_at(deadline.into(), committed).await {
            Ok(Ok(now)) => match now.membership_config.membership().get_node(&id) {
                Some(_) => Ok(()),
                // The member applied nothing after its removal. If it has a newer entry than this
                // membership, the leader was restored from an older image, and cannot know of a
                // removal.
                None if now.membership_config.log_id().is_none_or(|it| it.index <= applied) => {
                    Err(MembershipError::Ahead { node })
                }
                None => Err(MembershipError::Removed { node }),
            },
            _ => Err(MembershipError::Unknown { waited: time::now() - began }),
        }
    }

    pub(crate) fn status(&self) -> v1::MemberStatus {
        v1::MemberStatus {
            votes: self.votes(),
            applied: self.info().applied,
            last: self.0.log.last().map_or(0, |last| last.index),
            incarnation: self.0.incarnation,
            disk_full: *self.0.log.free_space().borrow() != FreeSpace::Enough,
            level: known_level(),
        }
    }

    /// The highest level that all members know; `None` if one of them does not answer.
    pub async fn common_level(&self, deadline: Instant) -> Option<u32> {
        let membership = self.membership();
        let others = membership.nodes().filter(|(id, _)| **id != self.0.member);
        let answers = join_all(others.map(|(id, it)| self.get_status(*id, it, deadline))).await;
        let levels = answers.into_iter().map(|status| Some(status.ok()?.level.max(1)));
        // `None` is less than any level.
        levels.chain([Some(known_level())]).min().flatten()
    }

    /// Whether this member is a voter, as far as it knows.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.membership().voter_ids().any(|voter| voter == self.0.member)
    }

    async fn remove_here(&self, node: NodeId, deadline: Instant) -> Result<(), MembershipError> {
        let membership = self.membership();
        let members = membership.nodes().filter(|(_, member)| member.node == node);
        let members: Vec<MemberId> = members.map(|(id, _)| *id).collect();
        for id in members {
            if id == self.0.member {
                if membership.voter_ids().count() == 1 {
                    return Err(MembershipError::LastManager);
                }
                self.transfer_locked(None, deadline).await?;
                // The next leader removes this member.
                return Err(MembershipError::NotLeader { leader: None });
            }
            self.remove_member(id, deadline).await?;
        }
        Ok(())
    }

    /// Removes another member.
    async fn remove_member(&self, id: MemberId, deadline: Instant) -> Result<(), MembershipError> {
        let mut voters: BTreeSet<MemberId> = self.membership().voter_ids().collect();
        let gone = BTreeSet::from([id]);
        if !voters.contains(&id) {
            return self.commit_change(ChangeMembers::RemoveNodes(gone), deadline).await;
        }
        self.require_quorum(&voters, deadline).await?;
        voters.remove(&id);
        self.require_quorum(&voters, deadline).await?;
        self.commit_change(ChangeMembers::RemoveVoters(gone), deadline).await
    }

    /// Fails if no quorum of these voters answered within a lease. Waits up to a lease for answers,
    /// because none may be recent after a pause of this process.
    async fn require_quorum(
        &self,
        voters: &BTreeSet<MemberId>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        if voters.is_empty() {
            return Err(MembershipError::LastManager);
        }
        let needed = voters.len() / 2 + 1;
        let end = (time::now() + self.0.lease.get()).min(deadline);
        loop {
            let reachable = self.0.peers.reachable(self.0.lease.get());
            if voters.intersection(&reachable).count() >= needed {
                return Ok(());
            }
            self.require_leadership()?;
            if time::now() + PAUSE >= end {
                let membership = self.membership();
                let nodes =
                    voters.intersection(&reachable).filter_map(|id| membership.get_node(id));
                let reachable = nodes.map(|member| member.node).collect();
                return Err(MembershipError::Quorum { reachable, needed });
            }
            sleep(PAUSE).await;
        }
    }

    /// Whether the store of the new member can be opened again after a restart. Once the member
    /// votes, the cluster may not get a quorum without it.
    async fn is_ready(&self, id: MemberId, member: &Member, deadline: Instant) -> bool {
        let until = before_the_vote(deadline);
        while time::now() < until {
            let asked = self.0.peers.call(id, member, Request::Ready(()), PROBE_TIMEOUT).await;
            if let Ok(Response::Done(())) = asked {
                return true;
            }
            sleep(PAUSE).await;
        }
        false
    }

    /// Waits until the learner has all but the newest entries. Returns false at the deadline.
    async fn has_caught_up(&self, id: MemberId, deadline: Instant) -> bool {
        let mut metrics = self.0.raft.metrics();
        let caught_up = metrics.wait_until(|now| {
            let has = matched(now, id);
            now.state != ServerState::Leader || (has > 0 && has + MAX_MISSING >= log_length(now))
        });
        matches!(timeout_at(before_the_vote(deadline).into(), caught_up).await, Ok(Ok(_)))
    }

    /// Writes a membership and waits until it is committed.
    async fn commit_change(
        &self,
        change: ChangeMembers<MemberId, Member>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let began = time::now();
        loop {
            let changed = self.0.raft.change_membership(change.clone(), false);
            let changed = match timeout_at(deadline.into(), changed).await {
                Ok(changed) => changed.map_err(|error| self.not_committed(&error)),
                Err(_) => return Err(MembershipError::Unknown { waited: time::now() - began }),
            };
            match changed {
                Ok(written) => {
                    // The next step reads the membership from the metrics, which follow the answer.
                    self.wait_applied(written.log_id.index, deadline).await;
                    return Ok(());
                }
                // This leader does not know yet that the last membership is committed.
                Err(MembershipError::Busy { .. }) => sleep(PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }

    fn not_committed(&self, error: &RaftError<Types, ClientWriteError<Types>>) -> MembershipError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                MembershipError::NotLeader { leader: to.leader_node.as_ref().map(|it| it.node) }
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            )) => MembershipError::Busy { retry_after: RETRY_AFTER },
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::EmptyMembership(_),
            )) => MembershipError::LastManager,
            // Another leader has changed the log. Every change may be repeated.
            RaftError::APIError(_) => MembershipError::NotLeader { leader: None },
            RaftError::Fatal(_) => MembershipError::Stopped(self.0.stopped_by(error)),
        }
    }
}

/// The deadline for catching up. It leaves time for the change that makes the new member a voter.
fn before_the_vote(deadline: Instant) -> Instant {
    deadline - (deadline.saturating_duration_since(time::now()) / 4)
}

/// Length of this leader's log, including purged entries.
pub(crate) fn log_length(now: &Metrics) -> u64 {
    now.last_log_index.map_or(0, |last| last + 1)
}

/// Number of log entries that the member has acknowledged.
pub(crate) fn matched(now: &Metrics, id: MemberId) -> u64 {
    let replication = now.replication.as_ref().and_then(|all| all.get(&id));
    replication.and_then(Option::as_ref).map_or(0, |matched| matched.index + 1)
}
