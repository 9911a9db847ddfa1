//! Whether this member leads.
//!
//! openraft keeps a leader in office that has lost its quorum. Here a leader counts as one only
//! if a quorum acknowledged it within its lease, and if its replica has everything that was ever
//! acknowledged.
//!
//! A leader that can send but not receive would block elections. So while a leader has no quorum,
//! it pauses its heartbeats most of the time. openraft's `quorum_loss_probe_interval` cannot do that:
//! its times are fixed, and the lease changes.

mod early_election;
pub(crate) mod granted_lease;
pub(crate) mod lease;
pub(crate) mod state;
mod transfer;

use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::early_election::replace_ended_leaders;
use self::lease::Lease;
use self::lease::backoff::Tenure;
pub use self::state::Leadership;
pub(crate) use self::transfer::leave_full_disk;
use crate::error::StopReason;
use crate::fault::Fault;
use crate::log::Log;
use crate::rpc::peers::Peers;
use crate::types::{Members, Metrics, MetricsReceiver};

/// Publishes the leadership and the members.
pub(crate) struct LeadershipWatcher {
    pub(crate) metrics: MetricsReceiver,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Members>,
    pub(crate) log: Log,
    pub(crate) fault: Fault,
    pub(crate) timed_out: watch::Receiver<bool>,
    pub(crate) peers: Peers,
    pub(crate) lease: Lease,
    pub(crate) incarnation: u64,
    pub(crate) transfer: watch::Receiver<TransferState>,
    pub(crate) heartbeats: watch::Sender<HeartbeatMode>,
}

/// State of a transfer of the leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct TransferState {
    /// The leader accepts no new proposals and finishes the earlier ones.
    pub(crate) is_draining: bool,
    /// The last term in which this member gave up its lease. It never leads again in that term.
    pub(crate) resigned: Option<u64>,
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
        let mut quorum_lost = None;
        let mut tenure = None::<Tenure>;
        loop {
            let metrics = self.metrics.borrow_and_update().clone();
            self.publish_members(&metrics);
            if let Err(fatal) = &metrics.running_state {
                self.fault.raise(StopReason::Raft(fatal.to_string()));
                break;
            }
            let resigned = self.transfer.borrow_and_update().resigned;
            let lease = self.lease.get();
            let (found, expires) = match assess(&metrics, lease, self.incarnation) {
                (Leadership::Leader { term, .. }, _) if resigned == Some(term) => {
                    (Leadership::NoQuorum, None)
                }
                (Leadership::Follower { .. }, _) if *self.timed_out.borrow() => {
                    (Leadership::Follower { leader: None }, None)
                }
                assessed => assessed,
            };
            tenure = tenure.filter(|it| resigned != Some(it.term));
            tenure = self.track(tenure, found, metrics.current_term);
            let (mode, expires) = if found == Leadership::NoQuorum {
                let since = quorum_lost.get_or_insert_with(Instant::now).elapsed();
                let (mode, left) = HeartbeatMode::without_quorum(since, lease);
                (mode, Some(Instant::now() + left))
            } else {
                quorum_lost = None;
                (HeartbeatMode::Active, expires)
            };
            self.heartbeats.send_if_modified(|before| std::mem::replace(before, mode) != mode);
            // A leader first applies its whole log, which ends with an entry of its term.
            let begins = found.is_leader() && found != *self.leadership.borrow();
            let is_behind = metrics.last_applied.map(|it| it.index) < metrics.last_log_index;
            self.publish(if begins && is_behind { Leadership::NoQuorum } else { found });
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
        let tenure = before.filter(|it| it.term == term);
        let now = Instant::now();
        if !found.is_leader() {
            return tenure;
        }
        Some(Tenure { term, elected_at: tenure.map_or(now, |it| it.elected_at), confirmed_at: now })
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
            changed = self.metrics.changed() => changed.is_ok(),
            changed = self.timed_out.changed() => changed.is_ok(),
            changed = self.transfer.changed() => changed.is_ok(),
            () = expiry => true,
            _ = self.fault.raised() => false,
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
            self.log.metrics().led_by(metrics.current_term, leader);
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
}

/// The leadership according to the metrics, and when it expires.
fn assess(metrics: &Metrics, lease: Duration, incarnation: u64) -> (Leadership, Option<Instant>) {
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
    // Read first, so that a pause of this process can only shorten the lease.
    let now = Instant::now();
    match metrics.last_quorum_acked.map(|at| at.into_inner().elapsed()) {
        Some(age) if age < lease => (leader, Some(now + (lease - age))),
        _ => (Leadership::NoQuorum, None),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use openraft::type_config::TypeConfigExt as _;

    use super::*;
    use crate::types::{Member, StoredMembership, Types};

    const LEASE: Duration = Duration::from_millis(900);

    fn leader(voters: &[u64], age: Option<u64>) -> Metrics {
        let nodes: BTreeMap<u64, Member> =
            voters.iter().map(|id| (*id, Member::default())).collect();
        let membership = StoredMembership::new(None, nodes.into());
        Metrics {
            state: ServerState::Leader,
            current_term: 7,
            current_leader: Some(1),
            last_quorum_acked: age.map(|age| (Types::now() - Duration::from_millis(age)).into()),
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

    #[tokio::test(start_paused = true)]
    async fn a_leader_whose_last_acknowledgement_is_old_has_no_quorum() {
        let now = Instant::now();
        let found = |metrics: &Metrics| assess(metrics, LEASE, 3);
        let leads = Leadership::Leader { term: 7, incarnation: 3 };

        assert_eq!(found(&leader(&[1], None)), (leads, None));
        let fresh = found(&leader(&[1, 2, 3], Some(200)));
        assert_eq!(fresh, (leads, Some(now + Duration::from_millis(700))));
        for age in [None, Some(900), Some(5000)] {
            assert_eq!(found(&leader(&[1, 2, 3], age)), (Leadership::NoQuorum, None), "{age:?}");
        }
    }
}
