//! Tests the order in which the services of a stack are removed.

use std::time::Duration;

use swarm_planner::remove_stack;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::service::Dependency;
use swarm_types::{Origin, ServiceId, TaskState, defaults};

use crate::deployments::container;
use crate::world::World;

/// Runs services such as `app>db`, which depends on `db`, and then removes their stack.
fn removed<const N: usize>(services: [&str; N]) -> (World, [ServiceId; N]) {
    removed_with(services, defaults::STOP_GRACE_PERIOD)
}

fn removed_with<const N: usize>(services: [&str; N], grace: Duration) -> (World, [ServiceId; N]) {
    let mut world = World::new(1);
    let ids = services.map(|text| {
        world.service_of(1, |spec| {
            container(spec).stop_grace_period = grace;
            spec.annotations.name = text.split('>').next().expect("a name").to_owned();
            spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "s".to_owned());
        })
    });
    world.run();
    // The tasks are older than the dependencies, because these replace no task.
    for (id, text) in ids.iter().zip(services) {
        let on = |name: &str| Dependency { service: name.to_owned(), ..Dependency::default() };
        world.update(*id, |spec| spec.depends_on = text.split('>').skip(1).map(on).collect());
    }
    world.run();
    world.change_all(remove_stack(&world.view(), "s", &Origin::default(), world.now));
    world.settle();
    (world, ids)
}

fn present<const N: usize>(world: &World, ids: [ServiceId; N]) -> [bool; N] {
    ids.map(|id| world.view().service(&id).is_some())
}

fn pass(world: &mut World, seconds: u64) {
    world.settle();
    world.pass(Duration::from_secs(seconds));
    world.settle();
}

#[test]
fn service_stays_until_the_tasks_of_its_dependents_have_ended() {
    let (mut world, ids @ [db, api, web, _]) = removed(["db", "api>db", "web>api", "other"]);

    pass(&mut world, 5);
    assert_eq!(present(&world, ids), [true, true, false, false]);
    assert!(remove_stack(&world.view(), "s", &Origin::default(), world.now).is_empty());
    for (ended, expected) in [(web, [true, false, false, false]), (api, [false; 4])] {
        assert_eq!(world.wanted(db).len(), 1);
        world.report(world.tasks(ended)[0].id, TaskState::Shutdown);
        pass(&mut world, 1);
        assert_eq!(present(&world, ids), expected);
    }
    assert!(world.wanted(db).is_empty());
}

#[test]
fn task_that_never_ends_delays_each_level_by_its_grace_period_and_a_margin() {
    let (mut world, ids) = removed(["db", "api>db", "web>api"]);

    for (seconds, expected) in [(19, [true, true]), (2, [true, false]), (20, [false, false])] {
        pass(&mut world, seconds);
        assert_eq!(present(&world, ids)[..2], expected);
    }
}

#[test]
fn services_in_a_cycle_are_removed_together() {
    let (world, ids) = removed(["a>b>db", "b>a", "db"]);

    assert_eq!(present(&world, ids), [false, false, true]);
}

#[test]
fn each_level_of_a_chain_gets_its_whole_grace_period() {
    let (mut world, ids) = removed_with(["db", "api>db", "web>api"], Duration::from_secs(1800));

    for (seconds, expected) in [(1809, [true, true]), (2, [true, false]), (1800, [true, false])] {
        pass(&mut world, seconds);
        assert_eq!(present(&world, ids)[..2], expected);
    }
    pass(&mut world, 10);
    assert_eq!(present(&world, ids), [false; 3]);
}

#[test]
fn sidecar_that_outlives_its_primary_is_removed_together_with_it() {
    for (capability, expected) in [("CAP_CHOWN", [false, false]), ("CAP_NET_ADMIN", [true, false])]
    {
        let mut world = World::new(1);
        let ids = ["primary", "sidecar"].map(|name| {
            world.service_of(1, |spec| {
                name.clone_into(&mut spec.annotations.name);
                spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), "s".to_owned());
                container(spec).capability_add = vec![capability.to_owned()];
                if name == "sidecar" {
                    crate::sidecars::join(spec, "primary");
                }
            })
        });
        world.run();

        world.change_all(remove_stack(&world.view(), "s", &Origin::default(), world.now));

        assert_eq!(present(&world, ids), expected, "{capability}");
    }
}
