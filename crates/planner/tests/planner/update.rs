//! Rolling updates and rollbacks (engine.md 7.2: 41-47).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_planner::Scope;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::container::HealthConfig;
use swarm_types::spec::node::{Availability, NodeSpec};
use swarm_types::spec::service::{
    FailureAction, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::{Change, Reason, ServiceId, Task, TaskState, defaults};

use crate::world::World;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// A service with that many running replicas.
pub(crate) fn running(replicas: u64, config: UpdateConfig) -> (World, ServiceId) {
    let mut world = World::new(3);
    let web = world.service_of(replicas, |spec| {
        spec.task.restart.delay = Duration::ZERO;
        spec.rollback = Some(config.clone());
        spec.update = Some(config);
    });
    world.run();
    (world, web)
}

pub(crate) fn image(spec: &mut ServiceSpec, image: &str) {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
    image.clone_into(&mut container.image);
}

pub(crate) fn runs(task: &Task, image: &str) -> bool {
    task.spec().container().is_some_and(|it| it.image == image)
}

impl World {
    /// Runs the cluster until the service's update has ended or paused, and returns its status.
    pub(crate) fn finish(&mut self, service: ServiceId) -> Option<UpdateState> {
        for _ in 0..200 {
            self.run();
            let state = self.update_state(service);
            if !matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted)) {
                return state;
            }
            let wake = self.plan(Scope::Service(service)).wake_at;
            self.now = wake.expect("an update under way waits for something");
        }
        panic!("the update does not end");
    }

    pub(crate) fn update_state(&self, service: ServiceId) -> Option<UpdateState> {
        let view = self.view();
        let service = view.service(&service).expect("the service is there");
        service.update_state()
    }

    pub(crate) fn roll(&mut self, web: ServiceId, to: &str) {
        self.update(web, |spec| image(spec, to));
    }

    /// Tasks with that image that should run.
    pub(crate) fn of(&self, web: ServiceId, image: &str) -> Vec<Arc<Task>> {
        self.wanted(web).into_iter().filter(|task| runs(task, image)).collect()
    }

    pub(crate) fn status(&self, web: ServiceId) -> UpdateStatus {
        let view = self.view();
        view.service(&web).expect("it is there").update_status().cloned().expect("an update began")
    }

    /// Runs the cluster until the update has ended or paused. Every task with that image ends as
    /// soon as it runs.
    pub(crate) fn finish_failing(
        &mut self,
        web: ServiceId,
        image: &str,
        fails: usize,
    ) -> Option<UpdateState> {
        let mut left = fails;
        for _ in 0..200 {
            self.settle();
            let doomed = |it: &Arc<Task>| runs(it, image) && it.status.state == TaskState::Running;
            if left > 0
                && let Some(task) = self.wanted(web).into_iter().find(doomed)
            {
                left -= 1;
                self.report(task.id, TaskState::Failed);
                continue;
            }
            if self.run_agents() > 0 {
                continue;
            }
            let state = self.update_state(web);
            if !matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted)) {
                return state;
            }
            self.now = self.plan(Scope::Service(web)).wake_at.expect("it waits for something");
        }
        panic!("the update does not end");
    }
}

#[test]
fn every_parallelism_leads_to_the_end_and_is_never_exceeded() {
    for parallelism in 0..=6 {
        let (mut world, web) = running(5, UpdateConfig { parallelism, ..UpdateConfig::default() });
        let limit = if parallelism == 0 { 5 } else { usize::try_from(parallelism).unwrap() };
        world.roll(web, "web:2");

        let mut most = 0;
        for _ in 0..40 {
            world.settle();
            let out = 5 - world
                .wanted(web)
                .iter()
                .filter(|it| it.status.state == TaskState::Running)
                .count();
            assert!(out <= limit, "{out} of {limit} are out");
            most = most.max(out);
            if world.run_agents() == 0 {
                break;
            }
        }
        assert_eq!(most, limit.min(5));
        assert_eq!(world.status(web).message(), "update in progress");
        assert_eq!(world.finish(web), Some(UpdateState::Completed));

        assert_eq!((world.of(web, "web:2").len(), world.slots(web)), (5, vec![1, 2, 3, 4, 5]));
        let status = world.status(web);
        assert_eq!(status.message(), "update completed");
        assert!(status.completed_at > status.started_at);
    }
}

