//! Names a mount that the user of a failed task may not use.

use std::time::Duration;

use swarm_runtime::{DeniedMount, DeniedSource};
use swarm_types::Task;
use swarm_types::fault::AccessFault;
use tokio::time::timeout;
use tracing::debug;

use super::containerd::Containerd;

/// How long the check may delay the report of a failure, such as when an NFS server is gone.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Containerd {
    /// Prefers a path that the user cannot even read, because that is the surer cause.
    pub(super) async fn access_fault(&self, task: &Task) -> Option<AccessFault> {
        let denied = timeout(TIMEOUT, self.runtime.denied_mounts(task.id.as_str())).await.ok()?;
        let denied = denied.inspect_err(|error| {
            debug!(task = %task.id, %error, "cannot check the owners of mounts");
        });
        let mut denied = denied.ok()?;
        denied.sort_by_key(|it| it.denial.may_read);
        denied.into_iter().find_map(|it| self.describe(task, it))
    }

    fn describe(&self, task: &Task, mount: DeniedMount) -> Option<AccessFault> {
        let denial = Box::new(mount.denial);
        let node = self.node.hostname.clone();
        match mount.source {
            DeniedSource::Volume { name, folder } => {
                let folder = folder.display().to_string();
                Some(AccessFault::Volume { denial, volume: name, node, folder })
            }
            DeniedSource::NewVolume => Some(AccessFault::NewVolume { denial }),
            DeniedSource::Bind(source) => {
                Some(AccessFault::HostPath { denial, node, source: source.display().to_string() })
            }
            DeniedSource::File => self.payloads.denied(task, denial),
        }
    }
}
