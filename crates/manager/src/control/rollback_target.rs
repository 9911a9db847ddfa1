//! The spec to which a rollback returns after a change of a service.
//!
//! It is the last spec whose update completed, which may not be the previous one. A change that
//! does not affect running tasks, such as a label or the number of replicas, changes neither the
//! state of an update nor the target of a rollback. A rollback keeps the number of replicas that a user has
//! set since the release.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::service::{PreviousSpec, UpdateState, UpdateStatus};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Change, Service, Task, Timestamp};

/// The changes that set a new spec.
#[must_use]
pub fn update(view: &Snapshot, stored: &Service, spec: ServiceSpec) -> Vec<Change> {
    let id = stored.id;
    let runs_the_same = stored.runs_alike(&stored.spec, &spec);
    let status = stored.update_status.clone().filter(|_| runs_the_same);
    let mut changes = Vec::new();
    // A new run of a job with the same spec is not a new version.
    let is_run = stored.spec.mode.is_job() && {
        let mut run = spec.clone();
        run.task.force_update = stored.spec.task.force_update;
        run == stored.spec
    };
    let back = stored
        .previous
        .as_ref()
        .filter(|it| is_run || keeps_rollback_target(view, stored, it, runs_the_same));
    if back.is_some_and(|back| view.can_take(id, &back.spec)) {
        // The update below then replaces the spec that did not complete.
        changes.push(Change::RollbackService(id, Box::new(UpdateStatus::swapped())));
    }
    changes.push(Change::UpdateService(id, Box::new(spec)));
    changes.extend(status.map(|status| Change::SetUpdateStatus(id, Box::new(status))));
    changes
}

fn keeps_rollback_target(
    view: &Snapshot,
    stored: &Service,
    back: &PreviousSpec,
    runs_the_same: bool,
) -> bool {
    match stored.update_status.as_ref().map(|status| status.state) {
        _ if stored.spec.mode.is_job() => false,
        Some(UpdateState::Updating | UpdateState::Paused) => true,
        Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused) => runs_the_same,
        Some(UpdateState::Completed | UpdateState::RollbackCompleted) => {
            runs_the_same && !stored.runs_alike(&back.spec, &stored.spec)
        }
        // The update has not started, or it had no task to replace.
        None => {
            let has_run = |task: &&Arc<Task>| task.ran_at != Timestamp::default();
            let ran = view.tasks_of_service(&stored.id).filter(has_run);
            // Only the newest one counts, because an earlier release may have had the same spec.
            let newest = ran.max_by_key(|task| task.meta.spec_version);
            let is_done = newest.is_some_and(|task| task.is_up_to_date(stored));
            !is_done && !stored.runs_alike(&back.spec, &stored.spec)
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::service::ServiceMode;
    use swarm_types::{Meta, ServiceId, TaskState};

    use super::*;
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
            let service = Service {
                id,
                meta: Meta::default(),
                spec,
                previous: None,
                endpoint: Default::default(),
                update_status: None,
                job: None,
            };
            world.change(Change::CreateService(Box::new(service))).await;
            Self { world, id }
        }

        fn stored(&self) -> Service {
            let snapshot = self.world.core.raft.snapshot();
            snapshot.service(&self.id).unwrap().as_ref().clone()
        }

        async fn update(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
            let (snapshot, stored) = (self.world.core.raft.snapshot(), self.stored());
            let mut spec = stored.spec.clone();
            edit(&mut spec);
            self.world.change_all(update(&snapshot, &stored, spec)).await;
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
}
