//! The agent's durable state: the target of each task, its last status, and the epoch it applies.
//!
//! With it a restarted agent continues without any manager. A target is durable before the agent
//! acts on it, and so is every acknowledged status. Intermediate states are written without waiting
//! for the disk, because each step can be repeated after a crash.
//!
//! One thread owns [`table`] and syncs all waiting changes together. After the first error every
//! call fails, because an agent that cannot write must not act. Targets with secrets are encrypted
//! with a key that never leaves the node.

mod local_tasks;
mod mark;
mod stage;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_crypto::key_file::KeyFileError;
use swarm_disk::FreeSpace;
use swarm_types::{Task, TaskId, TaskStatus, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, warn};

pub(crate) use self::local_tasks::LocalTasks;
pub use self::local_tasks::{Attempts, LocalHealth, LocalTask, ProbeRecord};
use self::table::Table;
use crate::assignment::AppliedIndex;

/// Maximum number of requests that wait for the thread.
const MAX_QUEUED_REQUESTS: usize = 256;

/// Interval between two checks of a full disk.
const ROOM_PAUSE: Duration = Duration::from_secs(1);

/// Why the store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The key of the store cannot be used.
    #[error("the key of the node's tasks")]
    Key(#[from] KeyFileError),
    /// The store is damaged. The agent has not acted on any of it.
    #[error(
        "the store of the node's tasks in {} is damaged ({why}); move the folder away and start \
         again: containers keep running, and managers resend the tasks", dir.display()
    )]
    Damaged {
        /// Its folder.
        dir: PathBuf,
        /// The damage, without any of the content.
        why: String,
    },
    /// The disk returned an error.
    #[error("{action} {}", path.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The kernel's error.
        source: io::Error,
    },
    /// The store failed earlier or was closed. It writes no more changes.
    #[error("the store of the node's tasks has stopped")]
    Stopped,
}

/// A change of the store.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "most changes are a status")]
pub(crate) enum Change {
    /// The target of a task.
    Target(TaskId, StoredTarget),
    /// The last status of a task.
    Status(TaskId, TaskStatus),
    /// A task that was removed completely. Ignored if the managers assigned it again since.
    Forget(TaskId),
    /// The newest assignment applied.
    Applied(AppliedIndex),
    /// The managers, `HOST:PORT` each.
    Managers(Vec<String>),
}

/// The target of a task as it is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StoredTarget {
    /// Bring it to its desired state.
    Pursue(Box<Task>),
    /// End it, and remove it at time `until`.
    Retire {
        /// Time between stop signal and SIGKILL.
        grace: Duration,
        /// When to remove the task.
        until: Timestamp,
    },
    /// End it and remove its container.
    Remove {
        /// Time between stop signal and SIGKILL.
        grace: Duration,
    },
}

/// Content of the store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredState {
    pub(crate) targets: BTreeMap<TaskId, StoredTarget>,
    /// Only of tasks in `targets`.
    pub(crate) statuses: BTreeMap<TaskId, TaskStatus>,
    pub(crate) applied: AppliedIndex,
    pub(crate) managers: Vec<String>,
    /// Number of syncs so far. Only [`table`] uses it.
    syncs: u64,
}

impl StoredState {
    /// The tasks that should run and have not ended yet.
    pub(crate) fn alive(&self) -> BTreeSet<TaskId> {
        let alive = self.targets.iter().filter(|(task, target)| match target {
            StoredTarget::Pursue(target) => {
                let status = self.statuses.get(task).unwrap_or(&target.status);
                !status.state.is_terminal()
            }
            StoredTarget::Retire { .. } | StoredTarget::Remove { .. } => false,
        });
        alive.map(|(task, _)| *task).collect()
    }
}

struct Request {
    changes: Vec<Change>,
    /// Answered once the changes are durable; `None` if the caller does not wait.
    answer: Option<oneshot::Sender<()>>,
}

/// A handle on the store. Cloning is cheap.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    /// A copy of the tasks in memory. Reading it never waits for the disk.
    pub(crate) tasks: LocalTasks,
    requests: mpsc::Sender<Request>,
    failure: watch::Receiver<Option<String>>,
}

/// A store that was opened.
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) stored: StoredState,
    /// Closed when all handles were dropped and the files are released.
    pub(crate) closed: oneshot::Receiver<()>,
}

impl Store {
    /// Opens or creates the store in `dir`.
    ///
    /// # Errors
    ///
    /// [`StoreError`]. The agent must not act on the content of the store then.
    pub(crate) async fn open(dir: &Path) -> Result<Opened, StoreError> {
        let path = dir.to_owned();
        let opening = tokio::task::spawn_blocking(move || Table::open(&path));
        // sled panics on some damage.
        let damaged = |_| StoreError::Damaged { dir: dir.to_owned(), why: "unreadable".into() };
        let (table, stored) = opening.await.map_err(damaged)??;
        let (requests, queue) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let (failed, failure) = watch::channel(None);
        let (open, closed) = oneshot::channel();
        let thread = std::thread::Builder::new().name("worker-store".into());
        let spawned = thread.spawn(move || {
            serve(table, queue, &failed);
            drop(open);
        });
        let action = "start the thread of";
        spawned.map_err(|source| StoreError::Io { action, path: dir.to_owned(), source })?;
        let tasks = LocalTasks::of(&stored);
        Ok(Opened { store: Self { tasks, requests, failure }, stored, closed })
    }

