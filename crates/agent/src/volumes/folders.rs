//! Finds the host folders in which tasks keep data, so that the managers give them volumes.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::database::Server;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::TaskVolume;
use swarm_types::volume_names::PLACEHOLDER;
use swarm_types::{Task, TaskId};
use tonic::Status;
use tracing::{debug, warn};

use super::{NodeVolumes, answer};
use crate::session_client::SessionClient;

impl NodeVolumes {
    /// Gives the folders of a starting task their volumes. A failure delays no start: [`Self::keep_folders`] repeats it.
    pub(super) async fn before_start_on_folders(&self, task: &Task) {
        for folder in candidates(task) {
            let storage = self.runtime.storage();
            let Ok(Some(found)) = storage.survey_folder(&folder.path).await else { continue };
            let done = match volume_of(task, &folder) {
                Some(volume) => storage.follow_folder(&volume.mount.name).await.map_err(internal),
                None => self.report_folders(task.id, vec![(&found).into()]).await,
            };
            if let Err(status) = done {
                debug!(folder = folder.path, %status, "cannot record a host folder yet");
            }
        }
    }

    /// Reports the folders of each running task once, and notes which ones a database has filled. `done` remembers
    /// the tasks that the managers have answered for.
    pub(super) async fn keep_folders(&self, done: &mut BTreeSet<TaskId>) {
        let running: Vec<Task> = {
            let tasks = self.tasks.subscribe();
            let tasks = tasks.borrow();
            done.retain(|id| tasks.contains_key(id));
            let all = tasks.values().map(|it| &it.task);
            let running = all.filter(|it| it.wanted() && it.status.has_process());
            running.filter(|it| HostFolder::is_in(&it.template)).cloned().collect()
        };
        for task in running {
            self.note_filled(&task).await;
            if done.contains(&task.id) {
                continue;
            }
            match self.survey_and_report(&task).await {
                Ok(()) => _ = done.insert(task.id),
                Err(status) => {
                    debug!(task = %task.id, %status, "cannot record host folders; retrying")
                }
            }
        }
    }

    async fn survey_and_report(&self, task: &Task) -> Result<(), Status> {
        let mut folders = Vec::new();
        for folder in candidates(task) {
            let found =
                self.runtime.storage().survey_folder(&folder.path).await.map_err(internal)?;
            folders.extend(found.as_ref().map(Into::into));
        }
        if folders.is_empty() { Ok(()) } else { self.report_folders(task.id, folders).await }
    }

    fn report_folders(
        &self,
        task: TaskId,
        folders: Vec<v1::FoundFolder>,
    ) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            let SessionClient { mut client, id: session_id, epoch } = self.session()?;
            let task = field::put_id(task);
            let request = v1::ReportFoldersRequest { session_id, epoch, task, folders };
            answer(client.report_folders(request)).await.map(drop)
        })
    }

    async fn note_filled(&self, task: &Task) {
        let container = task.spec().container();
        let server =
            task.image_metadata().zip(container).and_then(|(image, it)| Server::of_spec(image, it));
        // A cache may well start empty.
        let Some((server, service)) = server.filter(|it| !it.is_cache()).zip(task.service()) else {
            return;
        };
        for folder in candidates(task).into_iter().filter(|it| server.keeps_data_at(&it.target)) {
            let Some(volume) = volume_of(task, &folder) else { continue };
            if let Err(error) =
                self.runtime.storage().note_filled(&volume.mount.name, service).await
            {
                warn!(volume = volume.mount.name, %error, "cannot mark a volume");
            }
        }
    }
}

/// The folders to which the task writes.
fn candidates(task: &Task) -> Vec<HostFolder> {
    let is_written = |it: &HostFolder| it.is_writable && !it.path.contains(PLACEHOLDER);
    // Each node has other files at the paths of a global service.
    if task.template.global {
        return Vec::new();
    }
    HostFolder::all(task.spec()).filter(is_written).collect()
}

fn volume_of<'t>(task: &'t Task, folder: &HostFolder) -> Option<&'t TaskVolume> {
    task.volumes.iter().find(|it| it.folder().is_some_and(|own| own.path == folder.path))
}

fn internal(error: swarm_storage::volumes::Error) -> Status {
    Status::internal(error.to_string())
}
