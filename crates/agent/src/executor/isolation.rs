//! Applies the [isolation](swarm_types::isolation) of drills and forks to a container on this node.

use swarm_net::dns::TaskResolver;
use swarm_net::{AttachRequest, Mode};
use swarm_runtime::{ContainerConfig, Mount};
use swarm_types::Task;
use swarm_types::isolation::{Isolation, WayOut};

use super::ExecError;
use super::containerd::Containerd;
use super::errors::read;

impl Containerd {
    /// Keeps the logs of an isolated container on this node, and refuses a [`WayOut`]. The scheduler
    /// assigns no such task, but it does not see plain containers.
    pub(super) async fn isolate_container(
        &self,
        task: &Task,
        config: &mut ContainerConfig,
    ) -> Result<(), ExecError> {
        let Some(networks) = &self.networks else { return Ok(()) };
        let is_drill = networks.is_drill().await;
        let Some(isolation) = Isolation::of(&task.template.service_annotations, is_drill) else {
            return Ok(());
        };
        config.log_server = None;
        if let Some(way_out) = WayOut::of_spec(task.spec()) {
            return Err(isolation.forbids(way_out).into());
        }
        for mount in &config.mounts {
            if let Mount::Volume { name, .. } = mount
                && !name.is_empty()
            {
                let volume = self
                    .runtime
                    .storage()
                    .volume(name)
                    .await
                    .map_err(|it| read("prepare", it.into()))?;
                if volume.is_some_and(|it| !it.options.is_empty()) {
                    return Err(isolation.forbids(WayOut::Volume(name.clone())).into());
                }
            }
        }
        Ok(())
    }
}

/// Limits the links and name servers of a fork's task. Without outbound access it gets no link to its
/// host, so its isolation doesn't depend on a firewall rule.
pub(super) fn isolate_network(task: &Task, request: &mut AttachRequest, names: &mut TaskResolver) {
    let Some(fork) = &task.template.service_annotations.fields.fork else { return };
    let has_way_out = fork.allows_outbound && request.mode != Mode::None;
    request.mode = if has_way_out { Mode::Outbound } else { Mode::None };
    request.ports.clear();
    // The resolver forwards queries from the host's namespace.
    names.internal_only |= !has_way_out;
}
