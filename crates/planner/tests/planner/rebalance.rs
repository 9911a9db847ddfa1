//! Moves of tasks to nodes with fewer tasks.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use swarm_planner::{Evens, Move, Scope, moves};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::task::ContainerStatus;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::node::{Availability, NodeRole};
use swarm_types::spec::service::{ServiceSpec, UpdateConfig};
use swarm_types::spec::task::{PlacementPreference, RestartCondition, TaskRuntime};
use swarm_types::{Change, IdSource, NodeId, ServiceId, TaskState};
use testkit::objects;

use crate::world::{World, host_port};

const SECOND: Duration = Duration::from_secs(1);

/// A cluster with that many nodes that moves that many tasks at the same time.
fn world(nodes: usize, rebalance: u32) -> World {
    let mut world = World::new(nodes);
    world.found_as(ClusterSpec { rebalance, ..ClusterSpec::default() });
    world
}

fn serving(world: &World, service: ServiceId) -> usize {
    let wanted = world.wanted(service);
    wanted.iter().filter(|task| task.status.state == TaskState::Running).count()
}

/// Number of tasks of a service that run beside their predecessors.
fn moving(world: &World, service: ServiceId) -> usize {
    let wanted = world.wanted(service);
    let slots = wanted.chunk_by(|a, b| a.slot == b.slot);
    slots.filter(|slot| slot.len() > 1 && slot[slot.len() - 1].is_move).count()
}

/// Runs the planner until it changes nothing more, and fails if a service has fewer serving tasks than
/// before. Returns the largest number of tasks that moved at the same time.
fn even_out(world: &mut World, services: &[(ServiceId, usize)]) -> usize {
    // After its node returns, a task serves beside its replacement for some seconds.
    let serve = |(service, replicas): &(ServiceId, usize)| serving(world, *service).min(*replicas);
    let before: Vec<usize> = services.iter().map(serve).collect();
    let mut most = 0;
    for _ in 0..1000 {
        let changed = world.settle() + world.run_agents();
        for ((service, _), before) in services.iter().zip(&before) {
            let serving = serving(world, *service);
            assert!(serving >= *before, "{serving} of {before} serve");
        }
        let moving: usize = services.iter().map(|(service, _)| moving(world, *service)).sum();
        most = most.max(moving);
        if changed + moving == 0 && moves(&world.view(), 1).is_empty() {
            return most;
        }
        world.pass(SECOND);
    }
    panic!("the cluster does not come to rest");
}

/// Lets five minutes pass.
fn wait(world: &mut World) {
    for _ in 0..30 {
        world.run();
        world.pass(10 * SECOND);
    }
}

fn on(world: &World, services: &[(ServiceId, usize)], node: NodeId) -> usize {
    services.iter().map(|(service, _)| world.count_on(*service, node)).sum()
}

fn moved(world: &World, services: &[(ServiceId, usize)]) -> usize {
    let tasks = services.iter().flat_map(|(service, _)| world.tasks(*service));
    tasks.filter(|task| task.is_move).count()
}

fn over_racks() -> Vec<PlacementPreference> {
    vec![PlacementPreference::Spread { descriptor: "node.labels.rack".to_owned() }]
}

#[test]
fn a_new_node_gets_its_part_within_the_budget() {
    let mut world = world(2, 2);
    let services: Vec<(ServiceId, usize)> =
        [4, 4, 1, 1, 1, 1].map(|replicas| (world.service(replicas as u64), replicas)).into();
    world.run();

    let new = world.node();
    let view = world.view();
    let planned = moves(&view, 100);
    let most = even_out(&mut world, &services);

    assert_eq!(most, 2);
    assert_eq!(on(&world, &services, new), 4, "a third of the tasks");
    assert_eq!(planned.len(), 4, "the forecast is the same: {planned:?}");
    assert!(planned.iter().all(|it| it.to == new));
    assert_eq!(moved(&world, &services), 4, "no task moves twice");
}

#[test]
fn nothing_moves_unless_the_cluster_asks_for_it() {
    let mut world = world(2, 0);
    let web = world.service(6);
    world.run();

    let new = world.node();
    wait(&mut world);

    assert_eq!(world.count_on(web, new), 0);
    assert_eq!(moves(&world.view(), 100).len(), 2, "but the forecast shows what would move");
}

