//! The rules of `swarm up SERVICE`: the other services of the stack stay as they are.

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DeployAction, PlannedObject, RolloutState};
use swarm_types::spec::service::DependencyCondition;
use swarm_types::spec::stack::StackSpec;

use super::health::Health;
use super::{DeployError, DeploymentState, is_same_release, jobs, newest, service_of, services_of};

fn is_named(stack: &StackSpec, service: &str) -> bool {
    stack.services.iter().any(|it| it.spec.annotations.name == service)
}

/// Refuses a plan in which a service that was not named follows a new version of a secret or config.
pub(super) fn check_shared_payloads(
    view: &Snapshot,
    stack: &StackSpec,
    objects: &[PlannedObject],
) -> Result<(), DeployError> {
    let present = services_of(view, &stack.name);
    let (mut payload, mut followers) = (None, Vec::new());
    for object in objects.iter().filter(|it| !is_named(stack, &it.name)) {
        let old = present.get(object.name.as_str()).and_then(|it| it.spec.task.container());
        let new = object.spec.as_ref().and_then(|it| it.task.container());
        let Some((old, new)) = old.zip(new) else { continue };
        let secret = old.secrets.iter().find(|it| !new.secrets.contains(it));
        let config = old.configs.iter().find(|it| !new.configs.contains(it));
        let changed = secret.map(|it| format!("secret {}", it.name));
        if let Some(changed) = changed.or_else(|| config.map(|it| format!("config {}", it.name))) {
            payload.get_or_insert(changed);
            followers.push(object.name.as_str());
        }
    }
    let Some(object) = payload else { return Ok(()) };
    let message = format!(
        "its new data would also change {}: add that to the services of `swarm up`, or name no service",
        followers.join(", ")
    );
    Err(DeployError::Conflict { object, message })
}

/// The reason to wait while a deployment rolls out a service that was not named. A partial deployment in
/// its place would record that service as complete, and would not roll it back.
pub(super) fn other_rollout(view: &Snapshot, stack: &StackSpec) -> Option<String> {
    let last = newest(view, &stack.name).filter(|it| it.status.state.is_active())?;
    let (entry, _) = last.entries().find(|(entry, status)| {
        entry.action != DeployAction::Keep
            && matches!(status.state, RolloutState::InProgress | RolloutState::RollingBack)
            && !is_named(stack, &entry.name)
    })?;
    Some(format!(
        "revision {} still rolls out service {}; a `swarm up` that includes this service does not wait",
        last.revision, entry.name
    ))
}

/// Refuses a plan that an unnamed service would spoil. The new revision would record a failed release of
/// that service as complete, or would wait for a migration that nothing runs.
pub(super) fn check_unnamed(
    view: &Snapshot,
    stack: &StackSpec,
    objects: &[PlannedObject],
) -> Result<(), DeployError> {
    let refuse = |name: &str, cause: &str| {
        let message = format!("{cause}: add it to the services of `swarm up`, or name no service");
        Err(DeployError::Conflict { object: format!("service {name}"), message })
    };
    let failed = newest(view, &stack.name).filter(|it| it.status.state == DeploymentState::Failed);
    for (entry, status) in failed.iter().flat_map(|it| it.entries()) {
        let is_new = entry.action == DeployAction::Create
            || entry.before.as_ref().zip(entry.spec.as_ref()).is_some_and(|(old, new)| old != new);
        let is_unproven = matches!(status.state, RolloutState::InProgress | RolloutState::Failed);
        let is_in_place = service_of(view, &stack.name, &entry.name)
            .zip(entry.spec.as_ref())
            .is_some_and(|(service, spec)| is_same_release(service, spec));
        if is_new && is_unproven && is_in_place && !is_named(stack, &entry.name) {
            return refuse(&entry.name, "its last release has not completed");
        }
    }
    let changed = objects.iter().filter(|it| it.action != DeployAction::Keep);
    let needed = changed.filter_map(|it| it.spec.as_ref()).flat_map(|it| &it.depends_on);
    for dependency in needed.filter(|it| it.condition == DependencyCondition::Completed) {
        let Some(job) = view.service_by_name(&dependency.service) else { continue };
        let health = Health::of(view, job);
        let has_stopped = jobs::is_cancelled(view, job) || jobs::is_finished(view, job);
        if has_stopped && health.ready() < health.desired && !is_named(stack, &dependency.service) {
            return refuse(&dependency.service, "this migration has not completed");
        }
    }
    Ok(())
}
