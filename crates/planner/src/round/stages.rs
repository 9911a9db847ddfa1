//! Runs every stage once, in a fixed order, for the marked objects.
//!
//! A mark says that an object must be planned again; see `dirty.rs`.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::service::RunState;
use swarm_types::{ClusterTime, IdSource, NodeId, ObjectId, Service, ServiceId, Task, TaskId};

use super::dirty::Work;
use super::rebalance::rebalance;
use crate::allocate::Allocated;
use crate::data::cluster_restore;
use crate::data::operations::release_point;
use crate::facts::sidecars;
use crate::orchestrate::Filled;
use crate::orchestrate::dependencies::{missing_primary, unmet_dependency};
use crate::orchestrate::{evict, first_run, reap};
use crate::plan::builder::{PlanBuilder, UnmetDependency};
use crate::stack_removal;
use crate::{
    Dirty, Plan, Scope, allocate, data, deployment, orchestrate, proxy, rehearsal, schedule,
};

/// Plans a part of the cluster from a snapshot alone.
///
/// If a task needs a node, the cost grows with the whole cluster. A driver that follows the events
/// should call [`round`] instead.
///
/// `now` is the cluster's clock, against which restart and update delays are measured. `ids`
/// supplies the ids of new tasks and requests; with a seeded source, the same arguments give the
/// same plan. One plan may not finish the work: apply it and plan again until it has no groups.
#[must_use]
pub fn plan(view: &Snapshot, scope: Scope, ids: &mut IdSource, now: ClusterTime) -> Plan {
    let mut dirty = Dirty::default();
    dirty.mark(scope);
    round(view, &mut dirty, ids, now)
}

/// Plans the marked objects and clears their marks.
///
/// `view` must contain every batch that `dirty` has seen. `now` is the time of the replicated
/// clock, on which all delays are based. The caller proposes the groups, passes the resulting
/// batches to `dirty`, calls [`Dirty::retry`] for rejected groups, and repeats this until the plan
/// is empty.
#[must_use]
pub fn round(view: &Snapshot, dirty: &mut Dirty, ids: &mut IdSource, now: ClusterTime) -> Plan {
    let mut work = dirty.take(view, now);
    let mut builder = PlanBuilder::new(view, ids, now);
    builder.clock_ahead = dirty.clock_ahead;
    builder.examined = work.examined;
    // What does not fit into this plan, or waits for an event.
    let mut deferred = Work::default();
    allocate_networks(&mut builder, &work, &mut deferred);
    cluster_restore::release_devices(&mut builder);
    let evicting = evict(&mut builder, &mut work);
    let add_specs = deployment::restore::add_specs;
    dirty.wake_volumes(data::operations::plan(&mut builder, &work.volumes, add_specs));
    plan_services(&mut builder, &mut work, &mut deferred);
    continue_scale_ups(&mut builder, &work, &mut deferred);
    // Evictions are only known in this round. If the plan was full before all services of a node
    // were planned, examine the node again.
    for (node, services) in evicting {
        if services.iter().any(|service| deferred.services.contains(service)) {
            deferred.nodes.insert(node);
        }
    }
    // A node may have room now, so all tasks without a node are tried again.
    if work.capacity_changed {
        view.unassigned().for_each(|task| schedule::enqueue(&mut builder, task));
    }
    if work.balance {
        rebalance(&mut builder, dirty);
    }
    place_waiting(&mut builder, dirty);
    dirty.verdicts.plan(&mut builder);
    let requests = std::mem::take(&mut dirty.requests);
    if work.deployments {
        let deployments = deployment::drive::plan(&mut builder, &requests);
        let rehearsals = rehearsal::drive::plan(&mut builder);
        dirty.wake_deployments(deployments.into_iter().chain(rehearsals).min());
    }
    // Last, because the other groups expect the present spec of the proxy.
    proxy::plan(&mut builder);
    deferred.postponed = builder.take_postponed();
    deferred.short = builder.take_short();
    deferred.awaited = builder.take_awaited();
    let (mut plan, wakes) = builder.finish();
    dirty.keep(deferred, wakes);
    plan.wake_at = [plan.wake_at, dirty.wake_at()].into_iter().flatten().min();
    plan
}

