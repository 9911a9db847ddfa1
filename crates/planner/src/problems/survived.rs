//! Turns the faults of a lost node or member into warnings, as long as all its services still serve.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{ClusterTime, Service, ServiceId};

use super::causes::recent_switch;
use crate::data::fails_over_by_itself;
use crate::data::placement::group::VolumeGroup;
use crate::facts::required_services::needed_by;
use crate::{VolumeState, VolumeStatus};

/// Turns the faults that leave all services working into warnings. Each cause in `all` must already be a root
/// cause.
pub(super) fn downgrade(
    view: &Snapshot,
    now: ClusterTime,
    statuses: &[VolumeStatus],
    all: &mut [Problem],
) {
    let outlook = Outlook::new(view, now, statuses);
    let losses = all.iter().filter(|problem| outlook.is_loss(problem));
    let loss_keys: BTreeSet<String> = losses.map(|problem| problem.key.clone()).collect();

    let mut harmful_losses = BTreeSet::new();
    for problem in all.iter_mut().filter(|it| it.severity == Severity::Fault) {
        // A member is also away during a drain, and while it catches up after its return.
        if outlook.is_of_spare_member(problem) {
            problem.severity = Severity::Warning;
            continue;
        }
        // A problem without a cause is its own root, so the loss itself is judged here too.
        let root = problem.cause.as_ref().unwrap_or(&problem.key);
        let Some(loss) = loss_keys.get(root) else { continue };
        if outlook.is_harmless(problem) {
            problem.severity = Severity::Warning;
        } else {
            harmful_losses.insert(loss);
        }
    }
    // One harmful effect makes the loss itself a fault.
    for problem in all.iter_mut().filter(|it| harmful_losses.contains(&it.key)) {
        problem.severity = Severity::Fault;
    }
}

/// Knows which services serve, or soon will again.
struct Outlook<'v> {
    view: &'v Snapshot,
    statuses: &'v [VolumeStatus],
    /// The services whose volumes are on a lost node, and will fail over by themselves.
    returning: BTreeSet<ServiceId>,
    /// The names of the services with a volume that has just changed to another copy.
    switched: BTreeSet<&'v String>,
}

impl<'v> Outlook<'v> {
    fn new(view: &'v Snapshot, now: ClusterTime, statuses: &'v [VolumeStatus]) -> Self {
        let mut returning = BTreeSet::new();
        let mut switched = BTreeSet::new();
        for status in statuses {
            let is_lost = status.node.is_some_and(|node| view.is_down(node));
            if is_lost && fails_over_by_itself(view, &status.volume, now) {
                for (service, _) in VolumeGroup::of(view, &status.volume).services {
                    returning.insert(service.id);
                }
            }
            if recent_switch(&status.volume, now).is_some() {
                switched.extend(&status.services);
            }
        }
        Self { view, statuses, returning, switched }
    }

    fn volume_of(&self, problem: &Problem) -> Option<&'v VolumeStatus> {
        self.statuses.iter().find(|status| status.volume.name() == problem.object)
    }

    /// Whether the problem is the loss of a node, or of a volume's data.
    fn is_loss(&self, problem: &Problem) -> bool {
        match problem.kind {
            ProblemKind::NodeDown | ProblemKind::Recovering => true,
            ProblemKind::VolumeUnavailable => {
                self.volume_of(problem).is_some_and(|volume| volume.state == VolumeState::Lost)
            }
            _ => false,
        }
    }

    /// Whether the problem concerns only members without which their services still serve.
    fn is_of_spare_member(&self, problem: &Problem) -> bool {
        match problem.kind {
            ProblemKind::ShortOfTasks | ProblemKind::Unhealthy => {
                self.has_enough_members(&problem.object)
            }
            ProblemKind::VolumeUnavailable => self.volume_of(problem).is_some_and(|volume| {
                volume.state == VolumeState::Unavailable
                    && volume.services.iter().all(|name| self.has_enough_members(name))
            }),
            _ => false,
        }
    }

    /// Whether the service has members, and enough of them serve.
    fn has_enough_members(&self, name: &str) -> bool {
        let Some(service) = self.view.service_by_name(name) else { return false };
        service.spec.has_members() && serves(self.view, service)
    }

    /// Whether this effect of a loss needs no user to bring a service back.
    fn is_harmless(&self, problem: &Problem) -> bool {
        match problem.kind {
            ProblemKind::ShortOfTasks => self.survives(&problem.object),
            ProblemKind::VolumeUnavailable => self
                .volume_of(problem)
                .is_some_and(|volume| volume.services.iter().all(|name| self.survives(name))),
            ProblemKind::Unhealthy | ProblemKind::CrashLoop => {
                self.awaits_failover(&problem.object)
            }
            // The return of a node does not repair a damaged backup.
            ProblemKind::Backup => self
                .volume_of(problem)
                .is_some_and(|status| status.volume.activity.damaged_snapshot.is_empty()),
            // These stop no service by themselves.
            ProblemKind::NodeDown
            | ProblemKind::History
            | ProblemKind::Standby
            | ProblemKind::DeploymentFailed => true,
            _ => false,
        }
    }

    /// Whether the service still serves, or will again after an automatic failover.
    fn survives(&self, name: &str) -> bool {
        let Some(service) = self.view.service_by_name(name) else { return false };
        serves(self.view, service) || self.returning.contains(&service.id)
    }

    /// Whether the service needs one that is about to fail over, or that has just done so and serves again.
    fn awaits_failover(&self, name: &str) -> bool {
        let Some(service) = self.view.service_by_name(name) else { return false };
        needed_by(self.view, service).into_iter().any(|needed| {
            if self.returning.contains(&needed.id) {
                return true;
            }
            self.switched.contains(&needed.spec.annotations.name) && serves(self.view, needed)
        })
    }
}

/// Whether the service has as many healthy tasks as it needs to serve.
pub(super) fn serves(view: &Snapshot, service: &Service) -> bool {
    let healthy = view.tasks_of_service(&service.id).filter(|task| {
        if !task.status.is_healthy() {
            return false;
        }
        // The last report of a node whose daemon is stopped proves nothing.
        let node = task.node.and_then(|id| view.node(&id));
        node.is_some_and(|node| matches!(node.status.state, NodeState::Ready | NodeState::Unknown))
    });
    healthy.count() as u64 >= service.spec.min_serving_tasks()
}
