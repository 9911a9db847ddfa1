//! Updates that leave no node for a service, as after a typo in a constraint.
//!
//! A replicated service finds that out when its first new task gets no node. A global service creates no
//! such task, and a job has no rolling update, so the planner checks their nodes here. The update fails,
//! and the old tasks stay.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Node, Reason, Task};

use super::desired::DesiredService;
use super::serve::complete_rollback;
use super::stopping::stop;
use super::update;
use crate::facts::constraint::{self, unmet_constraints};
use crate::facts::platform;
use crate::facts::slots::eligibility::Eligibility;
use crate::plan::builder::PlanBuilder;

/// True if the task suits its node, and only an update of its service has excluded that node. A user who
/// changes the node afterwards wants the task to leave.
pub(super) fn is_displaced(view: &Snapshot, desired: &DesiredService<'_>, task: &Task) -> bool {
    let service = desired.service;
    // The task has the current spec, so no update has displaced it.
    if task.spec_version() == service.meta.spec_version {
        return false;
    }
    let Some(node) = task.node.and_then(|node| view.node(&node)) else { return false };
    // Spec versions are positions in the log, so they tell which of the two objects was edited last.
    let service_changed_last = node.meta.spec_version < service.meta.spec_version;
    let is_by_update = service.is_updating() || service.is_paused() || service_changed_last;
    is_by_update && desired.standing(Some(node)) == Eligibility::Unfit && suits(task.spec(), node)
}

fn suits(spec: &TaskSpec, node: &Node) -> bool {
    constraint::met(&spec.placement.constraints, node)
        && platform::supports(&spec.placement.platforms, &node.description.platform)
}

/// True if a node that suits the current spec can start a task of the service, or is paused and has one.
pub(super) fn has_node(view: &Snapshot, desired: &DesiredService<'_>) -> bool {
    view.nodes().any(|node| match desired.standing(Some(node)) {
        Eligibility::Serves => true,
        // The node starts no task now, but it is not down, so it counts if it already has one.
        Eligibility::Paused if node.status.state != NodeState::Down => {
            view.tasks_of_service_on_node(&desired.service.id, &node.id).any(|task| task.wanted())
        }
        _ => false,
    })
}

/// Fails the update of a global service without a node. An update that has not begun begins first.
pub(super) fn fail(builder: &mut PlanBuilder<'_>, desired: &DesiredService<'_>) {
    // The next round comes here again, and fails it.
    if !desired.service.is_updating() {
        update::begin(builder, desired);
        return;
    }
    let spec = &desired.service.spec.task;
    let why =
        unmet_constraints(builder.view, spec).unwrap_or_else(|| other_cause(builder.view, spec));
    update::fail(builder, desired, RolloutFault::NoNodeForSpec { why });
}

/// Fails the update of a job without a node, and resumes the job when it has one. Returns true if
/// the job must not be planned now.
pub(super) fn holds_job(
    builder: &mut PlanBuilder<'_>,
    desired: &DesiredService<'_>,
    tasks: &[Arc<Task>],
) -> bool {
    let view = builder.view;
    // A user has rolled back an update whose run never began. Planning the job would stop the tasks of its
    // earlier run.
    if is_withdrawn(desired, tasks) {
        complete_rollback(builder, desired);
        stop_drained(builder, tasks);
        return true;
    }
    // The update has failed. It begins again once a suitable node appears.
    if desired.is_paused() {
        if has_node(view, desired) {
            update::begin(builder, desired);
        } else {
            stop_drained(builder, tasks);
        }
        return true;
    }
    // The update has excluded the nodes of existing tasks, or its constraints match no node at all.
    let update_excludes_nodes = tasks.iter().any(|task| is_displaced(view, desired, task))
        || is_mistyped(view, desired, tasks);
    if update_excludes_nodes && !has_node(view, desired) {
        fail(builder, desired);
        return true;
    }
    false
}

/// Stops the tasks of a held job on nodes that give up their tasks.
fn stop_drained(builder: &mut PlanBuilder<'_>, tasks: &[Arc<Task>]) {
    let view = builder.view;
    for task in tasks.iter().filter(|task| task.wanted() && task.may_run()) {
        let node = task.node.and_then(|node| view.node(&node));
        if let Some(node) = node.filter(|node| node.gives_up_tasks()) {
            stop(builder, task, Reason::NodeInvalid, vec![builder.unchanged(node.id)]);
        }
    }
}

/// True if a user has rolled the job back before its present run got a task. That run would use the
/// earlier spec, and a rollback starts no job.
fn is_withdrawn(desired: &DesiredService<'_>, tasks: &[Arc<Task>]) -> bool {
    let service = desired.service;
    let (Some(job), Some(update)) = (service.job, service.update_status()) else { return false };
    let is_rolled_back =
        matches!(update.state, UpdateState::RollbackStarted | UpdateState::RollbackCompleted);
    // The run was requested before the rollback, and not by a later update or by a schedule.
    let run_is_older = update.started_at.is_some_and(|at| job.last_execution < at);
    is_rolled_back && run_is_older && !service.waits_for_schedule() && !has_begun(desired, tasks)
}

/// Whether the job's present run has a task.
fn has_begun(desired: &DesiredService<'_>, tasks: &[Arc<Task>]) -> bool {
    tasks.iter().any(|task| task.job_iteration == desired.iteration())
}

/// True if an update has given the job constraints that no node satisfies, and its run has not begun.
fn is_mistyped(view: &Snapshot, desired: &DesiredService<'_>, tasks: &[Arc<Task>]) -> bool {
    let service = desired.service;
    let spec = &desired.service.spec.task;
    let has_new_placement =
        service.previous_spec().is_some_and(|previous| previous.task.placement != spec.placement);
    // An update has no state until the planner begins it.
    let is_update_open = matches!(desired.state(), None | Some(UpdateState::Updating));
    has_new_placement
        && is_update_open
        && !has_begun(desired, tasks)
        && unmet_constraints(view, spec).is_some()
}

/// Why the nodes that satisfy the constraints cannot run the spec.
fn other_cause(view: &Snapshot, spec: &TaskSpec) -> String {
    let constraints = &spec.placement.constraints;
    let nodes = || view.nodes().filter(|node| constraint::met(constraints, node));
    let which = if constraints.is_empty() {
        "no node".to_owned()
    } else {
        format!("no node with {}", constraints.join(", "))
    };
    if nodes().any(|node| suits(spec, node)) {
        format!("{which} is ready and active")
    } else {
        format!("{which} has a platform of the image")
    }
}