/// Allocates for networks, and gives nodes their addresses on the ingress network.
fn allocate_networks(builder: &mut PlanBuilder<'_>, work: &Work, deferred: &mut Work) {
    for id in &work.networks {
        let Some(network) = builder.view.network(id).cloned() else { continue };
        if !builder.fits(|builder| allocate::network(builder, &network)) {
            deferred.networks.insert(*id);
        }
    }
    for id in work.nodes.iter().chain(&work.unaddressed) {
        let Some(node) = builder.view.node(id).cloned() else { continue };
        if !builder.fits(|builder| allocate::node(builder, &node)) {
            deferred.unaddressed.insert(*id);
        }
    }
}

/// Evicts tasks that exceed the resources of their nodes, and adds their services to `work`. Returns
/// these services by node.
fn evict(builder: &mut PlanBuilder<'_>, work: &mut Work) -> Vec<(NodeId, Vec<ServiceId>)> {
    let mut evicting = Vec::new();
    for node in std::mem::take(&mut work.nodes) {
        let services = evict::node(builder, node);
        work.services.extend(&services);
        evicting.push((node, services));
    }
    evicting
}

/// Plans the marked tasks, services and slots. Those that do not fit into the plan go to `deferred`.
fn plan_services(builder: &mut PlanBuilder<'_>, work: &mut Work, deferred: &mut Work) {
    let slots = resolve_marks(builder.view, work);
    // A removed service can have tasks for many plans, so a round stops at the first that does not fit.
    while let Some(task) = work.loose.first().copied()
        && builder.fits(|builder| plan_loose(builder, task))
    {
        work.loose.pop_first();
    }
    deferred.loose = std::mem::take(&mut work.loose);
    for service in &work.services {
        if !builder.fits(|builder| plan_service(builder, *service)) {
            // If only new slots are left, the next round continues with them.
            match builder.take_fill(*service) {
                Some(fill) => _ = deferred.fills.insert(*service, fill),
                None => _ = deferred.services.insert(*service),
            }
        }
    }
    for (service, node) in slots {
        if !builder.fits(|builder| plan_slot(builder, service, node)) {
            deferred.slots.insert((service, node));
        }
    }
}

/// Runs the scheduler for the tasks that the earlier stages have passed to it.
fn place_waiting(builder: &mut PlanBuilder<'_>, dirty: &mut Dirty) {
    let waiting = builder.take_waiting();
    if waiting.is_empty() {
        return;
    }
    let (context, counted) = dirty.scheduler_context(builder.view);
    builder.examined += counted + waiting.len();
    schedule::place(builder, context, waiting);
}

/// Replaces marks by the objects that must be planned: a removed service by its tasks, and a slot
/// by its whole service if they depend on each other. Returns the slots that can be planned alone.
fn resolve_marks(view: &Snapshot, work: &mut Work) -> Vec<(ServiceId, NodeId)> {
    let mut slots = Vec::new();
    for (service, node) in std::mem::take(&mut work.slots) {
        if needs_whole_service(view, service, node) {
            work.services.insert(service);
        } else {
            slots.push((service, node));
        }
    }
    // Planning a service covers its slots.
    slots.retain(|(service, _)| !work.services.contains(service));
    // The tasks of a removed service are planned one by one.
    let removed: Vec<ServiceId> =
        work.services.iter().copied().filter(|id| view.service(id).is_none()).collect();
    for service in removed {
        work.services.remove(&service);
        work.loose.extend(view.tasks_of_service(&service).map(|task| task.id));
    }
    slots
}

/// Fills more slots of services that have no other mark.
fn continue_scale_ups(builder: &mut PlanBuilder<'_>, work: &Work, deferred: &mut Work) {
    for (service, fill) in &work.fills {
        // Planning the whole service has replaced the cursor.
        if work.services.contains(service) {
            continue;
        }
        let filled = if builder.is_full() {
            Filled::Part(*fill)
        } else {
            orchestrate::resume(builder, *service, *fill)
        };
        match filled {
            Filled::Whole => {}
            Filled::Part(fill) => _ = deferred.fills.insert(*service, fill),
            Filled::Changed => _ = deferred.services.insert(*service),
        }
    }
}

