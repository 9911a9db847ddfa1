//! Whether the release of a deployment serves its clients. It does so before the deployment completes, which
//! also waits for the monitor period and for the old tasks to stop.

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DeployAction, DeploymentState, ReleaseStage};
use swarm_types::{Deployment, Service, Task, Timestamp};

use super::service_of;
use crate::facts::slots::ServiceSlots;
use crate::route_statuses;

/// How far the deployment's new tasks are from serving clients. It is `Pending` until each slot of the changed
/// servers has a ready new task and their routes wait for nothing, and stays so if no server with tasks
/// changes. `now` decides whether certificates are valid.
#[must_use]
pub fn release_stage(view: &Snapshot, deployment: &Deployment, now: Timestamp) -> ReleaseStage {
    if !matches!(deployment.status.state, DeploymentState::Running | DeploymentState::Completed) {
        return ReleaseStage::Pending;
    }
    let changed = deployment.services.iter().filter(|it| {
        matches!(it.action, DeployAction::Create | DeployAction::Update | DeployAction::Await)
    });
    let mut servers: Vec<&Service> = Vec::new();
    let mut stage = ReleaseStage::Serving;
    for entry in changed {
        let Some(service) = service_of(view, deployment.stack(), &entry.name) else {
            return ReleaseStage::Pending;
        };
        if service.spec.mode.is_job() || entry.is_one_shot(Some(service)) {
            continue;
        }
        let slots = ServiceSlots::of(view, service);
        if slots.is_unplaced || slots.ready() < slots.desired {
            return ReleaseStage::Pending;
        }
        let tasks = Vec::from_iter(slots.all.iter().filter_map(|slot| slots.ready_task(slot)));
        // The service wants no tasks, as when it is scaled to 0.
        if tasks.is_empty() {
            continue;
        }
        // One task that passes its readiness check is enough: the standbys of a database never do.
        if tasks.iter().all(|task| task.fails_readiness()) {
            return ReleaseStage::Pending;
        }
        // Without a check, it is only known that the process has started.
        if !tasks.iter().all(|task| is_checked(task)) {
            stage = ReleaseStage::Started;
        }
        servers.push(service);
    }
    if servers.is_empty() || !are_routed(view, &servers, now) {
        return ReleaseStage::Pending;
    }
    stage
}

/// A task without a check counts as ready from the start of its process, even if that crashes at once.
fn is_checked(task: &Task) -> bool {
    task.has_health_check() || task.has_port_probe() || task.readiness_check().is_some()
}

/// Whether no route of the `services` waits for anything, such as its certificate.
fn are_routed(view: &Snapshot, services: &[&Service], now: Timestamp) -> bool {
    if !services.iter().any(|service| service.spec.is_routed()) {
        return true;
    }
    let is_own = |name: &str| services.iter().any(|service| service.spec.annotations.name == name);
    let routes = route_statuses(view, now);
    routes.iter().filter(|route| is_own(&route.service_name)).all(|route| route.waits_for.is_none())
}
