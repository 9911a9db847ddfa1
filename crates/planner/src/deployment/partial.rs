//! The rules of `swarm up SERVICE`: the other services of the stack stay as they are.

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::object::deployment::{
    DeployAction, DeployedService, PlannedObject, RolloutState, VersionChange,
};
use swarm_types::spec::service::{DependencyCondition, ServiceMode};
use swarm_types::spec::stack::StackSpec;

use super::refusal::DeployConflict;
use super::{DeployError, DeploymentState, service_of};
use crate::facts::one_shot::{is_cancelled, is_undone};
use crate::facts::slots::{ServiceSlots, is_finished};
use crate::facts::stack::{is_same_release, newest, services_of};
use crate::orchestrate::dependencies::has_completed;

/// Whether the command deploys this service.
fn is_named(stack: &StackSpec, service: &str) -> bool {
    stack.services.iter().any(|it| it.spec.annotations.name == service)
}

/// Refuses a new version of a secret or config if a service not named in the command uses it. That service
/// would keep the old version for now, but any later rollback would give it the new one.
pub(super) fn check_shared_payloads(
    view: &Snapshot,
    stack: &StackSpec,
    versions: &[VersionChange],
    objects: &[PlannedObject],
) -> Result<(), DeployError> {
    let present = services_of(view, &stack.name);
    // Only services that exist after the deploy have a spec here.
    let staying = objects.iter().filter(|it| it.spec.is_some() && !is_named(stack, &it.name));
    let unnamed = Vec::from_iter(staying.filter_map(|object| present.get(object.name.as_str())));
    for VersionChange { name, after, .. } in versions {
        let affected = unnamed.iter().filter(|service| service.needs_version(name, *after));
        let users = Vec::from_iter(affected.map(|it| it.spec.annotations.name.as_str())).join(", ");
        if !users.is_empty() {
            let object = format!("{} {name}", after.kind());
            let reason = DeployConflict::SharedVersion { users };
            return Err(DeployError::conflict(object, reason));
        }
    }
    Ok(())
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
/// that service as complete, or would wait for a migration or a primary that nothing runs.
pub(super) fn check_unnamed(
    view: &Snapshot,
    stack: &StackSpec,
    objects: &[PlannedObject],
) -> Result<(), DeployError> {
    let refuse = |name: &str, reason: DeployConflict| {
        Err(DeployError::conflict(format!("service {name}"), reason))
    };
    let failed = newest(view, &stack.name).filter(|it| it.status.state == DeploymentState::Failed);
    for (entry, status) in failed.iter().flat_map(|it| it.entries()) {
        if !is_named(stack, &entry.name) && has_unproven_spec(view, stack, entry, status.state) {
            return refuse(&entry.name, DeployConflict::UnnamedUnproven);
        }
    }
    let changed = objects.iter().filter(|it| it.action != DeployAction::Keep);
    let needed = changed.filter_map(|it| it.spec.as_ref()).flat_map(|it| &it.depends_on);
    for dependency in needed.filter(|it| it.condition == DependencyCondition::Completed) {
        let Some(job) = view.service_by_name(&dependency.service) else { continue };
        if !is_named(stack, &dependency.service) && needs_another_run(view, job) {
            return refuse(&dependency.service, DeployConflict::UnnamedMigration);
        }
    }
    for spec in stack.services.iter().map(|it| &it.spec) {
        let Some(primary) = spec.task.primary() else { continue };
        let is_stopped = view.service_by_name(primary).is_some_and(|it| it.is_stopped());
        let wants_tasks = spec.mode != ServiceMode::Replicated { replicas: 0 };
        if is_stopped && wants_tasks && !is_named(stack, primary) {
            let sidecar = spec.annotations.name.clone();
            return refuse(primary, DeployConflict::UnnamedPrimary { sidecar });
        }
    }
    Ok(())
}

/// Whether the service still has a new spec from a failed deployment, and hasn't become healthy with it.
fn has_unproven_spec(
    view: &Snapshot,
    stack: &StackSpec,
    entry: &DeployedService,
    state: RolloutState,
) -> bool {
    if !matches!(state, RolloutState::InProgress | RolloutState::Failed) {
        return false;
    }
    // The deployment has removed the service.
    let Some(spec) = &entry.spec else { return false };
    let is_changed = entry.before.as_ref().is_some_and(|before| before != spec);
    // The deployment has only waited for the service, without giving it a new spec.
    if entry.action != DeployAction::Create && !is_changed {
        return false;
    }
    service_of(view, &stack.name, &entry.name).is_some_and(|it| is_same_release(it, spec))
}

/// Whether a migration's work is missing, and only a deploy would start it again.
fn needs_another_run(view: &Snapshot, job: &Service) -> bool {
    // A restore has taken the data back to before the run.
    if is_undone(view, job) {
        return true;
    }
    if job.is_stopped() {
        return !has_completed(view, job);
    }
    let slots = ServiceSlots::of(view, job);
    let has_stopped = is_cancelled(view, job) || is_finished(view, job);
    has_stopped && slots.ready() < slots.desired
}
