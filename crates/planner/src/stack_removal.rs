//! Removes the services of a stack in the reverse order of `depends_on`.
//!
//! A service that others depend on stays, with its name and addresses, until their tasks have ended. One
//! write records that for the whole stack, so the order needs no client and outlasts a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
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
    let own = view.services().filter(|it| it.spec.annotations.stack() == stack);
    let mut own: Vec<&Service> = own.map(AsRef::as_ref).collect();
    let dependents: BTreeMap<_, _> =
        own.iter().map(|it| (it.id, stopped_first(view, it))).collect();
    let stop_times: BTreeMap<_, _> =
        own.iter().filter_map(|it| Some((it.id, stop_time(view, it.id)?))).collect();
    // Cycles aside, a service has more dependents than any of its dependents, so this sorts topologically.
    own.sort_by_key(|it| dependents.get(&it.id).map(BTreeSet::len));
    // When the tasks of each visited service have ended at the latest.
    let mut ends = BTreeMap::<ServiceId, ClusterTime>::new();
    let mut changes = Vec::new();
    for service in own {
        let id = service.id;
        let is_in_cycle =
            |other: &ServiceId| dependents.get(other).is_some_and(|it| it.contains(&id));
        let all = dependents.get(&id).into_iter().flatten().copied();
        let after: Vec<_> = all.filter(|it| ends.contains_key(it) && !is_in_cycle(it)).collect();
        let stop_time = stop_times.get(&id);
        // A service without running tasks has no reason to wait for its dependents.
        let deadline = if stop_time.is_some() {
            after.iter().filter_map(|it| ends.get(it)).max()
        } else {
            None
        };
        let start = match (&service.removal, deadline) {
            (Some(pending), _) => pending.deadline,
            (None, Some(&deadline)) => {
                let removal = PendingRemoval { after, deadline, origin: origin.clone() };
                changes.push(Change::DeferRemoval(id, Box::new(removal)));
                deadline
            }
            (None, None) => {
                changes.push(Change::RemoveService(id));
                now
            }
        };
        ends.extend(stop_time.map(|time| (id, start.after(*time))));
    }
    changes
}

/// The service itself, and those of its stack that depend on it or join it, also through others.
pub(crate) fn dependents(view: &Snapshot, service: &Service) -> BTreeSet<ServiceId> {
    let mut found = BTreeSet::from([service.id]);
    let mut unvisited = vec![service];
    while let Some(next) = unvisited.pop() {
        let followers = view.followers(&next.spec.annotations.name);
        let own =
            followers.filter(|it| it.spec.annotations.stack() == service.spec.annotations.stack());
        unvisited.extend(own.filter(|it| found.insert(it.id)));
    }
    found
}

/// How long the tasks of a service may take to end; `None` if none runs on a node that is up.
fn stop_time(view: &Snapshot, service: ServiceId) -> Option<Duration> {
    let running = view.tasks_of_service(&service).filter(|task| is_running(view, task));
    let longest = running.map(|task| granted::stop_time(view, task)).max();
    longest.map(|it| it.saturating_add(STOP_MARGIN))
}

/// The services that get their order to stop before the service, or together with it: its [`dependents`], and
/// those of a primary that it outlives. Their node stops such a pair in turn.
pub(crate) fn stopped_first(view: &Snapshot, service: &Service) -> BTreeSet<ServiceId> {
    let outlived = |sidecar: &Service| {
        let primary = view.service_by_name(sidecar.spec.task.primary()?)?;
        let is_own = primary.spec.annotations.stack() == sidecar.spec.annotations.stack();
        (is_own && outlives_primary(view, sidecar, &sidecar.spec.task)).then_some(primary)
    };
    let first = successors(outlived(service), |it| outlived(it)).take(MAX_CHAIN).last();
    dependents(view, first.map_or(service, AsRef::as_ref))
}

fn is_running(view: &Snapshot, task: &Task) -> bool {
    task.may_run() && !view.is_lost(task)
}

/// Removes the service if its turn has come, and returns true then.
pub(crate) fn finish(builder: &mut PlanBuilder<'_>, id: ServiceId) -> bool {
    let view = builder.view;
    let Some(service) = view.service(&id) else { return false };
    let Some(removal) = &service.removal else { return false };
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
