//! Puts the task of a sidecar into the namespaces of its primary.
//!
//! A sidecar that shares a network never gets links of its own. It joins the file of the primary's namespace,
//! whose name has the id of that task. The primary's links and that file go when it ends, so the sidecar
//! then has no way out, and cannot start. [`swarm_net::kill_switch`] closes the way while the daemon is stopped.
//!
//! [`super::stop_order`] stops the two in turn.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use swarm_runtime::{ContainerConfig, Error, File, Status};
use swarm_types::fault::TaskFault;
use swarm_types::spec::sidecar::service_of;
use swarm_types::{Task, TaskId};
use tokio::time::{sleep, timeout};

use super::ExecError;
use super::containerd::Containerd;
use super::errors::{local, read};

/// When a PID namespace ends, its first process exits last, by at most this time.
const EXIT_LAG: Duration = Duration::from_millis(500);
/// Time in which the managers learn of the end of a primary, and stop its sidecars.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// The content of a sidecar's entry in its primary's list, if it outlives that task.
const OUTLIVES: &str = "outlives";
/// The files that belong to a network.
const NETWORK_FILES: [&str; 3] = ["/etc/hosts", "/etc/resolv.conf", "/etc/hostname"];

impl Containerd {
    /// Points the configuration of a sidecar at its primary. Does nothing for other tasks.
    ///
    /// # Errors
    ///
    /// [`ExecError::Waits`] while the primary has no container.
    pub(super) async fn join_primary(
        &self,
        task: &Task,
        config: &mut ContainerConfig,
    ) -> Result<(), ExecError> {
        let Some((primary, spec)) = primary_of(task)?.zip(task.spec().container()) else {
            return Ok(());
        };
        let shared = match self.runtime.network_of(primary.as_str()).await {
            Err(Error::NotFound { .. }) => return Err(waits_for(primary)),
            found => found.map_err(|error| read("prepare", error))?,
        };
        if spec.target_task.is_some() && spec.user.is_empty() {
            let user = self.runtime.user_of(primary.as_str()).await;
            config.user = user.map_err(|error| read("prepare", error))?;
        }
        config.pid_of = service_of(&spec.pid).map(|_| primary.to_string());
        config.ipc_of = service_of(&spec.ipc).map(|_| primary.to_string());
        if task.spec().shares_network() {
            // A secret or a bind of the primary can have the same target.
            let is_generated = |file: &File| {
                let directory = file.source.parent().and_then(|it| it.parent());
                NETWORK_FILES.contains(&file.target.as_str())
                    && directory == Some(self.files.as_path())
            };
            config.files = shared.files.into_iter().filter(is_generated).collect();
            config.network = shared.network;
            config.hostname = shared.hostname;
        }
        let list = self.sidecar_list(primary);
        let entry = list.join(task.id.as_str());
        let content = if task.outlives_primary { OUTLIVES } else { "" };
        let listed = fs::create_dir_all(&list).and_then(|()| fs::write(entry, content));
        listed.map_err(local("prepare"))
    }

    /// Checks that a sidecar can start, and arms the kill switch of the network that it shares. One that
    /// outlives its primary still needs that network, and has no tunnel to lose.
    ///
    /// # Errors
    ///
    /// [`ExecError::Waits`] unless its primary runs. If that task has ended, the managers stop the sidecar.
    pub(super) async fn watch_primary(&self, task: &Task) -> Result<(), ExecError> {
        let Some(primary) = primary_of(task)? else { return Ok(()) };
        let pid = self.pid(primary).await?.ok_or_else(|| waits_for(primary))?;
        if task.spec().shares_network()
            && !task.outlives_primary
            && let Some(networks) = &self.networks
        {
            networks.arm_kill_switch(primary, pid).map_err(local("watch the primary of"))?;
        }
        Ok(())
    }

    /// Delays the report of a sidecar that has failed together with its primary. Managers that saw only
    /// that failure would apply the sidecar's restart policy, which may allow no replacement.
    pub(super) async fn report_primary_first(&self, task: &Task) {
        let Some(primary) = task.primary else { return };
        if timeout(EXIT_LAG, self.runtime.wait(primary.as_str())).await.is_ok() {
            sleep(REPORT_DELAY).await;
        }
    }

    /// Also true if the task is about to get one.
    pub(super) async fn has_process(&self, task: TaskId) -> Result<bool, ExecError> {
        Ok(self.runtime.has_pending_start(task.as_str()) || self.pid(task).await?.is_some())
    }

    async fn pid(&self, task: TaskId) -> Result<Option<u32>, ExecError> {
        match self.runtime.status(task.as_str()).await {
            Ok(Status::Running { pid } | Status::Paused { pid }) => Ok(Some(pid)),
            Ok(_) | Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(read("look for", error)),
        }
    }

    /// The tasks that have joined a task, also those that have ended.
    pub(super) fn sidecars(&self, primary: TaskId) -> Vec<TaskId> {
        let entries = fs::read_dir(self.sidecar_list(primary)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    /// Whether one of the [`Self::sidecars`] of a task gets its stop signal after that task has exited.
    pub(super) fn outlives(&self, sidecar: TaskId, primary: TaskId) -> bool {
        let entry = self.sidecar_list(primary).join(sidecar.as_str());
        fs::read_to_string(entry).is_ok_and(|it| it == OUTLIVES)
    }

    /// A directory with a file for each sidecar. It is removed with the files of the primary.
    fn sidecar_list(&self, primary: TaskId) -> PathBuf {
        self.files.join(primary.as_str()).join(".sidecars")
    }
}

/// The task that a sidecar joins; `None` for other tasks.
fn primary_of(task: &Task) -> Result<Option<TaskId>, ExecError> {
    let Some(service) = task.spec().primary() else { return Ok(None) };
    let unbound = || ExecError::Spec {
        field: "TaskTemplate",
        why: format!("only the task of a service can join service {service}"),
    };
    task.primary.map(Some).ok_or_else(unbound)
}

fn waits_for(primary: TaskId) -> ExecError {
    ExecError::Waits(TaskFault::PrimaryNotRunning { task: primary })
}