/// Plans a service with all its tasks.
fn plan_service(builder: &mut PlanBuilder<'_>, service: ServiceId) {
    let tasks = builder.view.tasks_of_service(&service).cloned().collect();
    plan_tasks(builder, service, None, tasks);
}

/// Plans a global service on one node.
fn plan_slot(builder: &mut PlanBuilder<'_>, service: ServiceId, node: NodeId) {
    let tasks = builder.view.tasks_of_service_on_node(&service, &node).cloned().collect();
    plan_tasks(builder, service, Some(node), tasks);
}

/// True if the slot cannot be planned alone, because an update is running or may start, because the
/// service is a job, or because it is stopped or removed.
fn needs_whole_service(view: &Snapshot, id: ServiceId, node: NodeId) -> bool {
    let Some(service) = view.service(&id) else { return true };
    if service.removal.is_some() || service.run_state != RunState::Started {
        return true;
    }
    if service.is_updating() || service.spec.mode.is_job() {
        return true;
    }
    // An update may start if a wanted task has another spec. The newest task counts even if it has stopped,
    // because a new spec also retries a slot whose restart attempts are used up.
    let mut tasks = view.tasks_of_service_on_node(&id, &node).peekable();
    while let Some(task) = tasks.next() {
        let is_newest = tasks.peek().is_none();
        if (task.wanted() || is_newest) && task.spec_version() != service.meta.spec_version {
            return true;
        }
    }
    false
}

/// Runs the stages for a service: reaping, allocation and orchestration. Then passes its waiting tasks to
/// the scheduler. With `only`, `tasks` are those of a global service on that node.
fn plan_tasks(
    builder: &mut PlanBuilder<'_>,
    id: ServiceId,
    only: Option<NodeId>,
    mut tasks: Vec<Arc<Task>>,
) {
    builder.examined += 1 + tasks.len();
    // This plan removes the service, as part of the removal of its stack.
    if stack_removal::finish(builder, id) {
        return;
    }
    // Before an update replaces these tasks. Their change marks the service again.
    if data::images::automatic::adopt(builder, &tasks) {
        return;
    }
    reap::service(builder, &mut tasks);
    builder.under_review.extend(tasks.iter().filter(|it| it.is_under_review()).map(|it| it.id));
    if let Some(service) = builder.view.service(&id).cloned() {
        first_run::decide(builder, &service, &tasks);
        match allocate::service(builder, &service) {
            // The change of the endpoint will mark the service again.
            Allocated::Changed => return,
            Allocated::Missing(missing) => builder.lack(ObjectId::Service(id), missing),
            Allocated::Ready => {}
        }
        // The service is stopped, or a stop or a start is under way.
        if orchestrate::run_state::holds(builder, &service, &tasks) {
            return;
        }
        if let Some(unmet) = first_unmet_dependency(builder.view, &service) {
            builder.hold_back(id, unmet);
        }
        data::writers::handover::record(builder, &service);
        // A sidecar is planned again when its primary makes progress.
        if sidecars::primary_names(&service).next().is_some() {
            builder.follow(id);
        }
    }
    allocate::tasks(builder, &tasks);
    orchestrate::service(builder, id, only, &tasks);
    for task in &tasks {
        schedule::enqueue(builder, task);
    }
}

/// The first reason why new tasks of the service must wait.
fn first_unmet_dependency(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    deployment::jobs::cancellation(view, service)
        .or_else(|| release_point::awaited(view, service))
        .or_else(|| unmet_dependency(view, service))
        .or_else(|| missing_primary(view, service))
}

/// Plans a task without a service, or with a removed one.
fn plan_loose(builder: &mut PlanBuilder<'_>, task: TaskId) {
    let Some(task) = builder.view.task(&task) else { return };
    builder.examined += 1;
    reap::loose(builder, task);
    // The task has outlived its service.
    if let Some(service) = task.service() {
        return orchestrate::left_over(builder, service, task);
    }
    allocate::task(builder, task);
    schedule::enqueue(builder, task);
}
