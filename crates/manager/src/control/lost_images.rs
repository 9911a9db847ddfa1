//! Tells which revisions of a stack can no longer be restored, and refuses a rollback to them.

use swarm_planner::{DeployPlan, specs_with_earlier_images};
use swarm_state::Snapshot;
use swarm_types::image::familiar;
use swarm_types::object::deployment::DeploymentView;
use swarm_types::spec::service::ServiceSpec;
use tonic::Status;

use super::Control;
use crate::image_lookup::Freshness;

impl Control {
    /// Fills in [`DeploymentView::lost_images`].
    pub(super) async fn add_lost_images(&self, snapshot: &Snapshot, views: &mut [DeploymentView]) {
        let Some(lookup) = &self.core.images else { return };
        let mut specs = Vec::new();
        for view in views.iter_mut() {
            let Some(deployment) = snapshot.deployment(&view.id) else { continue };
            let earlier = specs_with_earlier_images(snapshot, deployment);
            view.lost_images = earlier.iter().map(|it| it.image().to_owned()).collect();
            specs.extend(earlier);
        }
        let lost = lookup.lost(&self.core, &specs, Freshness::LastMinute).await;
        for view in views {
            view.lost_images.retain(|it| lost.contains_key(it));
            view.lost_images.sort();
            view.lost_images.dedup();
        }
    }

    /// Refuses the plan of a rollback that would replace tasks by ones without an image.
    pub(super) async fn require_images(
        &self,
        snapshot: &Snapshot,
        plan: &DeployPlan,
    ) -> Result<(), Status> {
        let Some(lookup) = &self.core.images else { return Ok(()) };
        let is_other_image = |spec: &ServiceSpec| {
            let current = snapshot.service_by_name(&spec.annotations.name);
            current.is_none_or(|it| it.spec.image() != spec.image())
        };
        let specs = plan.objects.iter().filter_map(|it| it.spec.clone());
        let specs: Vec<ServiceSpec> = specs.filter(is_other_image).collect();
        let lost = lookup.lost(&self.core, &specs, Freshness::Now).await;
        let first = specs.iter().find_map(|spec| Some((spec, lost.get(spec.image())?)));
        let Some((spec, reason)) = first else { return Ok(()) };
        let stack = spec.annotations.stack();
        Err(Status::failed_precondition(format!(
            "revision {} of stack {stack} cannot be restored: no running node has its build of {} for \
             service {}, and {reason}; deploy its files again, or choose another revision from `swarm stack \
             status --all {stack}`",
            plan.target_revision,
            familiar(spec.image()),
            spec.annotations.name
        )))
    }
}
