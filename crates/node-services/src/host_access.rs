//! Asks the managers before a plain container or a privileged command runs with host access.

use futures::FutureExt;
use swarm_access::exposure_refusal;
use swarm_agent::{ContainerExposure, ContainerService};
use swarm_types::host_access::{Exposure, host_access};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::sidecar::service_of;
use swarm_types::{Task, TaskId};
use tonic::Status;

use crate::LocalNode;

impl LocalNode {
    /// The service for plain containers, with this node's check.
    pub(crate) fn container_service(&self) -> ContainerService {
        let node = self.clone();
        let check = move |exposure| {
            let node = node.clone();
            async move { node.check_exposure(exposure).await }.boxed()
        };
        ContainerService { containers: self.containers.clone(), check: Box::new(check) }
    }

    /// Checks `exec --privileged` in a task or plain container of this node.
    pub(crate) async fn check_privileged_exec(&self, id: TaskId) -> Result<(), Status> {
        let mut exposure = self.containers.exposure(id);
        exposure.own.settings.insert(0, "exec --privileged".to_owned());
        self.check_exposure(exposure).await.map_err(Status::permission_denied)
    }

    async fn check_exposure(&self, container: ContainerExposure) -> Result<(), String> {
        if self.is_standalone() {
            return Ok(());
        }
        let mut exposure = self.with_local_tasks(container);
        // A spec does not show the options of a volume that was created before.
        for name in &exposure.volumes {
            let volume =
                self.runtime.storage().volume(name).await.map_err(|error| error.to_string())?;
            if volume.is_some_and(|it| !it.options.is_empty()) {
                exposure.settings.push(format!("volumes {name}"));
            }
        }
        if exposure.is_harmless() {
            return Ok(());
        }
        let error = match self.ask_managers(&exposure).await {
            Ok(refusal) => return refusal.map_or(Ok(()), Err),
            Err(error) => error,
        };
        // Without managers, an admin must still be able to start tools such as a monitoring agent.
        let Some(setting) = exposure.settings.first() else { return Ok(()) };
        let Some(shared) = self.shared_with_services(&exposure).await else { return Ok(()) };
        Err(format!(
            "cannot check whether a deployer would get the host access of this container ({setting}) \
             through {shared}: {}; leave out that setting, or try again later",
            error.message()
        ))
    }

    /// Adds the host access of the tasks that a container joins, and the sidecars that share their processes.
    fn with_local_tasks(&self, container: ContainerExposure) -> Exposure {
        let ContainerExposure { own: mut exposure, joined_tasks } = container;
        let Some(member) = self.current_member() else { return exposure };
        let tasks = member.tasks.borrow();
        for joined in joined_tasks.iter().filter_map(|id| tasks.get(id)) {
            exposure
                .settings
                .extend(host_access(joined.task.spec()).into_iter().map(|it| it.setting));
        }
        let links = Vec::from_iter(tasks.values().filter_map(|it| process_link(&it.task)));
        let is_new = |known: &[TaskId], ends: &[TaskId; 2]| {
            known.contains(&ends[0]) != known.contains(&ends[1])
        };
        while let Some(ends) = links.iter().find(|ends| is_new(&exposure.tasks, ends)) {
            exposure.tasks.retain(|it| !ends.contains(it));
            exposure.tasks.extend(ends);
        }
        exposure
    }

    /// A manager reads its own replica, so that it also answers without a quorum.
    async fn ask_managers(&self, exposure: &Exposure) -> Result<Option<String>, Status> {
        let stopped = || Status::unavailable("this node has no contact with its cluster");
        let member = self.member().await?.ok_or_else(stopped)?;
        let state = member.manager.as_ref().map(|it| it.raft().snapshot());
        match state.filter(|it| it.cluster().is_some()) {
            Some(state) => Ok(exposure_refusal(&state, exposure)),
            None => member.volumes.exposure_refusal(exposure.clone()).await,
        }
    }

    /// Names a task of the exposure, or a volume that this node knows to be a service's.
    async fn shared_with_services(&self, exposure: &Exposure) -> Option<String> {
        if let Some(task) = exposure.tasks.first() {
            return Some(format!("task {task}"));
        }
        for name in &exposure.volumes {
            // A volume that cannot be read may be a service's.
            if self.is_volume_of_service(name).await.unwrap_or(true) {
                return Some(format!("volume {name}"));
            }
        }
        None
    }

    async fn is_volume_of_service(&self, name: &str) -> Result<bool, swarm_runtime::Error> {
        let Some(volume) = self.runtime.storage().volume(name).await? else { return Ok(false) };
        let is_marked =
            self.runtime.storage().reported_volume(name).await?.is_some_and(|it| it.mark.is_some());
        let users = self.runtime.volume_users().await?.remove(name).unwrap_or_default();
        let is_task = |id: &String| id.parse().is_ok_and(|id| self.containers.task(id).is_none());
        Ok(is_marked || volume.labels.contains_key(NAMESPACE_LABEL) || users.iter().any(is_task))
    }
}

/// A sidecar and its primary, if they share their processes.
fn process_link(task: &Task) -> Option<[TaskId; 2]> {
    service_of(&task.spec().container()?.pid)?;
    Some([task.id, task.primary?])
}
