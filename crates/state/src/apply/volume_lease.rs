//! Every task on a volume with automatic failover has a lease, however the label or the task was created.
//!
//! A single host has nothing to fail over to, so its tasks get no lease. Safety doesn't depend on that
//! rule: a failover waits for a lease that the node has confirmed, or doesn't start.

use std::time::Duration;

use swarm_types::defaults::HEARTBEAT_PERIOD;
use swarm_types::object::lease::VolumeLease;
use swarm_types::{NodeId, Refusal, Task, Volume};

use super::{Txn, Writer};

impl Txn {
    /// The length of the lease that a volume gives to its tasks.
    pub(super) fn volume_lease(&self, volume: &Volume) -> Option<Duration> {
        let cluster = self.tables.cluster.as_ref();
        let period = cluster.map_or(HEARTBEAT_PERIOD, |it| it.spec.heartbeat_period);
        let is_leased = volume.policy().auto_failover.is_some() && !self.tables.is_single_host();
        is_leased.then(|| VolumeLease::duration_for(period))
    }

    /// Gives the present lease of a volume to the tasks on its current copy. None of them restarts.
    pub(super) fn update_leases(&mut self, volume: &Volume) -> Result<(), Refusal> {
        let duration = self.volume_lease(volume);
        let lease = duration.map(|duration| VolumeLease { duration, index: self.index });
        let tasks: Vec<Task> =
            self.tables.tasks_of_volume(volume).map(|it| Task::clone(it)).collect();
        for mut task in tasks {
            let before = task.volumes.clone();
            for mount in task.volumes.iter_mut().filter(|it| it.mount.name == volume.name()) {
                if mount.lease.map(|it| it.duration) != duration {
                    mount.lease = lease;
                }
            }
            if task.volumes != before {
                self.update(task, Writer::Planner)?;
            }
        }
        Ok(())
    }

    /// Follows a change between one host and several. A node that is down gets its leases too, and
    /// confirms them when it returns.
    pub(super) fn start_or_end_leases(&mut self) -> Result<(), Refusal> {
        let volumes = self.tables.volumes.into_iter().map(|(_, volume)| volume);
        let leased: Vec<_> =
            volumes.filter(|it| it.policy().auto_failover.is_some()).cloned().collect();
        leased.iter().try_for_each(|volume| self.update_leases(volume))
    }

    /// The length of a lease depends on the period of heartbeats. A node that is down cannot confirm a new
    /// length, so its tasks keep the old one.
    pub(super) fn update_all_leases(&mut self) -> Result<(), Refusal> {
        let volumes = self.tables.volumes.into_iter().map(|(_, volume)| volume);
        let is_up =
            |id: NodeId| self.tables.nodes.get(&id).is_some_and(|it| it.status.down_at.is_none());
        let volumes = volumes.filter(|it| it.node.is_some_and(is_up));
        let leased: Vec<_> =
            volumes.filter(|it| it.policy().auto_failover.is_some()).cloned().collect();
        leased.iter().try_for_each(|volume| self.update_leases(volume))
    }
}
