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
pub mod spare_copy;
pub mod storage;
pub mod task;
pub mod user;
pub mod volume;
pub mod volume_folder;
pub mod volume_image;
pub mod volume_job;
pub mod volume_operation;
pub mod volume_restore;

use std::time::Duration;

use crate::{ClockOffset, ClockReading, ClusterTime, Timestamp};

/// Versions and times of an object. A version is the index of the log entry that wrote it.
///
/// Applying a change sets all fields; the values in a proposed object are ignored. A new object has
/// the same index in all three versions. They are separate so that a node's status report
/// invalidates neither a user's update nor a plan: a proposer names the version it depends on with
/// [`Expected`](crate::Expected).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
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
    /// Whole seconds that the cluster's clock was ahead of the wall clock at `created_at`; 0 if it was behind.
    pub created_ahead_secs: u32,
    /// The same at `updated_at`.
    pub updated_ahead_secs: u32,
    /// The exact offsets between the clocks during the object's writes, oldest first. Each holds from its time
    /// until the next one. Empty while the whole seconds are exact, as they are until a wall clock is set.
    pub offsets: Vec<ClockReading>,
}

impl Meta {
    /// Maximum number of [`Self::offsets`]. The first and the newest ones are kept.
    const MAX_OFFSETS: usize = 16;

    /// When the object was created, by the wall clock. Users see this time.
    #[must_use]
    pub fn wall_created_at(&self) -> Timestamp {
        let first = self.offsets.first().map(|it| it.ahead);
        self.created_at.wall(first.unwrap_or_else(|| seconds(self.created_ahead_secs)))
    }

    /// When the object was last written, by the wall clock.
    #[must_use]
    pub fn wall_updated_at(&self) -> Timestamp {
        self.wall_time(self.updated_at)
    }

    /// Converts a time of the cluster's clock that the object has recorded. Setting a wall clock later doesn't
    /// change the result, so it stays comparable with the times of snapshots and backups.
    #[must_use]
    pub fn wall_time(&self, at: ClusterTime) -> Timestamp {
        at.wall(self.offset_at(at))
    }

    /// Records the offset of a write that is about to replace `updated_at`.
    pub fn record_offset(&mut self, ahead: ClockOffset) {
        let now = self.updated_at.after(Duration::from_nanos(1));
        if !ahead.differs_from(self.offset_at(now)) {
            return;
        }
        if self.offsets.is_empty() {
            let ahead = seconds(self.created_ahead_secs);
            self.offsets.push(ClockReading { now: ClusterTime::default(), ahead });
        }
        if self.offsets.len() >= Self::MAX_OFFSETS {
            self.offsets.remove(1);
        }
        self.offsets.push(ClockReading { now, ahead });
    }

    fn offset_at(&self, at: ClusterTime) -> ClockOffset {
        let recorded = self.offsets.iter().rfind(|it| it.now <= at);
        recorded.map_or_else(|| seconds(self.updated_ahead_secs), |it| it.ahead)
    }
}

fn seconds(ahead: u32) -> ClockOffset {
    Duration::from_secs(ahead.into()).into()
}
