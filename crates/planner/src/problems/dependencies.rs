//! Services that others depend on, and that a user has scaled to 0.

use swarm_state::Snapshot;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::spec::service::{DependencyCondition, ServiceMode};
use swarm_types::{Service, ServiceKind};

use super::wording::service_fault;

const NO_REPLICAS: ServiceMode = ServiceMode::Replicated { replicas: 0 };

/// A warning for each such service. If a dependent fails, that fault becomes its effect.
pub(super) fn problems(view: &Snapshot) -> Vec<Problem> {
    let scaled_down = view.services().filter(|it| it.spec.mode == NO_REPLICAS && !it.is_stopped());
    let by_hand = scaled_down.filter(|it| !is_off_in_files(view, it));
    by_hand.filter_map(|it| problem(view, it)).collect()
}

/// A warning if a running service depends on `service`, which has 0 replicas. It names the first such service by
/// name.
fn problem(view: &Snapshot, service: &Service) -> Option<Problem> {
    let name = &service.spec.annotations.name;
    let dependents = view.followers(name).filter(|it| is_server_that_needs(it, name));
    let dependent = dependents.map(|it| &it.spec.annotations.name).min()?;
    let text = format!("service {name} has 0 replicas, but service {dependent} depends on it");
    Some(Problem {
        severity: Severity::Warning,
        advice: format!("run `swarm service scale {name}=1`").into(),
        ..service_fault(service, ProblemKind::ShortOfTasks, &text)
    })
}

/// Whether the service is meant to keep running, and needs the service `name` to run too.
fn is_server_that_needs(service: &Service, name: &str) -> bool {
    let is_job = service.job.is_some() || service.kind == ServiceKind::OneShot;
    if is_job || service.is_turned_off() {
        return false;
    }
    // A dependency that only has to complete need not run.
    service.spec.depends_on.iter().any(|dependency| {
        dependency.service == name && dependency.condition != DependencyCondition::Completed
    })
}

/// Whether the last deployment that named a number of replicas set it to 0. As in Compose, a file can turn a
/// dependency off, such as a database that production has elsewhere.
fn is_off_in_files(view: &Snapshot, service: &Service) -> bool {
    let annotations = &service.spec.annotations;
    let deployments = view.deployments_of(annotations.stack());
    // The deployments are sorted oldest first. An entry has `keeps_scale` if its files name no number of replicas.
    let mut last_scaled_spec = None;
    for deployment in deployments {
        if let Some((entry, _)) = deployment.service(&annotations.name)
            && !entry.keeps_scale
        {
            last_scaled_spec = entry.spec.as_ref();
        }
    }
    last_scaled_spec.is_some_and(|spec| spec.mode == NO_REPLICAS)
}
