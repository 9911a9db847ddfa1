//! Services that others depend on, and that a user has scaled to 0.

use swarm_state::Snapshot;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::spec::service::{DependencyCondition, ServiceMode};
use swarm_types::{Service, ServiceKind};

use super::wording::service_fault;

const NO_REPLICAS: ServiceMode = ServiceMode::Replicated { replicas: 0 };

/// Each is only a warning. If a dependent fails, that fault becomes its effect.
pub(super) fn problems(view: &Snapshot) -> Vec<Problem> {
    let scaled_down = view.services().filter(|it| it.spec.mode == NO_REPLICAS && !it.is_stopped());
    let by_hand = scaled_down.filter(|it| !is_off_in_files(view, it));
    by_hand.filter_map(|it| problem(view, it)).collect()
}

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

fn is_server_that_needs(service: &Service, name: &str) -> bool {
    let mut dependencies = service.spec.depends_on.iter();
    service.job.is_none()
        && service.kind != ServiceKind::OneShot
        && !service.is_turned_off()
        && dependencies
            .any(|it| it.service == name && it.condition != DependencyCondition::Completed)
}

/// As in Compose, a file can turn a dependency off, such as a database that production has elsewhere.
fn is_off_in_files(view: &Snapshot, service: &Service) -> bool {
    let annotations = &service.spec.annotations;
    let deployments = view.deployments_of(annotations.stack());
    let entries = deployments.filter_map(|it| Some(it.service(&annotations.name)?.0));
    let last = entries.filter(|it| !it.keeps_scale).last();
    last.and_then(|it| it.spec.as_ref()).is_some_and(|it| it.mode == NO_REPLICAS)
}
