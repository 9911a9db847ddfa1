//! Changes the limits of a container.

use containerd_client::services::v1::{Container, UpdateContainerRequest, UpdateTaskRequest};
use futures::future::BoxFuture;
use oci_spec::runtime::{LinuxResources, Spec};
use prost_types::{Any, FieldMask};
use serde_json::{Value, json};

use super::spec::{self, HostFeatures};
use super::{CgroupSettings, Resources, Status, list};
use crate::rpc::{PROCESS_TIMEOUT, RPC_TIMEOUT, rpc};
use crate::{Error, Runtime};

const RESOURCES: &str = "types.containerd.io/opencontainers/runtime-spec/1/LinuxResources";

impl Runtime {
    /// Changes the limits of a container, now and after each start. Its `oom_score_adj` stays.
    ///
    /// # Errors
    ///
    /// [`Error::BadConfig`] when the host cannot enforce the limits, [`Error::NotFound`], and
    /// [`Error::Containerd`] when the container uses more than a new limit. After an error the old
    /// limits stay.
    pub fn update<'a>(
        &'a self,
        id: &'a str,
        wanted: Resources,
        cgroup: &'a CgroupSettings,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // The turn comes first: its wait has no deadline, so it must not delay freezes.
            let _turn = self.lives.lock(id).await;
            let _thawed = self.await_thaw(id).await?;
            let record = self.container(id).await?;
            let mut spec = list::spec(&record)?;
            let bounds = spec::resources(wanted, cgroup, Vec::new(), &HostFeatures::read(false))?;
            if let Status::Running { .. } | Status::Paused { .. } = self.status(id).await? {
                let value = present(&bounds).map_err(encoded)?.to_string().into_bytes();
                let resources = Some(Any { type_url: RESOURCES.into(), value });
                let container_id = id.to_owned();
                let request =
                    UpdateTaskRequest { container_id, resources, ..UpdateTaskRequest::default() };
                rpc("change limits", PROCESS_TIMEOUT, self.link.tasks().update(request)).await?;
                self.limit_pids(id);
            }
            if let Some(extension) =
                spec.linux_mut().as_mut().and_then(|linux| linux.resources_mut().as_mut())
            {
                extension.set_cpu(bounds.cpu().clone());
                extension.set_memory(*bounds.memory());
                extension.set_pids(*bounds.pids());
                extension.set_block_io(bounds.block_io().clone());
            }
            self.store_spec(&record, &spec).await
        })
    }

    /// Replaces the configuration that runc gets at the next start.
    pub(super) async fn store_spec(&self, record: &Container, spec: &Spec) -> Result<(), Error> {
        let value = serde_json::to_vec(spec).map_err(encoded)?;
        let spec = record.spec.clone().map(|known| Any { value, ..known });
        let request = UpdateContainerRequest {
            container: Some(Container { id: record.id.clone(), spec, ..Container::default() }),
            update_mask: Some(FieldMask { paths: vec!["spec".into()] }),
        };
        rpc("update container", RPC_TIMEOUT, self.link.containers().update(request)).await.map(drop)
    }
}

fn encoded(why: serde_json::Error) -> Error {
    Error::BadConfig { field: "spec", why: why.to_string() }
}

/// The limits to send to runc for a running container. runc keeps the old value of a limit that is
/// absent, so an absent limit becomes -1.
fn present(bounds: &LinuxResources) -> serde_json::Result<Value> {
    let bounds = serde_json::to_value(bounds)?;
    let mut present = json!({
        "cpu": { "quota": -1, "period": 100_000 },
        "memory": { "limit": -1, "swap": -1 },
        "pids": { "limit": -1 },
    });
    for part in ["cpu", "memory", "pids", "blockIO"] {
        let fields = bounds[part].as_object().into_iter().flatten();
        for (key, value) in fields.filter(|(_, value)| !value.is_null()) {
            present[part][key] = value.clone();
        }
    }
    Ok(present)
}
