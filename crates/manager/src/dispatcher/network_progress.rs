//! Tracks which state of the networks each node has applied. Pure. The progress is a log index.
//!
//! A task gets its stop signal after every READY node has stopped sending it connections. A service
//! has converged when every READY node knows its tasks. Both compare a log index with the minimum
//! over all nodes, except nodes that have been behind for [`LAG_TIMEOUT`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use swarm_types::{NodeId, SessionId};

/// Tasks do not wait for a node that has been behind for this long.
const LAG_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest time between two entries of [`NetworkLag::history`].
const HISTORY_STEP: Duration = Duration::from_secs(1);

/// Progress of the node of one session.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NetworkProgress {
    /// Log index of the newest change to a network that the node uses.
    changed: u64,
    /// State with which the node's networks were last compared; `None` before the first message.
    compared: Option<u64>,
    /// Log index of the newest message with networks.
    sent: u64,
    /// Newest message whose networks the node's kernel and DNS have.
    applied: u64,
    /// The progress before the pending changes. The last message of a node can be hours old, and
    /// the minimum over all nodes must not fall back to it.
    floor: u64,
}

impl NetworkProgress {
    /// Records that the batch at `index` changes a network that the node uses.
    pub(crate) fn changed(&mut self, index: u64) {
        self.floor = self.index(index.saturating_sub(1));
        self.missed(index);
    }

    /// Records that any batch up to `index` may have changed such a network.
    pub(crate) fn missed(&mut self, index: u64) {
        self.changed = self.changed.max(index);
    }

    /// Records that the stream compared the node's networks with the state at `index`. `sent` is
    /// true if there were differences to send.
    pub(crate) fn compared(&mut self, index: u64, sent: bool) {
        self.floor = self.index(index.saturating_sub(1));
        self.compared = Some(index);
        if sent {
            self.sent = index;
        }
    }

    /// Records that the node has applied the networks of a message.
    pub(crate) fn applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
    }

    /// Log index up to which the node has every relevant change. `followed` is the index up to
    /// which [`Self::changed`] was called. Read it before calling this.
    pub(crate) fn index(&self, followed: u64) -> u64 {
        let is_sent = self.compared.is_some_and(|compared| compared >= self.changed);
        let has_all = is_sent && self.applied >= self.sent;
        self.applied.max(if has_all { followed } else { self.floor })
    }
}

/// Progress of nodes whose sessions belong to other managers. These managers report it to the
/// leader.
#[derive(Debug, Default)]
pub(crate) struct ReportedProgress(BTreeMap<NodeId, (SessionId, u64)>);

impl ReportedProgress {
    /// Records a report. Reports may arrive out of order.
    pub(crate) fn report(&mut self, node: NodeId, session: SessionId, index: u64) {
        let entry = self.0.entry(node).or_insert((session, index));
        *entry = if entry.0 == session { (session, entry.1.max(index)) } else { (session, index) };
    }

    /// Forgets removed nodes.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| is_there(node));
    }

    /// The progress of a session; `None` before the first report.
    pub(crate) fn index(&self, node: NodeId, session: SessionId) -> Option<u64> {
        self.0.get(&node).filter(|(of, _)| *of == session).map(|(_, index)| *index)
    }
}

/// The READY nodes that are behind. Only the leader tracks them.
#[derive(Debug, Default)]
pub(crate) struct NetworkLag {
    /// The leader's own log index at earlier times, oldest first. One entry is older than
    /// [`LAG_TIMEOUT`].
    history: VecDeque<(Duration, u64)>,
    /// Highest log index of each node. It stays when the node opens a new session, because the node
    /// keeps its networks.
    reached: BTreeMap<NodeId, u64>,
    behind: BTreeSet<NodeId>,
}

impl NetworkLag {
    /// Minimum over the READY nodes that are not behind; `None` if there is no such node. `own` is
    /// the leader's own log index, `now` a time of CLOCK_BOOTTIME.
    ///
    /// A node is behind while it lacks a change that is older than [`LAG_TIMEOUT`]. A node that has
    /// just become READY counts as up to date at first.
    pub(crate) fn minimum(
        &mut self,
        ready: impl Iterator<Item = (NodeId, u64)>,
        own: u64,
        now: Duration,
    ) -> Option<u64> {
        let due = self.due(own, now);
        let before = std::mem::take(&mut self.reached);
        self.behind.clear();
        let mut minimum = None;
        for (node, index) in ready {
            let reached = before.get(&node).copied().unwrap_or(own).max(index);
            self.reached.insert(node, reached);
            if reached < due {
                self.behind.insert(node);
            } else {
                minimum = Some(minimum.unwrap_or(index).min(index));
            }
        }
        minimum
    }

