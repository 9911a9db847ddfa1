//! Keeps the tasks of a renamed service until its successors are ready.
//!
//! The service itself is gone, so nothing restarts or moves these tasks. The proxy and the routing mesh send
//! them the requests of the services that list it among their [predecessors](Service::predecessors).

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::{Service, ServiceId, Task};

use super::release_order::is_in_the_way;
use crate::facts::slots::{ServiceSlots, serves};
use crate::facts::stack::newest;
use crate::volumes::writers::storage_of_task;

/// Interval at which such a task looks at the successors.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether a task of the `removed` service keeps serving. It stops at once if it has data of its own, or if
/// the stack needs its port or its capacity.
pub(super) fn stands_in(view: &Snapshot, removed: ServiceId, task: &Task) -> bool {
    let stays = task.node.and_then(|id| view.node(&id)).is_some_and(|it| !it.gives_up_tasks());
    if !stays || !task.wanted() || !serves(view, task) {
        return false;
    }
    let deployment = newest(view, task.template.service_annotations.stack());
    let entries = deployment.into_iter().flat_map(|it| &it.services);
    let services = Vec::from_iter(entries.filter_map(|it| view.service_by_name(&it.name)));
    if !services.iter().any(|next| next.predecessors.contains(&removed) && is_starting(view, next))
    {
        return false;
    }
    if services.iter().any(|waiting| is_in_the_way(view, task, waiting)) {
        return false;
    }
    // Either the successor needs the task's data, or it would never see the writes.
    storage_of_task(view, task).is_empty()
}

fn is_starting(view: &Snapshot, service: &Service) -> bool {
    let slots = ServiceSlots::of(view, service);
    service.removal.is_none()
        && !service.is_stopped()
        && (slots.ready() < slots.desired || slots.is_unplaced || slots.awaits_verdict())
}
