//! The record of a container: what the node keeps of it.

use std::sync::Arc;

use swarm_proto::v1::{ContainerRecord, ContainerSettings};
use swarm_proto::{DecodeError, field};
use swarm_types::object::Meta;
use swarm_types::object::task::{ContainerStatus, Template};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::{EndpointSpec, PortConfig, PublishMode};
use swarm_types::spec::task::{TaskRuntime, TaskSpec};
use swarm_types::text::grammar::port_key;
use swarm_types::{ClusterTime, Task, TaskId, TaskState, TaskStatus};

use crate::record_files::RecordFiles;

pub(super) type Records = RecordFiles<ContainerRecord>;

/// The container as a task of no service, which is what the executor carries out.
pub(super) fn task(record: &ContainerRecord) -> Result<Task, DecodeError> {
    let ContainerSettings { name, spec, ports, exposed_ports, publish_all, .. } =
        record.settings.clone().unwrap_or_default();
    let mut ports: Vec<PortConfig> =
        ports.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?;
    if publish_all {
        for (target, protocol) in exposed_ports.iter().filter_map(|key| port_key(key).ok()) {
            if ports.iter().all(|it| (it.target, it.protocol) != (target, protocol)) {
                ports.push(PortConfig { target, protocol, ..PortConfig::default() });
            }
        }
    }
    for port in &mut ports {
        port.mode = PublishMode::Host;
    }
    let mut spec: TaskSpec = spec.unwrap_or_default().try_into()?;
    if let TaskRuntime::Container(container) = &mut spec.runtime {
        swarm_types::labels::derive(&mut **container);
    }
    let template = Template {
        service: None,
        spec_version: 0,
        service_annotations: Annotations { name, ..Annotations::default() },
        endpoint: EndpointSpec { ports, ..EndpointSpec::default() },
        global: false,
        spec,
    };
    let id: TaskId = field::id(&record.id, "id")?;
    let created_at = ClusterTime(record.created_at_ns);
    Ok(Task {
        id,
        meta: Meta { created_at, updated_at: created_at, ..Meta::default() },
        template: Arc::new(template),
        slot: 0,
        node: None,
        desired: TaskState::Running,
        desired_reason: None,
        status: TaskStatus {
            container: Some(ContainerStatus { id: id.to_string(), ..ContainerStatus::default() }),
            ..TaskStatus::default()
        },
        replaces: None,
        start_after: ClusterTime(0),
        ran_at: ClusterTime(0),
        earlier_attempts: 0,
        is_move: false,
        needs_folders: false,
        data_hostname: String::new(),
        has_deployer: false,
        desired_since: ClusterTime::default(),
        verdict: Default::default(),
        earlier_failures: Vec::new(),
        primary: None,
        outlives_primary: false,
        earlier_starts: Vec::new(),
        networks: Vec::new(),
        generic: Vec::new(),
        volumes: Vec::new(),
        job_iteration: None,
    })
}
