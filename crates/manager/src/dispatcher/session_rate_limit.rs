//! Limits how often a node may open sessions. Each new session is written to the Raft log. So a
//! node that reconnects constantly, or two hosts with the same identity, would load all managers.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_types::NodeId;

/// Maximum number of new sessions of a node within [`RATE_LIMIT_PERIOD`].
pub(crate) const MAX_SESSIONS: u32 = 8;
/// Period for the limit. It is shorter than the time after which a silent node is declared down.
/// Docker's limit of 3 sessions in 8 s can cause that.
const RATE_LIMIT_PERIOD: Duration = Duration::from_secs(4);

/// For each node, the start of the period and the number of sessions in it.
#[derive(Debug, Default)]
pub(crate) struct SessionRateLimit(BTreeMap<NodeId, (Duration, u32)>);

impl SessionRateLimit {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Whether the node may open a session now. If so, it is counted. `now` comes from a monotonic
    /// clock.
    pub(crate) fn admit(&mut self, node: NodeId, now: Duration) -> bool {
        let (since, count) = self.0.entry(node).or_insert((now, 0));
        if now.saturating_sub(*since) >= RATE_LIMIT_PERIOD {
            *since = now;
            *count = 0;
        }
        let admitted = *count < MAX_SESSIONS;
        *count += u32::from(admitted);
        admitted
    }

    /// Forgets removed nodes.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| is_there(node));
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn a_node_that_flaps_waits_and_no_other_does() {
        let mut ids = IdSource::seeded(1);
        let flapping = ids.draw();
        let calm = ids.draw();
        let mut limit = SessionRateLimit::new();
        let at = Duration::from_millis;

        let admitted = (0..100).filter(|number| limit.admit(flapping, at(number * 10))).count();

        assert_eq!(admitted, MAX_SESSIONS as usize);
        assert!(limit.admit(calm, at(1000)));
        assert!(!limit.admit(flapping, RATE_LIMIT_PERIOD - at(1)));
        assert!(limit.admit(flapping, RATE_LIMIT_PERIOD));
        limit.retain(|node| *node == calm);
        assert_eq!(limit.0.len(), 1);
    }
}
