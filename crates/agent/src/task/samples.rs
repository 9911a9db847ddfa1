//! Tasks for tests.

use std::sync::Arc;

use swarm_types::object::Meta;
use swarm_types::spec::Annotations;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::service::EndpointSpec;
use swarm_types::spec::task::{NetworkAttachmentConfig, TaskRuntime, TaskSpec};
use swarm_types::{ClusterTime, IdSource, Task, TaskState, TaskStatus, Template};

/// Task `slot` of service `web` on the host's network. It is assigned and should run.
pub(crate) fn task(slot: u64, change: impl FnOnce(&mut TaskSpec)) -> Task {
    let mut ids = IdSource::seeded(slot);
    let container = ContainerSpec { image: "web:1".to_owned(), ..ContainerSpec::default() };
    let mut spec = TaskSpec {
        runtime: TaskRuntime::Container(Box::new(container)),
        networks: vec![NetworkAttachmentConfig::default()],
        ..TaskSpec::default()
    };
    change(&mut spec);
    let template = Template {
        service: Some(IdSource::seeded(0).draw()),
        spec_version: 1,
        service_annotations: Annotations { name: "web".to_owned(), ..Annotations::default() },
        endpoint: EndpointSpec::default(),
        global: false,
        spec,
    };
    Task {
        id: ids.draw(),
        meta: Meta::default(),
        template: Arc::new(template),
        slot,
        node: Some(ids.draw()),
        desired: TaskState::Running,
        desired_reason: None,
        status: TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() },
        replaces: None,
        start_after: ClusterTime::default(),
        ran_at: ClusterTime::default(),
        networks: Vec::new(),
        generic: Vec::new(),
        job_iteration: None,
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
        volumes: Vec::new(),
    }
}

/// The same task with another desired state.
pub(crate) fn wanted(task: &Task, desired: TaskState) -> Task {
    Task { desired, ..task.clone() }
}

/// The same task with that observed state, as a manager would send it.
pub(crate) fn observed(task: &Task, state: TaskState) -> Task {
    Task { status: TaskStatus { state, ..task.status.clone() }, ..task.clone() }
}
