//! Keeps the files that a task has written to an anonymous volume, once the managers give it an automatic one.
//!
//! The volume is renamed, so the container keeps running on the same files.

use std::collections::BTreeSet;

use swarm_runtime::Error;
use swarm_storage::volumes::NewVolume;
use swarm_types::object::volume::{CurrentCopy, TaskVolume};
use swarm_types::spec::mount::clean_target;
use swarm_types::volume_names::anonymous_name;
use swarm_types::{Task, TaskId};
use tracing::{info, warn};

use super::NodeVolumes;

impl NodeVolumes {
    /// Names the volumes of running tasks. `done` remembers the tasks and volumes that need no further look.
    pub(super) async fn adopt_running(&self, done: &mut BTreeSet<(TaskId, String)>) {
        let mut due = Vec::new();
        {
            let tasks = self.tasks.subscribe();
            let tasks = tasks.borrow();
            done.retain(|(id, _)| tasks.contains_key(id));
            for task in tasks.values().map(|it| &it.task).filter(|it| it.status.has_process()) {
                let new = without_data(task)
                    .filter(|it| !done.contains(&(task.id, it.mount.name.clone())));
                due.extend(new.map(|volume| (task.clone(), volume.clone())));
            }
        }
        for (task, volume) in due {
            match self.adopt(&task, &volume).await {
                Ok(()) => _ = done.insert((task.id, volume.mount.name)),
                Err(error) => {
                    warn!(volume = volume.mount.name, %error, "cannot adopt an anonymous volume; retrying")
                }
            }
        }
    }

    async fn adopt(&self, task: &Task, volume: &TaskVolume) -> Result<(), Error> {
        if self.name_volume(task.id, volume).await?
            && let Some(required) = &volume.copy
        {
            let named = NewVolume { name: volume.mount.name.clone(), ..NewVolume::default() };
            self.runtime.storage().provide_copy(named, required.clone()).await?;
            // The volume learns which image writes it. It has no earlier record that could refuse that image.
            let _ = self.guard_image(task, Some(task.id.as_str())).await;
            info!(task = %task.id, volume = volume.mount.name, "adopted an anonymous volume");
        }
        Ok(())
    }

    /// Gives a new task the files of the last one in its slot, which may have ended before their adoption.
    pub(super) async fn adopt_predecessor(&self, task: &Task) -> Result<(), Error> {
        let last = {
            let tasks = self.tasks.subscribe();
            let tasks = tasks.borrow();
            let in_slot = tasks.values().map(|it| &it.task);
            let in_slot =
                in_slot.filter(|it| it.service() == task.service() && it.slot == task.slot);
            let has_run = |it: &&Task| it.status.container.as_ref().is_some_and(|it| it.pid > 0);
            in_slot.filter(has_run).max_by_key(|it| it.meta.created_at).map(|it| it.id)
        };
        let Some(last) = last else { return Ok(()) };
        for volume in without_data(task) {
            self.name_volume(last, volume).await?;
        }
        Ok(())
    }

    async fn name_volume(&self, container: TaskId, volume: &TaskVolume) -> Result<bool, Error> {
        let target = clean_target(&volume.mount.target).unwrap_or_default();
        match self.runtime.name_own_volume(container.as_str(), &target, &volume.mount.name).await {
            Err(Error::NotFound { .. }) => Ok(false),
            named => named,
        }
    }
}

/// The task's automatic volumes for which the managers know of no data.
fn without_data(task: &Task) -> impl Iterator<Item = &TaskVolume> {
    let service = &task.template.service_annotations.name;
    task.volumes.iter().filter(move |it| {
        it.copy.as_ref().is_none_or(|required| required.copy == CurrentCopy::Initial)
            && it.mount.name == anonymous_name(service, task.slot, &it.mount.target)
    })
}
