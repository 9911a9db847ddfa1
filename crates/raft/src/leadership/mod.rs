//! Whether this member leads.
//!
//! openraft 0.9 keeps a leader in office that has lost its quorum. Here a leader counts as one only
//! if a quorum acknowledged it within its lease, and if its replica has everything that was ever
//! acknowledged.
//!
//! A leader that can send but not receive would block elections. So while a leader has no quorum,
//! it pauses its heartbeats most of the time.

mod early_election;
pub(crate) mod granted_lease;
pub(crate) mod lease;
pub(crate) mod state;
mod transfer;

use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) use self::early_election::replace_ended_leaders;
use self::lease::Lease;
use self::lease::backoff::Tenure;
pub use self::state::Leadership;
pub(crate) use self::transfer::leave_full_disk;
use crate::error::StopReason;
use crate::proposals::writer::Proposer;
use crate::rpc::peers::Peers;
use crate::types::{Member, MemberId, Members};

pub(crate) type Metrics = RaftMetrics<MemberId, Member>;

/// Publishes the leadership and the members.
pub(crate) struct LeadershipWatcher {
    pub(crate) metrics: watch::Receiver<Metrics>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Members>,
    pub(crate) proposer: Proposer,
    pub(crate) peers: Peers,
    pub(crate) lease: Lease,
    pub(crate) incarnation: u64,
    pub(crate) transfer: watch::Receiver<TransferState>,
    pub(crate) heartbeats: watch::Sender<HeartbeatMode>,
}

/// State of a transfer of the leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum TransferState {
    /// There is none.
    #[default]
    None,
    /// The leader accepts no new proposals and finishes the earlier ones.
    Draining,
    /// The old leader waits until another member is elected.
    Waiting,
}

/// Whether a leader sends heartbeats and entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum HeartbeatMode {
    #[default]
    Active,
    Paused,
}

impl HeartbeatMode {
    /// A leader without a quorum sends heartbeats for one lease, in case its followers receive
    /// them, and pauses for three: the lease of its followers, an election, and a second election.
    const CYCLE: (u32, u32) = (1, 3);

    /// The mode of a leader that lost its quorum `since` ago, and how long this mode lasts.
    fn without_quorum(since: Duration, lease: Duration) -> (Self, Duration) {
        let (active, paused) = Self::CYCLE;
        let cycle = (active + paused) * lease;
        let cycles = since.as_millis() / cycle.as_millis().max(1);
        let into = since.saturating_sub(cycle * u32::try_from(cycles).unwrap_or(u32::MAX));
        match (active * lease).checked_sub(into).filter(|left| !left.is_zero()) {
            Some(left) => (Self::Active, left),
            None => (Self::Paused, cycle - into),
        }
    }
}