#[test]
fn tasks_that_keep_something_on_their_node_stay() {
    let container = |edit: fn(&mut ContainerSpec)| {
        move |spec: &mut ServiceSpec| {
            let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
            edit(container);
        }
    };
    let mut world = world(2, 5);
    let volume = container(|it| it.mounts = vec![Mount::default()]);
    let db = world.service_of(4, volume);
    let proxy = world.service_of(2, |spec| spec.endpoint = host_port(80));
    let once = world.service_of(4, |spec| spec.task.restart.condition = RestartCondition::None);
    world.run();

    let new = world.node();
    wait(&mut world);

    assert_eq!([db, proxy, once].map(|service| world.count_on(service, new)), [0, 0, 0]);
}

#[test]
fn task_with_a_volume_of_its_image_stays() {
    for has_image_volumes in [false, true] {
        let mut world = world(1, 5);
        let db = world.service(2);
        world.run();
        for task in world.wanted(db) {
            let mut status = task.status.clone();
            let volumes = Vec::from_iter(has_image_volumes.then(|| "/data".to_owned()));
            let image = Some(ImageMetadata { volumes, ..ImageMetadata::default() });
            status.container =
                Some(ContainerStatus { image, pid: 7, ..ContainerStatus::default() });
            status.revision += 1;
            world.observe(task.id, status).unwrap();
        }

        world.node();

        assert_eq!(moves(&world.view(), 5).is_empty(), has_image_volumes);
    }
}

#[test]
fn a_service_stays_during_its_update() {
    let mut world = world(2, 5);
    let web = world.service_of(6, |spec| {
        let update = UpdateConfig { delay: 3600 * SECOND, ..UpdateConfig::default() };
        spec.update = Some(update);
    });
    world.run();
    world.update(web, |spec| spec.task.force_update += 1);
    world.run();

    world.node();
    wait(&mut world);

    assert!(world.view().service(&web).is_some_and(|service| service.is_updating()));
    assert_eq!(moved(&world, &[(web, 6)]), 0);
}

#[test]
fn a_task_that_fails_on_its_new_node_keeps_its_service_where_it_is() {
    let mut world = world(2, 1);
    let web = world.service(4);
    world.run();

    let new = world.node();
    let mut failed = 0;
    for _ in 0..60 {
        world.settle();
        let moved = world.wanted(web).into_iter().find(|it| it.is_move && it.node == Some(new));
        if let Some(task) = moved.filter(|it| !it.status.state.is_terminal()) {
            world.report(task.id, TaskState::Failed);
            failed += 1;
        }
        world.pass(10 * SECOND);
    }

    assert_eq!(failed, 1);
    assert_eq!(serving(&world, web), 4);
}

