//! Events that running parts report to the owner of the node's state.

use swarm_types::spec::node::NodeRole;

use crate::NodeError;

/// A reason to change the state. Parts only report it; [`crate::lifecycle`] restarts them.
#[derive(Debug)]
pub(crate) enum Event {
    /// The cluster gives the node another role, and `manager` signed the certificate for it.
    Role {
        role: NodeRole,
        manager: String,
        /// Attempts since the node last had the wanted role.
        attempts: u32,
    },
    /// The node must be a manager, but the cluster permanently removed its store, as `manager` says.
    StoreRemoved { manager: String },
    /// The address of this manager's host has changed. `managers` has the addresses of its peers.
    AddressChanged { managers: Vec<String> },
    /// The agent or the store has failed, and only a new start of all parts replaces it.
    Crashed(NodeError),
    /// A part cannot go on, and would fail again after a restart.
    Failed(NodeError),
}
