//! The revisions of a service, and the spec to which a rollback returns.

use swarm_types::object::revision::{MAX_REVISIONS, RevisionKind};
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::{Change, Origin, Sensitive, Service, ServiceId, ServiceKind, TaskState};

use crate::kit::*;

fn set_image(spec: &mut ServiceSpec, version: u64) {
    spec.task.resources.limits.pids = version.try_into().unwrap();
}

fn image(spec: &ServiceSpec) -> u64 {
    spec.task.resources.limits.pids.try_into().unwrap()
}

struct Shop {
    world: World,
    id: ServiceId,
}

impl Shop {
    fn new() -> Self {
        let mut world = World::new();
        let id = world.ids.draw();
        let mut spec = spec("web");
        spec.mode = ServiceMode::Replicated { replicas: 1 };
        set_image(&mut spec, 1);
        world.must(Change::CreateService(Box::new(Service::new(id, spec))));
        Self { world, id }
    }

    fn stored(&self) -> Service {
        self.world.view().service(&self.id).unwrap().as_ref().clone()
    }

    fn update(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut spec = self.stored().spec;
        edit(&mut spec);
        let origin = Change::Origin(Box::new(Origin { caller: "ann".into(), ..Origin::default() }));
        self.world.act(vec![origin, Change::UpdateService(self.id, Box::new(spec))]).unwrap();
    }

    fn reach(&mut self, state: UpdateState) {
        let status = UpdateStatus::new(state, self.world.view().at());
        self.world.must(Change::SetUpdateStatus(self.id, Box::new(status)));
    }

    /// Completes a release of `image`, whose name is also its registry login.
    fn release(&mut self, image: &str) {
        let mut container = ContainerSpec { image: image.to_owned(), ..ContainerSpec::default() };
        container.pull.registry_auth = Sensitive::new(image.into());
        self.update(|spec| spec.task.runtime = TaskRuntime::Container(container.into()));
        self.reach(UpdateState::Completed);
    }

    /// Runs a task of the current spec.
    fn run(&mut self, slot: u64) {
        let node = self.world.node(swarm_types::spec::node::NodeRole::Worker);
        let session = self.world.session(node);
        let task = self.world.task(self.id, slot);
        self.world.act(vec![Change::SetTaskPending(task, vec![]), assign(task, node)]).unwrap();
        self.world.must(observe(task, node, session, TaskState::Running));
    }

    /// The present spec, the target of a rollback, and the state of the update.
    fn versions(&self) -> (u64, Option<u64>, Option<UpdateState>) {
        let service = self.stored();
        (image(&service.spec), service.previous_spec().map(image), service.update_state())
    }
}

#[test]
fn each_change_appends_a_revision_with_its_kind_and_author() {
    use RevisionKind::{Adjustment, Release, Restart, Rollback};
    let mut shop = Shop::new();
    shop.update(|spec| set_image(spec, 2));
    shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    shop.update(|spec| spec.task.force_update += 1);
    shop.world.must(Change::RollbackService(shop.id, Box::new(rollback())));

    let service = shop.stored();

    let revisions = service.revisions.iter().map(|it| (it.number, it.kind, it.author.as_str()));
    let expected = [
        (1, Release, ""),
        (2, Release, "ann"),
        (3, Adjustment, "ann"),
        (4, Restart, "ann"),
        (5, Rollback, ""),
    ];
    assert_eq!(Vec::from_iter(revisions), expected);
    let current = service.current_revision().unwrap();
    assert_eq!((&*current.spec, current.restored), (&service.spec, Some(1)));
}

#[test]
fn scaling_never_drops_the_rollback_target_or_the_state_of_the_update() {
    for state in [UpdateState::Paused, UpdateState::Completed] {
        let mut shop = Shop::new();
        shop.update(|spec| set_image(spec, 2));
        shop.reach(state);

        for replicas in 2..40 {
            shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas });
        }

        assert_eq!(shop.versions(), (2, Some(1), Some(state)));
        assert_eq!(shop.stored().revisions.len(), MAX_REVISIONS);
    }
}

#[test]
fn update_that_starts_again_after_it_has_completed_stays_the_next_target() {
    let mut shop = Shop::new();
    shop.update(|spec| set_image(spec, 2));
    shop.reach(UpdateState::Completed);
    shop.reach(UpdateState::Updating);

    shop.update(|spec| set_image(spec, 3));

    assert_eq!(shop.versions(), (3, Some(2), None));
}

#[test]
fn a_rollback_returns_to_the_last_spec_that_completed() {
    let mut shop = Shop::new();
    shop.update(|spec| set_image(spec, 2));
    assert_eq!(shop.versions(), (2, Some(1), None));
    let before = shop.stored().rollback_target().unwrap().spec_version;
    shop.reach(UpdateState::Paused);

    shop.update(|spec| set_image(spec, 3));

    assert_eq!(shop.versions(), (3, Some(1), None));
    assert_eq!(
        shop.stored().rollback_target().unwrap().spec_version,
        before,
        "its tasks are known"
    );
    shop.reach(UpdateState::Completed);
    shop.update(|spec| set_image(spec, 4));
    assert_eq!(shop.versions(), (4, Some(3), None));
}

#[test]
fn a_spec_that_did_not_run_is_no_target_although_an_earlier_release_was_equal() {
    let mut shop = Shop::new();
    shop.run(1);
    shop.update(|spec| set_image(spec, 2));
    shop.run(2);
    shop.reach(UpdateState::Completed);

    shop.update(|spec| set_image(spec, 1));
    shop.update(|spec| set_image(spec, 3));

    assert_eq!(shop.versions(), (3, Some(2), None));
}

