//! The progress deadline of a deployment.
//!
//! It counts from the last progress of any service. Time that a spec grants, such as a grace period, extends it
//! only for that service and for those that wait for it.

use std::time::Duration;

use swarm_types::fault::RolloutFault;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{ClusterTime, Service, Task, TaskState};

use super::Step;
use crate::data::fork;
use crate::deployment::health::Health;
use crate::facts::sidecars::has_yet_to_follow;
use crate::facts::slots::granted::Drain;
use crate::orchestrate::budget::blocked_update;
use crate::orchestrate::dependencies::unmet_dependency;
use crate::plan::disruption::Outlook;

impl<'v> Step<'v> {
    /// Fails the pending services if there was no progress for too long. The deadline is extended by the
    /// update's own pauses between batches, and never ends while running tasks are only being monitored.
    pub(super) fn check_deadline(&mut self) {
        if self.progress > self.status.progress {
            self.status.progress = self.progress;
            self.status.progressed_at = self.now;
        }
        let limit = self.deployment.progress_deadline.saturating_add(self.longest_pause());
        let since = self.status.progressed_at.max(self.deployment.meta.created_at);
        let since = since.max(self.data_copied_at());
        let due_at = since.after(limit).max(self.watched_until);
        if due_at > self.now {
            self.wake = self.wake.min(due_at);
            return;
        }
        let deadline = self.deployment.progress_deadline;
        for (position, service) in self.take_overdue(since, limit) {
            let cause = self.health(service).waits_for(self.now).map(Box::new);
            self.fail(position, RolloutFault::NoProgress { deadline, cause });
        }
    }

    /// When the fork of a rehearsal got its data, or now while it still waits for it. A large backup may take
    /// longer than the deadline. 0 for any other stack.
    fn data_copied_at(&self) -> ClusterTime {
        let stack = self.deployment.stack();
        if self.view.rehearsal_on(stack).is_none() {
            return ClusterTime::default();
        }
        let volumes = self.view.volumes_with_prefix(stack).filter(|volume| volume.stack == stack);
        let ends = volumes.filter_map(|volume| match volume.operation() {
            Some(_) => Some(self.now),
            None => Some(volume.activity.outcome(OperationKind::Restore)?.ended_at),
        });
        ends.max().unwrap_or_default()
    }

    /// The longest pause that the update or rollback of a pending service makes between two batches.
    fn longest_pause(&self) -> Duration {
        let specs = self.pending.iter().map(|(_, service)| &service.spec);
        let configs = specs.flat_map(|spec| [&spec.update, &spec.rollback]).flatten();
        configs.map(|it| it.delay.saturating_add(it.monitor)).max().unwrap_or(Duration::ZERO)
    }

    /// Removes the services to blame from `pending`, and returns them. There has been no progress from `since`
    /// for at least `limit`.
    fn take_overdue(&mut self, since: ClusterTime, limit: Duration) -> Vec<(usize, &'v Service)> {
        let view = self.view;
        let now = self.now;
        let mut late = Vec::new();
        let mut in_time = Vec::new();
        for (position, service) in std::mem::take(&mut self.pending) {
            // A service's own time only starts when its old tasks have used their grace period.
            let start = since.max(self.status.services[position].drained_at);
            let own_deadline = start.after(limit.saturating_add(self.granted_time(service)));
            if own_deadline > now {
                self.wake = self.wake.min(own_deadline);
                in_time.push((position, service));
            } else {
                late.push((position, service));
            }
        }
        // The disruption budget holds an update back while a replica's volume is being copied, as for a backup.
        // A new fork waits for its data too. However long that takes, it fails neither that service nor those
        // that depend on it.
        let waits_for_copy = |service: &Service| {
            blocked_update(view, service, now).is_some_and(|over| over.outlook == Outlook::Copying)
                || fork::copies::is_awaited_by(view, service)
        };
        let is_copy_running = late.iter().any(|(_, service)| waits_for_copy(service));
        if is_copy_running {
            self.status.progressed_at = now;
            self.wake = self.wake.min(now.after(limit));
        }
        let is_held_back = |service: &Service| {
            unmet_dependency(view, service).is_some() || waits_for_copy(service)
        };
        let others_have_time = is_copy_running || !in_time.is_empty();
        // Every service waits for another one, so all of them share the blame.
        if !others_have_time && late.iter().all(|(_, service)| is_held_back(service)) {
            return late;
        }
        // A sidecar is excused only while its primary may still have time.
        let waits_for_primary =
            |service: &Service| others_have_time && has_yet_to_follow(view, service);
        let mut overdue = Vec::new();
        for (position, service) in late {
            if is_held_back(service) || waits_for_primary(service) {
                self.pending.push((position, service));
            } else {
                overdue.push((position, service));
            }
        }
        self.pending.append(&mut in_time);
        overdue
    }

    /// The time that the service's spec grants to the start of a task, and to the restarts so far.
    fn granted_time(&self, service: &'v Service) -> Duration {
        let health = self.health(service);
        let most_failures = health.slots.all.iter().map(|slot| health.failures_in(slot)).max();
        let restarts = u32::try_from(most_failures.unwrap_or(0)).unwrap_or(u32::MAX);
        let restart_delays = service.spec.task.restart.delay.saturating_mul(restarts);
        health.slots.granted_start_time().saturating_add(restart_delays)
    }

    /// The drain of a service that this deployment has removed, if the service of `health` has a task without a
    /// node. The draining task may hold the volume or the port that it needs.
    pub(super) fn pruned_drain(&self, health: &Health<'v>) -> Option<Drain<'v>> {
        let view = self.view;
        // A rollback removes the services that the deployment had created.
        let removes_service = self.deployment.entries().any(|(entry, _)| {
            if self.rolls_back() { entry.before.is_none() } else { entry.spec.is_none() }
        });
        let is_unplaced = |task: &Task| task.wanted() && task.status.state < TaskState::Assigned;
        if !removes_service || !health.slots.any_fresh(is_unplaced) {
            return None;
        }
        let tasks_of_removed = view.tasks().map(AsRef::as_ref).filter(|task: &&Task| {
            task.template.service_annotations.stack() == self.deployment.stack()
                && task.service().is_some_and(|id| view.service(&id).is_none())
        });
        Drain::current(view, tasks_of_removed, self.now)
    }
}
