//! Sidecars: services whose tasks run in namespaces of the tasks of another service, their primary.
//!
//! The scheduler binds each task of a sidecar to one task of the primary: the one in the same slot, or on
//! the same node. The binding never changes. When that task ends, the orchestrator replaces the sidecar's
//! task. So a sidecar follows each update, drain and failure of its primary without a rule for each.
//! Both then have an order to stop, and their node signals one after the other, see [`outlives_primary`].
//!
//! The alternative is a pod: one task with several containers. Then an application's update would
//! restart its VPN, and logs, `exec` and the Docker API would need a second level.

mod review;

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::task::SpecDiff;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::{DependencyCondition, ServiceMode, ServiceSpec};
use swarm_types::spec::sidecar::{MAX_CHAIN, service_of};
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Service, Task, TaskState};

use crate::facts::required_services::links;

pub use review::review_sidecars;

/// The direct sidecars of the service with this name, with or without tasks.
fn all_sidecars<'v>(view: &'v Snapshot, name: &str) -> impl Iterator<Item = &'v Service> {
    view.followers(name).filter(move |it| it.spec.task.is_sidecar_of(name))
}

/// Whether the service with this name has sidecars, with or without tasks.
pub(crate) fn is_primary(view: &Snapshot, service: &Annotations) -> bool {
    all_sidecars(view, &service.name).next().is_some()
}

/// The primaries that tasks of the service may have: those of its present and its previous spec.
pub(crate) fn primary_names(service: &Service) -> impl Iterator<Item = &str> {
    let previous = service.previous_spec().and_then(|it| it.task.primary());
    service.spec.task.primary().into_iter().chain(previous)
}

fn primary_of<'v>(view: &'v Snapshot, spec: &ServiceSpec) -> Option<&'v Service> {
    view.service_by_name(spec.task.primary()?).map(AsRef::as_ref)
}

/// The primary of a spec, then the primary of that service, and so on.
pub(crate) fn chain<'v>(view: &'v Snapshot, spec: &ServiceSpec) -> Vec<&'v Service> {
    primaries_of(view, &spec.task)
}

/// [`chain`] for a task spec. The length limit also ends a cycle.
fn primaries_of<'v>(view: &'v Snapshot, spec: &TaskSpec) -> Vec<&'v Service> {
    let first = spec.primary().and_then(|name| view.service_by_name(name)).map(AsRef::as_ref);
    std::iter::successors(first, |it| primary_of(view, &it.spec)).take(MAX_CHAIN).collect()
}

/// The direct sidecars of a service that want tasks.
pub(crate) fn sidecars_of<'v>(view: &'v Snapshot, primary: &ServiceSpec) -> Vec<&'v Service> {
    let wants_tasks = |it: &&Service| it.spec.mode != ServiceMode::Replicated { replicas: 0 };
    all_sidecars(view, &primary.annotations.name).filter(wants_tasks).collect()
}

/// The primary of a service and its direct sidecars, with or without tasks.
pub(crate) fn neighbors<'v>(view: &'v Snapshot, service: &Service) -> Vec<&'v Service> {
    let sidecars = all_sidecars(view, &service.spec.annotations.name);
    sidecars.chain(primary_of(view, &service.spec)).collect()
}

/// Whether a service has sidecars that run continuously.
pub(crate) fn has_sidecars(view: &Snapshot, service: &Service) -> bool {
    sidecars_of(view, &service.spec).iter().any(|it| !it.spec.mode.is_job())
}

/// The services whose tasks share a node with those of `service`, including that service. The first one is
/// the primary of all others.
pub(crate) fn family<'v>(view: &'v Snapshot, service: &'v Service) -> Vec<&'v Service> {
    let root = chain(view, &service.spec).pop().unwrap_or(service);
    let mut members = vec![root];
    // A breadth-first search, with `members` as its queue.
    let mut visited = 0;
    while let Some(member) = members.get(visited).copied() {
        visited += 1;
        for sidecar in sidecars_of(view, &member.spec) {
            if members.iter().all(|known| known.id != sidecar.id) {
                members.push(sidecar);
            }
        }
    }
    // The search skips sidecars with 0 replicas.
    if members.iter().all(|known| known.id != service.id) {
        members.push(service);
    }
    members
}

/// The constraints for the nodes of a spec. A global sidecar only has tasks where its primary has them.
pub(crate) fn constraints(view: &Snapshot, spec: &ServiceSpec) -> Vec<String> {
    let mut constraints = spec.task.placement.constraints.clone();
    if spec.mode.is_global() {
        for primary in chain(view, spec) {
            constraints.extend_from_slice(&primary.spec.task.placement.constraints);
        }
    }
    constraints
}

/// The numbers of the slots of a sidecar's primary; empty for other services.
pub(crate) fn primary_slots(view: &Snapshot, service: &Service) -> BTreeSet<u64> {
    let Some(primary) = primary_of(view, &service.spec) else { return BTreeSet::new() };
    let tasks = view.tasks_of_service(&primary.id);
    // Tasks that a scale-down removes don't count, and those of a global service have no slot number.
    let retained = tasks.filter(|task| task.desired < TaskState::Remove && !task.template.global);
    retained.map(|task| task.slot).collect()
}

/// Whether sidecars can join a task, or stay in it.
pub(crate) fn is_live(task: &Task) -> bool {
    task.wanted() && task.may_run()
}

