//! Detects unreachable managers, for the leader's log. Pure.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::NodeId;

/// Number of failed checks in a row before a manager is reported as unreachable. A new leader has
/// not contacted any manager yet.
const UNREACHABLE_AFTER_CHECKS: u32 = 4;

/// Number of failed checks in a row for each unreachable manager.
#[derive(Debug, Default)]
pub(crate) struct UnreachableManagers(BTreeMap<NodeId, u32>);

/// Change of a manager's reachability.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReachabilityChange {
    /// It became unreachable.
    Lost,
    /// It is reachable again.
    Back,
}

impl UnreachableManagers {
    /// Takes the result of a check, and returns the changes to log.
    pub(crate) fn observe(
        &mut self,
        managers: &BTreeSet<NodeId>,
        responding: &BTreeSet<NodeId>,
    ) -> Vec<(NodeId, ReachabilityChange)> {
        let mut news = Vec::new();
        self.0.retain(|node, looks| {
            let stays = managers.contains(node);
            if stays && responding.contains(node) && *looks >= UNREACHABLE_AFTER_CHECKS {
                news.push((*node, ReachabilityChange::Back));
            }
            stays && !responding.contains(node)
        });
        for node in managers.difference(responding) {
            let looks = self.0.entry(*node).or_default();
            *looks = looks.saturating_add(1);
            if *looks == UNREACHABLE_AFTER_CHECKS {
                news.push((*node, ReachabilityChange::Lost));
            }
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn reachability_change_is_reported_once_and_short_flap_is_ignored() {
        let mut ids = IdSource::seeded(1);
        let [own, lost, blinks, removed] = std::array::from_fn(|_| ids.draw());
        let all = BTreeSet::from([own, lost, blinks, removed]);
        let mut unreachable = UnreachableManagers::default();
        let mut reported = Vec::new();
        let mut look = |managers: &BTreeSet<NodeId>, responding: &[NodeId]| {
            reported.extend(unreachable.observe(managers, &responding.iter().copied().collect()));
        };

        for _ in 1..UNREACHABLE_AFTER_CHECKS {
            look(&all, &[own]);
        }
        for _ in 0..UNREACHABLE_AFTER_CHECKS {
            look(&all, &[own, blinks]);
        }
        look(&BTreeSet::from([own, lost, blinks]), &[own, lost, blinks]);
        look(&all, &[own, lost, blinks, removed]);

        let mut expected = [
            (lost, ReachabilityChange::Lost),
            (removed, ReachabilityChange::Lost),
            (lost, ReachabilityChange::Back),
        ];
        expected[..2].sort_by_key(|(node, _)| *node);
        assert_eq!(reported, expected);
    }
}
