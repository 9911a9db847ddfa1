//! A drill is a restored cluster that affects nothing outside of itself. [`crate::isolation`] has the
//! guards for its containers. See `docs/decisions/0022-backups.md`.

/// The restrictions of a drill, for messages.
pub const LIMITS: &str = "its containers reach nothing outside the cluster, and it saves no backup, \
                          sends no alert, runs no schedule and orders no certificate";
/// How a user ends a drill, for messages.
pub const ENDING: &str =
    "run `swarm leave --force` on each of its nodes; its volumes stay there as stale copies";