#[test]
fn services_stay_even_while_they_are_updated() {
    use UpdateOrder::{StartFirst, StopFirst};
    for (nodes, parallelism, order) in [
        (2, 1, StopFirst),
        (5, 1, StopFirst),
        (5, 2, StopFirst),
        (5, 0, StopFirst),
        (5, 2, StartFirst),
    ] {
        let mut world = World::new(nodes);
        let services = [(); 2].map(|()| {
            world.service_of(nodes as u64, |spec| {
                let monitor = Duration::ZERO;
                let config = UpdateConfig::default();
                spec.update = Some(UpdateConfig { parallelism, order, monitor, ..config });
            })
        });
        world.run();
        services.iter().for_each(|service| world.roll(*service, "web:2"));

        while world.settle() + world.run_agents() > 0 {
            for service in services {
                // Ordered by slot and age.
                let places = world.wanted(service).into_iter().map(|task| (task.slot, task.node));
                let places: BTreeMap<_, _> = places.collect();
                let used: BTreeSet<_> = places.values().collect();
                assert_eq!(used.len(), nodes, "{order:?}, {parallelism} at once: {places:?}");
            }
        }
        assert!(services.iter().all(|service| world.of(*service, "web:2").len() == nodes));
    }
}

#[test]
fn change_without_effect_on_tasks_starts_no_update() {
    let (mut world, web) = running(3, UpdateConfig::default());
    let before: Vec<_> = world.wanted(web).iter().map(|it| it.id).collect();

    world.update(web, |_| {});
    world.update(web, |spec| {
        spec.annotations.labels.insert("a".to_owned(), "b".to_owned());
        spec.update = None;
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
        container.pull.registry_auth = swarm_types::Sensitive::new(b"secret".to_vec());
    });
    world.run();

    assert_eq!(world.wanted(web).iter().map(|it| it.id).collect::<Vec<_>>(), before);
    assert_eq!(world.update_state(web), None);
}

#[test]
fn a_change_of_placement_keeps_tasks_whose_node_satisfies_it() {
    let (mut world, web) = running(3, UpdateConfig::default());
    let task = world.wanted_in(web, 1);
    let node = task.node.expect("it runs");
    let mut spec = NodeSpec::default();
    spec.annotations.labels.insert("disk".to_owned(), "ssd".to_owned());
    world.change(Change::UpdateNode(node, spec));

    world.update(web, |spec| {
        spec.task.placement.constraints = vec!["node.labels.disk == ssd".to_owned()];
    });
    world.finish(web);

    assert_eq!(world.wanted_in(web, 1).id, task.id);
    assert_eq!(world.count_on(web, node), 3);
}

#[test]
fn the_next_slot_waits_for_the_delay_and_the_end_for_the_monitor() {
    let delay = 3 * SECOND;
    let monitor = 2 * SECOND;
    let config = UpdateConfig { delay, monitor, ..UpdateConfig::default() };
    let (mut world, web) = running(2, config);
    let began = world.now;
    world.roll(web, "web:2");
    world.run();
    assert_eq!(world.of(web, "web:2").len(), 1);

    world.pass(monitor);
    assert_eq!(world.settle(), 1, "only the verdicts");
    world.pass(delay - monitor - Duration::from_nanos(1));
    assert_eq!(world.settle(), 0);
    world.pass(Duration::from_nanos(1));
    world.run();
    assert_eq!(world.of(web, "web:2").len(), 2);
    assert_eq!(world.finish(web), Some(UpdateState::Completed));

    assert_eq!(world.now, began.after(delay + delay + SECOND));
    assert_eq!(world.plan(Scope::Service(web)).wake_at, None);
}

#[test]
fn a_delay_longer_than_the_monitor_is_watched_to_its_end() {
    let delay = 10 * SECOND;
    let (mut world, web) = running(1, UpdateConfig { delay, ..UpdateConfig::default() });
    let began = world.now;
    world.roll(web, "web:2");

    assert_eq!(world.finish(web), Some(UpdateState::Completed));

    assert_eq!(world.now, began.after(delay + SECOND));
}

