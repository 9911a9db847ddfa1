//! The states of leadership.

use swarm_types::NodeId;

/// Whether this member leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leadership {
    /// This member leads: a quorum acknowledged it within the lease, and its replica is up to date.
    Leader {
        /// Grows with every election.
        term: u64,
        /// Random for each start of the store. A store that was restored may repeat a term.
        incarnation: u64,
    },
    /// This member follows.
    Follower {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// This member was elected, but no quorum acknowledged it within the lease, it still applies its
    /// log, or it has resigned. Also the state of a store that has stopped.
    NoQuorum,
}

impl Leadership {
    /// The leader, if it is another member.
    pub(crate) fn other_leader(self) -> Option<NodeId> {
        match self {
            Self::Follower { leader } => leader,
            Self::Leader { .. } | Self::NoQuorum => None,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self, Self::Leader { .. })
    }
}
