//! The spec to which a rollback returns after a change of a service.

use swarm_planner::update_service;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{Change, Service, ServiceId, TaskState};

use crate::control::tests::report;
use crate::testing::World;

fn set_image(spec: &mut ServiceSpec, version: u64) {
    spec.task.force_update = version;
}

struct Shop {
    world: World,
    id: ServiceId,
}

impl Shop {
    async fn new() -> Self {
        let mut world = World::new().await;
        let id = world.ids.draw();
        let mut spec = ServiceSpec::default();
        "web".clone_into(&mut spec.annotations.name);
        set_image(&mut spec, 1);
        let service = Service::new(id, spec);
        world.change(Change::CreateService(Box::new(service))).await;
        Self { world, id }
    }

    fn stored(&self) -> Service {
        let snapshot = self.world.core.raft.snapshot();
        snapshot.service(&self.id).unwrap().as_ref().clone()
    }

    async fn update(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        let snapshot = self.world.core.raft.snapshot();
        let stored = self.stored();
        let mut spec = stored.spec.clone();
        edit(&mut spec);
        self.world.change_all(update_service(&snapshot, &stored, spec)).await;
    }

    async fn reach(&mut self, state: UpdateState) {
        let status = UpdateStatus {
            state,
            started_at: None,
            completed_at: None,
            unplaced_tasks: 0,
            message: String::new(),
        };
        self.world.change(Change::SetUpdateStatus(self.id, Box::new(status))).await;
    }

    /// The present spec, the target of a rollback, and the state of the update.
    fn versions(&self) -> (u64, Option<u64>, Option<UpdateState>) {
        let service = self.stored();
        let back = service.previous.map(|previous| previous.spec.task.force_update);
        let state = service.update_status.map(|status| status.state);
        (service.spec.task.force_update, back, state)
    }
}

#[tokio::test]
async fn a_rollback_returns_to_the_last_spec_that_completed() {
    let mut shop = Shop::new().await;
    shop.update(|spec| set_image(spec, 2)).await;
    assert_eq!(shop.versions(), (2, Some(1), None));
    let before = shop.stored().previous.unwrap().spec_version;
    shop.reach(UpdateState::Paused).await;

    shop.update(|spec| set_image(spec, 3)).await;

    assert_eq!(shop.versions(), (3, Some(1), None));
    assert_eq!(shop.stored().previous.unwrap().spec_version, before, "its tasks are known");
    shop.reach(UpdateState::Completed).await;
    shop.update(|spec| set_image(spec, 4)).await;
    assert_eq!(shop.versions(), (4, Some(3), None));
}

#[tokio::test]
async fn a_spec_that_did_not_run_is_no_target_although_an_earlier_release_was_equal() {
    let mut shop = Shop::new().await;
    shop.world.describe("m1", |_| {}).await;
    let _ = report(&mut shop.world, shop.id, 1, TaskState::Running).await;
    shop.update(|spec| set_image(spec, 2)).await;
    let _ = report(&mut shop.world, shop.id, 2, TaskState::Running).await;
    shop.reach(UpdateState::Completed).await;

    shop.update(|spec| set_image(spec, 1)).await;
    shop.update(|spec| set_image(spec, 3)).await;

    assert_eq!(shop.versions(), (3, Some(2), None));
}

#[tokio::test]
async fn change_without_effect_on_tasks_keeps_update_and_rollback_target() {
    use UpdateState::{Completed, Paused, RollbackStarted, Updating};
    for state in [Updating, Paused, Completed, RollbackStarted] {
        let mut shop = Shop::new().await;
        shop.update(|spec| set_image(spec, 2)).await;
        shop.reach(state).await;

        shop.update(|spec| _ = spec.annotations.labels.insert("a".into(), "b".into())).await;
        shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 5 }).await;

        assert_eq!(shop.versions(), (2, Some(1), Some(state)));
        let Service { spec, previous, .. } = shop.stored();
        let scaled = ServiceMode::Replicated { replicas: 5 };
        assert_eq!((spec.mode, previous.unwrap().spec.mode), (scaled, scaled));
    }
}

#[tokio::test]
async fn a_release_that_sets_the_number_of_replicas_is_taken_back_whole() {
    let replicated = |replicas| ServiceMode::Replicated { replicas };
    let mut shop = Shop::new().await;
    shop.update(|spec| {
        set_image(spec, 2);
        spec.mode = replicated(3);
    })
    .await;
    shop.reach(UpdateState::Paused).await;

    shop.update(|spec| spec.mode = replicated(5)).await;

    assert_eq!(shop.stored().previous.unwrap().spec.mode, replicated(1));
}

#[tokio::test]
async fn job_rerun_keeps_rollback_target() {
    let mut shop = Shop::new().await;
    shop.update(|spec| spec.mode = ServiceMode::GlobalJob).await;
    shop.update(|spec| spec.task.resources.limits.pids = 9).await;

    shop.update(|spec| spec.task.force_update += 1).await;

    let stored = shop.stored();
    let back = stored.previous.unwrap().spec.task.resources.limits.pids;
    assert_eq!((stored.spec.task.resources.limits.pids, back), (9, 0));
    assert_eq!(stored.job.unwrap().iteration, 2, "each update is one run");
}

/// The example in Docker's manual.
#[tokio::test]
async fn a_number_of_replicas_can_be_taken_back() {
    let mut shop = Shop::new().await;

    shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 3 }).await;

    let back = shop.stored().previous.unwrap().spec.mode;
    assert_eq!(back, ServiceMode::Replicated { replicas: 1 });
}