#[test]
fn the_old_task_leaves_only_when_the_new_one_can_serve() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut world, web) = running(1, UpdateConfig { order, ..UpdateConfig::default() });
        let old = world.wanted_in(web, 1).id;
        let serves = |world: &World| world.task(old).desired == TaskState::Running;
        world.roll(web, "web:2");
        world.settle();

        let new = world.of(web, "web:2").remove(0);
        assert!(new.node.is_some() && serves(&world));
        world.report(new.id, TaskState::Preparing);
        world.settle();
        assert!(serves(&world), "the image is not there yet");
        world.report(new.id, TaskState::Ready);
        world.settle();
        if order == UpdateOrder::StartFirst {
            assert_eq!(world.task(new.id).desired, TaskState::Running);
            world.report(new.id, TaskState::Running);
            world.settle();
            assert!(serves(&world), "without a health check the new task has to run for a while");
            world.pass(defaults::UPDATE_MONITOR);
            world.settle();
            assert!(!serves(&world));
        } else {
            assert!(!serves(&world));
            assert_eq!(world.task(new.id).desired, TaskState::Ready, "the old task stops first");
            world.report(old, TaskState::Shutdown);
            world.settle();
            assert_eq!(world.task(new.id).desired, TaskState::Running);
        }
        assert_eq!(world.finish(web), Some(UpdateState::Completed));
    }
}

#[test]
fn a_health_check_makes_a_new_task_good_at_once() {
    let config = UpdateConfig::default();
    let (mut world, web) = running(3, config);
    world.update(web, |spec| {
        image(spec, "web:2");
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
        let test = ["CMD", "true"].map(str::to_owned).into();
        container.healthcheck = Some(HealthConfig { test, ..HealthConfig::default() });
    });

    world.run();

    assert_eq!(world.of(web, "web:2").len(), 3, "no time has passed");
}

#[test]
fn a_task_that_fails_while_it_is_watched_leaves_the_others_alone() {
    let failure_action = FailureAction::Rollback;
    let (mut world, web) = running(4, UpdateConfig { failure_action, ..UpdateConfig::default() });
    world.roll(web, "web:2");
    world.run();
    let new = world.wanted_in(web, 1);
    assert_eq!(world.of(web, "web:2").len(), 1, "one at a time");

    world.pass(3 * SECOND);
    world.report(new.id, TaskState::Failed);
    world.settle();

    let runs = |it: &&Arc<Task>| it.status.state == TaskState::Running;
    assert_eq!(world.of(web, "web").iter().filter(runs).count(), 3);
    assert_eq!(world.finish(web), Some(UpdateState::RollbackCompleted));
}

#[test]
fn a_spec_that_no_node_can_run_stops_the_update_and_no_task() {
    let (mut world, web) = running(1, UpdateConfig::default());
    let old = world.wanted_in(web, 1).id;

    world.update(web, |spec| spec.task.resources.reservations.memory_bytes = 640 << 30);

    assert_eq!(world.finish(web), Some(UpdateState::Paused));
    let why = "no suitable node (insufficient resources on 3 nodes)";
    assert!(world.status(web).message().ends_with(why), "{}", world.status(web).message());
    world.run();
    assert_eq!(world.wanted_in(web, 1).id, old, "the new task was withdrawn");
    assert!(world.plan(Scope::All).groups.is_empty());
}

#[test]
fn an_image_that_cannot_be_pulled_stops_the_update_and_no_task() {
    let (mut world, web) = running(1, UpdateConfig::default());
    let old = world.wanted_in(web, 1).id;
    world.roll(web, "web:2");
    world.settle();

    let new = world.of(web, "web:2").remove(0).id;
    world.report(new, TaskState::Rejected);
    world.run();

    assert_eq!(world.update_state(web), Some(UpdateState::Paused));
    assert_eq!(world.wanted_in(web, 1).id, old);
}

