//! The lease of a task: the longest time that it runs after the managers last confirmed its node.
//!
//! A service asks for one with `stop_after_disconnect`. A volume with automatic failover gives one to each
//! task that mounts it. See `docs/decisions/0018-one-writer.md`.

use std::time::Duration;

use crate::Task;
use crate::spec::task::TaskSpec;

/// Outlasts an election and a restart of the daemon.
const MIN_VOLUME_LEASE: Duration = Duration::from_secs(30);
/// Minimum number of heartbeat periods in the lease of a volume.
const MIN_PERIODS: u32 = 6;

/// The lease that a volume gives to a task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeLease {
    /// Its length.
    pub duration: Duration,
    /// Log index at which an assigned task got it; 0 if it came with the mount.
    pub index: u64,
}

impl VolumeLease {
    /// The length in a cluster with that period of heartbeats.
    #[must_use]
    pub fn duration_for(heartbeat_period: Duration) -> Duration {
        MIN_VOLUME_LEASE.max(heartbeat_period.saturating_mul(MIN_PERIODS))
    }
}

impl TaskSpec {
    /// The lease of its tasks: the service's own lease if set, otherwise `of_volumes`.
    #[must_use]
    pub fn lease(&self, of_volumes: Option<Duration>) -> Option<Duration> {
        self.container()
            .map(|it| it.stop_after_disconnect)
            .filter(|it| !it.is_zero())
            .or(of_volumes)
    }
}

impl Task {
    /// The lease that its node must enforce.
    #[must_use]
    pub fn lease(&self) -> Option<Duration> {
        self.spec().lease(self.volume_leases().map(|it| it.duration).max())
    }

    /// The lease on which managers may rely. A node that was cut off when a volume got its label does not
    /// know that lease.
    #[must_use]
    pub fn enforced_lease(&self) -> Option<Duration> {
        let is_known = self.status.lease_index >= self.lease_index();
        let known = if is_known { self.lease() } else { None };
        self.spec().lease(known)
    }

    /// The newest [`VolumeLease::index`], which the node confirms in the task's status.
    #[must_use]
    pub fn lease_index(&self) -> u64 {
        self.volume_leases().map(|it| it.index).max().unwrap_or(0)
    }

    fn volume_leases(&self) -> impl Iterator<Item = VolumeLease> {
        self.volumes.iter().filter_map(|it| it.lease)
    }
}