    /// Number of nodes in the last call of [`Self::minimum`].
    pub(crate) fn nodes(&self) -> usize {
        self.reached.len()
    }

    /// The nodes that were behind in the last call of [`Self::minimum`].
    pub(crate) const fn behind(&self) -> &BTreeSet<NodeId> {
        &self.behind
    }

    /// The log index that every node should have reached by now.
    fn due(&mut self, own: u64, now: Duration) -> u64 {
        let age = |(at, _): &(Duration, u64)| now.saturating_sub(*at);
        if self.history.back().is_none_or(|last| age(last) > LAG_TIMEOUT) {
            // The history has a gap, because this manager did not lead or no node asked. Start
            // again.
            *self = Self::default();
        }
        if self.history.back().is_none_or(|last| age(last) >= HISTORY_STEP) {
            self.history.push_back((now, own));
        }
        while self.history.get(1).is_some_and(|second| age(second) >= LAG_TIMEOUT) {
            self.history.pop_front();
        }
        self.history
            .front()
            .filter(|first| age(first) >= LAG_TIMEOUT)
            .map_or(0, |(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_networks_follows_the_manager() {
        let mut progress = NetworkProgress::default();

        assert_eq!(progress.index(9), 0, "no message yet");
        progress.compared(5, false);

        assert_eq!(progress.index(9), 9);
    }

    #[test]
    fn a_change_counts_once_the_node_has_applied_it() {
        let mut progress = NetworkProgress::default();
        progress.compared(5, true);
        progress.applied(5);
        assert_eq!(progress.index(9), 9);

        progress.changed(10);
        assert_eq!(progress.index(10), 9, "not sent");
        progress.compared(12, true);
        assert_eq!(progress.index(12), 9, "not applied");
        progress.applied(12);

        assert_eq!(progress.index(14), 14);
        progress.missed(20);
        assert_eq!(progress.index(20), 12, "the change may be in any batch");
    }

    #[test]
    fn minimum_keeps_up_while_some_node_always_has_a_pending_change() {
        let mut nodes = [NetworkProgress::default(); 100];
        nodes.iter_mut().for_each(|node| node.compared(0, false));

        for (index, at) in (1..).zip(0..nodes.len()) {
            nodes[at].changed(index);
            nodes[at].compared(index, true);

            assert_eq!(nodes.iter().map(|node| node.index(index)).min(), Some(index - 1));
            nodes[at].applied(index);
        }
    }

    /// Simulates `seconds` in which the leader's log index grows by one each second. Returns the
    /// last minimum minus the leader's index.
    fn pass(
        lag: &mut NetworkLag,
        seconds: std::ops::Range<u64>,
        nodes: impl Fn(u64) -> Vec<(NodeId, u64)>,
    ) -> Option<u64> {
        let mut missing = None;
        for second in seconds {
            let now = Duration::from_secs(second);
            let minimum = lag.minimum(nodes(second).into_iter(), second, now);
            missing = minimum.map(|minimum| second - minimum);
        }
        missing
    }

    #[test]
    fn a_node_is_waited_for_until_it_has_been_behind_for_ten_seconds() {
        let mut ids = swarm_types::IdSource::seeded(1);
        let good: NodeId = ids.draw();
        let hangs: NodeId = ids.draw();
        let mut lag = NetworkLag::default();
        let hanging = |second| vec![(good, second), (hangs, 100)];

        assert_eq!(pass(&mut lag, 90..110, hanging), Some(9));
        assert_eq!(pass(&mut lag, 110..112, hanging), Some(0));
        assert_eq!(*lag.behind(), [hangs].into());
        // A new session of the node makes no difference.
        assert_eq!(pass(&mut lag, 112..115, |second| vec![(good, second), (hangs, 0)]), Some(0));

        assert_eq!(pass(&mut lag, 115..116, |second| vec![(good, second), (hangs, 114)]), Some(1));
        assert!(lag.behind().is_empty());
        // When it is behind again, it gets the full time again.
        let again = |second| vec![(good, second), (hangs, 114)];
        assert_eq!(pass(&mut lag, 116..124, again), Some(9));
    }

    #[test]
    fn a_node_that_becomes_ready_and_a_new_leader_begin_anew() {
        let mut ids = swarm_types::IdSource::seeded(1);
        let good: NodeId = ids.draw();
        let comes: NodeId = ids.draw();
        let mut lag = NetworkLag::default();
        pass(&mut lag, 100..130, |second| vec![(good, second)]);

        assert_eq!(pass(&mut lag, 130..140, |second| vec![(good, second), (comes, 0)]), Some(139));

        // Its last reports are from its previous leadership.
        assert_eq!(
            pass(&mut lag, 500..501, |second| vec![(good, second), (comes, 139)]),
            Some(361)
        );
        assert!(lag.behind().is_empty());
    }
}
