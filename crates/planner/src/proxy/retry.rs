//! What follows a failed update of the proxy. An upgrade of Swarm starts such an update, so no user watches it.
//!
//! If the new task never started, as after a failed pull, the old one still serves, and the nodes that have the
//! new proxy keep it. Otherwise a node has no proxy, and the update is rolled back. In both cases it is tried
//! again after a back-off. Each attempt is a revision, so a new leader continues the count.

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, ClusterTime, Service, TaskState};

use crate::facts::timing::{is_over, proxy_backoff};
use crate::plan::builder::PlanBuilder;

/// The failed attempts to give the proxy the spec that it should have.
pub(crate) struct FailedUpdate<'v> {
    service: &'v Service,
    /// The spec of the last attempt, with its registry login.
    pub(crate) spec: &'v ServiceSpec,
    /// Why the last attempt failed.
    pub(crate) cause: Option<&'v RolloutFault>,
    attempts: usize,
}

impl<'v> FailedUpdate<'v> {
    /// `None` if no attempt has failed since the wanted spec changed, or if one has succeeded.
    pub(super) fn of(
        service: &'v Service,
        is_wanted: impl Fn(&ServiceSpec) -> bool,
    ) -> Option<Self> {
        // The newest revision has no update state if it found no task to replace, so it has not failed.
        service.update_state()?;
        let mut failed: Option<Self> = None;
        for revision in service.revisions.iter().rev() {
            // Going back from the newest revision, count the attempts at the wanted spec and skip the rollbacks
            // between them. Stop at a revision that has another spec or has succeeded.
            let is_in_series = revision.kind == RevisionKind::Rollback
                || (is_wanted(&revision.spec) && !revision.has_completed);
            if !is_in_series {
                break;
            }
            let Some(update) = &revision.update else { continue };
            // A failure pauses the update. The newest one gives the spec and the cause.
            if update.state == UpdateState::Paused {
                let spec = &*revision.spec;
                let cause = update.cause.as_ref();
                failed.get_or_insert(Self { service, spec, cause, attempts: 0 }).attempts += 1;
            }
        }
        failed
    }

    /// When the next attempt starts; `None` while an attempt or its rollback is running.
    pub(crate) fn retry_at(&self) -> Option<ClusterTime> {
        let at = self.service.meta.updated_at.after(proxy_backoff(self.attempts));
        (!self.service.is_updating()).then_some(at)
    }

    /// The rollback or the next attempt, if one is due. During the back-off, asks for a wake-up at its end.
    pub(super) fn next_step(&self, builder: &mut PlanBuilder<'_>) -> Option<Change> {
        let service = self.service;
        // The failed update has left a node without a proxy.
        if service.update_state() == Some(UpdateState::Paused) && has_gap(builder.view, service) {
            let start = builder.now.max(service.meta.updated_at);
            let mut status = UpdateStatus::new(UpdateState::RollbackStarted, start);
            status.cause = self.cause.cloned();
            return Some(Change::RollbackService(service.id, Box::new(status)));
        }
        let at = self.retry_at()?;
        if !is_over(at, proxy_backoff(self.attempts), builder.now) {
            builder.wake(service.id, at);
            return None;
        }
        Some(Change::ReviseService(service.id, Box::new(self.spec.clone()), RevisionKind::Release))
    }
}

/// Whether the update has left a node without a working proxy, and a rollback would help. A node that never had a
/// proxy is no reason to roll back an update that works on other nodes.
fn has_gap(view: &Snapshot, service: &Service) -> bool {
    let updated: Vec<_> = view
        .tasks_of_service(&service.id)
        .filter(|task| task.wanted() && !view.is_lost(task) && task.is_up_to_date(service))
        .collect();
    let works_nowhere = !updated.iter().any(|task| task.status.is_healthy());
    let assigned = updated.iter().filter(|task| task.status.state >= TaskState::Assigned);
    assigned.filter_map(|task| task.node).any(|node| {
        let tasks = || view.tasks_of_service_on_node(&service.id, &node);
        // The old or the new proxy serves there.
        if tasks().any(|task| task.wanted() && task.status.is_healthy()) {
            return false;
        }
        // No node would lose a working proxy by a rollback.
        if works_nowhere {
            return true;
        }
        // The new proxy works elsewhere, so roll back only if this node had a proxy before.
        tasks().any(|task| !task.is_up_to_date(service) && task.has_run())
    })
}
