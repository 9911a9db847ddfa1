//! The tasks of this node, each with its own runner.
//!
//! An assignment is stored first, then passed to the runners. It never waits for a container, so
//! the session can take the next message at once. Runners survive the end of a session. After a
//! restart the agent starts them from the store, before any manager answers.
//!
//! [`Worker::orphans`] finds containers without a task after each complete assignment. A task is
//! stored before its container is created, so a container that is not in the store is an orphan.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use swarm_supervisor::Part;
use swarm_types::fault::TaskFault;
use swarm_types::{Task, TaskId, TaskState, TaskStatus, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::assignment::{AppliedIndex, Assignment, Extent, Unreadable};
use crate::backoff::Backoff;
use crate::executor::{Executor, Found};
use crate::lease::Lease;
use crate::reporter::Reporter;
use crate::store::{Change, Store, StoreError, StoredState, StoredTarget};
use crate::task::adoption::Adoption;
use crate::task::runner::{Life, Runner};
use crate::task::target::{Target, grace};

/// How long runners may take to return when the agent stops.
const STOP_DEADLINE: Duration = Duration::from_secs(5);
/// How long tasks may take to end when the node leaves the cluster.
const CLEAR_DEADLINE: Duration = Duration::from_secs(60);
/// Longest grace period of a task when the node leaves the cluster.
const LAST_GRACE: Duration = Duration::from_secs(50);
/// How long a node keeps a container whose task a forced new cluster does not know.
const ORPHAN_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// How a task leaves this node.
#[derive(Clone, Copy)]
enum Farewell {
    Retired,
    Removed,
}

impl Farewell {
    fn to(self, task: &Task) -> StoredTarget {
        let grace = grace(task);
        match self {
            Self::Retired => {
                StoredTarget::Retire { grace, until: Timestamp::now().after(ORPHAN_RETENTION) }
            }
            Self::Removed => StoredTarget::Remove { grace },
        }
    }
}

/// The tasks of this node.
pub(crate) struct Worker<E> {
    executor: Arc<E>,
    reporter: Reporter,
    store: Store,
    adoption: Adoption,
    /// The session renews it.
    pub(crate) lease: Lease,
    runners: BTreeMap<TaskId, Running>,
    /// True after a complete assignment, until the node was searched for orphans.
    orphans_due: bool,
}

struct Running {
    targets: watch::Sender<Target>,
    /// True once the runner accepts no more targets.
    closed: Closed,
    /// Aborts the runner when dropped.
    runner: AbortOnDropHandle<()>,
}

/// Locked while a target is sent, and while the runner checks for a last target before it ends. So
/// no target is lost between the two.
type Closed = Arc<Mutex<bool>>;

impl Running {
    /// Changes the target of the task. Returns false if its runner accepts no more targets.
    fn update_target(&self, change: impl FnOnce(&mut Target) -> bool) -> bool {
        let closed = self.closed.lock().unwrap_or_else(PoisonError::into_inner);
        if !*closed {
            self.targets.send_if_modified(change);
        }
        !*closed
    }
}

impl<E: Executor> Worker<E> {
    /// A worker that continues with the tasks in the store.
    pub(crate) fn adopt(
        executor: Arc<E>,
        reporter: Reporter,
        store: Store,
        retained: StoredState,
        lease: Lease,
    ) -> Self {
        let runners = BTreeMap::new();
        let adoption = Adoption::of(retained.alive());
        let mut worker =
            Self { executor, reporter, store, adoption, lease, runners, orphans_due: false };
        let StoredState { targets, mut statuses, .. } = retained;
        for (task, stored) in targets {
            let seen = statuses.remove(&task);
            let mut status = match &stored {
                StoredTarget::Pursue(stored) => seen.unwrap_or_else(|| stored.status.clone()),
                StoredTarget::Retire { .. } | StoredTarget::Remove { .. } => {
                    seen.unwrap_or_default()
                }
            };
            // A reboot destroys the network and the secrets of a prepared task. Its start would fail.
            let is_prepared = matches!(status.state, TaskState::Ready | TaskState::Starting);
            if is_prepared && !status.has_process() && worker.lease.is_after_reboot() {
                status.state = TaskState::Preparing;
            }
            worker.spawn(task, status, Target::from(stored));
        }
        worker
    }

    /// Applies an assignment. When this returns, the assignment is durable and the runners have
    /// their new targets.
    ///
    /// # Errors
    ///
    /// [`StoreError::Stopped`]: no part of the assignment was applied.
    pub(crate) async fn apply(
        &mut self,
        assignment: Assignment,
        applied: AppliedIndex,
    ) -> Result<(), StoreError> {
        self.runners.retain(|_, running| !running.runner.is_finished());
        let Assignment { extent, tasks, unreadable, removed, networks, payloads } = assignment;
        self.executor.take_networks(extent, networks, applied.index);
        self.executor.take_payloads(extent, payloads);
        let mut dismissed = self.dismissed(removed.iter().copied(), Farewell::Removed);
        let farewell = match extent {
            Extent::Everything => Some(Farewell::Removed),
            Extent::Anew => Some(Farewell::Retired),
            Extent::Changes => None,
        };
        if let Some(farewell) = farewell {
            let named = unreadable.iter().map(|refused| refused.task);
            let retained: BTreeSet<TaskId> =
                tasks.iter().map(|task| task.id).chain(named).collect();
            let dropped = self.runners.keys().filter(|task| !retained.contains(task)).copied();
            dismissed.extend(self.dismissed(dropped, farewell));
            self.reporter.forget_all_but(&retained);
            self.orphans_due = true;
        }
        let changes = self.changes(&tasks, &dismissed, applied);
        // A message without changes of tasks need not be durable: losing it in a crash does no
        // harm.
        if changes.len() > 1 || extent != Extent::Changes {
            self.store.keep(changes).await?;
        } else {
            self.store.note(changes).await?;
        }
        tasks.into_iter().for_each(|task| self.pursue(task));
        unreadable.into_iter().for_each(|refused| self.refuse(refused));
        removed.into_iter().for_each(|task| self.reporter.forget(task));
        dismissed.into_iter().for_each(|(task, target)| self.dismiss(task, &Target::from(target)));
        Ok(())
    }

    /// The digests of the networks that this node has taken.
    pub(crate) fn network_digests(&self) -> Vec<Vec<u8>> {
        self.executor.network_digests()
    }

    /// The last targets of these tasks. A task that is already being removed keeps its target.
    fn dismissed(
        &self,
        tasks: impl Iterator<Item = TaskId>,
        farewell: Farewell,
    ) -> BTreeMap<TaskId, StoredTarget> {
        let target = |task: TaskId| match &*self.runners.get(&task)?.targets.borrow() {
            Target::Pursue(known) => Some((task, farewell.to(known))),
            Target::Retire { .. } | Target::Remove { .. } => None,
        };
        tasks.filter_map(target).collect()
    }

    /// The changes that are not stored yet, with at most one target for each task.
    fn changes(
        &self,
        tasks: &[Task],
        dismissed: &BTreeMap<TaskId, StoredTarget>,
        applied: AppliedIndex,
    ) -> Vec<Change> {
        let mut targets = BTreeMap::new();
        let mut changes = vec![Change::Applied(applied)];
        for task in tasks {
            let current_target = self.runners.get(&task.id).map(|running| running.targets.borrow());
            match current_target.as_deref() {
                Some(Target::Pursue(known)) if **known == *task => continue,
                Some(Target::Pursue(_)) => {}
                // The task was assigned again after its removal, so its old status no longer
                // applies.
                Some(Target::Retire { .. } | Target::Remove { .. }) | None => {
                    changes.push(Change::Status(task.id, task.status.clone()));
                }
            }
            targets.insert(task.id, StoredTarget::Pursue(Box::new(task.clone())));
        }
        targets.extend(dismissed.iter().map(|(task, target)| (*task, target.clone())));
        changes.extend(targets.into_iter().map(|(task, target)| Change::Target(task, target)));
        changes
    }

    /// Lists the containers of Swarm if the orphans are due, with retries. Otherwise the future
    /// stays pending. It may be dropped at any time.
    pub(crate) fn orphans(&self) -> impl Future<Output = Vec<Found>> + Send + use<E> {
        let executor = Arc::clone(&self.executor);
        let due = self.orphans_due;
        async move {
            if !due {
                return std::future::pending().await;
            }
            let mut backoff = Backoff::default();
            let mut logged = String::new();
            loop {
                match executor.found().await {
                    Ok(found) => return found,
                    Err(error) if error.in_full() == logged => {}
                    Err(error) => {
                        logged = error.in_full();
                        warn!(error = logged, "cannot list containers; tried until it works");
                    }
                }
                sleep(backoff.next()).await;
            }
        }
    }

    /// Removes the containers in `found` that belong to no task of this node.
    pub(crate) fn discard(&mut self, found: Vec<Found>) {
        self.orphans_due = false;
        for Found { task, grace } in found {
            if !self.runners.contains_key(&task) {
                info!(%task, "removes a container without a task");
                self.spawn(task, TaskStatus::default(), Target::Remove { grace });
            }
        }
    }

    /// Ends and removes all tasks of this node, including tasks that a forced new cluster does not
    /// know. A task that takes too long is logged and ends later, if the agent keeps running. The
    /// future may be dropped and the call repeated.
    pub(crate) async fn clear(&mut self) {
        self.clear_with(Duration::MAX).await;
    }

    /// The same for a node that leaves its cluster. The agent stops afterwards and could not stop a
    /// task later, so the grace period is at most [`LAST_GRACE`].
    pub(crate) async fn leave(&mut self) {
        self.clear_with(LAST_GRACE).await;
    }

    /// Whether no task has a runner, and the runtime confirms that none has a container.
    pub(crate) async fn is_cleared(&mut self) -> bool {
        self.runners.retain(|_, running| !running.runner.is_finished());
        if !self.runners.is_empty() {
            return false;
        }
        let found = timeout_at(Instant::now() + STOP_DEADLINE, self.executor.found()).await;
        matches!(found, Ok(Ok(found)) if found.is_empty())
    }

    async fn clear_with(&mut self, most: Duration) {
        self.runners.retain(|_, running| !running.runner.is_finished());
        let last = |(task, running): (&TaskId, &Running)| match &*running.targets.borrow() {
            Target::Remove { grace } if *grace <= most => None,
            target => Some((*task, StoredTarget::Remove { grace: target.grace().min(most) })),
        };
        let last: BTreeMap<TaskId, StoredTarget> = self.runners.iter().filter_map(last).collect();
        let changes = last.iter().map(|(task, target)| Change::Target(*task, target.clone()));
        if self.store.keep(changes.collect()).await.is_err() {
            warn!("this node's store has failed: its tasks keep running");
            return;
        }
        last.into_iter().for_each(|(task, target)| self.dismiss(task, &Target::from(target)));
        let deadline = Instant::now() + CLEAR_DEADLINE;
        for (task, running) in &mut self.runners {
            if timeout_at(deadline, &mut running.runner).await.is_err() {
                warn!(%task, "a task did not stop in time: its container stays if the node leaves");
            }
        }
    }

    /// Stops every runner. Containers keep running.
    pub(crate) async fn stop(self) {
        let deadline = Instant::now() + STOP_DEADLINE;
        // Do not wait for a runner that has ended: its handle may already have returned the result.
        let alive = self.runners.into_values().filter(|running| !running.runner.is_finished());
        // Dropping the senders stops all runners at the same time.
        let runners: Vec<_> = alive.map(|running| running.runner).collect();
        for runner in runners {
            if timeout_at(deadline, runner).await.is_err() {
                warn!("a task's runner did not stop in time and was aborted");
            }
        }
    }

    /// Waits until all tasks are removed. Fails if a runner continues.
    #[cfg(test)]
    pub(crate) async fn finished(self) {
        for running in self.runners.into_values() {
            let ended = timeout_at(Instant::now() + Duration::from_secs(20), running.runner).await;
            assert!(ended.is_ok(), "a runner is still running");
        }
    }

    fn pursue(&mut self, task: Task) {
        let id = task.id;
        let status = task.status.clone();
        let target = Target::Pursue(Arc::new(task));
        let is_updated = self.runners.get(&id).is_some_and(|running| {
            running.update_target(|now| {
                *now = target.clone();
                true
            })
        });
        if !is_updated {
            self.spawn(id, status, target);
        }
    }

    /// Rejects a task that this version cannot read. If the task already runs, it keeps its
    /// previous target.
    fn refuse(&self, refused: Unreadable) {
        warn!(task = %refused.task, why = refused.why, "unreadable task");
        if !self.runners.contains_key(&refused.task) {
            let status = TaskStatus {
                state: TaskState::Rejected,
                at: Timestamp::now(),
                message: TaskState::Rejected.to_string(),
                fault: Some(TaskFault::Unreadable { reason: refused.why }),
                ..TaskStatus::default()
            };
            self.reporter.observe(refused.task, status);
        }
    }

    fn dismiss(&self, task: TaskId, last: &Target) {
        if let Some(running) = self.runners.get(&task) {
            running.update_target(|target| {
                *target = last.clone();
                true
            });
        }
        self.reporter.forget(task);
    }

    fn spawn(&mut self, task: TaskId, status: TaskStatus, target: Target) {
        let (targets, mut receiver) = watch::channel(target);
        let closed = Closed::default();
        let executor = Arc::clone(&self.executor);
        let reporter = self.reporter.clone();
        let store = self.store.clone();
        let closing = Arc::clone(&closed);
        let adoption = self.adoption.clone();
        let lease = self.lease.clone();
        let life = move |status| Runner {
            executor: Arc::clone(&executor),
            reporter: reporter.clone(),
            store: store.clone(),
            adoption: adoption.clone(),
            lease: lease.clone(),
            task,
            status,
            life: Life::default(),
        };
        let mut runner = life(status);
        let running = async move {
            let mut part = Part::new("task runner");
            loop {
                let ran = part.run(runner.run(&mut receiver).map(Ok::<_, Infallible>)).await;
                // After a panic the runner repeats its step, as it does after a restart of the daemon.
                let Some(is_removed) = ran else { continue };
                if !is_removed {
                    return;
                }
                match reassigned(&closing, &receiver) {
                    Some(status) => runner = life(status),
                    None => return,
                }
            }
        };
        let runner = AbortOnDropHandle::new(tokio::spawn(running));
        self.runners.insert(task, Running { targets, closed, runner });
    }
}

/// The status of a task that was assigned again during its removal. `None` closes the runner.
fn reassigned(closing: &Closed, targets: &watch::Receiver<Target>) -> Option<TaskStatus> {
    let mut closed = closing.lock().unwrap_or_else(PoisonError::into_inner);
    match &*targets.borrow() {
        Target::Pursue(task) => Some(task.status.clone()),
        Target::Retire { .. } | Target::Remove { .. } => {
            *closed = true;
            None
        }
    }
}

#[cfg(test)]
mod tests;
