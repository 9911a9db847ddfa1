//! Moves a task to another node: its successor starts there, and the old task stops when that one serves.

use std::sync::Arc;

use swarm_types::{ClusterTime, Reason, Task};

use super::desired::DesiredService;
use super::new_task::NewTask;
use crate::facts::slots::Slot;
use crate::plan::builder::{PlanBuilder, decided_task};
use crate::schedule::Move;

/// Creates the successor on the other node.
pub(crate) fn relocate(builder: &mut PlanBuilder<'_>, planned: &Move<'_>) {
    let view = builder.view;
    let Some(old) = view.task(&planned.task) else { return };
    let Some(service) = old.service().and_then(|id| view.service(&id)) else { return };
    let tasks: Vec<Arc<Task>> = view.tasks_in_slot(&service.id, old.slot).cloned().collect();
    let slot =
        Slot { number: old.slot, node: None, tasks: tasks.iter().map(Arc::as_ref).collect() };
    let desired = DesiredService::of(builder.view, service, &tasks);
    let new_task = NewTask {
        desired: &desired,
        slot: &slot,
        again: None,
        beside: Some(old),
        moves_to: Some(planned.to),
    };
    let expect = vec![decided_task(old), builder.unchanged(planned.to)];
    new_task.plan(builder, Reason::Uneven, ClusterTime::default(), expect, Vec::new());
}
