//! Limits how many task reports of a node are written to the Raft log.
//!
//! Each node has a bucket with [`REPORT_BURST`] reports, which is refilled with
//! [`REPORTS_PER_SECOND`] per second. A node that starts all of its tasks at once stays within the
//! burst.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_types::NodeId;

/// Number of reports that a node may send at once.
const REPORT_BURST: f64 = 5_000.0;
/// Number of reports per second that a node may send permanently.
const REPORTS_PER_SECOND: f64 = 250.0;

/// For each node, the reports in excess of [`REPORTS_PER_SECOND`], at a point in time.
#[derive(Debug, Default)]
pub(crate) struct ReportRateLimit(BTreeMap<NodeId, (f64, Duration)>);

impl ReportRateLimit {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Whether the node may send `reports` now. If so, they are counted. `now` comes from a
    /// monotonic clock.
    pub(crate) fn admit(&mut self, node: NodeId, reports: usize, now: Duration) -> bool {
        let left = |(debt, at): (f64, Duration)| {
            (debt - REPORTS_PER_SECOND * now.saturating_sub(at).as_secs_f64()).max(0.0)
        };
        let debt = self.0.get(&node).copied().map_or(0.0, left);
        let debt_then = debt + f64::from(u32::try_from(reports).unwrap_or(u32::MAX));
        let admitted = debt_then <= REPORT_BURST;
        self.0.insert(node, (if admitted { debt_then } else { debt }, now));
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
    fn a_node_that_floods_waits_and_no_other_does() {
        let mut ids = IdSource::seeded(1);
        let flooding = ids.draw();
        let calm = ids.draw();
        let mut limit = ReportRateLimit::new();
        let second = Duration::from_secs(1);

        let admitted = (0..100).filter(|_| limit.admit(flooding, 250, Duration::ZERO)).count();

        assert_eq!(admitted, 20);
        assert!(limit.admit(calm, 250, Duration::ZERO));
        assert!(!limit.admit(flooding, 251, second));
        assert!(limit.admit(flooding, 250, second));
        limit.retain(|node| *node == calm);
        assert_eq!(limit.0.len(), 1);
    }
}
