//! Transfers the leadership to another member. openraft 0.9 cannot do that.
//!
//! The leader accepts no new proposals, finishes the earlier ones, and pauses its heartbeats for a
//! lease: within it, its followers would vote for no other member. Then the transferee starts an
//! election. If no other member is elected, this one remains the leader.

use std::sync::Weak;
use std::time::{Duration, Instant};

use openraft::ServerState;
use swarm_disk::FreeSpace;
use swarm_types::NodeId;
use tokio::sync::watch;
use tokio::time::{sleep, timeout, timeout_at};

use super::{Leadership, Metrics, TransferState};
use crate::error::MembershipError;
use crate::membership::{Change, PROBE_TIMEOUT, RETRY_AFTER, log_length, matched};
use crate::raft::{Inner, Raft};
use crate::rpc::{Request, Response};
use crate::types::{Member, MemberId};

/// Maximum duration of a transfer, in leases: one to finish proposals, one without heartbeats, two
/// for the election, and one to wait for a membership change.
const TRANSFER_TIMEOUT_LEASES: u32 = 5;
/// Interval between two checks whether the leader's disk is full.
const DISK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed transfer from a full disk. The leader refuses proposals during each
/// attempt.
const DISK_RETRY: Duration = Duration::from_secs(60);

impl Raft {
    /// Maximum duration of [`Raft::hand_over`].
    #[must_use]
    pub fn hand_over_time(&self) -> Duration {
        TRANSFER_TIMEOUT_LEASES * self.0.lease.shortest()
    }

    /// Transfers the leadership to the voter with the longest log, for a graceful stop. `Ok` if
    /// another member leads, or if there is no other voter.
    ///
    /// # Errors
    ///
    /// [`MembershipError::NotLeader`] if no other member was elected by the deadline: this member
    /// remains the leader.
    pub async fn hand_over(&self, deadline: Instant) -> Result<(), MembershipError> {
        self.transfer_to_member(None, deadline).await
    }

    /// Makes the member of that node the leader. Asks the present leader if this member does not
    /// lead.
    ///
    /// # Errors
    ///
    /// [`MembershipError::NotVoter`] if the node has no voting member, or [`MembershipError`].
    pub async fn transfer_leadership(
        &self,
        to: NodeId,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.change(Change::TransferLeadership(to), deadline).await
    }

    /// Transfers the leadership to that voter, or to the one with the longest log.
    async fn transfer_to_member(
        &self,
        to: Option<MemberId>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let busy = || MembershipError::Busy { retry_after: RETRY_AFTER };
        let lock = timeout_at(deadline.into(), self.0.membership_lock.lock()).await;
        let _lock = lock.map_err(|_| busy())?;
        if self.0.raft.metrics().borrow().state != ServerState::Leader
            || self.membership().voter_ids().count() == 1
        {
            return Ok(());
        }
        self.transfer_locked(to, deadline).await
    }

    /// Transfers the leadership to that node. The caller holds the membership lock.
    pub(crate) async fn transfer_to_node(
        &self,
        to: NodeId,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let membership = self.membership();
        let voters = membership.voter_ids();
        let mut voters = voters.filter_map(|id| Some((id, membership.get_node(&id)?)));
        let found = voters.find(|(_, member)| member.node == to);
        let (id, member) = found.ok_or(MembershipError::NotVoter { node: to })?;
        if id == self.0.member {
            return Ok(());
        }
        self.probe(id, member, deadline).await?;
        self.transfer_locked(Some(id), deadline).await?;
        match self.0.raft.metrics().borrow().current_leader {
            Some(leader) if leader == id => Ok(()),
            // Another member was elected; it has to transfer the leadership.
            _ => Err(MembershipError::NotLeader { leader: None }),
        }
    }

