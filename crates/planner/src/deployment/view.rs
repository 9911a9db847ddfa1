//! A deployment as users see it: its stored status, with the present numbers of tasks.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::Deployment;
use swarm_types::fault::{Fault, ProtectionFault};
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentState, DeploymentView, RolloutState, ServiceStatus,
    ServiceView,
};
use swarm_types::provenance::Commit;
use swarm_types::spec::service::ServiceSpec;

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
        lost_images: Vec::new(),
    }
}

fn undo_revision(view: &Snapshot, deployment: &Deployment) -> Option<u64> {
    match deployment.status.state {
        DeploymentState::Failed | DeploymentState::NotRolledBack if !deployment.is_rollback => {
            previous::before_failure(view, deployment)
        }
        _ => None,
    }
}

pub(super) fn drifted_services(view: &Snapshot, deployment: &Deployment) -> Vec<String> {
    if deployment.status.state != DeploymentState::Completed {
        return Vec::new();
    }
    let mut present = services_of(view, deployment.stack());
    let mut drifted = Vec::new();
    for entry in &deployment.services {
        let Some(spec) = &entry.spec else { continue };
        if !present.remove(entry.name.as_str()).is_some_and(|it| is_same_release(it, spec)) {
            drifted.push(entry.name.clone());
        }
    }
    drifted.extend(present.into_keys().map(str::to_owned));
    drifted
}

fn stopped_services(view: &Snapshot, deployment: &Deployment) -> Vec<String> {
    if newest(view, deployment.stack()).is_none_or(|it| it.id != deployment.id) {
        return Vec::new();
    }
    let services = services_of(view, deployment.stack()).into_iter();
    services.filter(|(_, it)| it.is_stopped()).map(|(name, _)| name.to_owned()).collect()
}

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
    let watch = status.watch.as_ref();
    let is_watched = deployment.status.state == DeploymentState::Running
        && watch.is_some_and(|it| it.rolled_out_at.is_some() && !it.has_ended);
    let watching = is_watched.then(|| Fault::note("watching requests"));
    let waits_for = obstacle.or(watching);
    let of_task = health.as_ref().map(Health::warning);
    let lagging = status.lagging_volumes.iter().cloned();
    let lagging =
        lagging.map(|volume| ProtectionFault::StandbyLacksMigration { volume }.with_advice());
    let warnings = of_task.into_iter().chain(lagging).chain(watch.map(|it| it.warning.clone()));
    ServiceView {
        name: entry.name.clone(),
        action: entry.action,
        state: status.state,
        is_irreversible: status.is_irreversible,
        is_job: entry.is_one_shot(service),
        old_image: image(&entry.before),
        new_image: image(&entry.spec),
        old_commit: commit(entry.before.as_ref()),
        new_commit: commit(entry.spec.as_ref()),
        serving: slots.map_or(0, ServiceSlots::serving),
        ready: slots.map_or(0, ServiceSlots::ready),
        desired: slots.map_or(0, |it| it.desired),
        waits_for: waits_for.or_else(|| shortage(view, deployment, entry)),
        warning: Vec::from_iter(warnings.filter(|it| !it.is_empty())).join("; "),
    }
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

fn is_down(view: &Snapshot, deployment: &Deployment, entry: &DeployedService) -> bool {
    let service = service_of(view, deployment.stack(), &entry.name);
    shortage(view, deployment, entry).is_some()
        && service.is_some_and(|it| ServiceSlots::of(view, it).serving() == 0)
}

fn commit(spec: Option<&ServiceSpec>) -> Option<Commit> {
    spec?.build_commit().cloned()
}
