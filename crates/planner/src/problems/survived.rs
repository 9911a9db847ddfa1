//! Turns the faults of a lost node or member into warnings, as long as all its services still serve.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{ClusterTime, Service};

use super::causes::recent_switch;
use crate::facts::required_services::needed_by;
use crate::volumes::fails_over_by_itself;
use crate::volumes::group::VolumeGroup;
use crate::{VolumeState, VolumeStatus};

/// The causes in `all` must be first causes.
pub(super) fn downgrade(
    view: &Snapshot,
    now: ClusterTime,
    statuses: &[VolumeStatus],
    all: &mut [Problem],
) {
    let status = |name: &str| statuses.iter().find(|it| it.volume.name() == name);
    let is_loss = |it: &&Problem| match it.kind {
        ProblemKind::VolumeUnavailable => {
            status(&it.object).is_some_and(|it| it.state == VolumeState::Lost)
        }
        kind => matches!(kind, ProblemKind::NodeDown | ProblemKind::Recovering),
    };
    let losses: BTreeSet<String> = all.iter().filter(is_loss).map(|it| it.key.clone()).collect();
    let lost = statuses.iter().filter(|it| it.node.is_some_and(|it| view.is_down(it)));
    let returning = lost.filter(|it| fails_over_by_itself(view, &it.volume, now));
    let returning = returning.flat_map(|it| VolumeGroup::of(view, &it.volume).services);
    let returning: BTreeSet<_> = returning.map(|(service, _)| service.id).collect();
    let survives = |name: &String| {
        view.service_by_name(name).is_some_and(|it| serves(view, it) || returning.contains(&it.id))
    };
    let switched = statuses.iter().filter(|it| recent_switch(&it.volume, now).is_some());
    let switched: BTreeSet<&String> = switched.flat_map(|it| &it.services).collect();
    let fails_over = |it: &Service| {
        returning.contains(&it.id)
            || switched.contains(&it.spec.annotations.name) && serves(view, it)
    };
    let awaits_failover = |name: &String| {
        let service = view.service_by_name(name);
        service.is_some_and(|it| needed_by(view, it).into_iter().any(fails_over))
    };
    let mut harmful = BTreeSet::new();
    for problem in all.iter_mut().filter(|it| it.severity == Severity::Fault) {
        let is_of_tasks =
            matches!(problem.kind, ProblemKind::ShortOfTasks | ProblemKind::Unhealthy);
        let service = view.service_by_name(&problem.object).filter(|_| is_of_tasks);
        // A member is also away during a drain, and while it catches up after its return.
        let is_redundant = |it: &Service| it.spec.has_members() && serves(view, it);
        let volume = status(&problem.object).filter(|it| {
            problem.kind == ProblemKind::VolumeUnavailable && it.state == VolumeState::Unavailable
        });
        let is_of_member =
            |name: &String| view.service_by_name(name).is_some_and(|it| is_redundant(it));
        if service.is_some_and(|it| is_redundant(it))
            || volume.is_some_and(|it| it.services.iter().all(is_of_member))
        {
            problem.severity = Severity::Warning;
            continue;
        }
        let Some(loss) = losses.get(problem.cause.as_ref().unwrap_or(&problem.key)) else {
            continue;
        };
        let is_harmless = match problem.kind {
            ProblemKind::ShortOfTasks => survives(&problem.object),
            ProblemKind::VolumeUnavailable => {
                status(&problem.object).is_some_and(|it| it.services.iter().all(survives))
            }
            ProblemKind::Unhealthy | ProblemKind::CrashLoop => awaits_failover(&problem.object),
            ProblemKind::Backup => status(&problem.object)
                .is_some_and(|it| it.volume.activity.damaged_snapshot.is_empty()),
            // These stop no service by themselves.
            ProblemKind::NodeDown
            | ProblemKind::History
            | ProblemKind::Standby
            | ProblemKind::DeploymentFailed => true,
            _ => false,
        };
        if is_harmless {
            problem.severity = Severity::Warning;
        } else {
            _ = harmful.insert(loss);
        }
    }
    for problem in all.iter_mut().filter(|it| harmful.contains(&it.key)) {
        problem.severity = Severity::Fault;
    }
}

/// The last report of a node whose daemon is stopped proves nothing.
pub(super) fn serves(view: &Snapshot, service: &Service) -> bool {
    let reports = |id| {
        view.node(&id)
            .is_some_and(|it| matches!(it.status.state, NodeState::Ready | NodeState::Unknown))
    };
    let healthy = view
        .tasks_of_service(&service.id)
        .filter(|it| it.status.is_healthy() && it.node.is_some_and(reports));
    healthy.count() as u64 >= service.spec.min_serving_tasks()
}
