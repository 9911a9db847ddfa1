//! Places a sidecar on the node of its primary, and a primary where its sidecars fit too.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::spec::service::DependencyCondition;
use swarm_types::spec::sidecar::MAX_CHAIN;
use swarm_types::{Change, Reason, Task, TaskState, Template};

use super::{Charges, Failures, volumes};
use crate::data::placement::{has_folders, may_have_volumes};
use crate::facts::mounts::Mounter;
use crate::facts::sidecars::{self, is_healthy_for_sidecars, is_live};
use crate::fit::services::suits;
use crate::fit::volume_rule::{TaskVolumes, VolumeRule};
use crate::plan::builder::{PendingTask, PlanBuilder};

/// Gives each sidecar its primary and that node. Returns the tasks to place. The sidecars come first,
/// because their primaries have counted on the capacity.
pub(super) fn bind(builder: &mut PlanBuilder<'_>, waiting: Vec<PendingTask>) -> Vec<PendingTask> {
    let view = builder.view;
    let mut bound = Vec::new();
    let mut others = Vec::new();
    for task in waiting {
        if task.template.spec.primary().is_none() {
            others.push(task);
            continue;
        }
        match primary_task(view, &task) {
            Ok(primary) => {
                // The sidecar's data may be on another node than its primary.
                if may_have_volumes(view, &task.template) || has_folders(&task.template) {
                    follow_volumes(builder, primary);
                }
                bound.push(PendingTask { node: primary.node, primary: Some(primary.id), ..task });
            }
            Err(why) => builder.explain(&task, &why),
        }
    }
    bound.append(&mut others);
    bound
}

/// Restarts a primary whose sidecars have their data on another node, as after `swarm volume move`.
fn follow_volumes(builder: &mut PlanBuilder<'_>, primary: &Task) {
    let view = builder.view;
    // The primary may be a sidecar itself. The task at the start of the chain decides the node.
    let mut root = primary;
    for _ in 0..MAX_CHAIN {
        let Some(next) = root.primary.and_then(|id| view.task(&id)) else { break };
        root = next.as_ref();
    }
    let Some(service) = root.service().and_then(|id| view.service(&id)) else { return };
    let rule = TaskVolumes::of(view, &root.template, root.slot, &builder.bindings).rule;
    // A restart only helps if the data is on one node, and that node takes tasks.
    let VolumeRule::Pinned { node, problem: None, .. } = rule else { return };
    // A global task cannot move, and one that is on the node with the data need not.
    if root.template.global || root.node == Some(node) {
        return;
    }
    // Its successor could not run there.
    if !view.node(&node).is_some_and(|node| suits(&service.spec, node)) {
        return;
    }
    // The task is stopping, or this plan has already decided on it.
    if !root.wanted() || builder.touched(root.id) {
        return;
    }
    let reason = Reason::VolumeOperation;
    let stop = Change::SetDesired { task: root.id, desired: TaskState::Shutdown, reason };
    builder.decide_on(root, reason, Vec::new(), vec![stop]);
}

/// Places a task that has sidecars. They get their node in the next round, so their reservations and new
/// volumes count on that node for the rest of this one.
pub(super) fn place_primary(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    waiting: &PendingTask,
) {
    let view = builder.view;
    let earlier_charges = charges.made.len();
    volumes::place(builder, charges, failures, waiting);
    // `made` lists the tasks placed in this round. It has grown only if this task got a node.
    let Some(node) = charges.made.get(earlier_charges).map(|charge| charge.node) else { return };
    let Some(service) = waiting.template.service.and_then(|id| view.service(&id)) else { return };
    for sidecar in sidecars::family(view, service).into_iter().filter(|it| it.id != service.id) {
        // A task of the sidecar that is still on this node already holds the reservations.
        let is_counted = view
            .tasks_in_slot(&sidecar.id, waiting.slot)
            .any(|task| task.may_run() && task.node == Some(node));
        if !is_counted {
            let template = Template::of(sidecar.id, sidecar.meta.spec_version, &sidecar.spec);
            charges.add(node, &Arc::new(template), Vec::new());
        }
        for mount in Mounter::of_service(sidecar).in_slot(view, waiting.slot) {
            let volume_node = view.volume_by_name(&mount.name).and_then(|volume| volume.node);
            // The volume is new, so it will be created on this node.
            if volume_node.is_none() {
                builder.bindings.entry(mount.name).or_insert(node);
            }
        }
    }
}

