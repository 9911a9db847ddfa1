//! What became of a decision of the leader.

/// Outcome of a proposed group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outcome {
    /// The state rejected the group. It has no effect.
    Refused,
    /// The state contains the group.
    Applied,
    /// The group may still be applied.
    Unknown,
}
