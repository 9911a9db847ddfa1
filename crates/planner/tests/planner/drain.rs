//! Tasks that should leave their node while no other node gets their image.

use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{UpdateConfig, UpdateOrder};
use swarm_types::{NodeId, ServiceId, StopNotice, TaskId, TaskState};

use crate::update::SECOND;
use crate::world::World;

type Cause = fn(&mut World, NodeId);

const DRAIN: Cause = |world, node| world.set_availability(node, Availability::Drain);
const RELABEL: Cause = |world, node| world.set_labels(node, &[("off", "1")]);

/// The only task of a service, and its node. A second node is empty.
fn only_task(order: UpdateOrder, max_attempts: u64) -> (World, ServiceId, TaskId, NodeId) {
    let mut world = World::new(2);
    let web = world.service_of(1, |spec| {
        spec.task.placement.constraints = vec!["node.labels.off!=1".to_owned()];
        spec.task.restart.max_attempts = max_attempts;
        spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
    });
    world.run();
    let task = world.wanted_in(web, 1);
    (world, web, task.id, task.node.expect("it runs"))
}

/// For an hour, all tasks that do not run yet get that state. Returns how many there were.
fn fail_pulls(world: &mut World, web: ServiceId, state: TaskState) -> usize {
    let mut count = 0;
    for _ in 0..12 {
        world.settle();
        let is_new = |state| (TaskState::Assigned..TaskState::Preparing).contains(&state);
        for task in world.wanted(web).iter().filter(|it| is_new(it.status.state)) {
            world.report(task.id, state);
            count += 1;
        }
        world.settle();
        world.pass(300 * SECOND);
    }
    count
}

#[test]
fn leaving_task_serves_until_another_node_has_the_image() {
    for cause in [DRAIN, RELABEL] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            for (pull, attempts) in [(TaskState::Rejected, 12), (TaskState::Preparing, 1)] {
                let (mut world, web, old, node) = only_task(order, 0);

                cause(&mut world, node);

                assert_eq!(fail_pulls(&mut world, web, pull), attempts, "{order:?} {pull}");
                assert!(world.task(old).wanted(), "{order:?} {pull}");
                world.run();
                let new = world.wanted_in(web, 1);
                assert!(new.status.state == TaskState::Running && new.node != Some(node));
            }
        }
    }
}

#[test]
fn drained_task_serves_on_when_the_attempts_are_used_up_until_a_forced_update() {
    let (mut world, web, old, node) = only_task(UpdateOrder::StopFirst, 2);

    DRAIN(&mut world, node);

    assert_eq!(fail_pulls(&mut world, web, TaskState::Rejected), 3, "the drain is no attempt");
    assert_eq!(world.wanted_in(web, 1).id, old);

    world.update(web, |spec| spec.task.force_update += 1);
    world.finish(web);

    assert_eq!((world.count_on(web, node), world.wanted(web).len()), (0, 1));
}

#[test]
fn task_on_a_host_that_shuts_down_does_not_wait_for_the_image() {
    for pull in [TaskState::Rejected, TaskState::Preparing] {
        let (mut world, web, old, node) = only_task(UpdateOrder::StopFirst, 0);

        world.stop(node, StopNotice::Host);
        fail_pulls(&mut world, web, pull);

        assert!(!world.task(old).wanted(), "{pull}");
    }
}

#[test]
fn rebalancing_stops_no_task_while_the_empty_node_lacks_the_image() {
    for pull in [TaskState::Rejected, TaskState::Preparing] {
        let mut world = World::new(1);
        let spec = ClusterSpec { rebalance: 1, ..ClusterSpec::default() };
        world.found_as(spec);
        let web = world.service(2);
        world.run();
        let old = world.wanted(web);

        world.node();

        assert!(fail_pulls(&mut world, web, pull) > 0, "{pull}");
        assert!(old.iter().all(|task| world.task(task.id).wanted()), "{pull}");
    }
}