/// Extends the `refusal` of a sidecar's node with the reason why no other node is considered.
pub(super) fn explain(view: &Snapshot, waiting: &PendingTask, refusal: TaskFault) -> TaskFault {
    if waiting.primary.is_none() {
        return refusal;
    }
    let Some(node) = waiting.node.and_then(|id| view.node(&id)) else { return refusal };
    let Some(primary) = waiting.template.spec.primary() else { return refusal };
    TaskFault::PrimaryNodeUnsuitable {
        service: primary.to_owned(),
        node: node.description.hostname.clone(),
        cause: Box::new(refusal),
    }
}

/// The task that a sidecar's task joins. A replicated job can join a task of any slot, unless it
/// names one.
///
/// # Errors
///
/// The primary has no such task now.
fn primary_task<'v>(view: &'v Snapshot, waiting: &PendingTask) -> Result<&'v Task, TaskFault> {
    let name = waiting.template.spec.primary().unwrap_or_default();
    let Some(primary) = view.service_by_name(name) else {
        return Err(TaskFault::PrimaryMissing { service: name.to_owned() });
    };
    let joinable: Vec<_> = match (waiting.node, waiting.job_iteration) {
        // A global service or job joins the task on its own node.
        (Some(node), _) => view.tasks_of_service_on_node(&primary.id, &node).collect(),
        // A replicated job joins any task.
        (None, Some(_)) => view.tasks_of_service(&primary.id).collect(),
        // A replica joins the task in the same slot.
        (None, None) => view.tasks_in_slot(&primary.id, waiting.slot).collect(),
    };
    let mut live = joinable.into_iter().filter(|task| is_live(task));
    // The spec names the task to join.
    if let Some(target) = waiting.template.spec.container().and_then(|it| it.target_task) {
        let Some(task) = live.find(|task| task.id == target) else {
            return Err(TaskFault::TargetNotRunning { task: target, service: name.to_owned() });
        };
        return Ok(task.as_ref());
    }
    // Prefer a task on a node that is up, then one in the same slot. During an update of the primary,
    // the task that serves has a higher desired state than its waiting successor. Among the rest, a job
    // takes an updated one, which stays.
    let best = live.max_by_key(|task| {
        (!view.is_lost(task), task.slot == waiting.slot, task.desired, task.is_up_to_date(primary))
    });
    let Some(task) = best else {
        return Err(awaits_primary(waiting, name, DependencyCondition::Started));
    };
    let sidecar = waiting.template.service.and_then(|id| view.service(&id));
    // The sidecar waits for a healthy primary, and this task isn't healthy yet.
    if !is_healthy_for_sidecars(task) && sidecar.is_some_and(|it| sidecars::needs_health(it, name))
    {
        return Err(awaits_primary(waiting, name, DependencyCondition::Healthy));
    }
    Ok(task.as_ref())
}

/// The fault of a sidecar's task that waits for its primary. It names a slot if only that one will do.
fn awaits_primary(
    waiting: &PendingTask,
    primary: &str,
    condition: DependencyCondition,
) -> TaskFault {
    let on_node = waiting.node.is_some();
    let is_replica = !on_node && waiting.job_iteration.is_none();
    let slot = is_replica.then_some(waiting.slot);
    TaskFault::AwaitsPrimary { service: primary.to_owned(), condition, slot, on_node }
}
