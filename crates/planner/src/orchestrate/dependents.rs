//! Restarts the dependents of a service whose data has gone back in time, if they have `restart: true`.
//!
//! After a failover or a restore, an application can remember rows that its database no longer has. It is
//! restarted once the database meets the condition again, because many programs exit if they can't connect.
//! The volume records when it was switched, so a new leader finds the same tasks.
//!
//! The restart is opt-in, because most applications cache no rows, and it would only lengthen their outage.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::volume_operation::OperationKind::{Failover, Restore};
use swarm_types::spec::service::Dependency;
use swarm_types::{ClusterTime, Reason, Service, ServiceKind, Task};

use super::dependencies::is_met;
use super::stopping::stop;
use crate::plan::builder::{PlanBuilder, decided_service};

/// Stops the dependents' tasks that have been running since before the last failover or restore (the switch)
/// of a volume of `service`. `tasks` are those of `service`.
pub(super) fn restart(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) {
    let view = builder.view;
    let Some(switched_at) = last_switch(view, tasks) else { return };
    for dependent in view.services_in(service.spec.annotations.stack()) {
        if !may_restart(dependent) {
            continue;
        }
        let asks_for_restart = |dependency: &Dependency| {
            dependency.restart
                && dependency.service == service.spec.annotations.name
                && is_met(view, dependent, dependency)
        };
        // The spec at the time of the switch counts: a release that adds `restart: true` long after a failover
        // must not stop all tasks at once.
        let at_switch = dependent.revisions.iter().rfind(|it| it.created_at <= switched_at);
        let Some(revision) = at_switch else { continue };
        if !revision.spec.depends_on.iter().any(asks_for_restart) {
            continue;
        }
        for task in view.tasks_of_service(&dependent.id) {
            let knows_old_data = task.has_run() && task.ran_at < switched_at;
            if knows_old_data && task.wanted() && task.may_run() {
                stop(builder, task, Reason::Restarted, decided_service(dependent).into());
            }
        }
    }
}

/// The end of the last successful failover or restore of a volume on which one of the tasks runs.
fn last_switch(view: &Snapshot, tasks: &[Arc<Task>]) -> Option<ClusterTime> {
    let running = tasks.iter().filter(|task| task.wanted() && task.status.has_process());
    let mut last = None;
    for mount in running.flat_map(|task| &task.volumes) {
        // A volume with the scope `per-node` has no single copy that could be switched.
        let Some(copy) = &mount.copy else { continue };
        let Some(volume) = view.volume(&copy.volume) else { continue };
        for kind in [Failover, Restore] {
            if let Some(outcome) = volume.activity.outcome(kind)
                && outcome.fault.is_none()
            {
                last = Option::max(last, Some(outcome.ended_at));
            }
        }
    }
    last
}

/// Jobs and migrations must not run again, and members must not stop together.
fn may_restart(service: &Service) -> bool {
    service.kind != ServiceKind::OneShot
        && !service.spec.mode.is_job()
        && !service.spec.has_members()
}
