//! Tells whether a starting task may be setting up new data. See [`Executor::allows_extra_probes`].
//!
//! An empty folder alone doesn't show that, because many stay empty, such as one for uploads. So a task counts
//! as setting up once it has written to a folder that was empty at its start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_runtime::Status;
use swarm_types::spec::mount::MountKind;
use swarm_types::{Task, TaskId};
use tokio::time::timeout;

use super::Executor;
use super::containerd::Containerd;

/// A folder on a share hangs while its server is away.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The tasks that may get extra probes, each with the folders that were empty at its start. Plain containers
/// and the tasks of an earlier daemon have no entry.
#[derive(Default)]
pub(crate) struct EmptyAtStart(Mutex<BTreeMap<TaskId, Vec<PathBuf>>>);

impl EmptyAtStart {
    pub(super) fn forget(&self, task: TaskId) {
        self.lock().remove(&task);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Vec<PathBuf>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Containerd {
    /// Looks at the folders of a task that is about to start. After an error, the task gets no extra probes.
    pub(super) async fn note_empty_folders(&self, task: &Task) {
        self.empty_at_start.forget(task.id);
        if is_first_start_on_a_volume(task) {
            return;
        }
        if !matches!(self.check(task).await, Ok(Some(check)) if check.has_default_intervals) {
            return;
        }
        if self.may_keep_data_in_memory(task).await {
            return;
        }
        // A start is repeated after a crash of the daemon, and the process may have written since.
        if matches!(self.runtime.status(task.id.as_str()).await, Ok(Status::Running { .. })) {
            return;
        }
        if let Some(empty) = self.empty_folders(task.id).await {
            self.empty_at_start.lock().insert(task.id, empty);
        }
    }

    pub(super) async fn has_only_old_data(&self, task: TaskId) -> bool {
        let before = self.empty_at_start.lock().get(&task).cloned();
        match before {
            None => false,
            Some(before) if before.is_empty() => true,
            Some(before) => {
                let empty = self.empty_folders(task).await.unwrap_or_default();
                before.iter().all(|it| empty.contains(it))
            }
        }
    }

    /// A test database with a tmpfs at its data path is new at each start.
    async fn may_keep_data_in_memory(&self, task: &Task) -> bool {
        let Some(spec) = task.spec().container() else { return false };
        let Ok(image) = self.runtime.image_config_of(task.id.as_str()).await else { return true };
        let image = image.metadata();
        spec.mounts.iter().filter(|it| it.kind == MountKind::Tmpfs).any(|mount| {
            let is_parent = image.volumes.iter().any(|it| Path::new(it).starts_with(&mount.target));
            is_parent || image.is_data_path(&mount.target)
        })
    }

    async fn empty_folders(&self, task: TaskId) -> Option<Vec<PathBuf>> {
        timeout(TIMEOUT, self.runtime.empty_folders(task.as_str())).await.ok()?.ok()
    }
}

/// The image or an init service may have put files into such a volume, so it need not be empty.
fn is_first_start_on_a_volume(task: &Task) -> bool {
    let guards = task.volumes.iter().filter_map(|it| it.image_guard.as_ref());
    let mut unshared = guards.filter(|it| !it.is_shared);
    unshared.any(|guard| guard.inherited.iter().all(|it| it.service != guard.service))
}
