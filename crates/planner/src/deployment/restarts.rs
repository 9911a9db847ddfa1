//! Services that a release or a rollback restarts because of their dependencies.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{Service, ServiceKind};

use crate::facts::sidecars::chain;
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::newest;

/// Whether the service has tasks before and after it gets `spec`. Otherwise no change restarts it.
pub(super) fn keeps_replicas(present: &Service, spec: &ServiceSpec) -> bool {
    let scaled_to_zero = ServiceMode::Replicated { replicas: 0 };
    present.spec.mode != scaled_to_zero && spec.mode != scaled_to_zero
}

/// Whether `restart: true` restarts a service that would keep its tasks with `spec`. `replaced` has the names
/// of the services that get new tasks. A sidecar follows its primaries anyway, but possibly before another
/// dependency is back.
pub(super) fn restarts_with(
    view: &Snapshot,
    present: &Service,
    spec: &ServiceSpec,
    replaced: &BTreeSet<String>,
) -> bool {
    // A restart would repeat its work.
    if present.kind == ServiceKind::OneShot || spec.mode.is_job() {
        return false;
    }
    let is_primary = |name| chain(view, spec).iter().any(|it| it.spec.annotations.name == name);
    let mut triggers = spec.depends_on.iter().filter(|it| it.restart).map(|it| it.service.as_str());
    triggers.any(|name| replaced.contains(name) && !is_primary(name))
        && present.runs_alike(&present.spec, spec)
}

/// Whether an old task has exited permanently while the update waited for a dependency, as when it lost its
/// database. The earlier spec alone would not start that slot again.
pub(super) fn has_died_waiting(view: &Snapshot, service: &Service) -> bool {
    if service.spec.depends_on.is_empty() {
        return false;
    }
    let Some(deployment) = newest(view, service.spec.annotations.stack()) else { return false };
    let slots = ServiceSlots::of(view, service);
    slots.all.iter().any(|slot| {
        // The slot has a task that runs or is about to.
        if slot.wanted().next().is_some() {
            return false;
        }
        let Some(last) = slot.newest() else { return false };
        let exited_during_deployment =
            last.ended_by_itself() && last.status.applied_at >= deployment.meta.created_at;
        exited_during_deployment && !slots.is_current(last)
    })
}
