//! Detects nodes that have stopped sending heartbeats. Pure: the caller passes times of
//! CLOCK_BOOTTIME.
//!
//! A change of the wall clock never declares a node down. If this process was paused, or the
//! machine slept, heartbeats may have been missed. So all deadlines are extended by the pause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::{Node, NodeId, SessionId, object::node::NodeState};

/// Number of heartbeats that a node may miss before it is down.
pub const MISSED_HEARTBEATS: u32 = 3;
/// How late a check may be before it counts as a pause.
const SLACK: Duration = Duration::from_millis(500);

/// Time added to [`reconnect_time`] per node. It covers the node's handshake, session and first assignment.
const RECONNECT_PER_NODE: Duration = Duration::from_millis(10);

/// How long a new leader waits before the grace periods start. All nodes may have to connect to it at once.
pub(super) fn reconnect_time(nodes: usize) -> Duration {
    RECONNECT_PER_NODE * u32::try_from(nodes).unwrap_or(u32::MAX)
}

/// Last heartbeats, and the start of the grace period of each node.
#[derive(Debug, Default)]
pub struct Liveness {
    heartbeats: BTreeMap<NodeId, LastHeartbeat>,
    judged: BTreeMap<NodeId, Judged>,
    /// Time of the last check; `None` while this manager does not lead.
    last_tick: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct LastHeartbeat {
    session: SessionId,
    at: Duration,
}

/// The session of a node, and when the leader first saw it. The grace period starts at that time,
/// because the state contains a session before its first heartbeat.
#[derive(Debug, Clone, Copy)]
struct Judged {
    session: Option<SessionId>,
    since: Duration,
}

/// A node without heartbeats.
#[derive(Debug, PartialEq, Eq)]
pub struct Silent {
    /// The node.
    pub node: NodeId,
    /// Its session. If the node has opened a newer one, it is not declared down.
    pub session: Option<SessionId>,
}

/// Result of one check of all nodes.
#[derive(Debug, PartialEq, Eq, Default)]
pub struct Observation {
    /// Nodes without a heartbeat for the grace period. The longest silence comes first.
    pub silent: Vec<Silent>,
    /// Number of nodes with a session but without a heartbeat for two thirds of the grace period.
    pub quiet: usize,
    /// The nodes that have a session and should send heartbeats.
    pub nodes: BTreeSet<NodeId>,
}

impl Liveness {
    /// Starts without heartbeats. Checks find no silent node until [`Self::begin`].
    #[must_use]
    pub const fn new() -> Self {
        Self { heartbeats: BTreeMap::new(), judged: BTreeMap::new(), last_tick: None }
    }

    /// Records a heartbeat, received by this manager or by another one.
    pub fn hear(&mut self, node: NodeId, session: SessionId, at: Duration) {
        let before = self.heartbeats.get(&node).filter(|last| last.session == session);
        let at = before.map_or(at, |before| before.at.max(at));
        self.heartbeats.insert(node, LastHeartbeat { session, at });
    }

    /// Time since the last heartbeat of the session.
    pub(crate) fn age(&self, node: &NodeId, session: SessionId, now: Duration) -> Option<Duration> {
        let last = self.heartbeats.get(node).filter(|last| last.session == session)?;
        Some(now.saturating_sub(last.at))
    }

    /// Starts the checks of a new leader. Every node gets a full grace period after `from`, which may
    /// be in the future.
    pub fn begin(&mut self, from: Duration) {
        self.judged.clear();
        self.last_tick = Some(from);
    }

    /// Stops the checks when leadership is lost.
    pub fn end(&mut self) {
        self.last_tick = None;
    }

