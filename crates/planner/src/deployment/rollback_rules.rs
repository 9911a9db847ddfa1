//! Who decides on the rollback of a service, how long an unhealthy task delays it, and when the service's
//! data forbids one.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DeployAction, DeploymentState, Workload};
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::{Service, Task, defaults};

use super::{jobs, newest};

/// Whether a deployment decides on the rollback of a service whose update has failed. The update then
/// pauses, and does not roll back by itself. That of a migration always pauses.
pub(crate) fn decides_rollback(view: &Snapshot, service: &Service) -> bool {
    let annotations = &service.spec.annotations;
    let running = newest(view, annotations.stack());
    let running = running.filter(|it| it.status.state == DeploymentState::Running);
    jobs::is_migration(view, service)
        || running.and_then(|it| it.service(&annotations.name)).is_some_and(|(entry, status)| {
            let keeps_data = entry.before.as_ref().is_some_and(|before| {
                status.is_irreversible || rewrites_data(view, service, before)
            });
            entry.action != DeployAction::Keep
                && (entry.failure_action == FailureAction::Rollback
                    || entry.workload == Workload::OneShot
                    || keeps_data)
        })
}

/// How long a new task may be unhealthy: the progress deadline of the deployment that is active in its
/// stack, or else the default one.
pub(crate) fn progress_deadline(view: &Snapshot, task: &Task) -> Duration {
    let deployment = newest(view, task.template.service_annotations.stack());
    let active = deployment.filter(|it| it.status.state.is_active());
    active.map_or(defaults::PROGRESS_DEADLINE, |it| it.progress_deadline)
}

/// Whether a task may have written to a `single` volume with another image than that of `earlier`.
pub(super) fn rewrites_data(view: &Snapshot, service: &Service, earlier: &ServiceSpec) -> bool {
    view.tasks_of_service(&service.id).any(|task| {
        let Some(container) = task.spec().container() else { return false };
        let is_read_only =
            |target: &str| container.mounts.iter().any(|it| it.target == target && it.read_only);
        let mut volumes = task.volumes.iter();
        container.image == service.spec.image()
            && container.image != earlier.image()
            && task.may_have_started()
            && volumes.any(|it| it.copy.is_some() && !is_read_only(&it.mount.target))
    })
}
