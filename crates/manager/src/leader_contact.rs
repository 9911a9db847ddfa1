//! Contact with the leader. It decides whether this manager may answer for the cluster.
//!
//! The leader itself needs no proof. A follower needs the answer of a leader with a quorum. This
//! proves that the leader had a quorum when the follower asked. The proof counts once the local
//! replica has applied all entries that the leader had applied. Pure: the caller passes times of
//! CLOCK_BOOTTIME.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use swarm_types::NodeId;

/// Maximum number of proofs that wait for the replica. Older ones are dropped.
const MAX_PENDING_PROOFS: usize = 4;

/// The last proof, and the data that came with it.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    /// Time of the last valid proof.
    proven: Option<Duration>,
    /// Proofs that become valid when the replica has applied a log index, oldest first.
    owed: VecDeque<(u64, Duration)>,
    /// The managers that the leader can reach.
    reachable: BTreeSet<NodeId>,
    /// Log index whose networks every READY node has applied.
    networks_everywhere: u64,
    /// READY nodes that do not count for that index.
    behind: BTreeSet<NodeId>,
}

impl LeaderContact {
    /// Records that this manager leads.
    pub(crate) fn leads(&mut self, now: Duration) {
        self.proven = Some(now);
        self.owed.clear();
    }

    /// Records the answer to a request sent at `sent_at`. The leader had applied `index`, and can reach these
    /// managers.
    pub(crate) fn record_reply(
        &mut self,
        index: u64,
        sent_at: Duration,
        reachable: BTreeSet<NodeId>,
    ) {
        if self.owed.len() >= MAX_PENDING_PROOFS {
            self.owed.pop_front();
        }
        self.owed.push_back((index, sent_at));
        self.reachable = reachable;
    }

    /// Time since the last valid proof, for a replica that has applied `applied`; `None` without a
    /// proof.
    pub(crate) fn age(&mut self, applied: u64, now: Duration) -> Option<Duration> {
        while let Some((_, sent_at)) = self.owed.front().filter(|(index, _)| *index <= applied) {
            self.proven = self.proven.max(Some(*sent_at));
            self.owed.pop_front();
        }
        self.proven.map(|proven| now.saturating_sub(proven))
    }

    /// Records the log index whose networks every READY node has applied, and the nodes that are
    /// behind.
    pub(crate) fn record_network_progress(&mut self, everywhere: u64, behind: BTreeSet<NodeId>) {
        self.networks_everywhere = everywhere;
        self.behind = behind;
    }

    /// Log index from the leader's last answer whose networks every READY node has applied.
    pub(crate) const fn networks_everywhere(&self) -> u64 {
        self.networks_everywhere
    }

    /// The nodes that were behind in the leader's last answer.
    pub(crate) const fn behind(&self) -> &BTreeSet<NodeId> {
        &self.behind
    }

    /// The managers that were reachable in the leader's last answer.
    pub(crate) fn reachable(&self) -> &BTreeSet<NodeId> {
        &self.reachable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn without_a_word_of_a_leader_there_is_no_proof() {
        assert_eq!(LeaderContact::default().age(7, SECOND), None);
    }

    #[test]
    fn an_answer_counts_from_when_it_was_asked_and_once_the_replica_is_as_new() {
        let mut contact = LeaderContact::default();
        contact.record_reply(10, SECOND, BTreeSet::new());

        assert_eq!(contact.age(9, 2 * SECOND), None);
        assert_eq!(contact.age(10, 2 * SECOND), Some(SECOND));
        assert_eq!(contact.age(10, 5 * SECOND), Some(4 * SECOND));
    }

    #[test]
    fn a_replica_that_lags_a_little_is_proven_by_older_answers() {
        let mut contact = LeaderContact::default();
        for second in 1..=9 {
            contact.record_reply(10 * u64::from(second), second * SECOND, BTreeSet::new());
        }

        assert_eq!(contact.age(75, 9 * SECOND), Some(2 * SECOND), "the seventh");
        assert_eq!(contact.age(90, 9 * SECOND), Some(Duration::ZERO));
        assert_eq!(contact.age(200, 10 * SECOND), Some(SECOND), "nothing is owed any more");
    }
}