#[test]
fn change_without_effect_on_tasks_keeps_update_and_rollback_target() {
    use UpdateState::{Completed, Paused, RollbackStarted, Updating};
    for state in [Updating, Paused, Completed, RollbackStarted] {
        let mut shop = Shop::new();
        shop.update(|spec| set_image(spec, 2));
        shop.reach(state);

        shop.update(|spec| _ = spec.annotations.labels.insert("a".into(), "b".into()));
        shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 5 });

        assert_eq!(shop.versions(), (2, Some(1), Some(state)));
        let service = shop.stored();
        let scaled = ServiceMode::Replicated { replicas: 5 };
        assert_eq!((service.spec.mode, service.previous_spec().unwrap().mode), (scaled, scaled));
    }
}

#[test]
fn a_release_that_sets_the_number_of_replicas_is_taken_back_whole() {
    let replicated = |replicas| ServiceMode::Replicated { replicas };
    let mut shop = Shop::new();
    shop.update(|spec| {
        set_image(spec, 2);
        spec.mode = replicated(3);
    });
    shop.reach(UpdateState::Paused);

    shop.update(|spec| spec.mode = replicated(5));

    assert_eq!(shop.stored().rollback_target().unwrap().spec.mode, replicated(1));
}

#[test]
fn job_rerun_keeps_rollback_target() {
    let mut shop = Shop::new();
    shop.update(|spec| spec.mode = ServiceMode::GlobalJob);
    shop.update(|spec| spec.task.resources.limits.pids = 9);

    shop.update(|spec| spec.task.force_update += 1);

    let stored = shop.stored();
    let back = stored.rollback_target().unwrap().spec.task.resources.limits.pids;
    assert_eq!((stored.spec.task.resources.limits.pids, back), (9, 1));
    assert_eq!(stored.job.unwrap().iteration, 2, "each update is one run");
}

/// The example in Docker's manual.
#[test]
fn a_number_of_replicas_can_be_taken_back() {
    let mut shop = Shop::new();

    shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 3 });

    let back = shop.stored().rollback_target().unwrap().spec.mode;
    assert_eq!(back, ServiceMode::Replicated { replicas: 1 });
}

#[test]
fn rollback_restores_the_kind_that_the_first_run_has_decided() {
    let mut shop = Shop::new();
    shop.update(|spec| spec.task.restart.condition = RestartCondition::None);
    shop.reach(UpdateState::Completed);
    shop.world.must(Change::DecideKind(shop.id, ServiceKind::OneShot));
    shop.update(|spec| spec.task.restart.condition = RestartCondition::Any);
    assert_eq!(shop.stored().kind, ServiceKind::Server);

    shop.world.must(Change::RollbackService(shop.id, Box::new(rollback())));

    assert_eq!(shop.stored().kind, ServiceKind::OneShot);
}

#[test]
fn scaling_keeps_the_orders_of_earlier_images() {
    let mut shop = Shop::new();
    let images = ["web:1", "web:2", "web:3"];
    images.iter().for_each(|image| shop.release(image));
    let before = images.map(|image| shop.stored().order_of(image));

    for replicas in 2..30 {
        shop.update(|spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    assert!(before.iter().all(|order| order.index > 0));
    assert_eq!(images.map(|image| shop.stored().order_of(image)), before);
    assert_eq!(shop.stored().revisions.len(), MAX_REVISIONS);
}

#[test]
fn only_the_current_revision_and_the_rollback_target_have_a_login() {
    let mut shop = Shop::new();
    let with_login = |shop: &Shop| {
        let revisions = shop.stored().revisions.into_iter().filter(|it| it.spec.has_login());
        Vec::from_iter(revisions.map(|it| it.spec.image().to_owned()))
    };

    ["web:1", "web:2", "web:3"].iter().for_each(|image| shop.release(image));
    assert_eq!(with_login(&shop), ["web:2", "web:3"]);

    let status = UpdateStatus::new(UpdateState::RollbackStarted, shop.world.view().at());
    shop.world.must(Change::RollbackService(shop.id, Box::new(status)));
    assert_eq!(with_login(&shop), ["web:3", "web:2"]);
}

#[test]
fn rollback_keeps_the_newer_login_for_the_same_repository() {
    for (second, login, has_earlier_version) in
        [("web:2", "web:2", false), ("api:2", "web:1", true)]
    {
        let mut shop = Shop::new();
        shop.release("web:1");
        let earlier_version = shop.stored().meta.spec_version;
        shop.release(second);

        shop.world.must(Change::RollbackService(shop.id, Box::new(rollback())));

        let service = shop.stored();
        let container = service.spec.task.container().unwrap();
        assert_eq!(container.image, "web:1");
        assert_eq!(container.pull.registry_auth.expose(), login.as_bytes());
        // New tasks of the earlier version would share the template with the earlier login.
        assert_eq!(service.meta.spec_version == earlier_version, has_earlier_version);
    }
}

#[test]
fn rollback_of_an_unfinished_update_returns_to_the_earlier_login() {
    let mut shop = Shop::new();
    shop.release("web:1");
    let earlier = shop.stored();
    shop.update(|spec| {
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { unreachable!() };
        container.image = "web:2".to_owned();
        container.pull.registry_auth = Sensitive::new("wrong".into());
    });

    shop.world.must(Change::RollbackService(shop.id, Box::new(rollback())));

    assert_eq!(shop.stored().spec, earlier.spec);
    assert_eq!(shop.stored().meta.spec_version, earlier.meta.spec_version);
}
