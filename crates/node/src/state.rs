//! The state of a node, and the table that derives it from the files in its state directory.
//!
//! A daemon that was killed at any moment continues from these files. So every change writes them
//! one by one, and each file that is written leads to another row of the table.
//!
//! A joining manager writes `node.toml` before its store joins, because the cluster may count on
//! that store from the first request on. A worker writes the file last.

use swarm_types::spec::node::NodeRole;

/// State of a node. Only [`crate::lifecycle`] changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NodeState {
    /// The node is in no cluster.
    Inactive,
    /// The node runs tasks.
    Worker,
    /// The node runs tasks and a manager.
    Manager,
    /// The node runs tasks. Its manager waits for the unlock key.
    Locked,
    /// The node cannot go on, and the daemon ends.
    Failed,
}

/// Files that decide the state at a start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Files {
    /// Role in `node.toml`; `None` without this file.
    pub(crate) role: Option<NodeRole>,
    /// `raft`: the store of a manager. It may be incomplete.
    pub(crate) store: bool,
    /// `raft.removed`: a store that is removed together with its keys.
    pub(crate) removed_store: bool,
    /// `raft/refused`: the cluster has another manager with this identity.
    pub(crate) refused: bool,
    /// `certificates/raft.key` opens only with the unlock key.
    pub(crate) locked_keys: bool,
}

/// What happens to a store and its keys before the parts start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Store {
    Keep,
    Remove,
}

impl Files {
    /// The state to start in. A manager without a store runs as a worker until another manager answers
    /// and sends it the store.
    pub(crate) const fn state(self) -> (NodeState, Store) {
        match self {
            // The next `init` or `join` decides about a store that is left.
            Self { role: None, .. } => (NodeState::Inactive, Store::Keep),
            Self { role: Some(NodeRole::Worker), .. } => (NodeState::Worker, Store::Remove),
            Self { refused: true, .. } => (NodeState::Failed, Store::Keep),
            // The keys of a removed store may be locked, and no store needs the unlock key.
            Self { store: false, removed_store: true, .. } => (NodeState::Manager, Store::Remove),
            Self { locked_keys: true, .. } => (NodeState::Locked, Store::Keep),
            Self { .. } => (NodeState::Manager, Store::Keep),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files as words: the role, and the names of the fields that are true.
    fn files(words: &str) -> Files {
        let has = |word: &str| words.split(' ').any(|it| it == word);
        let role = [NodeRole::Worker, NodeRole::Manager].into_iter().find(|it| has(it.as_str()));
        Files {
            role,
            store: has("store"),
            removed_store: has("removed"),
            refused: has("refused"),
            locked_keys: has("locked"),
        }
    }

    /// The rows are the moments at which tests in `integration/suites/node` kill a daemon.
    #[test]
    fn a_node_that_was_killed_continues_in_the_state_of_its_files() {
        use NodeState::{Failed, Inactive, Locked, Manager, Worker};
        use Store::{Keep, Remove};

        for (killed, words, start) in [
            ("init, join or restore, before node.toml", "store", (Inactive, Keep)),
            ("init --autolock, before node.toml", "store locked", (Inactive, Keep)),
            ("leave, after node.toml was removed", "store", (Inactive, Keep)),
            ("init or restore, after node.toml", "manager store", (Manager, Keep)),
            ("join as a worker, after node.toml", "worker", (Worker, Remove)),
            ("join as a manager, before the store", "manager", (Manager, Keep)),
            ("promotion, before node.toml", "worker", (Worker, Remove)),
            ("promotion, after node.toml", "manager", (Manager, Keep)),
            ("promotion, after the store", "manager store", (Manager, Keep)),
            ("demotion, before node.toml", "manager store", (Manager, Keep)),
            ("demotion, after node.toml", "worker store", (Worker, Remove)),
            ("demotion under autolock", "worker store locked", (Worker, Remove)),
            ("demotion, before the keys are removed", "worker removed locked", (Worker, Remove)),
            ("the same, and then promoted", "manager removed locked", (Manager, Remove)),
            ("under autolock", "manager store locked", (Locked, Keep)),
            ("under autolock, while the store is replaced", "manager locked", (Locked, Keep)),
            ("a copy that the others refused", "manager store refused", (Failed, Keep)),
            ("a copy under autolock", "manager store refused locked", (Failed, Keep)),
        ] {
            assert_eq!(files(words).state(), start, "{killed}");
        }
    }
}
