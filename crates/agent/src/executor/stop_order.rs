//! Stops a primary and its sidecars in turn. The managers have chosen the order, see
//! [`Task::outlives_primary`].
//!
//! | the sidecar | its stop signal | the primary's links |
//! |---|---|---|
//! | outlives the primary | after the primary has exited | stay until the sidecar has exited |
//! | stops first | at once; the primary's follows its exit | go early if the sidecar doesn't stop |
//!
//! Each task announces how long its stop may take, and another one waits for no longer than that.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_types::{Task, TaskId};
use tokio::time::{Instant, timeout};

use super::containerd::Containerd;
use super::{ExecError, Exit};

/// Time that a stop may take beyond the spec's: to leave the load balancing, and to kill the process.
const MARGIN: Duration = Duration::from_secs(30);
/// How long a primary waits for the managers to stop a sidecar that must stop first.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);
/// The orders for a primary and its sidecar come from separate decisions, which can be this far apart.
const ORDER_LAG: Duration = Duration::from_secs(2);

/// When each stop that is under way ends at the latest. A restarted agent repeats these stops.
#[derive(Default)]
pub(crate) struct Stops(Mutex<BTreeMap<TaskId, Instant>>);

impl Stops {
    /// Records that the task's process exits within `time`.
    pub(super) fn announce(&self, task: TaskId, time: Duration) {
        let now = Instant::now();
        let mut all = self.lock();
        all.retain(|_, deadline| *deadline > now);
        if let Some(deadline) = now.checked_add(time.saturating_add(MARGIN)) {
            all.insert(task, deadline);
        }
    }

    /// `None` if the task isn't stopping, or is overdue.
    fn time_left(&self, task: TaskId) -> Option<Duration> {
        let left = self.lock().get(&task)?.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some(left)
    }

    /// Waits for the `exit` of a task whose stop begins within `notice`. Calls `extend` with each further
    /// time that it waits.
    async fn await_exit(
        &self,
        task: TaskId,
        exit: impl Future,
        notice: Duration,
        extend: impl Fn(Duration),
    ) {
        let mut exit = pin!(exit);
        let mut limit = Some(notice);
        while let Some(time) = limit {
            extend(time);
            if timeout(time, &mut exit).await.is_ok() {
                return;
            }
            limit = self.time_left(task);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Containerd {
    /// Resolves when the tasks that stop before this one have exited.
    pub(super) async fn await_turn(&self, task: &Task) {
        let sidecars = self.sidecars(task.id).into_iter().filter(|it| !self.outlives(*it, task.id));
        let mut earlier = Vec::from_iter(sidecars.map(|it| (it, ORDER_TIMEOUT)));
        if task.outlives_primary
            && let Some(primary) = task.primary
        {
            earlier.push((primary, ORDER_LAG));
        }
        let grace = task.spec().stop_time();
        let extend = |time: Duration| self.stops.announce(task.id, time.saturating_add(grace));
        for (other, notice) in earlier {
            self.stops.await_exit(other, self.exited(other), notice, &extend).await;
        }
    }

    /// Stops the process of a task, and resolves when no sidecar needs its network any longer.
    pub(super) async fn stop_in_turn(
        &self,
        task: TaskId,
        grace: Duration,
    ) -> Result<Option<Exit>, ExecError> {
        self.stops.announce(task, grace);
        let mut later = Vec::new();
        for sidecar in self.sidecars(task) {
            if self.outlives(sidecar, task) {
                // After a crash, the managers may give the task's addresses to another one.
                later.extend(self.has_process(task).await?.then_some(sidecar));
            } else if self.has_process(sidecar).await? {
                self.detach(task).await?;
            }
        }
        let ended = self.stop_process(task, None, grace).await?;
        for sidecar in later {
            self.stops.await_exit(sidecar, self.exited(sidecar), ORDER_LAG, |_| {}).await;
        }
        Ok(ended)
    }

    /// Also resolves if containerd fails. [`Self::stop_in_turn`] then finds a sidecar that still runs.
    async fn exited(&self, task: TaskId) {
        let _ = self.runtime.await_pending_start(task.as_str()).await;
        if self.has_process(task).await.unwrap_or(false) {
            let _ = self.runtime.wait(task.as_str()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use swarm_types::IdSource;
    use tokio::time::sleep;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn wait_lasts_until_the_exit_or_the_announced_time() {
        for (announced, exits_after, expected) in [
            (None, 10 * MINUTE, ORDER_LAG),
            (Some(5 * MINUTE), 4 * MINUTE, 4 * MINUTE),
            (Some(5 * MINUTE), 10 * MINUTE, 5 * MINUTE + MARGIN),
        ] {
            let stops = Stops::default();
            let task = IdSource::seeded(1).draw();
            let began = Instant::now();
            announced.into_iter().for_each(|time| stops.announce(task, time));

            stops.await_exit(task, sleep(exits_after), ORDER_LAG, |_| {}).await;

            assert_eq!(began.elapsed(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wait_of_a_task_extends_the_wait_for_it() {
        let stops = Stops::default();
        let mut ids = IdSource::seeded(1);
        let first = ids.draw();
        let second = ids.draw();
        let began = Instant::now();
        stops.announce(first, 5 * MINUTE);
        let extend = |time| stops.announce(second, time);

        tokio::join!(
            stops.await_exit(first, pending::<()>(), ORDER_LAG, extend),
            stops.await_exit(second, pending::<()>(), ORDER_LAG, |_| {}),
        );

        assert_eq!(began.elapsed(), 5 * MINUTE + 2 * MARGIN);
    }
}