    /// Checks which nodes are silent.
    ///
    /// `every` is the interval between two checks, `grace` the time that a node may be silent.
    pub fn judge<'a>(
        &mut self,
        nodes: impl Iterator<Item = &'a Node>,
        grace: Duration,
        every: Duration,
        now: Duration,
    ) -> Observation {
        let Some(before) = self.make_up_for_lag(every, now) else { return Observation::default() };
        let mut observation = Observation::default();
        let mut silent = Vec::new();
        let is_off =
            |node: &&Node| matches!(node.status.state, NodeState::Down | NodeState::Disconnected);
        for node in nodes.filter(|node| !is_off(node)) {
            let session = node.session.as_ref().map(|session| session.id);
            let last = self.last(node.id, session, before);
            let age = now.saturating_sub(last);
            if session.is_some() {
                observation.nodes.insert(node.id);
                observation.quiet += usize::from(age > grace * 2 / 3);
            }
            if age > grace {
                silent.push((last, Silent { node: node.id, session }));
            }
        }
        silent.sort_by_key(|(last, _)| *last);
        observation.silent = silent.into_iter().map(|(_, silent)| silent).collect();
        observation
    }

    /// Time of the last heartbeat in this session, or when the leader first saw the session.
    /// `before` is used for a new session.
    fn last(&mut self, node: NodeId, session: Option<SessionId>, before: Duration) -> Duration {
        let judged = self.judged.get(&node).filter(|judged| judged.session == session).copied();
        let judged = judged.unwrap_or(Judged { session, since: before });
        self.judged.insert(node, judged);
        let last = self.heartbeats.get(&node).filter(|last| Some(last.session) == session);
        last.map_or(judged.since, |last| last.at.max(judged.since))
    }

    /// Time of the previous check. If this check is late, all times are moved forward by the delay.
    fn make_up_for_lag(&mut self, every: Duration, now: Duration) -> Option<Duration> {
        let before = self.last_tick?;
        self.last_tick = Some(now);
        let lag = now.saturating_sub(before + every);
        if lag <= SLACK {
            return Some(before);
        }
        for last in self.heartbeats.values_mut() {
            // A heartbeat that arrived after the pause must not be in the future.
            last.at = now.min(last.at + lag);
        }
        self.judged.values_mut().for_each(|judged| judged.since += lag);
        Some(before + lag)
    }