    /// Transfers the leadership. The caller holds the membership lock.
    pub(crate) async fn transfer_locked(
        &self,
        to: Option<MemberId>,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let _transfer = Transfer(self);
        self.0.transfer.send_replace(TransferState::Draining);
        let Some((transferee, member)) = self.drain(to, deadline).await else {
            return Err(MembershipError::NotLeader { leader: None });
        };
        if self.0.lease.release() {
            // The followers must know the shorter lease before the heartbeats pause.
            let _ = self.0.raft.trigger().heartbeat().await;
            sleep(self.0.heartbeat).await;
        }
        self.0.raft.runtime_config().heartbeat(false);
        self.0.transfer.send_replace(TransferState::Waiting);
        sleep(self.0.lease.get() + self.0.heartbeat / 4).await;
        let mut metrics = self.0.raft.metrics();
        let end = (Instant::now() + 2 * self.0.lease.get()).min(deadline);
        while Instant::now() < end {
            let campaign = Request::Campaign(());
            let asked = self.0.peers.call((transferee, &member), campaign, self.0.heartbeat).await;
            if let Err(error) = asked {
                tracing::warn!(%member, %error, "the next leader does not answer");
            }
            let other = metrics.wait_for(|now| is_led_by_another(now, self.0.member));
            if let Ok(Ok(_)) = timeout(2 * self.0.heartbeat, other).await {
                return Ok(());
            }
        }
        Err(MembershipError::NotLeader { leader: None })
    }

    /// Waits until all proposals are committed and the transferee has them, for a lease at most.
    /// Returns the transferee: `to`, or the reachable voter with the longest log.
    async fn drain(&self, to: Option<MemberId>, deadline: Instant) -> Option<(MemberId, Member)> {
        let end = (Instant::now() + self.0.lease.get()).min(deadline);
        loop {
            let metrics = self.0.raft.metrics().borrow().clone();
            let membership = metrics.membership_config.membership();
            let reachable = self.0.peers.reachable(self.0.lease.get());
            let voters = membership.voter_ids().filter(|id| *id != self.0.member);
            let fit = |id: &MemberId| to.is_none_or(|it| it == *id) && reachable.contains(id);
            let best = voters.filter(fit).max_by_key(|id| matched(&metrics, *id));
            let ready = |id: MemberId| {
                self.0.queue.is_idle() && matched(&metrics, id) >= log_length(&metrics)
            };
            if best.is_some_and(ready) || Instant::now() >= end {
                return best.and_then(|id| Some((id, membership.get_node(&id)?.clone())));
            }
            sleep(self.0.heartbeat / 8).await;
        }
    }

    /// If the disk of this leader is full: the voter with the longest log among those whose disk
    /// has room.
    async fn voter_with_free_space(&self) -> Option<MemberId> {
        if *self.0.log.free_space().borrow() == FreeSpace::Enough {
            return None;
        }
        let membership = self.membership();
        let mut fit = Vec::new();
        for id in membership.voter_ids().filter(|id| *id != self.0.member) {
            let member = membership.get_node(&id)?;
            let asked = self.0.peers.call((id, member), Request::Status(()), PROBE_TIMEOUT).await;
            if let Ok(Response::Status(status)) = asked
                && status.votes
                && !status.disk_full
            {
                fit.push((status.last, id));
            }
        }
        let (_, transferee) = fit.into_iter().max()?;
        let to = membership.get_node(&transferee).map(tracing::field::display);
        tracing::warn!(to, "the disk is full: the leadership is transferred");
        Some(transferee)
    }
}

/// A leader whose disk is full refuses new objects for the whole cluster, so it transfers its
/// leadership to a member that has room. Runs until the store is dropped.
pub(crate) async fn leave_full_disk(
    raft: Weak<Inner>,
    mut leadership: watch::Receiver<Leadership>,
) {
    while leadership.wait_for(Leadership::is_leader).await.is_ok() {
        sleep(DISK_INTERVAL).await;
        let Some(raft) = raft.upgrade().map(Raft) else { return };
        let Some(transferee) = raft.voter_with_free_space().await else { continue };
        let deadline = Instant::now() + raft.hand_over_time();
        let transferred = raft.transfer_to_member(Some(transferee), deadline).await;
        drop(raft);
        if let Err(error) = transferred {
            tracing::warn!(%error, "this member remains the leader");
            sleep(DISK_RETRY).await;
        }
    }
}

/// Ends the transfer when dropped. This member may still be the leader, or be elected again.
struct Transfer<'a>(&'a Raft);

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let Self(raft) = self;
        raft.0.lease.restore();
        raft.0.raft.runtime_config().heartbeat(true);
        raft.0.transfer.send_replace(TransferState::None);
    }
}

fn is_led_by_another(now: &Metrics, me: MemberId) -> bool {
    now.current_leader.is_some_and(|leader| leader != me)
}
