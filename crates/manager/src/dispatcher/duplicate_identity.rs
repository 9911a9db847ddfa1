//! Detects two hosts with the same node identity. Pure.
//!
//! Every boot creates a new boot id. If an old id returns, two hosts use the same identity, for
//! example a virtual machine and its clone.

use std::collections::{BTreeMap, VecDeque};

use swarm_types::NodeId;

/// Number of boot ids to remember for each node.
const MAX_BOOT_IDS: usize = 4;

/// The boot ids in the sessions of each node, the newest last.
#[derive(Debug)]
pub(crate) struct BootIds(BTreeMap<NodeId, VecDeque<String>>);

impl BootIds {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Records the boot id of a new session. Returns true if an earlier session had this id and the
    /// last one had a different id. An empty id is ignored.
    pub(crate) fn opened(&mut self, node: NodeId, boot_id: &str) -> bool {
        let boots = self.0.entry(node).or_default();
        if boot_id.is_empty() || boots.back().is_some_and(|last| last == boot_id) {
            return false;
        }
        let before = boots.len();
        boots.retain(|boot| boot != boot_id);
        let returned = boots.len() < before;
        if boots.len() >= MAX_BOOT_IDS {
            boots.pop_front();
        }
        boots.push_back(boot_id.to_owned());
        returned
    }

    /// Forgets a removed node.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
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
    fn only_a_boot_id_that_comes_back_is_of_another_host() {
        let mut ids = IdSource::seeded(1);
        let node = ids.draw();
        let other = ids.draw();
        let mut boot_ids = BootIds::new();

        let mut detect = |node, boots: &[&str]| -> Vec<bool> {
            boots.iter().map(|boot| boot_ids.opened(node, boot)).collect()
        };

        assert_eq!(detect(node, &["a", "a", "b", "b", "", "c"]), [false; 6], "it restarts");
        assert_eq!(detect(other, &["a", "b"]), [false; 2], "another node");
        assert_eq!(
            detect(node, &["b", "c", "c", "b"]),
            [true, true, false, true],
            "they take turns"
        );
    }

    #[test]
    fn remembered_boot_ids_are_bounded() {
        let mut boot_ids = BootIds::new();
        let node = IdSource::seeded(1).draw();

        for boot in 0..100 {
            boot_ids.opened(node, &boot.to_string());
        }

        assert_eq!(boot_ids.0[&node].len(), MAX_BOOT_IDS);
        boot_ids.forget(&node);
        assert!(boot_ids.0.is_empty());
    }
}
