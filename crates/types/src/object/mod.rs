//! Objects of the cluster: the user's spec, values that the system derives from it, and observed
//! state.

pub mod alert;
pub(crate) mod any;
pub mod certificate;
pub mod cluster;
pub mod deployment;
pub mod folder;
pub mod host_facts;
pub mod job;
pub mod kind;
pub mod lease;
pub mod network;
pub mod node;
pub mod old_copy;
pub mod page_session;
pub mod pool;
pub mod revision;
pub mod secret;
pub mod service;
pub mod space;
pub mod storage;
pub mod task;
pub mod user;
pub mod volume;
pub mod volume_image;
pub mod volume_job;
pub mod volume_operation;
pub mod volume_restore;

use std::time::Duration;

use crate::{ClusterTime, Timestamp};

/// Versions and times of an object. A version is the index of the log entry that wrote it.
///
/// Applying a change sets all fields; the values in a proposed object are ignored. A new object has
/// the same index in all three versions. They are separate so that a node's status report
/// invalidates neither a user's update nor a plan: a proposer names the version it depends on with
/// [`Expected`](crate::Expected).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Meta {
    /// Last write of any kind; what users see.
    pub version: u64,
    /// Last write of the spec; what a user's update is checked against.
    pub spec_version: u64,
    /// Last write by a decision of a manager; what a plan is checked against.
    pub decided_version: u64,
    /// When the object was created, by the cluster's clock.
    pub created_at: ClusterTime,
    /// When it was last written, by the cluster's clock.
    pub updated_at: ClusterTime,
    /// Whole seconds that the cluster's clock was ahead of the wall clock at `created_at`.
    pub created_ahead_secs: u32,
    /// The same at `updated_at`.
    pub updated_ahead_secs: u32,
}

impl Meta {
    /// When the object was created, by the wall clock. Users see this time.
    #[must_use]
    pub fn wall_created_at(&self) -> Timestamp {
        self.created_at.wall(Duration::from_secs(self.created_ahead_secs.into()))
    }

    /// When the object was last written, by the wall clock.
    #[must_use]
    pub fn wall_updated_at(&self) -> Timestamp {
        self.wall_time(self.updated_at)
    }

    /// Converts a time of the cluster's clock that the object has recorded. The result is exact for a time
    /// of the last write. For an earlier time it assumes the same difference between the clocks.
    #[must_use]
    pub fn wall_time(&self, at: ClusterTime) -> Timestamp {
        at.wall(Duration::from_secs(self.updated_ahead_secs.into()))
    }
}
