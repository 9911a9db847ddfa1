//! Removes the services of a stack in the reverse order of `depends_on`.
//!
//! A service that others depend on stays, with its name and addresses, until their tasks have ended. One
//! write records that for the whole stack, so the order needs no client and outlasts a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::service::PendingRemoval;
use swarm_types::spec::sidecar::MAX_CHAIN;
use swarm_types::{Change, ClusterTime, ObjectId, Origin, Reason, Service, ServiceId, Task};

use crate::facts::sidecars::outlives_primary;
use crate::facts::slots::granted::{self, STOP_MARGIN};
use crate::plan::builder::{PlanBuilder, decided_service};

/// Interval at which a waiting service looks at its dependents.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The changes that remove the services of a stack, now or later. A repeated call keeps the deadlines.
#[must_use]
pub fn remove_stack(
    view: &Snapshot,
    stack: &str,
    origin: &Origin,
    now: ClusterTime,
) -> Vec<Change> {
    let in_stack = view.services().filter(|it| it.spec.annotations.stack() == stack);
    let mut services: Vec<&Service> = in_stack.map(AsRef::as_ref).collect();
    let dependents: BTreeMap<_, _> =
        services.iter().map(|service| (service.id, stopped_first(view, service))).collect();
    // Cycles aside, a service has more dependents than any of its dependents, so this sorts topologically.
    services.sort_by_key(|service| dependents.get(&service.id).map(BTreeSet::len));
    // When the running tasks of each visited service have ended at the latest.
    let mut ends = BTreeMap::<ServiceId, ClusterTime>::new();
    let mut changes = Vec::new();
    for service in services {
        let id = service.id;
        // The dependents come earlier in this order, so `ends` already has those with running tasks.
        let after = awaited_dependents(id, &dependents, &ends);
        let last_end = after.iter().filter_map(|dependent| ends.get(dependent)).max().copied();
        let stop_time = stop_time(view, id);
        let has_running_tasks = stop_time.is_some();
        let removed_at = if let Some(pending) = &service.removal {
            // An earlier call has set the deadline.
            pending.deadline
        } else if has_running_tasks && let Some(deadline) = last_end {
            // Its tasks keep serving until those of its dependents have ended.
            let removal = PendingRemoval { after, deadline, origin: origin.clone() };
            changes.push(Change::DeferRemoval(id, Box::new(removal)));
            deadline
        } else {
            // It has no running tasks, or no dependent has any, so there is nothing to wait for.
            changes.push(Change::RemoveService(id));
            now
        };
        if let Some(stop_time) = stop_time {
            ends.insert(id, removed_at.after(stop_time));
        }
    }
    changes
}

/// The dependents that a service waits for: those with running tasks, which `ends` lists. Services that
/// depend on each other don't wait for each other.
fn awaited_dependents(
    service: ServiceId,
    dependents: &BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    ends: &BTreeMap<ServiceId, ClusterTime>,
) -> Vec<ServiceId> {
    let is_in_cycle =
        |other: &ServiceId| dependents.get(other).is_some_and(|theirs| theirs.contains(&service));
    let own = dependents.get(&service).into_iter().flatten().copied();
    own.filter(|other| ends.contains_key(other) && !is_in_cycle(other)).collect()
}

/// The service itself, and those of its stack that depend on it or join it, also through others.
pub(crate) fn dependents(view: &Snapshot, service: &Service) -> BTreeSet<ServiceId> {
    let mut found = BTreeSet::from([service.id]);
    let mut unvisited = vec![service];
    while let Some(next) = unvisited.pop() {
        for follower in view.followers(&next.spec.annotations.name) {
            let is_in_stack = follower.spec.annotations.stack() == service.spec.annotations.stack();
            if is_in_stack && found.insert(follower.id) {
                unvisited.push(follower);
            }
        }
    }
    found
}

/// How long the tasks of a service may take to end; `None` if none runs on a node that is up.
fn stop_time(view: &Snapshot, service: ServiceId) -> Option<Duration> {
    let running = view.tasks_of_service(&service).filter(|task| is_running(view, task));
    let longest = running.map(|task| granted::stop_time(view, task)).max();
    longest.map(|it| it.saturating_add(STOP_MARGIN))
}

/// The services that get their order to stop before the service, or together with it: its
/// [`dependents`]. A sidecar that outlives its primary gets the order together with that primary, and
/// their node stops them in turn. So for such a sidecar, these are the primary's dependents.
pub(crate) fn stopped_first(view: &Snapshot, service: &Service) -> BTreeSet<ServiceId> {
    // The primary may itself be a sidecar that outlives its own primary.
    let mut first_to_stop = service;
    for _ in 0..MAX_CHAIN {
        let Some(primary) = outlived_primary(view, first_to_stop) else { break };
        first_to_stop = primary;
    }
    dependents(view, first_to_stop)
}

/// The sidecar's primary, if that is in the same stack and stops before the sidecar.
fn outlived_primary<'v>(view: &'v Snapshot, sidecar: &Service) -> Option<&'v Service> {
    let primary: &Service = view.service_by_name(sidecar.spec.task.primary()?)?;
    let is_in_stack = primary.spec.annotations.stack() == sidecar.spec.annotations.stack();
    (is_in_stack && outlives_primary(view, sidecar, &sidecar.spec.task)).then_some(primary)
}

fn is_running(view: &Snapshot, task: &Task) -> bool {
    task.may_run() && !view.is_lost(task)
}

/// Removes a service with a pending removal once its dependents are gone or its deadline has passed. Until then
/// it asks to be woken again. Returns whether it removed the service.
pub(crate) fn finish(builder: &mut PlanBuilder<'_>, id: ServiceId) -> bool {
    let view = builder.view;
    let Some(service) = view.service(&id) else { return false };
    let Some(removal) = &service.removal else { return false };
    // A dependent's tasks may still be stopping after the service itself has been removed.
    let remains = |other: &ServiceId| {
        view.service(other).is_some() || view.tasks_of_service(other).any(|it| is_running(view, it))
    };
    if builder.now < removal.deadline && removal.after.iter().any(remains) {
        builder.wake(id, builder.now.after(POLL_INTERVAL));
        return false;
    }
    let changes = vec![Change::Origin(Box::new(removal.origin.clone())), Change::RemoveService(id)];
    builder.decide(
        Reason::ServiceRemoved,
        ObjectId::Service(id),
        decided_service(service).into(),
        changes,
    );
    true
}

/// The removal of the stack, if one is in progress.
pub(crate) fn in_progress(view: &Snapshot, stack: &str) -> Option<StackBusy> {
    let service = &view.pending_removals(stack).last()?.spec.annotations.name;
    Some(StackBusy::Removal { stack: stack.to_owned(), service: service.clone() })
}

/// Refuses a stack that is being removed or restored.
pub(crate) fn check_settled(view: &Snapshot, stack: &str) -> Result<(), StackBusy> {
    if let Some(removal) = in_progress(view, stack) {
        return Err(removal);
    }
    if let Some(why) = view.restore_in_progress(stack) {
        return Err(StackBusy::Restore { why });
    }
    Ok(())
}

/// Why a stack takes no other request for now.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StackBusy {
    /// It is being removed.
    #[error("stack {stack} is being removed, and its service {service} has yet to stop")]
    Removal {
        /// The stack's name.
        stack: String,
        /// A service that still runs.
        service: String,
    },
    /// Its data is being restored.
    #[error("{why}")]
    Restore {
        /// The text of [`Snapshot::restore_in_progress`].
        why: String,
    },
}