#[test]
fn a_slot_that_cannot_be_placed_does_not_hold_up_the_others() {
    let mut world = World::new(5);
    let web = world.service_of(5, |spec| {
        spec.task.placement.max_replicas = 1;
        spec.update = Some(UpdateConfig::default());
    });
    world.run();
    let node = world.wanted_in(web, 2).node.expect("it runs");
    world.set_availability(node, Availability::Drain);
    world.run();
    world.pass(60 * SECOND);
    world.run();
    assert_eq!(world.count_on(web, node), 0);

    world.roll(web, "web:2");

    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    let runs = |it: &&Arc<Task>| it.status.state == TaskState::Running;
    assert_eq!(world.of(web, "web:2").iter().filter(runs).count(), 4);
    let message = world.status(web).message();
    assert!(
        message.starts_with("update completed, but 1 of 5 tasks cannot be placed"),
        "{message}"
    );
}

/// The new task has run, so the update counts that one. Its successor has no node.
#[test]
fn update_ends_if_new_task_loses_its_node_and_no_other_has_capacity() {
    let mut world = World::new(1);
    let web = world.service_of(1, |spec| {
        spec.update = Some(UpdateConfig { monitor: 20 * SECOND, ..UpdateConfig::default() });
    });
    world.run();
    world.roll(web, "web:2");
    world.run();
    let new = world.wanted_in(web, 1);
    assert!(runs(&new, "web:2") && new.status.state == TaskState::Running);

    world.set_availability(new.node.expect("it runs"), Availability::Drain);

    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    assert_eq!(world.wanted_in(web, 1).node, None);
}

#[test]
fn tasks_that_never_ran_take_a_new_spec_at_once() {
    let mut world = World::new(0);
    let web = world.service(4);
    world.run();
    world.roll(web, "wrong");
    world.run();

    world.roll(web, "right");
    world.settle();

    assert_eq!(world.of(web, "right").len(), 4);
    world.node();
    world.run();
    assert_eq!(world.of(web, "right").len(), 4);
    assert!(world.tasks(web).iter().all(|it| runs(it, "right") || it.node.is_none()));
}

#[test]
fn with_start_first_the_old_task_outlives_new_ones_that_fail() {
    let order = UpdateOrder::StartFirst;
    let (mut world, web) = running(2, UpdateConfig { order, ..UpdateConfig::default() });
    world.roll(web, "web:2");
    world.settle();
    let new = world.of(web, "web:2").remove(0);

    world.report(new.id, TaskState::Failed);
    world.run();

    assert_eq!(world.update_state(web), Some(UpdateState::Paused));
    let old = world.of(web, "web");
    assert!(old.iter().all(|task| task.status.state == TaskState::Running));
    assert!(world.status(web).message().ends_with(&new.id.to_string()));
}

/// The state may reject single groups of a plan. If it rejects the one that stops an old task,
/// another replacement would exceed the parallelism.
#[test]
fn start_first_updates_next_slot_after_old_task_is_asked_to_stop() {
    let order = UpdateOrder::StartFirst;
    let (mut world, web) = running(2, UpdateConfig { order, ..UpdateConfig::default() });
    world.roll(web, "web:2");
    world.settle();
    let new = world.of(web, "web:2").remove(0);
    world.report(new.id, TaskState::Running);
    world.pass(defaults::UPDATE_MONITOR);
    world.step();
    assert!(!world.task(new.id).verdict.is_pending());

    let plan = world.plan(Scope::Service(web));

    let changes: Vec<_> = plan.groups.iter().flat_map(|group| &group.changes).collect();
    assert!(matches!(changes[..], [Change::SetDesired { .. }]), "{changes:?}");
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
}

#[test]
fn an_old_task_that_does_not_stop_is_given_up_on() {
    let (mut world, web) = running(1, UpdateConfig::default());
    let old = world.wanted_in(web, 1).id;
    world.roll(web, "web:2");
    world.settle();
    let new = world.of(web, "web:2").remove(0).id;
    world.report(new, TaskState::Ready);
    world.settle();

    world.pass(59 * SECOND);
    assert_eq!(world.settle(), 0);
    world.pass(SECOND);
    world.settle();

    assert_eq!(world.task(new).desired, TaskState::Running);
    assert!(world.task(old).may_run());
}