    /// Forgets a removed node.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.heartbeats.remove(node);
        self.judged.remove(node);
    }

    /// Forgets removed nodes.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&NodeId) -> bool) {
        self.heartbeats.retain(|node, _| is_there(node));
        self.judged.retain(|node, _| is_there(node));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use swarm_types::IdSource;
    use swarm_types::object::node::{NodeSession, NodeStatus};
    use testkit::objects;

    use super::*;

    const PERIOD: Duration = Duration::from_secs(2);
    const EVERY: Duration = Duration::from_millis(500);

    pub(crate) fn node(ids: &mut IdSource) -> Node {
        let id = ids.draw();
        Node {
            status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
            session: Some(NodeSession {
                id: ids.draw(),
                manager: id,
                boot_id: String::new(),
                opened_at: swarm_types::ClusterTime(0),
            }),
            ..objects::node(id, swarm_types::spec::node::NodeRole::Worker)
        }
    }

    /// Runs a check every half second, and returns the result of the last one.
    fn tick(watch: &mut Liveness, node: &Node, from: u64, to: u64) -> Vec<Silent> {
        let mut silent = Vec::new();
        for ms in (from..=to).step_by(500) {
            let now = Duration::from_millis(ms);
            silent = watch.judge([node].into_iter(), PERIOD * MISSED_HEARTBEATS, EVERY, now).silent;
        }
        silent
    }

    #[test]
    fn a_node_is_down_after_three_missed_heartbeats() {
        let node = node(&mut IdSource::seeded(1));
        let session = node.session.as_ref().unwrap().id;
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);

        watch.hear(node.id, session, Duration::from_secs(1));

        assert_eq!(tick(&mut watch, &node, 500, 7_000), []);
        let verdict = Silent { node: node.id, session: Some(session) };
        assert_eq!(tick(&mut watch, &node, 7_500, 7_500), [verdict]);
    }

    #[test]
    fn new_leader_of_a_large_cluster_waits_until_all_nodes_can_be_back() {
        let node = node(&mut IdSource::seeded(1));
        let mut watch = Liveness::new();

        watch.begin(reconnect_time(5000));

        assert_eq!(tick(&mut watch, &node, 500, 56_000), []);
        assert_eq!(tick(&mut watch, &node, 56_500, 56_500).len(), 1);
    }

    /// Heartbeats through other managers may be late and out of order.
    #[test]
    fn an_older_sign_of_life_takes_nothing_back() {
        let node = node(&mut IdSource::seeded(1));
        let session = node.session.as_ref().unwrap().id;
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);

        watch.hear(node.id, session, Duration::from_secs(3));
        watch.hear(node.id, session, Duration::from_secs(1));

        assert_eq!(watch.age(&node.id, session, Duration::from_secs(4)), Some(PERIOD / 2));
        assert_eq!(tick(&mut watch, &node, 500, 9_000), []);
        assert_eq!(tick(&mut watch, &node, 9_500, 9_500).len(), 1);
    }

    #[test]
    fn a_new_leader_grants_a_full_grace() {
        let node = node(&mut IdSource::seeded(1));
        let mut watch = Liveness::new();

        watch.begin(Duration::from_secs(100));

        assert_eq!(tick(&mut watch, &node, 100_500, 106_000), []);
        assert_eq!(tick(&mut watch, &node, 106_500, 106_500).len(), 1);
    }

    #[test]
    fn another_session_is_no_sign_of_life_of_this_one() {
        let mut ids = IdSource::seeded(1);
        let node = node(&mut ids);
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);

        watch.hear(node.id, ids.draw(), Duration::from_secs(6));

        assert_eq!(tick(&mut watch, &node, 500, 6_500).len(), 1);
    }

    #[test]
    fn new_session_has_grace_before_first_heartbeat() {
        let mut ids = IdSource::seeded(1);
        let mut node = node(&mut ids);
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);
        assert_eq!(tick(&mut watch, &node, 500, 60_000).len(), 1);

        node.session.as_mut().unwrap().id = ids.draw();

        assert_eq!(tick(&mut watch, &node, 60_500, 66_000), []);
        assert_eq!(tick(&mut watch, &node, 66_500, 66_500).len(), 1);
    }

    #[test]
    fn heartbeat_after_pause_is_not_moved_into_the_future() {
        let node = node(&mut IdSource::seeded(1));
        let session = node.session.as_ref().unwrap().id;
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);
        tick(&mut watch, &node, 500, 2_000);

        watch.hear(node.id, session, Duration::from_millis(59_900));
        tick(&mut watch, &node, 60_000, 60_000);

        assert_eq!(tick(&mut watch, &node, 60_500, 66_500).len(), 1);
    }

    #[test]
    fn paused_monitor_declares_no_node_down() {
        let node = node(&mut IdSource::seeded(1));
        let session = node.session.as_ref().unwrap().id;
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);
        watch.hear(node.id, session, Duration::from_secs(1));
        tick(&mut watch, &node, 500, 2_000);

        let after_a_sleep = tick(&mut watch, &node, 60_000, 60_000);

        assert_eq!(after_a_sleep, []);
        assert_eq!(tick(&mut watch, &node, 60_500, 66_500).len(), 1);
    }

    #[test]
    fn a_node_that_announced_its_stop_sends_no_heartbeats() {
        let mut node = node(&mut IdSource::seeded(1));
        node.status.state = NodeState::Disconnected;
        let mut watch = Liveness::new();

        watch.begin(Duration::ZERO);

        assert_eq!(tick(&mut watch, &node, 500, 60_000), []);
    }

    #[test]
    fn follower_declares_no_node_down() {
        let node = node(&mut IdSource::seeded(1));
        let mut watch = Liveness::new();
        watch.begin(Duration::ZERO);

        watch.end();

        assert_eq!(tick(&mut watch, &node, 500, 60_000), []);
    }
}
