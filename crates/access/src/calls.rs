//! The table of all gRPC calls of a node's API.

use swarm_types::Role;

/// A call, and the lowest role that may make it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call {
    /// The lowest role. The objects of the call may need more.
    pub role: Role,
}

/// The call with this path, such as `/swarm.v1.Control/ListServices`. Unknown calls are for admins.
#[must_use]
pub const fn call(_path: &str) -> Call {
    Call { role: Role::Admin }
}
