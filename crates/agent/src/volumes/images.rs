//! Keeps the image of a task off files that a newer image has changed.
//!
//! The node checks twice: when it prepares the task, while the newer task still runs, and before the
//! start, when that task has ended. A refused task waits. The managers see the reason in the next
//! report of the volumes, and replace the task.

use std::time::Duration;

use swarm_types::Task;
use tokio::time::timeout;
use tracing::warn;

use super::NodeVolumes;
use crate::executor::ExecError;
use crate::executor::errors::read;

/// How long the report of a failed task waits for the report of its volumes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

impl NodeVolumes {
    /// Fails with [`ExecError::Waits`] if a volume refuses the task's image. Otherwise the volumes
    /// record that image, if the task's container is `starting`.
    pub(super) async fn guard_image(
        &self,
        task: &Task,
        starting: Option<&str>,
    ) -> Result<(), ExecError> {
        for volume in &task.volumes {
            let (name, Some(guard)) = (&volume.mount.name, &volume.image_guard) else { continue };
            let storage = self.runtime.storage();
            let newer = storage.guard_image(name, guard.clone(), starting.map(str::to_owned));
            if let Some(newer) =
                newer.await.map_err(|it| read("check the volumes of", it.into()))?
            {
                return Err(ExecError::Waits(guard.refusal(name, &newer)));
            }
        }
        Ok(())
    }

    /// Reports whether a failed task has changed its volumes, so that the managers begin no rollback
    /// that this node would refuse.
    pub(crate) async fn after_failure(&self, task: &Task) {
        if task.volumes.iter().all(|it| it.image_guard.is_none()) {
            return;
        }
        let report = async {
            for volume in &task.volumes {
                let Some(guard) = &volume.image_guard else { continue };
                let name = volume.mount.name.as_str();
                let service = guard.service.clone();
                if let Err(error) = self.runtime.storage().compare_checkpoints(name, service).await
                {
                    warn!(volume = name, %error, "cannot look for changes of a volume");
                }
            }
            self.report().await
        };
        // `keep_reported` repeats a report that fails.
        let _ = timeout(REPORT_TIMEOUT, report).await;
    }
}
