//! The facts beside the replicated state on which problems depend.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_types::{ClockOffset, ClusterTime, NodeId, ServiceId, Timestamp};

use crate::RequestSeries;

/// What a manager knows beside the replicated state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Observations {
    /// The cluster's time.
    pub now: ClusterTime,
    /// How far that time is ahead of the wall clock.
    pub clock_ahead: ClockOffset,
    /// The node of this manager, if the manager hears no leader with a quorum.
    pub leaderless: Option<NodeId>,
    /// Number of managers that vote.
    pub voters: usize,
    /// The voters that the leader does not reach, with their addresses (`HOST:PORT`).
    pub unreachable: BTreeMap<NodeId, String>,
    /// Ready nodes that have not applied a change of their networks for 10 s.
    pub behind: BTreeSet<NodeId>,
    /// When the root certificate of the nodes expires.
    pub root_expires_at: Option<Timestamp>,
    /// The requests that the proxies have reported.
    pub requests: Arc<RequestSeries>,
    /// For a forecast: the nodes that may not get a service's image without the lost node.
    pub without_image: BTreeMap<ServiceId, BTreeSet<NodeId>>,
}

impl Observations {
    /// Converts a time of the cluster's clock.
    pub(super) fn wall(&self, at: ClusterTime) -> Timestamp {
        at.wall(self.clock_ahead)
    }

    pub(super) fn wall_now(&self) -> Timestamp {
        self.wall(self.now)
    }
}
