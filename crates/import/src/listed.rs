//! Docker's objects, with only the fields on which the import decides.
//!
//! The import must also stop a service whose whole spec it cannot read. A spec that is edited or compared
//! stays JSON, so that it keeps the fields that Swarm does not know.

use std::collections::BTreeMap;

use anyhow::Context;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_docker_json::schema::mount::Mount;
use swarm_docker_json::schema::service::ServiceMode;
use swarm_docker_json::schema::{ObjectVersion, decode, node};

/// Label of a service that `swarm import` has stopped. The import reads such a service from its
/// previous spec.
pub const STOPPED_LABEL: &str = "swarm.import.stopped";

/// Reads an object. Keys match in any case. The error names the `kind`, the object and the field.
pub(crate) fn try_one<T: DeserializeOwned>(kind: &str, object: &Value) -> anyhow::Result<T> {
    decode(object).with_context(|| format!("read {kind} {} of the old cluster", name(object)))
}

/// The name of an object for a message, or else its id.
pub(crate) fn name(object: &Value) -> String {
    let Object { id, name, spec, .. } = one(object);
    [spec.name, name, id].into_iter().find(|it| !it.is_empty()).unwrap_or_else(|| "?".to_owned())
}

/// As [`try_one`], for each object of a list.
pub(crate) fn try_all<T: DeserializeOwned>(kind: &str, list: &Value) -> anyhow::Result<Vec<T>> {
    list.as_array().into_iter().flatten().map(|it| try_one(kind, it)).collect()
}

/// Reads a part of answers that have passed [`crate::read::Answers::check`].
pub(crate) fn one<T: DeserializeOwned + Default>(object: &Value) -> T {
    decode(object).unwrap_or_default()
}

/// As [`one`], for each object of a list.
pub(crate) fn all<T: DeserializeOwned + Default>(list: &Value) -> Vec<T> {
    list.as_array().into_iter().flatten().map(one).collect()
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Service {
    pub(crate) id: String,
    pub(crate) spec: Spec,
    pub(crate) previous_spec: Option<Spec>,
}

impl Service {
    /// The spec from before an import stopped the service; `None` if none did.
    pub(crate) fn spec_before_stop(&self) -> Option<&Spec> {
        if self.is_stopped() { self.previous_spec.as_ref() } else { None }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.spec.labels.contains_key(STOPPED_LABEL)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Spec {
    pub(crate) name: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) mode: ServiceMode,
    pub(crate) task_template: TaskSpec,
    pub(crate) endpoint_spec: EndpointSpec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct EndpointSpec {
    pub(crate) ports: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct TaskSpec {
    pub(crate) container_spec: ContainerSpec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ContainerSpec {
    pub(crate) mounts: Vec<Mount>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Task {
    pub(crate) service_id: String,
    pub(crate) node_id: String,
    pub(crate) slot: Option<u64>,
    pub(crate) desired_state: String,
    pub(crate) spec: TaskSpec,
    pub(crate) status: TaskStatus,
    pub(crate) networks_attachments: Vec<NetworkAttachment>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct TaskStatus {
    pub(crate) state: String,
    pub(crate) err: String,
}

impl TaskStatus {
    pub(crate) fn has_ended(&self) -> bool {
        ["complete", "shutdown", "failed", "rejected", "remove", "orphaned"]
            .contains(&self.state.as_str())
    }
}

/// What identifies an object of any kind. Only a listed network has its name outside the spec.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Object {
    pub(crate) id: String,
    pub(crate) version: ObjectVersion,
    pub(crate) name: String,
    pub(crate) spec: ObjectSpec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ObjectSpec {
    pub(crate) name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NetworkAttachment {
    pub(crate) network: Network,
}

/// A task's network has only the id and the spec. A listed one has no spec.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Network {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) scope: String,
    pub(crate) ingress: bool,
    pub(crate) spec: NetworkSpec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NetworkSpec {
    pub(crate) name: String,
    pub(crate) ipam_options: IpamOptions,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct IpamOptions {
    pub(crate) configs: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Node {
    pub(crate) id: String,
    pub(crate) spec: node::Spec,
    pub(crate) description: NodeDescription,
    pub(crate) status: NodeStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NodeDescription {
    pub(crate) hostname: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NodeStatus {
    pub(crate) addr: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Image {
    pub(crate) id: String,
    pub(crate) size: i64,
    pub(crate) config: ImageConfig,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ImageConfig {
    pub(crate) entrypoint: Vec<String>,
    pub(crate) cmd: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Info {
    pub(crate) swarm: SwarmInfo,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct SwarmInfo {
    pub(crate) node_id: Option<String>,
}
