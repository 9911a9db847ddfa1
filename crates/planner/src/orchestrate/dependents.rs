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

/// Stops the tasks of dependents that ran before the switch. `tasks` are those of `service`.
pub(super) fn restart(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) {
    let view = builder.view;
    let Some(switched_at) = last_switch(view, tasks) else { return };
    for dependent in view.services_in(service.spec.annotations.stack()) {
        if !may_restart(dependent) {
            continue;
        }
        let is_due = |dependency: &Dependency| {
            dependency.restart
                && dependency.service == service.spec.annotations.name
                && is_met(view, dependent, dependency)
        };
        // A release that adds the key long after a failover must not stop all tasks at once.
        let at_switch = dependent.revisions.iter().rfind(|it| it.created_at <= switched_at);
        if !at_switch.is_some_and(|revision| revision.spec.depends_on.iter().any(is_due)) {
            continue;
        }
        for task in view.tasks_of_service(&dependent.id) {
            if task.wanted() && task.may_run() && task.has_run() && task.ran_at < switched_at {
                stop(builder, task, Reason::Restarted, decided_service(dependent).into());
            }
        }
    }
}

/// The end of the last failover or restore of a volume on which one of the tasks runs.
fn last_switch(view: &Snapshot, tasks: &[Arc<Task>]) -> Option<ClusterTime> {
    let running = tasks.iter().filter(|it| it.wanted() && it.status.has_process());
    let volumes = running.flat_map(|it| &it.volumes);
    let volumes = volumes.filter_map(|it| view.volume(&it.copy.as_ref()?.volume));
    let outcomes = volumes.flat_map(|it| [Failover, Restore].map(|kind| it.activity.outcome(kind)));
    outcomes.flatten().filter(|it| it.fault.is_none()).map(|it| it.ended_at).max()
}

/// Jobs and migrations must not run again, and members must not stop together.
fn may_restart(service: &Service) -> bool {
    service.kind != ServiceKind::OneShot
        && !service.spec.mode.is_job()
        && !service.spec.has_members()
}
