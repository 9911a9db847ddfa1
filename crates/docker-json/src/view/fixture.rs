//! Objects for the tests of views, also for those of the Docker API.

use std::sync::Arc;

use swarm_types::object::task::ContainerStatus;
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{ClusterTime, IdSource, Meta, Service, Task, TaskState, TaskStatus, Template};

/// A service with image `web:1`.
pub fn service(name: &str, seed: u64) -> Service {
    let mut spec = ServiceSpec::default();
    spec.annotations.name = name.to_owned();
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        "docker.io/library/web:1".clone_into(&mut container.image);
    }
    Service::new(IdSource::seeded(seed).draw(), spec)
}

/// Port 80 on its node's 8080.
pub fn host_ports() -> Vec<PortConfig> {
    let mode = PublishMode::Host;
    vec![PortConfig { target: 80, published: 8080, mode, ..PortConfig::default() }]
}

/// A task of the service `web` in that state.
pub fn task(state: TaskState) -> Task {
    let service = service("web", 1);
    let template = Template {
        service: Some(service.id),
        spec_version: 1,
        service_annotations: service.spec.annotations.clone(),
        endpoint: service.spec.endpoint.clone(),
        global: false,
        spec: service.spec.task,
    };
    let container = Some(ContainerStatus { pid: 1, ..ContainerStatus::default() });
    Task {
        id: IdSource::seeded(2).draw(),
        meta: Meta::default(),
        template: Arc::new(template),
        slot: 1,
        node: None,
        desired: TaskState::Running,
        desired_reason: None,
        status: TaskStatus { state, container, ..TaskStatus::default() },
        replaces: None,
        start_after: ClusterTime::default(),
        ran_at: ClusterTime(1),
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
