//! Objects for tests.

use std::sync::Arc;

use swarm_types::object::deployment::{DeploymentState, DeploymentView, ServiceView};
use swarm_types::object::task::{TaskStatus, Template};
use swarm_types::provenance::Provenance;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{ClusterTime, IdSource, Meta, Service, Task, TaskState, Timestamp};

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
        data_hostname: String::new(),
        has_deployer: false,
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

pub(crate) fn deployment(state: DeploymentState, services: Vec<ServiceView>) -> DeploymentView {
    DeploymentView {
        id: IdSource::seeded(1).draw(),
        stack: "shop".to_owned(),
        revision: 8,
        caller: String::new(),
        provenance: Provenance::default(),
        fork_source: String::new(),
        build_commits: Vec::new(),
        is_first: false,
        is_rollback: false,
        target_revision: 0,
        undo_revision: None,
        data_undo_revision: None,
        index: 0,
        created_at: Timestamp::default(),
        state,
        failures: Vec::new(),
        services,
        offers_data_rollback: false,
        drifted_services: Vec::new(),
        stopped_services: Vec::new(),
        lost_images: Vec::new(),
    }
}
