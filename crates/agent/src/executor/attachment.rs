//! Attachment tasks. Another program runs the container; the agent only connects its network.

use swarm_net::{AttachRequest, Mode};
use swarm_types::spec::service::PortConfig;
use swarm_types::{Task, TaskId};

use super::config::{self, host_port};
use super::containerd::Containerd;
use super::{ExecError, Exit, resolv};

impl Containerd {
    /// Connects the container to the networks of the task.
    pub(super) async fn connect(&self, task: &Task) -> Result<(), ExecError> {
        let (Some(networks), Some(records)) = (&self.networks, &self.records) else {
            return Err(ExecError::Unsupported { field: "TaskTemplate.NetworkAttachmentSpec" });
        };
        let record = records.of(task.id).ok_or(ExecError::Gone)?;
        if record.is_own() {
            // Its container takes the address when it is connected.
            return Ok(());
        }
        let ports = record.request.ports.into_iter().map(PortConfig::try_from);
        let ports = ports.map(|port| port.map(host_port)).collect::<Result<_, _>>();
        let request = AttachRequest {
            mode: Mode::Gateway,
            ports: ports.map_err(|error| config::wrong("Ports", &error))?,
            networks: config::networks(task),
            avoids_mesh: true,
        };
        networks.attach(task.id, &request, resolv::resolver(task)).await.map(drop)
    }

    /// Resolves when the container is gone, or when its runtime detached it.
    pub(super) async fn disconnected(&self, task: TaskId) -> Result<Exit, ExecError> {
        if let Some(records) = &self.records {
            records.ended(task).await;
        }
        self.free(task).await?;
        Ok(Exit { code: 0, at: None, out_of_memory: None })
    }
}