impl LeadershipWatcher {
    /// Runs until raft ends or the owner drops it.
    pub(crate) async fn run(mut self) {
        let (mut confirmed, mut quorum_lost, mut tenure) = (None, None, None);
        let (mut metrics, mut seen) = (self.metrics.borrow_and_update().clone(), Instant::now());
        self.publish_members(&metrics);
        loop {
            // openraft reports the age of the last acknowledgement as of `seen`.
            let news = self.metrics.has_changed().unwrap_or(false);
            if news {
                (metrics, seen) = (self.metrics.borrow_and_update().clone(), Instant::now());
                self.publish_members(&metrics);
            }
            if let Err(fatal) = &metrics.running_state {
                self.proposer.fault.raise(StopReason::Raft(fatal.to_string()));
                break;
            }
            let transfer = *self.transfer.borrow_and_update();
            let lease = self.lease.get();
            let (found, expires) = assess(&metrics, seen, lease, self.incarnation);
            tenure = match transfer {
                TransferState::None => self.track(tenure, found, metrics.current_term),
                TransferState::Draining | TransferState::Waiting => None,
            };
            let (mode, mode_ends) = match found {
                Leadership::NoQuorum => {
                    // A member that takes a snapshot acknowledges no heartbeat, but still follows
                    // this leader. If openraft reports no news, the leader's disk hangs and another
                    // member must lead.
                    if news && self.has_followers(&metrics) {
                        quorum_lost = None;
                    }
                    let since = quorum_lost.get_or_insert_with(Instant::now).elapsed();
                    let (mode, left) = HeartbeatMode::without_quorum(since, lease);
                    (mode, Some(Instant::now() + left))
                }
                Leadership::Leader { .. } | Leadership::Follower { .. } => {
                    quorum_lost = None;
                    (HeartbeatMode::Active, expires)
                }
            };
            self.heartbeats.send_if_modified(|before| std::mem::replace(before, mode) != mode);
            let (found, expires) = match found {
                Leadership::NoQuorum => (found, mode_ends),
                Leadership::Leader { .. } if transfer == TransferState::Waiting => {
                    (Leadership::NoQuorum, None)
                }
                Leadership::Leader { term, .. } if confirmed != Some(term) => {
                    confirmed = self.catch_up(term).await.then_some(term);
                    if confirmed.is_some() {
                        // The quorum may be lost since: assess again before the leadership is
                        // published.
                        continue;
                    }
                    // Try again after a lease, even without news.
                    (Leadership::NoQuorum, Some(Instant::now() + lease))
                }
                found => (found, expires),
            };
            if !found.is_leader() {
                confirmed = None;
            }
            self.publish(found);
            if !self.wait(expires).await {
                break;
            }
        }
        self.publish(Leadership::NoQuorum);
    }

    /// Returns the tenure of this member in `term`. Reports a tenure that has ended to the lease.
    fn track(&self, before: Option<Tenure>, found: Leadership, term: u64) -> Option<Tenure> {
        if let Some(ended) = before.filter(|it| it.term != term) {
            self.lease.deposed(ended);
        }
        let (tenure, now) = (before.filter(|it| it.term == term), Instant::now());
        if !found.is_leader() {
            return tenure;
        }
        Some(Tenure { term, elected_at: tenure.map_or(now, |it| it.elected_at), confirmed_at: now })
    }

    /// Whether a quorum follows this leader, including members that take a snapshot. An answer to a
    /// status request does not count: that member may need another leader.
    fn has_followers(&self, metrics: &Metrics) -> bool {
        let followers = self.peers.acked_within(self.lease.get());
        let configs = metrics.membership_config.membership().get_joint_config();
        configs.iter().all(|voters| voters.intersection(&followers).count() > voters.len() / 2)
    }

