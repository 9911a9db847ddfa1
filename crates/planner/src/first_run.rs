//! Lets the first run decide the kind of a service whose spec doesn't declare one.
//!
//! | the first run | kind |
//! |---|---|
//! | exits with 0 | one-shot, or periodic if the restart policy runs it again |
//! | is still up, past its monitor period, when an update replaces it | server |
//! | lasts for [`MAX_ONE_SHOT_RUN`] | server |
//!
//! Passing the monitor period alone decides nothing, because many init containers take longer. A run that
//! fails earlier decides nothing either.

use std::sync::Arc;
use std::time::Duration;

use swarm_types::verdict::TaskVerdict;
use swarm_types::{
    Change, ClusterTime, Expect, Expected, ObjectId, Reason, Service, ServiceKind, Task, TaskState,
};

use crate::plan_builder::PlanBuilder;

/// A first run that lasts this long belongs to a server, such as a database without published ports.
const MAX_ONE_SHOT_RUN: Duration = Duration::from_secs(3600);

/// Records the kind of an undecided service as soon as one of its `tasks` shows it.
pub(crate) fn decide(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) {
    if service.kind != ServiceKind::Undecided {
        return;
    }
    let now = builder.now;
    let Some(kind) = tasks.iter().find_map(|task| shown_by(task, service, now)) else { return };
    let object = ObjectId::Service(service.id);
    let expect = Expect { object, what: Expected::SpecVersion(service.meta.spec_version) };
    let change = Change::DecideKind(service.id, kind);
    builder.decide(Reason::Update, object, vec![expect], vec![change]);
}

fn shown_by(task: &Task, service: &Service, now: ClusterTime) -> Option<ServiceKind> {
    let spec = &service.spec;
    let is_repeated = spec.restarts_after_success();
    // A periodic service may work for as long as it pauses.
    let pause = if is_repeated { spec.task.restart.delay } else { Duration::ZERO };
    let has_run_for = |time: Duration| task.run_time(now) >= time.max(pause);
    let is_current = task.is_up_to_date(service) || task.template.is_rotated_in(spec);
    let is_healthy = matches!(task.verdict, TaskVerdict::Healthy { .. });
    match task.status.state {
        _ if has_run_for(MAX_ONE_SHOT_RUN) => Some(ServiceKind::Server),
        TaskState::Complete if is_current && is_repeated => Some(ServiceKind::Periodic),
        TaskState::Complete if is_current => Some(ServiceKind::OneShot),
        TaskState::Running if !is_current && is_healthy && has_run_for(Duration::ZERO) => {
            Some(ServiceKind::Server)
        }
        _ => None,
    }
}
