//! Wanted state of a node.

use std::net::IpAddr;

use super::Annotations;

/// A node's wanted role and availability.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeSpec {
    /// Name (empty: the host name shows) and labels.
    pub annotations: Annotations,
    /// Change it to promote or demote the node; [`Node::role`](crate::Node::role) follows. Demoting
    /// the last manager is refused.
    pub role: NodeRole,
    /// A pending node cannot open a session.
    pub membership: Membership,
    /// Whether tasks may run there.
    pub availability: Availability,
    /// The address at which users reach the node, if the node cannot know it, as behind NAT. Read it
    /// with [`Node::public_addr`](crate::Node::public_addr).
    pub public_addr: Option<IpAddr>,
}

/// A node's part in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum NodeRole {
    /// Runs tasks.
    #[default]
    Worker,
    /// Also holds the replicated state.
    Manager,
}

impl NodeRole {
    /// The word the API shows.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

/// Whether a node may join.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Membership {
    /// Waits for a decision.
    Pending,
    /// May join.
    #[default]
    Accepted,
}

/// Whether tasks may run on a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum Availability {
    /// Takes tasks.
    #[default]
    Active,
    /// Keeps its tasks and gets no new ones.
    Pause,
    /// Its tasks are evicted.
    Drain,
}

impl Availability {
    /// The word the API shows.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}
