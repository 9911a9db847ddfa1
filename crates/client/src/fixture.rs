//! Objects for tests.

use std::sync::Arc;

use swarm_types::object::task::{TaskStatus, Template};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{ClusterTime, IdSource, Meta, Service, Task, TaskState};

pub(crate) fn service(replicas: u64) -> Service {
    Service::new(
        IdSource::seeded(1).draw(),
        ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() },
    )
}

pub(crate) fn task(service: &Service, slot: u64, state: TaskState) -> Task {
    let template = Template {
        service: Some(service.id),
        spec_version: 0,
        service_annotations: Default::default(),
        endpoint: Default::default(),
        global: false,
        spec: service.spec.task.clone(),
    };
    Task {
        id: IdSource::system().draw(),
        meta: Meta::default(),
        template: Arc::new(template),
        slot,
        node: None,
        desired: TaskState::Running,
        desired_reason: None,
        status: TaskStatus { state, ..TaskStatus::default() },
        replaces: None,
        start_after: ClusterTime::default(),
        networks: Vec::new(),
        generic: Vec::new(),
        job_iteration: None,
        earlier_attempts: 0,
        is_move: false,
        needs_folders: false,
        desired_since: ClusterTime::default(),
        verdict: Default::default(),
        earlier_failures: Vec::new(),
        primary: None,
        outlives_primary: false,
        earlier_starts: Vec::new(),
        ran_at: ClusterTime::default(),
        volumes: Vec::new(),
    }
}
