//! Checks the volumes of a task. It starts only on the copies that its assignment names.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarm_proto::{field, v1};
use swarm_runtime::{ContainerConfig, Mount};
use swarm_storage::volumes::{Error, NewVolume};
use swarm_types::fault::{CopyFault, Output, TaskFault};
use swarm_types::object::volume::{CurrentCopy, RequiredCopy, has_compose_rules};
use swarm_types::{Task, TaskId, TaskState};
use tonic::Code;
use tracing::warn;

use super::{NodeVolumes, answer};
use crate::executor::ExecError;
use crate::executor::errors::read;
use crate::session_client::SessionClient;

/// The copies of each started task, at the revisions that this agent has last written.
pub(super) type Started = Arc<Mutex<BTreeMap<TaskId, Copies>>>;
/// Required copies by the names of their volumes.
type Copies = BTreeMap<String, RequiredCopy>;

impl NodeVolumes {
    /// Adds the lasting volumes of the image to `config`, and provides the copies of the task.
    ///
    /// # Errors
    ///
    /// [`ExecError::Waits`] until the managers have recorded all copies and sent the task again.
    /// [`ExecError::Refused`] if this node lacks a recorded copy.
    pub(crate) async fn prepare(
        &self,
        task: &Task,
        config: &mut ContainerConfig,
    ) -> Result<(), ExecError> {
        self.mount_image_volumes(task, config).await?;
        self.adopt_predecessor(task).await.map_err(failed)?;
        let mut unrecorded = None;
        // A round takes all volumes of a task, and converting one later would stop the task.
        let needs_pool = copies(task).values().any(|it| it.needs_pool);
        for (name, required) in copies(task) {
            if let CurrentCopy::Recorded { .. } = required.copy {
                let found = self.runtime.storage().reported_volume(name).await.map_err(failed)?;
                let restarts = |server| task.service() == Some(server);
                let loss = found.as_ref().and_then(|it| it.folder.as_ref()?.loss(restarts));
                let mark = if loss.is_some() { None } else { found.and_then(|volume| volume.mark) };
                self.require(name, mark.filter(|mark| required.accepts(mark))).await?;
                continue;
            }
            let needs_pool = needs_pool && required.folder.is_none();
            let required = RequiredCopy { needs_pool, ..required.clone() };
            match self.runtime.storage().provide_copy(new_volume(name, config), required).await {
                Err(Error::Pool(cause)) => return Err(without_pool(name, cause)),
                provided => provided.map_err(failed)?,
            }
            unrecorded = Some(name);
        }
        let Some(name) = unrecorded else { return self.guard_image(task, None).await };
        Err(awaits_record(name, self.report().await.err()))
    }

    async fn mount_image_volumes(
        &self,
        task: &Task,
        config: &mut ContainerConfig,
    ) -> Result<(), ExecError> {
        let keeps_new = has_compose_rules(&task.template.service_annotations);
        if !keeps_new && task.volumes.is_empty() {
            return Ok(());
        }
        let mut unknown = Vec::new();
        for path in self.runtime.image_volumes(config).await.map_err(failed)? {
            let mut mounts = task.volumes.iter().map(|it| &it.mount);
            match mounts.find(|it| it.target.trim_end_matches('/') == path) {
                Some(mount) => config.mounts.push(image_mount(&mount.name, path)),
                None => unknown.push(path),
            }
        }
        if !keeps_new {
            return Ok(());
        }
        let Some(first) = unknown.first().cloned() else { return Ok(()) };
        let reported = async {
            let SessionClient { mut client, id: session_id, epoch } = self.session()?;
            let task = field::put_id(task.id);
            let paths = unknown;
            let request = v1::ReportImageVolumesRequest { session_id, epoch, task, paths };
            answer(client.report_image_volumes(request)).await
        };
        Err(match reported.await {
            Err(it) if matches!(it.code(), Code::FailedPrecondition | Code::InvalidArgument) => {
                let reason = it.message().to_owned();
                ExecError::Refused(TaskFault::ImageVolumeRefused { path: first, reason })
            }
            reported => awaits_record(&first, reported.err()),
        })
    }

