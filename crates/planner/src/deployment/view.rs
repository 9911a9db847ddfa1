//! A deployment as users see it: its stored status, with the present numbers of tasks.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::fault::{Fault, ProtectionFault};
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentState, DeploymentView, RolloutState, ServiceStatus,
    ServiceView,
};
use swarm_types::provenance::Commit;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Deployment, ServiceKind};

use super::health::Health;
use super::restore::offers_data_rollback;
use super::{previous, service_of};
use crate::facts::one_shot::is_undone;
use crate::facts::slots::ServiceSlots;
use crate::facts::stack::{is_same_release, newest, services_of};

/// The view of a deployment. It lists the services that change or are watched, the jobs that a
/// rollback cancelled, and the services that have gone down since it completed.
#[must_use]
pub fn deployment_view(view: &Snapshot, deployment: &Deployment) -> DeploymentView {
    let is_listed = |(entry, status): &(&DeployedService, &ServiceStatus)| {
        entry.action != DeployAction::Keep
            || status.state == RolloutState::Cancelled
            || status.watch.is_some()
            || is_down(view, deployment, entry)
    };
    let services = deployment.entries().filter(is_listed);
    let commits: BTreeSet<_> =
        deployment.services.iter().filter_map(|it| commit(it.spec.as_ref())).collect();
    DeploymentView {
        id: deployment.id,
        stack: deployment.stack().to_owned(),
        fork_source: deployment.fork_source().to_owned(),
        revision: deployment.revision,
        caller: deployment.caller.clone(),
        provenance: deployment.provenance.clone(),
        build_commits: commits.into_iter().collect(),
        is_first: deployment.is_first,
        is_rollback: deployment.is_rollback,
        target_revision: deployment.target_revision,
        undo_revision: undo_revision(view, deployment),
        data_undo_revision: previous::data_before_failure(view, deployment),
        index: deployment.meta.spec_version,
        created_at: deployment.meta.wall_created_at(),
        state: deployment.status.state,
        failures: deployment.status.failures.clone(),
        services: services
            .map(|(entry, status)| service_view(view, deployment, entry, status))
            .collect(),
        offers_data_rollback: offers_data_rollback(view, deployment),
        drifted_services: drifted_services(view, deployment),
        stopped_services: stopped_services(view, deployment),
        // Only the listing of a stack's deployments fills this in.
        lost_images: Vec::new(),
    }
}

/// The revision to which a user can return after a release that failed and wasn't rolled back.
fn undo_revision(view: &Snapshot, deployment: &Deployment) -> Option<u64> {
    match deployment.status.state {
        DeploymentState::Failed | DeploymentState::NotRolledBack if !deployment.is_rollback => {
            previous::before_failure(view, deployment)
        }
        _ => None,
    }
}

/// The services that were changed, removed or added since the deployment completed.
pub(super) fn drifted_services(view: &Snapshot, deployment: &Deployment) -> Vec<String> {
    if deployment.status.state != DeploymentState::Completed {
        return Vec::new();
    }
    let mut unmatched = services_of(view, deployment.stack());
    let mut drifted = Vec::new();
    for entry in &deployment.services {
        // The deployment has removed this service.
        let Some(spec) = &entry.spec else { continue };
        let present = unmatched.remove(entry.name.as_str());
        let is_unchanged = present.is_some_and(|service| is_same_release(service, spec));
        if !is_unchanged {
            drifted.push(entry.name.clone());
        }
    }
    // The deployment has no spec for the remaining services, so they were added later.
    drifted.extend(unmatched.into_keys().map(str::to_owned));
    drifted
}

/// The stack's stopped services. Only its newest deployment lists them.
fn stopped_services(view: &Snapshot, deployment: &Deployment) -> Vec<String> {
    if newest(view, deployment.stack()).is_none_or(|it| it.id != deployment.id) {
        return Vec::new();
    }
    let services = services_of(view, deployment.stack()).into_iter();
    services.filter(|(_, it)| it.is_stopped()).map(|(name, _)| name.to_owned()).collect()
}