    /// Waits for news or for `expires`. Returns false at the end.
    async fn wait(&mut self, expires: Option<Instant>) -> bool {
        let expiry = async {
            match expires {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = self.metrics.changed() => {
                // `changed` marks the value as seen, but `run` has not read it yet.
                self.metrics.mark_changed();
                changed.is_ok()
            }
            changed = self.transfer.changed() => changed.is_ok(),
            () = expiry => true,
            _ = self.proposer.fault.raised() => false,
        }
    }

    fn publish(&self, leadership: Leadership) {
        let changed = self.leadership.send_if_modified(|before| {
            let changed = *before != leadership;
            *before = leadership;
            changed
        });
        if changed {
            tracing::info!(?leadership, "raft leadership");
        }
    }

    /// Publishes the members, and counts changes of the leader.
    fn publish_members(&self, metrics: &Metrics) {
        if let Some(leader) = metrics.current_leader {
            self.proposer.log.metrics().led_by(metrics.current_term, leader);
        }
        let membership = metrics.membership_config.membership();
        self.members.send_if_modified(|members| {
            let changed = !membership.nodes().eq(members.iter());
            if changed {
                *members = membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
                self.peers.forget_moved(members);
            }
            changed
        });
    }

    /// Waits until everything that was ever acknowledged is applied here. Returns false if a quorum
    /// does not agree within a lease.
    ///
    /// openraft 0.9 writes no first entry for a single member that leads again after a restart. It takes
    /// the commit index from the disk, which is older than the last acknowledgement. So the whole
    /// log has to be committed again, with an entry of this term, before anything is read here.
    async fn catch_up(&self, term: u64) -> bool {
        let caught_up = async {
            let is_of_term = self.proposer.last().is_some_and(|last| last.leader_id.term == term);
            if !is_of_term && self.proposer.write_blank().await.is_err() {
                return false;
            }
            let (last, mut metrics) = (self.proposer.last(), self.metrics.clone());
            let applied = metrics.wait_for(|now| now.last_applied >= last);
            applied.await.is_ok() && self.proposer.raft.ensure_linearizable().await.is_ok()
        };
        timeout(self.lease.get(), caught_up).await.unwrap_or(false)
    }
}

/// The leadership according to the metrics, and when it expires.
fn assess(
    metrics: &Metrics,
    seen: Instant,
    lease: Duration,
    incarnation: u64,
) -> (Leadership, Option<Instant>) {
    let membership = metrics.membership_config.membership();
    if metrics.state != ServerState::Leader {
        let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
        let leader = leader.and_then(|leader| membership.get_node(&leader));
        return (Leadership::Follower { leader: leader.map(|member| member.node) }, None);
    }
    let leader = Leadership::Leader { term: metrics.current_term, incarnation };
    let is_only_voter = membership
        .get_joint_config()
        .iter()
        .all(|voters| voters.len() == 1 && voters.contains(&metrics.id));
    if is_only_voter {
        return (leader, None);
    }
    let age = metrics.millis_since_quorum_ack.map(Duration::from_millis);
    match age.and_then(|age| lease.checked_sub(age)) {
        Some(left) if Instant::now() < seen + left => (leader, Some(seen + left)),
        _ => (Leadership::NoQuorum, None),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use super::*;
    use crate::types::{Membership, StoredMembership};

    const LEASE: Duration = Duration::from_millis(900);

    fn leader(voters: &[u64], age: Option<u64>) -> Metrics {
        let nodes: BTreeMap<u64, Member> =
            voters.iter().map(|id| (*id, Member::default())).collect();
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        let membership = StoredMembership::new(None, Membership::new(vec![voters], nodes));
        Metrics {
            state: ServerState::Leader,
            current_term: 7,
            current_leader: Some(1),
            millis_since_quorum_ack: age,
            membership_config: Arc::new(membership),
            ..Metrics::new_initial(1)
        }
    }

    #[test]
    fn a_leader_without_quorum_sends_heartbeats_in_one_lease_of_four() {
        let at = |leases: u32| HeartbeatMode::without_quorum(leases * LEASE + LEASE / 3, LEASE);

        for cycle in 0..3 {
            assert_eq!(at(4 * cycle), (HeartbeatMode::Active, LEASE - LEASE / 3));
            for paused in 1..4 {
                let left = (4 - paused) * LEASE - LEASE / 3;
                assert_eq!(at(4 * cycle + paused), (HeartbeatMode::Paused, left));
            }
        }
    }

    #[test]
    fn a_leader_whose_last_acknowledgement_is_old_has_no_quorum() {
        let now = Instant::now();
        let found = |metrics: &Metrics| assess(metrics, now, LEASE, 3);
        let leads = Leadership::Leader { term: 7, incarnation: 3 };

        assert_eq!(found(&leader(&[1], None)), (leads, None));
        let fresh = found(&leader(&[1, 2, 3], Some(200)));
        assert_eq!(fresh, (leads, Some(now + Duration::from_millis(700))));
        for age in [None, Some(900), Some(5000)] {
            assert_eq!(found(&leader(&[1, 2, 3], age)), (Leadership::NoQuorum, None), "{age:?}");
        }
    }
}
