//! Whether a service can return to the newer image that has changed its volume, or must wait for a user.

use swarm_state::Snapshot;
use swarm_types::image::ImageRef;
use swarm_types::object::service::UpdateState;
use swarm_types::object::volume_image::{ImageRecord, is_same_image};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, ClusterTime, Service, Volume};

use crate::admission::conflicts::{self, ConflictPolicy};
use crate::admission::effect::Effect;
use crate::deployment::update_status;
use crate::volumes::images::{refused_task, retention_message};

/// Start of the message of an automatic rollback. Its cause follows.
pub(super) const ROLLED_BACK: &str = "update rolled back";

/// Why a task of the service cannot start until a user chooses an image, with the command.
pub(crate) fn awaited_order(view: &Snapshot, service: &Service) -> Option<String> {
    let (task, volume, record) = refused_task(view, service)?;
    let guard = task.volumes.iter().find_map(|it| it.image_guard.as_ref())?;
    let is_stuck = roll_forward(view, service, volume, record, view.at()).is_none();
    is_stuck.then(|| guard.refusal(volume.name(), &record.image).message())
}

/// `None` if the task must wait for a user. Its status then names the command.
pub(super) fn roll_forward(
    view: &Snapshot,
    service: &Service,
    volume: &Volume,
    record: &ImageRecord,
    now: ClusterTime,
) -> Option<Vec<Change>> {
    let id = service.id;
    let update = service.update_status.as_ref();
    // Two volumes with different images would change the spec back and forth.
    if update.is_some_and(|it| it.state == UpdateState::Paused) {
        return None;
    }
    let cause = update.and_then(|it| it.message.strip_prefix(ROLLED_BACK)).unwrap_or_default();
    let retention = retention_message(service, volume, &record.image);
    let message = format!("update paused{cause}; {retention}");
    let status = Box::new(update_status(UpdateState::Paused, message, now));
    let changes = match &service.previous {
        Some(it) if is_same_image(it.spec.image(), &record.image) => {
            vec![Change::RollbackService(id, status)]
        }
        _ if is_trusted(view, service, volume, record) => {
            let mut spec = Box::new(service.spec.clone());
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                container.image.clone_from(&record.image);
            }
            vec![Change::UpdateService(id, spec), Change::SetUpdateStatus(id, status)]
        }
        _ => return None,
    };
    let effect = Effect::of(view, &changes).ok()?;
    let review = conflicts::review(&effect, &ConflictPolicy::default()).ok()?;
    Some(changes.into_iter().chain(review.changes).collect())
}

/// A compromised node must not choose what other nodes run. So an image without a known order counts
/// only after a restore, from the same repository, and for a service that runs on that node alone.
fn is_trusted(view: &Snapshot, service: &Service, volume: &Volume, record: &ImageRecord) -> bool {
    if service.ordered_images.iter().any(|it| it.image == record.image) {
        return true;
    }
    let repository = |image: &str| image.parse().ok().map(|it: ImageRef| it.repository());
    let mut tasks = view.tasks_of_service(&service.id).filter(|it| it.wanted());
    view.cluster().is_some_and(|it| record.order.epoch < it.epoch)
        && repository(&record.image) == repository(service.spec.image())
        && tasks.all(|it| it.node.is_none() || it.node == volume.node)
}