#[test]
fn preferences_come_before_numbers() {
    let mut world = world(0, 3);
    let racks = ["a", "b", "b"].map(|rack| world.node_of(&[("rack", rack)], |_| {}));
    let web = world.service_of(4, |spec| spec.task.placement.preferences = over_racks());
    world.run();
    assert_eq!(racks.map(|node| world.count_on(web, node)), [2, 1, 1]);

    assert_eq!(moves(&world.view(), 9), Vec::<Move<'_>>::new(), "both racks have two tasks");
    let second = world.node_of(&[("rack", "a")], |_| {});
    even_out(&mut world, &[(web, 4)]);

    assert_eq!((world.count_on(web, racks[0]), world.count_on(web, second)), (1, 1));
    world.node_of(&[("rack", "c")], |_| {});
    let view = world.view();
    let first = moves(&view, 1);
    let evens = |it: &Move<'_>| matches!(it.evens, Evens::Label { name: "rack", values: [_, "c"] });
    assert!(
        first.iter().all(|it| evens(it) && it.tasks == [2, 0]) && first.len() == 1,
        "{first:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    /// Moves come to an end, stay within the budget, and cost no task that serves. The result suits the
    /// scheduler, which would evict or replace tasks on unsuitable nodes.
    #[test]
    fn every_cluster_comes_to_rest(
        present in vec(0..2_usize, 1..4),
        joining in vec(0..2_usize, 1..4),
        services in vec((1..6_u64, 0..5_usize), 1..6),
        rebalance in 1..4_u32,
        returns: bool,
    ) {
        let mut world = world(0, rebalance);
        let join = |world: &mut World, rack: usize| {
            world.node_of(&[("rack", ["a", "b"][rack])], |_| {})
        };
        let nodes: Vec<NodeId> = present.iter().map(|rack| join(&mut world, *rack)).collect();
        let create = |(replicas, kind): &(u64, usize)| {
            let service = world.service_of(*replicas, |spec| match kind {
                0 => spec.task.placement.constraints = vec!["node.labels.rack==a".to_owned()],
                1 => spec.task.placement.preferences = over_racks(),
                2 => spec.task.resources.reservations.nano_cpus = 1_000_000_000,
                3 => spec.task.placement.max_replicas = 1,
                _ => {}
            });
            (service, usize::try_from(*replicas).unwrap())
        };
        let services: Vec<(ServiceId, usize)> = services.iter().map(create).collect();
        world.run();
        if returns {
            world.down(nodes[0]);
            wait(&mut world);
            world.up(nodes[0]);
            world.run();
        }
        joining.iter().for_each(|rack| _ = join(&mut world, *rack));
        world.run();

        let most = even_out(&mut world, &services);

        prop_assert!(most <= usize::try_from(rebalance).unwrap(), "{most} tasks moved at the same time");
        let tasks: usize = services.iter().map(|(_, replicas)| replicas).sum();
        let moved = moved(&world, &services);
        prop_assert!(moved <= 2 * tasks, "{moved} moves of {tasks} tasks");
        prop_assert!(world.plan(Scope::All).groups.is_empty());
    }
}

#[test]
fn returning_node_gets_crowded_replicas_without_data_once() {
    for no_rebalance_on_return in [false, true] {
        let mut world = World::new(1);
        world.found_as(ClusterSpec { no_rebalance_on_return, ..ClusterSpec::default() });
        let late = world.node();
        world.down(late);
        let web = world.service(8);
        let of_compose = world.service_of(2, |spec| {
            spec.task.restart.condition = RestartCondition::None;
            spec.task.restart.replace_lost = true;
        });
        let with_data = world.service_of(2, |spec| {
            crate::deployments::container(spec).mounts = vec![Mount::default()];
        });
        let services = [web, of_compose, with_data, world.service(1), world.service(1)];
        wait(&mut world);

        world.up(late);
        wait(&mut world);

        let expected = if no_rebalance_on_return { [0; 5] } else { [4, 1, 0, 0, 0] };
        assert_eq!(services.map(|it| world.count_on(it, late)), expected);

        world.set_availability(late, Availability::Drain);
        (0..3).for_each(|_| wait(&mut world));
        world.set_availability(late, Availability::Active);
        wait(&mut world);
        assert_eq!(world.count_on(web, late), 0, "the return is over");
    }
}

#[test]
fn replicas_without_data_spread_after_joins_and_keep_serving() {
    // Seconds between the joins: both before the first move, between two moves, and after all.
    for gap in [0, 20, 31, 45, 1200] {
        let mut world = world(1, 0);
        let first = world.view().nodes().next().expect("it has one").id;
        let web = world.service(6);
        let pair = world.service(2);
        let single = world.service(1);
        let with_data = world.service_of(2, |spec| {
            crate::deployments::container(spec).mounts = vec![Mount::default()];
        });
        wait(&mut world);
        let pass = |world: &mut World, seconds: u32| {
            for _ in 0..seconds {
                world.settle();
                assert!(serving(world, web) >= 6 && serving(world, pair) >= 2, "{gap}");
                world.run_agents();
                world.pass(SECOND);
            }
        };

        let second = world.node();
        pass(&mut world, gap);
        let third = world.node();
        pass(&mut world, 300);

        let counts = |service| [first, second, third].map(|node| world.count_on(service, node));
        assert_eq!(counts(web), [2, 2, 2], "{gap}");
        assert_eq!(counts(pair).iter().max(), Some(&1), "{gap}");
        assert_eq!([counts(single), counts(with_data)], [[1, 0, 0], [2, 0, 0]], "{gap}");
    }
}

#[test]
fn node_that_joins_paused_gets_replicas_after_its_activation() {
    let mut world = world(1, 0);
    let web = world.service(2);
    let mut node = objects::node(IdSource::seeded(9).draw(), NodeRole::Worker);
    node.spec.availability = Availability::Pause;
    let id = node.id;
    world.change(Change::CreateNode(Box::new(node)));
    world.up(id);
    (0..4).for_each(|_| wait(&mut world));

    world.set_availability(id, Availability::Active);
    wait(&mut world);

    assert_eq!(world.count_on(web, id), 1);
}
