//! The changelog of the cluster: which specs changed, who asked for it, and the specs before. Also, which
//! nodes went down or returned.

use std::time::Duration;

use crate::{ObjectId, RequestId, Timestamp};

/// Where a group of changes comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// The user, node or client that asked for it; empty for a decision of the managers.
    pub caller: String,
    /// The command that made several groups, such as `stack deploy`; empty without one.
    pub command: String,
    /// The same for all groups of one run of the command.
    pub run: Option<RequestId>,
    /// Whether the caller is not an admin.
    pub is_deployer: bool,
}

/// A changelog entry: a spec changed, or a node went down or returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PastChange {
    /// Index of the log entry that made it.
    pub index: u64,
    /// When, by the wall clock.
    pub at: Timestamp,
    /// Where it came from.
    pub origin: Origin,
    /// The object.
    pub object: ObjectId,
    /// The encoded object before, without data of secrets and configs. Empty if it did not exist.
    pub before: Vec<u8>,
    /// Number of earlier changes of the object by the same caller that a full changelog has merged into this
    /// one. `before` is then the object before the first of them.
    pub merged: u64,
}

impl PastChange {
    /// Longest pause between two changes of a command that names no run, such as `docker stack deploy`.
    pub const MAX_PAUSE: Duration = Duration::from_secs(10);

    /// Whether one command made this change and a later one, which came from `origin` at the time `at`.
    #[must_use]
    pub fn is_same_command(&self, origin: &Origin, at: Timestamp) -> bool {
        self.origin == *origin && (origin.run.is_some() || at.since(self.at) <= Self::MAX_PAUSE)
    }
}
