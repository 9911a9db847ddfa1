//! Result of a round of planning.

pub(crate) mod allocations;
pub(crate) mod bindings;
pub(crate) mod builder;
pub(crate) mod disruption;
pub(crate) mod fencing;
pub(crate) mod scale_up_cursor;

use swarm_types::{ClusterTime, Group, ObjectId, Reason};

/// Maximum number of changes in one plan, unless a single group has more. The limit keeps log
/// entries short, so that requests of users need not wait long. The remaining changes are planned
/// in the next round, and [`Plan::wake_at`] is now.
pub const MAX_CHANGES: usize = 8_000;

/// Changes to propose, and when to plan again.
///
/// Planning writes nothing, so a plan can be dropped at any time. A plan without groups means that
/// there is nothing to do until the state changes or [`wake_at`](Self::wake_at) arrives; it does
/// not mean that all tasks are running.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// The groups to propose, in this order. Each contains its expectations, so the state rejects
    /// only the outdated ones, which are then planned again.
    pub groups: Vec<Group>,
    /// When to plan again without any event; `None` if no delay is running.
    pub wake_at: Option<ClusterTime>,
    /// The reason of each group, in the same order.
    pub why: Vec<Why>,
    /// Number of examined objects, as a measure of the plan's cost.
    pub examined: usize,
}

/// Why a group is in a plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Why {
    /// The object that the decision concerns.
    pub about: ObjectId,
    /// The cause of the decision, for logs and tests. It is not part of the proposal.
    pub reason: Reason,
}