    /// Returns once `changes` are durable, all or none of them.
    ///
    /// # Errors
    ///
    /// [`StoreError::Stopped`]: do not act on the changes.
    pub(crate) async fn keep(&self, changes: Vec<Change>) -> Result<(), StoreError> {
        let (answer, answered) = oneshot::channel();
        self.send(changes, Some(answer)).await?;
        answered.await.map_err(|_| StoreError::Stopped)
    }

    /// Writes `changes` soon, without waiting for the disk. A crash may lose them.
    ///
    /// # Errors
    ///
    /// [`StoreError::Stopped`]: do not act on the changes.
    pub(crate) async fn note(&self, changes: Vec<Change>) -> Result<(), StoreError> {
        self.send(changes, None).await
    }

    /// Writes a change if the queue has room. For data that only speeds up the next start.
    pub(crate) fn hint(&self, change: Change) {
        // If the queue is full or closed, the agent learns the same again in the next session.
        let _ = self.requests.try_send(Request { changes: vec![change], answer: None });
    }

    /// Resolves with the reason when the store fails.
    pub(crate) async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        let why = failure.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        // While this handle exists, only a panic ends the thread without a reason.
        why.unwrap_or_else(|| "the thread of the task store has panicked".to_owned())
    }

    async fn send(
        &self,
        changes: Vec<Change>,
        answer: Option<oneshot::Sender<()>>,
    ) -> Result<(), StoreError> {
        self.tasks.follow(&changes);
        let request = Request { changes, answer };
        self.requests.send(request).await.map_err(|_| StoreError::Stopped)
    }

    /// A store in `dir` that runs in the test's runtime, so that a paused clock does not advance
    /// while the store writes.
    #[cfg(test)]
    pub(crate) fn in_test(dir: &Path) -> (Self, StoredState) {
        let (mut table, stored) = Table::open(dir).unwrap();
        let (requests, mut queue) = mpsc::channel::<Request>(MAX_QUEUED_REQUESTS);
        let (failed, failure) = watch::channel(None);
        tokio::spawn(async move {
            let _failed = failed;
            while let Some(request) = queue.recv().await {
                table.apply(&request.changes).unwrap();
                if let Some(answer) = request.answer {
                    let _ = answer.send(());
                }
            }
        });
        (Self { tasks: LocalTasks::of(&stored), requests, failure }, stored)
    }

    /// The same after the previous users of the store have closed it.
    #[cfg(test)]
    pub(crate) async fn reopened(dir: &Path) -> (Self, StoredState) {
        Self::let_go().await;
        Self::in_test(dir)
    }

    /// Gives the tasks of a store without handles time to end.
    #[cfg(test)]
    pub(crate) async fn let_go() {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
}

fn serve(
    mut table: Table,
    mut queue: mpsc::Receiver<Request>,
    failed: &watch::Sender<Option<String>>,
) {
    while let Some(first) = queue.blocking_recv() {
        let rest = std::iter::from_fn(|| queue.try_recv().ok()).take(MAX_QUEUED_REQUESTS);
        let requests: Vec<Request> = std::iter::once(first).chain(rest).collect();
        if !has_room(&table, &queue) {
            return;
        }
        if let Err(failure) = write(&mut table, requests) {
            error!(%failure, "the node's task store has failed");
            failed.send_replace(Some(failure.to_string()));
            return;
        }
    }
    // Write the last notes. All handles are gone, so an error can only be logged.
    if let Err(failure) = table.sync() {
        error!(%failure, "the node's task store was not closed properly");
    }
}

/// Waits while even the disk reserve is used up, because a failed write would end the agent.
/// Returns false if the agent stops during the wait.
fn has_room(table: &Table, queue: &mpsc::Receiver<Request>) -> bool {
    let mut logged = false;
    while table.room() == FreeSpace::None {
        if !std::mem::replace(&mut logged, true) {
            warn!("the disk is full: changes of tasks wait until space is free");
        }
        if queue.is_closed() {
            return false;
        }
        std::thread::sleep(ROOM_PAUSE);
    }
    true
}

/// Applies each request on its own, then makes all of them durable with one sync.
fn write(table: &mut Table, requests: Vec<Request>) -> Result<(), StoreError> {
    for request in &requests {
        table.apply(&request.changes)?;
    }
    let answers: Vec<_> = requests.into_iter().filter_map(|request| request.answer).collect();
    if !answers.is_empty() {
        table.sync()?;
    }
    // The caller may have stopped waiting.
    for answer in answers {
        let _ = answer.send(());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