/// Whether the sidecar's tasks are about to be replaced because those of its primary are. Until then,
/// their state says nothing about the sidecar. False for a service that is no sidecar.
pub(crate) fn has_yet_to_follow(view: &Snapshot, service: &Service) -> bool {
    let primaries = chain(view, &service.spec);
    if primaries.is_empty() {
        return false;
    }
    if primaries.iter().any(|primary| primary.is_updating()) {
        return true;
    }
    // A task still runs although the task that it has joined has ended.
    view.tasks_of_service(&service.id).any(|task| {
        let Some(joined) = task.primary else { return false };
        let has_ended = !view.task(&joined).is_some_and(|primary| is_live(primary));
        has_ended && is_live(task) && !view.is_lost(task)
    })
}

/// Whether a task is healthy as far as its sidecars are concerned. The port probe does not count, because a
/// sidecar may be what listens on that port.
pub(crate) fn is_healthy_for_sidecars(task: &Task) -> bool {
    task.status.is_healthy() || task.awaits_port()
}

/// Whether the sidecar's `depends_on` asks for a healthy `primary`. That applies to each start: the firewall
/// of a new VPN task is not up before.
pub(crate) fn needs_health(sidecar: &Service, primary: &str) -> bool {
    sidecar.spec.depends_on.iter().any(|it| {
        it.condition == DependencyCondition::Healthy && it.service.eq_ignore_ascii_case(primary)
    })
}

/// Whether a task of `sidecar` with this `spec` keeps running while its primary stops, as a database proxy or
/// a log shipper must. It stops first if it is the one that needs the other:
///
/// - A primary can change the shared network. A VPN removes its tunnel when it stops, and the sidecar's
///   packets would then take the primary's link.
/// - It shares the primary's processes, so the kernel would kill it without a grace period.
/// - It waits for the primary's health.
/// - It depends on a service that stops before the primary.
pub(crate) fn outlives_primary(view: &Snapshot, sidecar: &Service, spec: &TaskSpec) -> bool {
    let primaries = primaries_of(view, spec);
    let Some(root) = primaries.last() else { return false };
    if needs_primary(view, sidecar, spec) {
        return false;
    }
    for (dependency, _) in links(view, sidecar) {
        // `needs_primary` has covered the links to its own primaries.
        let is_own_primary = primaries.iter().any(|primary| primary.id == dependency.id);
        if !is_own_primary && stops_before(view, dependency, root) {
            return false;
        }
    }
    true
}

/// Whether `service` must stop before `root`, the primary at the end of a chain.
fn stops_before(view: &Snapshot, service: &Service, root: &Service) -> bool {
    let is_sidecar_of_root = chain(view, &service.spec).iter().any(|primary| primary.id == root.id);
    // Another sidecar of `root` stops first only if it needs its primary until the end.
    if is_sidecar_of_root {
        return needs_primary(view, service, &service.spec.task);
    }
    // Any other service stops before those that it depends on.
    links(view, service).iter().any(|(dependency, _)| dependency.id == root.id)
}

/// Whether the sidecar itself needs its primary until it has stopped.
fn needs_primary(view: &Snapshot, sidecar: &Service, spec: &TaskSpec) -> bool {
    let primaries = primaries_of(view, spec);
    let Some(primary) = primaries.first() else { return false };
    // Its traffic may pass through a primary's VPN tunnel, which goes away when that primary stops.
    let is_tunneled =
        spec.shares_network() && primaries.iter().any(|it| controls_network(&it.spec.task));
    // The kernel kills all processes of a PID namespace when the primary's first process exits.
    let shares_processes = spec.container().is_some_and(|it| service_of(&it.pid).is_some());
    is_tunneled || shares_processes || needs_health(sidecar, &primary.spec.annotations.name)
}

/// Whether the task may change its network namespace, as a VPN does.
fn controls_network(spec: &TaskSpec) -> bool {
    spec.container().is_some_and(|container| {
        container.privileged
            || container.capability_add.iter().any(|it| it == "CAP_NET_ADMIN" || it == "ALL")
    })
}

/// The tasks that have joined a task, also those that have ended.
pub(crate) fn joined_tasks<'v>(view: &'v Snapshot, primary: &Task) -> Vec<&'v Task> {
    let Some(node) = primary.node else { return Vec::new() };
    let mut joined = Vec::new();
    for sidecar in all_sidecars(view, &primary.template.service_annotations.name) {
        let tasks = view.tasks_of_service_on_node(&sidecar.id, &node).map(AsRef::as_ref);
        joined.extend(tasks.filter(|it: &&Task| it.primary == Some(primary.id)));
    }
    joined
}

/// The task, then the one that it has joined, and so on.
pub(crate) fn task_chain<'v>(view: &'v Snapshot, task: &'v Task) -> impl Iterator<Item = &'v Task> {
    let primary_of = |task: &&Task| view.task(&task.primary?).map(AsRef::as_ref);
    std::iter::successors(Some(task), primary_of).take(1 + MAX_CHAIN)
}

/// Whether an update is about to replace a primary of the task, and so the task too.
pub(crate) fn is_replaced_with_primary(view: &Snapshot, task: &Task) -> bool {
    // The chain begins with the task itself.
    for primary in task_chain(view, task).skip(1) {
        let Some(service) = primary.service().and_then(|id| view.service(&id)) else { continue };
        // `More` means that the task differs too much from the current spec to stay. But a paused
        // update replaces nothing.
        if !service.is_paused() && primary.template.difference(service) == SpecDiff::More {
            return true;
        }
    }
    false
}
