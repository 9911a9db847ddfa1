//! Creates, replaces and removes the tasks of services.
//!
//! A task never moves to another node and never restarts: another task in the same slot replaces
//! it. The scheduler chooses the nodes of replicated services. [`relocate()`] replaces a task that could stay by
//! one on another node, to make the cluster more even.

mod attached_jobs;
pub(crate) mod budget;
pub(crate) mod dependencies;
mod dependents;
pub(crate) mod desired;
mod ended_tasks;
pub(crate) mod evict;
pub(crate) mod first_run;
mod global;
mod job_status;
mod jobs;
mod new_task;
mod newer_image;
mod no_node;
mod occupants;
mod outage;
mod predecessors;
mod progress;
pub(crate) mod reap;
mod reconcile_slot;
mod release_order;
mod relocate;
mod replicated;
mod restart_delay;
pub(crate) mod roll_forward;
pub(crate) mod run_state;
mod scale_down;
mod scale_up;
mod scheduled_runs;
mod serve;
pub(crate) mod service_rollback;
mod stopping;
mod succession;
mod update;
pub(crate) mod verdicts;

pub(crate) use progress::retained_tasks as retained_by_update;
pub(crate) use relocate::relocate;
pub(crate) use scale_down::surplus_members;
pub(crate) use scale_up::{Filled, resume};

use std::sync::Arc;

use swarm_types::spec::service::ServiceMode;
use swarm_types::{Expect, Expected, NodeId, ObjectId, Reason, ServiceId, Task};

use self::desired::DesiredService;
use self::stopping::remove;
use crate::plan::builder::PlanBuilder;

/// Plans one service. `tasks` are all of its tasks, ordered by slot and age. With `only`, they are
/// the tasks of a global service on that node.
pub(crate) fn service(
    builder: &mut PlanBuilder<'_>,
    id: ServiceId,
    only: Option<NodeId>,
    tasks: &[Arc<Task>],
) {
    let Some(service) = builder.view.service(&id).cloned() else { return };
    dependents::restart(builder, &service, tasks);
    let desired = DesiredService::of(builder.view, &service, tasks);
    // The job of a `swarm run --like` has lost its client, and is being removed.
    if attached_jobs::remove_left(builder, &desired, tasks) {
        return;
    }
    // A node has refused a task's image, and that is dealt with first.
    if newer_image::keep(builder, &service, tasks) {
        return;
    }
    // An update has left the job without a node, or was rolled back before its run began.
    if service.spec.mode.is_job() && no_node::holds_job(builder, &desired, tasks) {
        return;
    }
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            replicated::service(builder, &desired, replicas, tasks);
        }
        ServiceMode::Global => global::service(builder, &desired, only, tasks),
        ServiceMode::ReplicatedJob { max_concurrent, .. } => {
            jobs::replicated(builder, &desired, max_concurrent, service.completions(), tasks);
        }
        ServiceMode::GlobalJob => jobs::global(builder, &desired, only, tasks),
    }
}

/// Plans one task of a removed service. It does not plan the remaining tasks, so removing a service
/// with many tasks takes linear time.
pub(crate) fn left_over(builder: &mut PlanBuilder<'_>, service: ServiceId, task: &Task) {
    // Another service has taken over its routes or ports, and the task serves until that one is ready.
    if predecessors::stands_in(builder.view, service, task) {
        return builder.wake(service, builder.now.after(predecessors::POLL_INTERVAL));
    }
    let gone = Expect { object: ObjectId::Service(service), what: Expected::Absent };
    remove(builder, task, Reason::ServiceRemoved, vec![gone]);
}
