//! `UsedImages`: tells a node which images are still needed.

use std::collections::BTreeSet;

use swarm_planner::{ImageNeeds, image_needs};
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::ClusterTime;
use tonic::Status;

/// Maximum number of names in one call. A node with more images asks about the oldest ones.
const MAX_NAMES: usize = 2_000;

/// Returns the images of the request that a spec or a rollback needs. A rollback must not depend on a
/// registry.
pub(super) fn used(
    snapshot: &Snapshot,
    request: v1::UsedImagesRequest,
    now: ClusterTime,
) -> Result<v1::UsedImagesResponse, Status> {
    if request.images.len() > MAX_NAMES {
        return Err(Status::invalid_argument(format!("more than {MAX_NAMES} images in one call")));
    }
    let ImageNeeds { required, old } = image_needs(snapshot);
    let asked = BTreeSet::from_iter(request.images);
    let old = old.into_iter().filter(|it| asked.contains(&it.name)).map(|it| v1::OldImage {
        name: it.name,
        since_deploy_ms: now.since(it.last_deploy_at).as_millis().try_into().unwrap_or(u64::MAX),
    });
    let used = asked.intersection(&required).cloned().collect();
    Ok(v1::UsedImagesResponse { used, old: old.collect() })
}

#[cfg(test)]
mod tests {
    use swarm_types::object::service::{UpdateState, UpdateStatus};
    use swarm_types::spec::service::ServiceSpec;
    use swarm_types::spec::task::TaskRuntime;
    use swarm_types::{Change, Service};

    use super::*;
    use crate::testing::World;

    fn spec(image: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        "web".clone_into(&mut spec.annotations.name);
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            image.clone_into(&mut container.image);
        }
        spec
    }

    #[tokio::test]
    async fn a_service_needs_the_images_of_its_present_and_previous_spec() {
        let mut world = World::new().await;
        let digest = format!("sha256:{}", "a".repeat(64));
        let service = Service::new(world.ids.draw(), spec("web:1"));
        let id = service.id;
        world.change(Change::CreateService(Box::new(service))).await;
        for image in [format!("web:2@{digest}"), "r.io/web:3".to_owned()] {
            world.change(Change::UpdateService(id, Box::new(spec(&image)))).await;
            let completed = UpdateStatus::new(UpdateState::Completed, world.core.raft.now());
            world.change(Change::SetUpdateStatus(id, Box::new(completed))).await;
        }

        let hub = "docker.io/library/web";
        let names = [
            format!("{hub}:1"),
            format!("{hub}:2"),
            format!("{hub}@{digest}"),
            "r.io/web:3".to_owned(),
        ];
        let request = v1::UsedImagesRequest { images: names.to_vec() };
        let raft = &world.core.raft;
        let found = used(&raft.snapshot(), request, raft.now()).unwrap().used;

        assert_eq!(found, names[2..], "a spec with a digest doesn't need its tag");
    }
}