/// One service's row in the view: its recorded state, with its current tasks and what it waits for.
fn service_view(
    view: &Snapshot,
    deployment: &Deployment,
    entry: &DeployedService,
    status: &ServiceStatus,
) -> ServiceView {
    let service = service_of(view, deployment.stack(), &entry.name);
    let health = service.map(|it| Health::of(view, it, deployment.meta.created_at));
    let slots = health.as_ref().map(|it| &it.slots);
    let image =
        |spec: &Option<ServiceSpec>| spec.as_ref().map_or("", ServiceSpec::image).to_owned();
    let is_pending = matches!(status.state, RolloutState::InProgress | RolloutState::RollingBack);
    let obstacle = match &health {
        Some(health) if is_pending && deployment.status.state.is_active() => {
            health.waits_for(view.at())
        }
        _ => None,
    };
    let is_watching = deployment.status.state == DeploymentState::Running
        && status
            .watch
            .as_ref()
            .is_some_and(|watch| watch.rolled_out_at.is_some() && !watch.has_ended);
    let waits_for = match obstacle {
        Some(obstacle) => Some(obstacle),
        None if is_watching => Some(Fault::note("watching requests")),
        None => shortage(view, deployment, entry),
    };
    ServiceView {
        name: entry.name.clone(),
        action: entry.action,
        state: status.state,
        is_irreversible: status.is_irreversible,
        is_job: entry.is_one_shot(service),
        is_periodic: entry
            .spec
            .as_ref()
            .is_some_and(|spec| ServiceKind::declared_by(spec) == ServiceKind::Periodic),
        old_image: image(&entry.before),
        new_image: image(&entry.spec),
        old_commit: commit(entry.before.as_ref()),
        new_commit: commit(entry.spec.as_ref()),
        serving: slots.map_or(0, ServiceSlots::serving),
        ready: slots.map_or(0, ServiceSlots::ready),
        desired: slots.map_or(0, |it| it.desired),
        waits_for,
        warning: warning_line(health.as_ref().map(Health::warning), status),
    }
}

/// The warnings about a service's tasks, standby copies and requests in one line; empty without any.
fn warning_line(of_tasks: Option<String>, status: &ServiceStatus) -> String {
    let mut warnings = Vec::from_iter(of_tasks);
    for volume in &status.lagging_volumes {
        let fault = ProtectionFault::StandbyLacksMigration { volume: volume.clone() };
        warnings.push(fault.with_advice());
    }
    if let Some(watch) = &status.watch {
        warnings.push(watch.warning.clone());
    }
    // The tasks and the watch give an empty text if they have no warning.
    warnings.retain(|warning| !warning.is_empty());
    warnings.join("; ")
}

/// Why a service lacks tasks, although the deployment has completed and is still the newest of its stack.
fn shortage(view: &Snapshot, deployment: &Deployment, entry: &DeployedService) -> Option<Fault> {
    let is_live = deployment.status.state == DeploymentState::Completed
        && newest(view, deployment.stack()).is_some_and(|it| it.id == deployment.id);
    if !is_live {
        return None;
    }
    let service = service_of(view, deployment.stack(), &entry.name)?;
    // These have no running task on purpose.
    if service.job.is_some() || service.is_stopped() || is_undone(view, service) {
        return None;
    }
    let slots = ServiceSlots::of(view, service);
    let (_, gap) = slots.worst_gap(view.at())?;
    if gap.obstacle.is_expected() {
        return None;
    }
    gap.obstacle.fault()
}

/// Whether the service has lost all its tasks since the deployment completed.
fn is_down(view: &Snapshot, deployment: &Deployment, entry: &DeployedService) -> bool {
    let service = service_of(view, deployment.stack(), &entry.name);
    shortage(view, deployment, entry).is_some()
        && service.is_some_and(|it| ServiceSlots::of(view, it).serving() == 0)
}

fn commit(spec: Option<&ServiceSpec>) -> Option<Commit> {
    spec?.build_commit().cloned()
}
