//! Whether a service can return to the newer image that has changed its volume, or must wait for a user.

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::object::volume_image::{ImageOrder, ImageRecord, is_same_image};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, ClusterTime, Service, Volume};

use crate::data::images::{data_changed, refused_task};
use crate::data::writers::program::repository;
use crate::review::effect::Effect;

/// Why a task of the service cannot start until a user chooses an image, with the command.
pub(crate) fn awaited_order(view: &Snapshot, service: &Service) -> Option<TaskFault> {
    let (task, volume, record) = refused_task(view, service)?;
    let guard = task.volumes.iter().find_map(|it| it.image_guard.as_ref())?;
    let is_stuck = roll_forward(view, service, volume, record, view.at()).is_none();
    is_stuck.then(|| guard.refusal(volume.name(), &record.image))
}

/// The changes that return the service to the image in the volume's `record`, and pause its update. `None` if
/// the task must wait for a user. Its status then names the command.
pub(super) fn roll_forward(
    view: &Snapshot,
    service: &Service,
    volume: &Volume,
    record: &ImageRecord,
    now: ClusterTime,
) -> Option<Vec<Change>> {
    let id = service.id;
    let update = service.update_status();
    // A roll-forward pauses the update, so it happens only once. Otherwise two volumes with different images
    // would change the spec back and forth.
    if update.is_some_and(|it| it.state == UpdateState::Paused) {
        return None;
    }
    let status = Box::new(UpdateStatus {
        cause: update.and_then(|it| it.cause.clone()),
        obstacle: Some(data_changed(service, volume.name(), &record.image)),
        ..UpdateStatus::new(UpdateState::Paused, now)
    });
    let previous = service.previous_spec();
    let changes = if previous.is_some_and(|spec| is_same_image(spec.image(), &record.image)) {
        // The previous spec has that image, as after an automatic rollback.
        vec![Change::RollbackService(id, status)]
    } else if is_trusted(view, service, volume, record) {
        // The current spec gets that image, as after a restore of the managers.
        let mut spec = Box::new(service.spec.clone());
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            container.image.clone_from(&record.image);
        }
        let revision = Change::ReviseService(id, spec, RevisionKind::RollForward);
        vec![revision, Change::SetUpdateStatus(id, status)]
    } else {
        return None;
    };
    // The state may refuse the changes.
    Effect::of(view, &changes).ok()?;
    Some(changes)
}

/// Whether the service may get the image that the volume's node has recorded. A compromised node must not
/// choose what other nodes run.
fn is_trusted(view: &Snapshot, service: &Service, volume: &Volume, record: &ImageRecord) -> bool {
    // A user has given the service that image before.
    if service.order_of(&record.image) != ImageOrder::default() {
        return true;
    }
    // The managers know of no such request. They can have forgotten it only if they were restored from a
    // backup since, which raises the epoch. Even then, only another version of the same image is accepted.
    let was_restored = view.cluster().is_some_and(|cluster| record.order.epoch < cluster.epoch);
    if !was_restored || repository(&record.image) != repository(service.spec.image()) {
        return false;
    }
    // The image must run only on the node that has recorded it.
    let mut tasks = view.tasks_of_service(&service.id).filter(|task| task.wanted());
    tasks.all(|task| task.node.is_none() || task.node == volume.node)
}
