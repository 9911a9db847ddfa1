//! Lets the first run decide the kind of a service whose spec doesn't declare one.
//!
//! | the first run | kind |
//! |---|---|
//! | exits with 0 | one-shot, or periodic if the restart policy runs it again |
//! | is still up, past its monitor period, when an update replaces it | server |
//! | lasts for [`MAX_ONE_SHOT_RUN`] | server |
//!
//! Passing the monitor period alone decides nothing, because many init containers take longer. A run that
//! fails earlier decides nothing either. A first run can mislead, so two later events [correct](correction) it.

use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::revision::RevisionKind;
use swarm_types::verdict::TaskVerdict;
use swarm_types::{
    Change, ClusterTime, Expect, Expected, ObjectId, Reason, Service, ServiceKind, Task, TaskState,
};

use crate::plan::builder::PlanBuilder;

/// A first run that lasts this long belongs to a server, such as a database without published ports.
const MAX_ONE_SHOT_RUN: Duration = Duration::from_secs(3600);

/// Records the kind of a service that declares none, as soon as one of its `tasks` shows it.
pub(crate) fn decide(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) {
    if is_declared(service) {
        return;
    }
    let now = builder.now;
    let kind = if service.kind == ServiceKind::Undecided {
        tasks.iter().find_map(|task| shown_by(task, service, now))
    } else {
        // The first run has decided the kind, but later ones may contradict it.
        correction(service, tasks, now)
    };
    let Some(kind) = kind else { return };
    let object = ObjectId::Service(service.id);
    let expect = Expect { object, what: Expected::SpecVersion(service.meta.spec_version) };
    let change = Change::DecideKind(service.id, kind);
    builder.decide(Reason::Update, object, vec![expect], vec![change]);
}

/// The kind of the service, with a correction that the next round will record.
pub(crate) fn corrected_kind(view: &Snapshot, service: &Service, now: ClusterTime) -> ServiceKind {
    if is_declared(service) {
        return service.kind;
    }
    let tasks: Vec<_> = view.tasks_of_service(&service.id).cloned().collect();
    correction(service, &tasks, now).unwrap_or(service.kind)
}

/// Whether the kind is known without a run: from the spec, or because another service awaits its completion.
fn is_declared(service: &Service) -> bool {
    service.is_awaited || ServiceKind::declared_by(&service.spec) != ServiceKind::Undecided
}

/// The kind that one task shows, by the table above; `None` if it decides nothing.
fn shown_by(task: &Task, service: &Service, now: ClusterTime) -> Option<ServiceKind> {
    let spec = &service.spec;
    let is_repeated = spec.restarts_after_success();
    // A periodic service may run for as long as its restart delay, so a shorter run doesn't make it a server.
    let pause = if is_repeated { spec.task.restart.delay } else { Duration::ZERO };
    let run_time = task.run_time(now);
    if run_time >= MAX_ONE_SHOT_RUN.max(pause) {
        return Some(ServiceKind::Server);
    }
    // The task has the current spec, apart from rotated secrets, so only its exit shows the kind.
    if task.is_up_to_date(service) || task.template.is_rotated_in(spec) {
        let kind = if is_repeated { ServiceKind::Periodic } else { ServiceKind::OneShot };
        return (task.status.state == TaskState::Complete).then_some(kind);
    }
    // An update replaces the task while it is still up, past its monitor period.
    let is_healthy = matches!(task.verdict, TaskVerdict::Healthy { .. });
    let is_up = task.status.state == TaskState::Running && is_healthy && run_time >= pause;
    is_up.then_some(ServiceKind::Server)
}

/// The kind to record instead, if the `tasks` show that the first run was misleading. Only a long run turns a
/// one-shot into a server, and a long run prevents the reverse, so the kind cannot alternate.
fn correction(service: &Service, tasks: &[Arc<Task>], now: ClusterTime) -> Option<ServiceKind> {
    let is_long_run = |task: &Task| task.run_time(now) >= MAX_ONE_SHOT_RUN;
    match service.kind {
        // A worker whose first version only printed its usage was taken for a one-shot. It must become a
        // server, so that a failed update of it is rolled back.
        ServiceKind::OneShot => {
            let update_replaces_long_run = tasks.iter().any(|task| {
                is_long_run(task)
                    && task.status.state == TaskState::Running
                    && !task.is_up_to_date(service)
            });
            update_replaces_long_run.then_some(ServiceKind::Server)
        }
        // A slow init container was taken for a server, because an update replaced it halfway. A rollback has
        // run it again, and this time it has completed.
        ServiceKind::Server if has_completed_in_rollback(service, tasks) => {
            let had_long_run = tasks.iter().any(|task| is_long_run(task));
            if had_long_run { None } else { Some(ServiceKind::OneShot) }
        }
        _ => None,
    }
}

/// Whether the current revision is a rollback, and one of its tasks has completed for good.
fn has_completed_in_rollback(service: &Service, tasks: &[Arc<Task>]) -> bool {
    let Some(revision) = service.current_revision() else { return false };
    if revision.kind != RevisionKind::Rollback || service.spec.restarts_after_success() {
        return false;
    }
    // A rollback restores an old spec, so tasks from before the rollback can be up to date too.
    tasks.iter().any(|task| {
        task.status.state == TaskState::Complete
            && task.is_up_to_date(service)
            && task.meta.created_at >= revision.created_at
    })
}
