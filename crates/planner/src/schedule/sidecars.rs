//! Places a sidecar on the node of its primary, and a primary where its sidecars fit too.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::spec::service::DependencyCondition;
use swarm_types::spec::sidecar::MAX_CHAIN;
use swarm_types::{Change, Reason, Task, TaskState, Template};

use super::{Charges, Failures, volumes};
use crate::facts::mounts::Mounter;
use crate::facts::sidecars::{self, is_healthy_for_sidecars, is_live};
use crate::fit::services::suits;
use crate::fit::volume_rule::{TaskVolumes, VolumeRule};
use crate::plan::builder::{PendingTask, PlanBuilder};
use crate::volumes::placement::{has_folders, may_have_volumes};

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
    let mut root = primary;
    for _ in 0..MAX_CHAIN {
        let Some(next) = root.primary.and_then(|id| view.task(&id)) else { break };
        root = next.as_ref();
    }
    let Some(service) = root.service().and_then(|id| view.service(&id)) else { return };
    let rule = TaskVolumes::of(view, &root.template, root.slot, &builder.bindings).rule;
    let VolumeRule::Pinned { node, problem: None, .. } = rule else { return };
    // The task belongs to its node, or already is where the data is.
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
    let before = charges.made.len();
    volumes::place(builder, charges, failures, waiting);
    // If the task got a node, it is the next entry.
    let Some(node) = charges.made.get(before).map(|(node, ..)| *node) else { return };
    let Some(service) = waiting.template.service.and_then(|id| view.service(&id)) else { return };
    for sidecar in sidecars::family(view, service).into_iter().filter(|it| it.id != service.id) {
        let mut present = view.tasks_in_slot(&sidecar.id, waiting.slot);
        if !present.any(|task| task.may_run() && task.node == Some(node)) {
            let template = Template::of(sidecar.id, sidecar.meta.spec_version, &sidecar.spec);
            charges.add(node, &Arc::new(template), Vec::new());
        }
        for mount in Mounter::of_service(sidecar).in_slot(view, waiting.slot) {
            if view.volume_by_name(&mount.name).is_none_or(|volume| volume.node.is_none()) {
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
    let primary = view.service_by_name(name);
    let primary = primary.ok_or_else(|| TaskFault::PrimaryMissing { service: name.to_owned() })?;
    let tasks: Vec<_> = match (waiting.node, waiting.job_iteration) {
        (Some(node), _) => view.tasks_of_service_on_node(&primary.id, &node).collect(),
        (None, Some(_)) => view.tasks_of_service(&primary.id).collect(),
        (None, None) => view.tasks_in_slot(&primary.id, waiting.slot).collect(),
    };
    let mut live = tasks.into_iter().filter(|task| is_live(task));
    if let Some(target) = waiting.template.spec.container().and_then(|it| it.target_task) {
        let task = live.find(|task| task.id == target).map(AsRef::as_ref);
        return task
            .ok_or_else(|| TaskFault::TargetNotRunning { task: target, service: name.to_owned() });
    }
    // During an update of the primary, the task that serves comes before its successor. A job takes an
    // updated one, which stays.
    let best = live.max_by_key(|task| {
        (!view.is_lost(task), task.slot == waiting.slot, task.desired, task.is_up_to_date(primary))
    });
    let on_node = waiting.node.is_some();
    let slot = (!on_node && waiting.job_iteration.is_none()).then_some(waiting.slot);
    let awaits =
        |condition| TaskFault::AwaitsPrimary { service: name.to_owned(), condition, slot, on_node };
    let task = best.ok_or_else(|| awaits(DependencyCondition::Started))?;
    let sidecar = waiting.template.service.and_then(|id| view.service(&id));
    if !is_healthy_for_sidecars(task) && sidecar.is_some_and(|it| sidecars::needs_health(it, name))
    {
        return Err(awaits(DependencyCondition::Healthy));
    }
    Ok(task.as_ref())
}