    /// Checks the copies again, because a prepared task may have waited for a long time.
    pub(crate) async fn before_start(&self, task: &Task) -> Result<(), ExecError> {
        let mut started = Copies::new();
        for (name, required) in copies(task) {
            let advanced = self.advance(name, required).await.map_err(failed)?;
            started.insert(name.to_owned(), self.require(name, advanced).await?);
        }
        if !started.is_empty() {
            self.started().insert(task.id, started);
        }
        self.guard_image(task, Some(task.id.as_str())).await?;
        self.before_start_on_folders(task).await;
        for (name, required) in copies(task).into_iter().filter(|(_, it)| it.folder.is_none()) {
            let wanted = required.log.as_deref().unwrap_or_default();
            self.runtime.storage().arrange_log(name, wanted).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Lets the next start split the logs of the volumes on which a task is healthy.
    pub(super) async fn note_initialized(&self) {
        let mut names = Vec::new();
        for local in self.tasks.subscribe().borrow().values() {
            let status = &local.task.status;
            if status.state == TaskState::Running && !status.unhealthy {
                let with_log = copies(&local.task).into_iter().filter(|(_, it)| it.log.is_some());
                names.extend(with_log.map(|(name, _)| name.to_owned()));
            }
        }
        for name in names {
            if let Err(error) = self.runtime.storage().note_initialized(&name).await {
                warn!(volume = name, %error, "cannot mark a volume");
            }
        }
    }

    /// Raises the revisions of the copies on which tasks run, also of tasks that an earlier agent has
    /// started.
    pub(super) async fn advance_running(&self) {
        let running: Vec<(TaskId, Copies)> = {
            let tasks = self.tasks.subscribe();
            let started = self.started();
            let tasks = tasks.borrow();
            let running = tasks.values().map(|it| &it.task).filter(|it| it.status.has_process());
            let assigned = |task| {
                copies(task).into_iter().map(|(name, it)| (name.to_owned(), it.clone())).collect()
            };
            running
                .map(|it| (it.id, started.get(&it.id).cloned().unwrap_or_else(|| assigned(it))))
                .collect()
        };
        for (task, copies) in running.into_iter().filter(|(_, copies)| !copies.is_empty()) {
            let advanced = self.advance_all(copies).await;
            self.started().insert(task, advanced);
        }
    }

    /// Marks the copies of a task whose process has ended. A copy that was taken while the task ran counts as
    /// stale from now on.
    pub(crate) async fn after_end(&self, task: TaskId) {
        let copies = self.started().remove(&task).unwrap_or_default();
        self.advance_all(copies).await;
    }

    async fn advance_all(&self, mut copies: Copies) -> Copies {
        for (name, required) in &mut copies {
            match self.advance(name, required).await {
                Ok(Some(advanced)) => *required = advanced,
                Ok(None) => {}
                Err(error) => warn!(volume = name, %error, "cannot mark a volume"),
            }
        }
        copies
    }

    /// Raises the revision of a copy, and returns it; `None` if the volume is not the required copy.
    async fn advance(
        &self,
        name: &str,
        required: &RequiredCopy,
    ) -> Result<Option<RequiredCopy>, Error> {
        let mark = self.runtime.storage().advance_copy(name, required.clone()).await?;
        let copy = mark.map(|it| CurrentCopy::Recorded { id: it.id, revision: it.revision });
        Ok(copy.map(|copy| RequiredCopy { copy, ..required.clone() }))
    }

    /// Fails without the copy. It reports the volumes first, so that the next task of the slot waits
    /// with the reason and is not rejected too.
    async fn require<T>(&self, name: &str, copy: Option<T>) -> Result<T, ExecError> {
        if let Some(copy) = copy {
            return Ok(copy);
        }
        if let Err(status) = self.report().await {
            warn!(error = status.message(), "cannot report the volumes");
        }
        let pool = self.runtime.storage().pool_report().unwrap_or_default();
        if let Some(cause) = pool.fault
            && pool.unavailable.iter().any(|it| it == name)
        {
            return Err(without_pool(name, Box::new(cause)));
        }
        Err(ExecError::Refused(TaskFault::VolumeCopyMissing { volume: name.to_owned() }))
    }

    fn started(&self) -> MutexGuard<'_, BTreeMap<TaskId, Copies>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The required copies of a task, by the names of their volumes.
fn copies(task: &Task) -> BTreeMap<&str, &RequiredCopy> {
    task.volumes.iter().filter_map(|it| Some((it.mount.name.as_str(), it.copy.as_ref()?))).collect()
}

/// The volume as the container's creation would make it.
fn new_volume(name: &str, config: &ContainerConfig) -> NewVolume {
    let labels = config.mounts.iter().find_map(|mount| match mount {
        Mount::Volume { name: mounted, labels, .. } if mounted == name => Some(labels.clone()),
        _ => None,
    });
    let labels = labels.unwrap_or_default();
    NewVolume { name: name.to_owned(), labels, ..NewVolume::default() }
}

fn image_mount(name: &str, target: String) -> Mount {
    Mount::Volume {
        name: name.to_owned(),
        target,
        read_only: false,
        no_copy: false,
        subpath: String::new(),
        driver: String::new(),
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
    }
}

/// `error` is that of the report to the managers.
fn awaits_record(volume: &str, error: Option<tonic::Status>) -> ExecError {
    let output = Output(error.map(|it| it.message().to_owned()).unwrap_or_default());
    ExecError::Waits(TaskFault::AwaitsVolumeRecord { volume: volume.to_owned(), output })
}

fn without_pool(volume: &str, cause: Box<CopyFault>) -> ExecError {
    ExecError::Refused(TaskFault::PoolUnavailable { volume: volume.to_owned(), cause })
}

fn failed(error: impl Into<swarm_runtime::Error>) -> ExecError {
    read("check the volumes of", error.into())
}
