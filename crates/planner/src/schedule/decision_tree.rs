//! Chooses the best of the suitable nodes, and spreads tasks evenly.
//!
//! Placement preferences form a tree, with one level for each preference and one branch for each
//! value of its label. At every level, a task goes to the branch with the fewest tasks of its
//! service. Full branches are skipped. Without preferences, the tree is a single leaf.
//!
//! Within a leaf, the order is: fewest recent failures of the service (if there are at least five),
//! fewest tasks of the service, fewest tasks in total, lowest id. CPU load is ignored. Each
//! placement costs O(log nodes).

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use swarm_types::Node;
use swarm_types::constraint::{ENGINE_LABELS, NODE_LABELS, label_after};
use swarm_types::spec::task::{Placement, PlacementPreference};

use crate::facts::constraint::label;

/// A suitable node with its rank. The smallest value is the best.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    /// Number of recent failures of the service; 0 if there are few.
    pub(super) failures: u32,
    /// Running tasks of the service, without those that are being replaced.
    pub(super) of_service: u64,
    /// All running tasks, without those that are being replaced.
    pub(super) total: u64,
    /// The node.
    pub(super) node: &'a Node,
}

impl Ord for Candidate<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let load = |it: &Self| (it.failures, it.of_service, it.total);
        load(self).cmp(&load(other)).then_with(|| self.node.id.cmp(&other.node.id))
    }
}

impl PartialOrd for Candidate<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Candidate<'_> {}

/// The nodes that have the same values for all labels down to this level.
#[derive(Default)]
pub(super) struct Branch<'a> {
    /// Number of running tasks of the service below this branch, including nodes that are not
    /// suitable.
    tasks: u64,
    /// Branches by the value of the next label; empty in a leaf.
    branches: BTreeMap<&'a str, Branch<'a>>,
    /// Branches with free nodes, ordered by their number of tasks.
    order: BinaryHeap<Reverse<(u64, &'a str)>>,
    nodes: BinaryHeap<Reverse<Candidate<'a>>>,
}

impl<'a> Branch<'a> {
    /// Adds a node's tasks of the service to all branches on its path, and returns its leaf.
    pub(super) fn enter(
        &mut self,
        path: &[Level<'_>],
        node: &'a Node,
        of_service: u64,
    ) -> &mut Self {
        self.tasks += of_service;
        match path {
            [] => self,
            [level, rest @ ..] => {
                self.branches.entry(level.value(node)).or_default().enter(rest, node, of_service)
            }
        }
    }

    /// Adds a suitable node to a leaf.
    pub(super) fn push(&mut self, candidate: Candidate<'a>) {
        self.nodes.push(Reverse(candidate));
    }

    /// Completes the tree after the last node.
    pub(super) fn close(&mut self) {
        for (value, branch) in &mut self.branches {
            branch.close();
            self.order.push(Reverse((branch.tasks, value)));
        }
    }

    /// Offers a task to the suitable nodes, the best one first. `offer` returns the node's new rank
    /// if it accepts the task. A node that declines is removed. Returns false if all nodes have
    /// declined.
    pub(super) fn place(
        &mut self,
        offer: &mut impl FnMut(Candidate<'a>) -> Option<Candidate<'a>>,
    ) -> bool {
        // Only a leaf has nodes.
        while let Some(Reverse(best)) = self.nodes.pop() {
            if let Some(reranked) = offer(best) {
                self.nodes.push(Reverse(reranked));
                self.tasks += 1;
                return true;
            }
        }
        // Above the leaves, the branch with the fewest tasks comes first. A full one is not put back.
        while let Some(Reverse((_, value))) = self.order.pop() {
            let Some(branch) = self.branches.get_mut(value) else { continue };
            if branch.place(offer) {
                self.order.push(Reverse((branch.tasks, value)));
                self.tasks += 1;
                return true;
            }
        }
        false
    }
}

/// One level of the tree: a label by which tasks are spread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Level<'a> {
    /// A label in the node's spec.
    Node(&'a str),
    /// A label from the daemon's settings.
    Engine(&'a str),
}

impl<'a> Level<'a> {
    /// The levels for a placement, the most important one first. Preferences without a label are
    /// ignored.
    pub(super) fn of(placement: &'a Placement) -> Vec<Self> {
        let level = |preference: &'a PlacementPreference| {
            let PlacementPreference::Spread { descriptor } = preference;
            let node = label_after(NODE_LABELS, descriptor).map(Self::Node);
            node.or_else(|| label_after(ENGINE_LABELS, descriptor).map(Self::Engine))
        };
        placement.preferences.iter().filter_map(level).collect()
    }

    /// Name of the label.
    pub(super) const fn name(&self) -> &'a str {
        match self {
            Self::Node(name) | Self::Engine(name) => name,
        }
    }

    /// The value of the label for a node. All nodes without the label share the branch of the empty
    /// value.
    pub(super) fn value<'n>(&self, node: &'n Node) -> &'n str {
        match self {
            Self::Node(name) => label(&node.spec.annotations.labels, name),
            Self::Engine(name) => label(&node.description.engine_labels, name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_labels_make_levels() {
        let descriptors = ["node.labels.a", "node.id", "ENGINE.labels.B", "node.labels.", ""];
        let spread = |it: &str| PlacementPreference::Spread { descriptor: it.to_owned() };
        let placement = Placement {
            preferences: descriptors.into_iter().map(spread).collect(),
            ..Placement::default()
        };

        assert_eq!(Level::of(&placement), [Level::Node("a"), Level::Engine("B")]);
    }
}
