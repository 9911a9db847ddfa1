//! Keeps the tasks of a renamed service until its successors are ready.
//!
//! The service itself is gone, so nothing restarts or moves these tasks. The proxy and the routing mesh send
//! them the requests of the services that list it among their [predecessors](Service::predecessors).

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::{Service, ServiceId, Task};

use super::release_order::is_in_the_way;
use crate::data::writers::storage_of_task;
use crate::facts::slots::{ServiceSlots, serves};
use crate::facts::stack::newest;

/// Interval at which such a task looks at the successors.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether a task of the `removed` service keeps serving, because its successor is still starting.
pub(super) fn stands_in(view: &Snapshot, removed: ServiceId, task: &Task) -> bool {
    let Some(node) = task.node.and_then(|id| view.node(&id)) else { return false };
    if node.gives_up_tasks() || !task.wanted() || !serves(view, task) {
        return false;
    }
    // The successor is one of the services in the stack's newest deployment.
    let stack = task.template.service_annotations.stack();
    let Some(deployment) = newest(view, stack) else { return false };
    let services = Vec::from_iter(
        deployment.services.iter().filter_map(|entry| view.service_by_name(&entry.name)),
    );
    let has_starting_successor = services
        .iter()
        .any(|service| service.predecessors.contains(&removed) && is_starting(view, service));
    if !has_starting_successor {
        return false;
    }
    // The stack needs the task's port, address or capacity.
    if services.iter().any(|waiting| is_in_the_way(view, task, waiting)) {
        return false;
    }
    // A task with data stops at once: either the successor needs that data, or it would never see the writes.
    storage_of_task(view, task).is_empty()
}

/// Whether the service should run, and its tasks are not all ready and proven yet.
fn is_starting(view: &Snapshot, service: &Service) -> bool {
    if service.removal.is_some() || service.is_stopped() {
        return false;
    }
    let slots = ServiceSlots::of(view, service);
    slots.ready() < slots.desired || slots.is_unplaced || slots.awaits_verdict()
}
