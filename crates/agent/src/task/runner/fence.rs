//! Makes sure that a task ends with its lease. The watchdog gets the lease before the process starts, and
//! whenever it changes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use swarm_types::{Task, TaskStatus};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{Done, MAX_RETRY_DELAY, Runner};
use crate::executor::Executor;
use crate::executor::errors::local;
use crate::store::StoreError;

impl<E: Executor> Runner<E> {
    /// Stops the container when the lease expires. It does not use the store, so that fencing still
    /// works while a full disk blocks the runner's writes.
    pub(super) fn fence(&self, grace: Duration) -> impl Future<Output = Infallible> + use<E> {
        let executor = Arc::clone(&self.executor);
        let lease = self.lease.clone();
        let task = self.task;
        let limit = self.life.lease;
        async move {
            if let Some(limit) = limit {
                let kill_at = lease.expiry(limit, grace).await;
                while executor
                    .stop(task, kill_at.saturating_duration_since(Instant::now()))
                    .await
                    .is_err()
                {
                    sleep(MAX_RETRY_DELAY).await;
                }
            }
            std::future::pending().await
        }
    }

    /// Whether the watchdog has the present lease of the task, and the status confirms that.
    pub(super) fn is_watched(&self, task: &Task) -> bool {
        let is_present = match task.lease() {
            // An earlier agent may have left a lease that the task no longer has.
            None => self.life.watched_lease.is_none() && !self.lease.is_watched(self.task),
            lease => lease == self.life.watched_lease,
        };
        is_present && self.status.lease_index >= task.lease_index()
    }

    pub(super) fn set_lease(&self, task: &Task) -> Done {
        match self.lease.watch(self.task, task.lease()) {
            Ok(()) => Done::LeaseSet { lease: task.lease(), index: task.lease_index() },
            Err(error) => Done::Again("watch", local("start the lease watchdog of")(error)),
        }
    }

    /// Reports a lease that the task got after its assignment. The managers rely on it only then.
    pub(super) async fn confirm_lease(
        &mut self,
        lease: Option<Duration>,
        lease_index: u64,
    ) -> Result<(), StoreError> {
        self.life.watched_lease = lease;
        if lease_index <= self.status.lease_index {
            return Ok(());
        }
        let revision = self.status.revision.saturating_add(1);
        self.enter(TaskStatus { lease_index, revision, ..self.status.clone() }, false).await
    }

    /// Call it only when the task has no process.
    pub(super) fn end_lease(&self) {
        if let Err(error) = self.lease.watch(self.task, None) {
            warn!(task = %self.task, %error, "cannot remove the lease of a task that has stopped");
        }
    }
}

/// Waits for a write to the store while [`Runner::fence`] runs.
pub(super) async fn fenced<T>(
    write: impl Future<Output = T>,
    fence: impl Future<Output = Infallible>,
) -> T {
    tokio::select! {
        biased;
        result = write => result,
        never = fence => match never {},
    }
}
