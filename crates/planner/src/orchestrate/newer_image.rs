//! Handles a task that its node does not start, because a newer image has changed its volume.
//!
//! If the service's spec has the refused image, as after an automatic rollback or a restore of the
//! managers, the service gets the newer image again. Its previous spec is then the refused one, so a
//! user's rollback goes back. Any other refused task is replaced by one with the present spec.

use std::sync::Arc;

use swarm_types::{ObjectId, Reason, Service, Task};

use super::roll_forward::roll_forward;
use super::stopping::stop;
use crate::data::images::refusal;
use crate::plan::builder::{PlanBuilder, decided_service};

/// Deals with the first task whose image was refused: stops it, or gives the service the newer image again.
/// Returns true after such a decision. The service's tasks are then planned in the next round.
pub(super) fn keep(builder: &mut PlanBuilder<'_>, service: &Service, tasks: &[Arc<Task>]) -> bool {
    let view = builder.view;
    let waiting = tasks.iter().filter(|it| it.wanted() && it.may_run() && !it.status.has_process());
    for task in waiting {
        let Some((volume, record)) = refusal(view, service, task) else { continue };
        // The service has another image by now, so a task with the present spec may start.
        if task.spec().container().is_some_and(|it| it.image != service.spec.image()) {
            // Neither reason uses an attempt of the restart policy.
            let is_job = service.spec.mode.is_job();
            let reason = if is_job { Reason::RunAgain } else { Reason::Restarted };
            stop(builder, task, reason, decided_service(service).into());
            return true;
        }
        // The spec itself has the refused image. If it cannot return to the newer one, the task waits for a
        // user.
        if let Some(changes) = roll_forward(view, service, volume, record, builder.now) {
            let about = ObjectId::Service(service.id);
            builder.decide(Reason::Update, about, decided_service(service).into(), changes);
            return true;
        }
    }
    false
}