#[test]
fn a_new_update_cancels_one_that_is_under_way() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut world, web) = running(3, UpdateConfig { order, ..UpdateConfig::default() });
        world.roll(web, "web:2");
        world.settle();
        let stuck = world.of(web, "web:2").remove(0).id;

        world.roll(web, "web:3");
        world.settle();

        assert!(world.task(stuck).desired >= TaskState::Shutdown);
        assert!(world.of(web, "web:2").is_empty());
        assert_eq!(world.of(web, "web:3").len(), 1);
        assert_eq!(world.finish(web), Some(UpdateState::Completed));
        assert_eq!(world.of(web, "web:3").len(), 3);
    }
}

#[test]
fn another_leader_goes_on_where_the_last_one_stopped() {
    let (mut world, web) =
        running(5, UpdateConfig { parallelism: 2, delay: SECOND, ..UpdateConfig::default() });
    world.roll(web, "web:2");

    for _ in 0..200 {
        world.dirty = Default::default();
        world.dirty.mark(Scope::All);
        let plan = world.step();
        let new = world.of(web, "web:2");
        let flying = new.iter().filter(|it| it.status.state < TaskState::Running).count();
        assert!(flying <= 2);
        if plan.groups.is_empty() && world.run_agents() == 0 {
            let Some(at) = plan.wake_at else { break };
            world.now = at;
        }
    }

    assert_eq!(world.update_state(web), Some(UpdateState::Completed));
    assert_eq!(world.of(web, "web:2").len(), 5);
}

#[test]
fn permanently_ended_slot_gets_task_of_new_spec() {
    let mut world = World::new(1);
    let web = world.service_of(2, |spec| spec.task.restart.condition = RestartCondition::None);
    world.run();
    let task = world.wanted_in(web, 1).id;
    world.report(task, TaskState::Complete);
    world.run();
    assert_eq!(world.slots(web), [2]);

    world.roll(web, "web:2");
    world.finish(web);

    assert_eq!(world.of(web, "web:2").len(), 2);
}

#[test]
fn an_update_to_a_task_that_soon_succeeds_completes() {
    for (end, expected) in
        [(TaskState::Complete, UpdateState::Completed), (TaskState::Failed, UpdateState::Paused)]
    {
        let mut world = World::new(1);
        let once = world.service_of(1, |spec| spec.task.restart.condition = RestartCondition::None);
        world.run();
        world.roll(once, "web:2");
        world.run();
        let new = world.of(once, "web:2")[0].id;
        world.report(new, end);

        assert_eq!(world.finish(once), Some(expected));
    }
}

#[test]
fn slots_that_come_with_an_update_have_the_new_spec_at_once() {
    let (mut world, web) = running(2, UpdateConfig::default());
    world.update(web, |spec| {
        image(spec, "web:2");
        spec.mode = ServiceMode::Replicated { replicas: 5 };
    });
    world.settle();

    let new: Vec<u64> = world.of(web, "web:2").iter().map(|it| it.slot).collect();
    assert!(new.ends_with(&[3, 4, 5]), "{new:?}");
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
}

#[test]
fn update_waits_until_scale_down_is_complete() {
    let mut world = World::new(1);
    let web = world.service_of(3, |spec| spec.update = Some(UpdateConfig::default()));
    world.run();
    world.roll(web, "web:2");
    world.settle();
    assert_eq!(world.of(web, "web:2").len(), 1, "one slot is under way, and will go");
    world.scale(web, 2);

    let plan = world.plan(Scope::Service(web));

    // If this group is rejected, the next plan may remove another slot, and this one stays with its
    // update.
    let [only] = &plan.groups[..] else { panic!("{:?}", plan.why) };
    assert_eq!(plan.why.first().map(|why| why.reason), Some(Reason::ScaledDown));
    assert_eq!(only.changes.len(), 2, "both tasks of the slot: {:?}", only.changes);
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
    assert_eq!(world.of(web, "web:2").len(), 2);
}
